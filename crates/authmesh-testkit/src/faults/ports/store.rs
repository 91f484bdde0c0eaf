//! Injects faults into the [`Store`] port.

use std::time::Duration;

use authmesh_core::ports::{
    BoxFuture, CounterAccess, CounterKey, HoldOutcome, LeaseOutcome, PortError, Store, StoreRead,
};
use authmesh_core::proto::fill::Place;
use authmesh_core::proto::ident::{ChannelId, EntryName, Nonce, ScopeId};
use authmesh_core::proto::log::Head;

use crate::faults::{Call, Faulty};

#[deny(clippy::missing_trait_methods)]
impl<T: Store + ?Sized> Store for Faulty<T> {
    fn read(&self, name: EntryName) -> BoxFuture<'_, Result<StoreRead, PortError>> {
        let call = Call::ReadValue { name };
        Box::pin(self.faults.request(call, move || self.inner.read(name)))
    }

    fn lease(
        &self,
        name: EntryName,
        nonce: Nonce,
        replaced_value: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseOutcome, PortError>> {
        let call = Call::Lease {
            name,
            nonce,
            over: replaced_value.clone(),
            ttl,
        };
        let forward = move || self.inner.lease(name, nonce, replaced_value.clone(), ttl);
        Box::pin(self.faults.request(call, forward))
    }

    /// Only reads, so that a fault can strike between the read and the lock.
    fn read_and_lease(
        &self,
        name: EntryName,
        _: Place,
        _: Nonce,
        _: Duration,
    ) -> BoxFuture<'_, Result<(StoreRead, bool), PortError>> {
        Box::pin(async move { Ok((self.read(name).await?, false)) })
    }

    /// Always takes the lock, so that a fault can strike between the lock and the store.
    fn store_or_lease(
        &self,
        name: EntryName,
        _: Head,
        _: Vec<u8>,
        _: Duration,
        nonce: Nonce,
        lock_ttl: Duration,
    ) -> BoxFuture<'_, Result<Option<LeaseOutcome>, PortError>> {
        Box::pin(async move { self.lease(name, nonce, None, lock_ttl).await.map(Some) })
    }

    fn renew(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<bool, PortError>> {
        let call = Call::Renew { name, nonce, ttl };
        let forward = move || self.inner.renew(name, nonce, ttl);
        Box::pin(self.faults.request(call, forward))
    }

    fn store(
        &self,
        name: EntryName,
        nonce: Nonce,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let call = Call::StoreValue {
            name,
            nonce,
            value: value.clone(),
            ttl,
        };
        let forward = move || self.inner.store(name, nonce, value.clone(), ttl);
        Box::pin(self.faults.request(call, forward))
    }

    fn hold(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> BoxFuture<'_, Result<HoldOutcome, PortError>> {
        let call = Call::Hold { name, nonce, ttl };
        let forward = move || self.inner.hold(name, nonce, ttl);
        Box::pin(self.faults.request(call, forward))
    }

    fn unhold(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Unhold { name, nonce };
        let forward = move || self.inner.unhold(name, nonce);
        Box::pin(self.faults.request(call, forward))
    }

    fn release(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Release { name, nonce };
        let forward = move || self.inner.release(name, nonce);
        Box::pin(self.faults.request(call, forward))
    }

    fn gone(&self, name: EntryName, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Gone { name, nonce };
        let forward = move || self.inner.gone(name, nonce);
        Box::pin(self.faults.request(call, forward))
    }

    fn insert_if_absent(
        &self,
        name: EntryName,
        value: Vec<u8>,
        replaced_value: Option<Vec<u8>>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let call = Call::InsertIfAbsent {
            name,
            value: value.clone(),
            over: replaced_value.clone(),
            ttl,
        };
        let forward = move || {
            self.inner
                .insert_if_absent(name, value.clone(), replaced_value.clone(), ttl)
        };
        Box::pin(self.faults.request(call, forward))
    }

    /// Faults are matched against this call as against storing a value, with a nonce of zeros.
    fn replace(
        &self,
        name: EntryName,
        old_record: Vec<u8>,
        value: Vec<u8>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let call = Call::StoreValue {
            name,
            nonce: Nonce([0; 16]),
            value: value.clone(),
            ttl,
        };
        let forward = move || self.inner.replace(name, old_record.clone(), value.clone(), ttl);
        Box::pin(self.faults.request(call, forward))
    }

    fn increment(&self, key: CounterKey, by: i64, ttl: Duration) -> BoxFuture<'_, Result<i64, PortError>> {
        let name = key.name;
        let forward = move || self.inner.increment(key, by, ttl);
        Box::pin(self.faults.request(Call::Increment { name, by, ttl }, forward))
    }

    fn counter(&self, key: CounterKey, access: CounterAccess) -> BoxFuture<'_, Result<Option<i64>, PortError>> {
        let forward = move || self.inner.counter(key, access);
        Box::pin(self.faults.request(increment_by_zero(key.name), forward))
    }

    fn clear_counters(&self, channel: ChannelId, group: ScopeId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let forward = move || self.inner.clear_counters(channel, group, nonce);
        Box::pin(
            self.faults
                .request(increment_by_zero(EntryName::first_in(channel)), forward),
        )
    }

    fn free_memory(&self) {
        self.inner.free_memory();
    }
}

/// Faults are matched against the other calls about counters as against this one.
const fn increment_by_zero(name: EntryName) -> Call {
    let ttl = Duration::ZERO;
    Call::Increment { name, by: 0, ttl }
}
