//! The client of L2. Each operation has one method, which fixes its timeout, when it is skipped, and its span.

mod call_outages;
mod commit_outages;
mod health;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authmesh_proto::fill::Place;
use authmesh_proto::ident::{ChannelId, EntryName, Nonce, ScopeId};
use authmesh_proto::log::Head;
use authmesh_proto::write::insert::LOCK_TTL;
use authmesh_proto::write::{Delivery, LockReply, StoreReply};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};
use tracing::{Instrument as _, Span};

use crate::base::telemetry::{Counters, Timer, Timing, Timings, attr_value, has_parent_span, key_span, record_failure};
use crate::cluster::pace::Pace;
use crate::ports::{BoxFuture, CounterAccess, CounterKey, HoldOutcome, LeaseOutcome, PortError, Store, StoreRead};

use health::Health;
pub(crate) use health::RedisState;

pub(crate) const L2_TIMEOUT: Duration = Duration::from_millis(250);

/// Where the client reports its calls.
pub(crate) struct L2Reports {
    pub(crate) counters: Arc<Counters>,
    pub(crate) timings: Arc<OnceLock<Timings>>,
    pub(crate) pace: Arc<Pace>,
    /// Gets the cause if Redis rejects a write for lack of memory.
    pub(crate) on_full: Box<dyn Fn(&str) + Send + Sync>,
}

pub(crate) struct L2 {
    store: Arc<dyn Store>,
    /// Otherwise L2 is in this process.
    is_shared: bool,
    pub(crate) health: Health,
    reports: L2Reports,
}

impl fmt::Debug for L2 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("L2").field("store", &self.store).finish_non_exhaustive()
    }
}

/// When a call fails at once, without being sent.
#[derive(Clone, Copy)]
enum Skip {
    Never,
    /// For a call that a request waits for. Only the first requests wait for a Redis that hangs.
    IfHanging,
    /// For a call that protects coherence. One slow call is no reason to skip it.
    IfHangingForALease,
}

/// A record, and how long L2 keeps it.
pub(crate) struct NewRecord {
    pub(crate) bytes: Vec<u8>,
    pub(crate) ttl: Duration,
}

// Values.
impl L2 {
    /// After failures for a whole `lease`, Redis is known to be down.
    pub(crate) fn new(store: Arc<dyn Store>, is_shared: bool, lease: Duration, reports: L2Reports) -> Self {
        Self {
            store,
            is_shared,
            health: Health::new(lease),
            reports,
        }
    }

    pub(crate) fn state(&self, channel: ChannelId) -> RedisState {
        self.health.state(channel)
    }

    pub(crate) async fn read(&self, name: EntryName) -> Option<StoreRead> {
        self.call("read", name, Skip::IfHanging, self.store.read(name))
            .await
            .ok()
    }

    /// Also returns whether the read has taken the single-flight lock.
    pub(crate) async fn read_and_lock(
        &self,
        name: EntryName,
        place: Place,
        nonce: Nonce,
        ttl: Duration,
    ) -> Option<(StoreRead, bool)> {
        let call = self.store.read_and_lease(name, place, nonce, ttl);
        self.call("read", name, Skip::IfHanging, call).await.ok()
    }

    /// Whether the channel's shard responds now, whichever call has timed out before.
    pub(crate) async fn responds(&self, channel: ChannelId) -> bool {
        let name = EntryName::first_in(channel);
        let read = self.call("read", name, Skip::Never, self.store.read(name));
        self.state(channel) != RedisState::Down && read.await.is_ok()
    }

    /// Takes the single-flight lock, which may replace the invalid value `replaces`.
    pub(crate) async fn lock(
        &self,
        name: EntryName,
        nonce: Nonce,
        replaces: Option<Vec<u8>>,
        ttl: Duration,
    ) -> Option<LeaseOutcome> {
        let call = self.store.lease(name, nonce, replaces, ttl);
        self.call("lease", name, Skip::IfHanging, call).await.ok()
    }

    /// Stores a record if its log still has that head, and otherwise takes the lock. `delivery` is that of the key's
    /// invalidation, whose commit shows that the shard responds.
    pub(crate) async fn store_or_lock(
        &self,
        name: EntryName,
        nonce: Nonce,
        record: Option<(Head, NewRecord)>,
        delivery: Delivery,
    ) -> LockReply {
        let call = async {
            let Some((head, NewRecord { bytes, ttl })) = record else {
                return self.store.lease(name, nonce, None, LOCK_TTL).await.map(LockReply::from);
            };
            let outcome = self.store.store_or_lease(name, head, bytes, ttl, nonce, LOCK_TTL);
            Ok(outcome.await?.map_or(LockReply::Stored, LockReply::from))
        };
        let skip = match delivery {
            Delivery::InLog => Skip::Never,
            Delivery::Confirmed | Delivery::Unconfirmed => Skip::IfHanging,
        };
        let reply = self.call("lease", name, skip, Box::pin(call)).await;
        reply.unwrap_or(LockReply::Failed)
    }

    /// Returns `false` if the lock is lost, or L2 has failed.
    pub(crate) async fn renew_lock(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> bool {
        self.call("renew", name, Skip::Never, self.store.renew(name, nonce, ttl))
            .await
            == Ok(true)
    }

    pub(crate) async fn release_lock(&self, name: EntryName, nonce: Nonce) {
        // A lock that cannot be released expires.
        let _ = self
            .call("release", name, Skip::Never, self.store.release(name, nonce))
            .await;
    }

    /// Also returns if L2 fails. The caller limits the wait, and then reads the key.
    pub(crate) async fn await_lock_end(&self, name: EntryName, holder: Nonce) {
        let _ = self.store.gone(name, holder).await;
    }

    /// Replaces the caller's lock with a record.
    pub(crate) async fn store(&self, name: EntryName, nonce: Nonce, record: NewRecord) -> StoreReply {
        let call = self.store.store(name, nonce, record.bytes, record.ttl);
        to_store_reply(&self.call("store", name, Skip::Never, call).await)
    }

    /// Stores a record if L2 still has `old_record`.
    pub(crate) async fn replace(&self, name: EntryName, old_record: Vec<u8>, record: NewRecord) -> StoreReply {
        let call = self.store.replace(name, old_record, record.bytes, record.ttl);
        to_store_reply(&self.call("store", name, Skip::Never, call).await)
    }

    /// Stores one of authmesh's own records, unless L2 has another value than the one that was `read`.
    pub(crate) async fn overwrite(&self, name: EntryName, read: Option<Vec<u8>>, record: NewRecord) -> StoreReply {
        let call = self.store.insert_if_absent(name, record.bytes, read, record.ttl);
        to_store_reply(&self.call("insert", name, Skip::Never, call).await)
    }

    /// A read before [`Self::claim`].
    pub(crate) async fn read_for_claim(&self, name: EntryName) -> Result<StoreRead, PortError> {
        self.observe(name, self.store.read(name)).await
    }

    /// Stores a record if the key has no value but `replaces`. After a timeout, nobody would know who has won, so only
    /// the adapter limits the call.
    pub(crate) async fn claim(
        &self,
        name: EntryName,
        replaces: Option<Vec<u8>>,
        record: NewRecord,
    ) -> Result<bool, PortError> {
        let call = self.store.insert_if_absent(name, record.bytes, replaces, record.ttl);
        self.observe(name, call).await
    }

    pub(crate) async fn hold(&self, name: EntryName, nonce: Nonce, ttl: Duration) -> Option<HoldOutcome> {
        let call = self.store.hold(name, nonce, ttl);
        self.call("hold", name, Skip::IfHangingForALease, call).await.ok()
    }

    /// Returns whether L2 has responded. Otherwise the hold expires.
    pub(crate) async fn release_hold(&self, name: EntryName, nonce: Nonce) -> bool {
        let call = self.store.unhold(name, nonce);
        self.call("unhold", name, Skip::IfHangingForALease, call).await.is_ok()
    }

    /// Empties an L2 that is in this process.
    pub(crate) fn free_memory(&self) {
        self.store.free_memory();
    }
}

// Counters.
impl L2 {
    pub(crate) async fn read_counter(&self, key: CounterKey) -> Result<Option<i64>, PortError> {
        let call = self.store.counter(key, CounterAccess::Read);
        self.call("read", key.name, Skip::IfHanging, call).await
    }

    /// For an application's counter. A caller cannot repeat it after a timeout, so only the adapter limits the call.
    pub(crate) async fn increment(&self, key: CounterKey, amount: i64, ttl: Duration) -> Result<i64, PortError> {
        self.observe(key.name, self.store.increment(key, amount, ttl)).await
    }

    /// Deletes an application's counter, and returns its last value.
    pub(crate) async fn reset_counter(&self, key: CounterKey) -> Result<Option<i64>, PortError> {
        self.check_skip(key.name, Skip::IfHangingForALease)?;
        let call = self.store.counter(key, CounterAccess::Take);
        self.observe(key.name, call).await
    }

    /// Deletes all counters of a group. Returns whether that has succeeded in every channel.
    pub(crate) async fn clear_counters(&self, group: ScopeId, nonce: Nonce) -> bool {
        let clear = async |channel| {
            let call = self.store.clear_counters(channel, group, nonce);
            self.call("store", EntryName::first_in(channel), Skip::IfHangingForALease, call)
                .await
        };
        join_all(ChannelId::all().map(clear)).await.iter().all(Result::is_ok)
    }

    pub(crate) async fn increment_own(&self, name: EntryName, amount: i64, ttl: Duration) -> Option<i64> {
        let call = self.store.increment(name.into(), amount, ttl);
        self.call("increment", name, Skip::Never, call).await.ok()
    }

    /// Deletes one of authmesh's own counters, and returns its last value.
    pub(crate) async fn take_own_counter(&self, name: EntryName) -> Result<Option<i64>, PortError> {
        let call = self.store.counter(name.into(), CounterAccess::Take);
        self.call("store", name, Skip::Never, call).await
    }
}

impl L2 {
    fn check_skip(&self, name: EntryName, skip: Skip) -> Result<(), PortError> {
        let channel = name.slot().channel;
        let calls = &self.health.calls;
        let is_skipped = match skip {
            Skip::Never => false,
            Skip::IfHanging => calls.hangs(channel),
            Skip::IfHangingForALease => calls.hangs(channel) && calls.is_down(channel),
        };
        if !is_skipped {
            return Ok(());
        }
        self.reports.counters.cache_l2_failures.add();
        calls.request_probe(channel);
        Err(PortError::Unavailable("an earlier call has timed out".into()))
    }

    /// Makes a call with [`L2_TIMEOUT`], a span and a timing.
    async fn call<T>(
        &self,
        operation: &'static str,
        name: EntryName,
        skip: Skip,
        call: BoxFuture<'_, Result<T, PortError>>,
    ) -> Result<T, PortError> {
        self.check_skip(name, skip)?;
        let span = if self.is_shared && has_parent_span() {
            key_span!("authmesh.l2", otel.kind = "client", authmesh.operation = operation)
        } else {
            Span::none()
        };

        let timings = self.reports.timings.get().filter(|_| self.is_shared);
        let timer = Timer::start(timings);
        let sent_at = Instant::now();
        let response = timeout(L2_TIMEOUT, self.observe(name, call))
            .instrument(span.clone())
            .await;
        let error_code = match &response {
            Ok(result) => result.as_ref().err().map(PortError::code),
            Err(_) => Some("timeout"),
        };
        if response.is_err() && self.is_shared {
            self.health.calls.record_call_timeout(name.slot().channel, sent_at);
        }

        if let Some(code) = error_code {
            record_failure(&span, code);
            self.reports.counters.cache_l2_failures.add();
        }
        let attributes = [
            ("operation", attr_value(operation)),
            ("error.type", error_code.and_then(attr_value)),
        ];
        timer.stop(timings, Timing::L2, &attributes);
        response.unwrap_or_else(|_| Err(PortError::Unknown(format!("no response within {L2_TIMEOUT:?}"))))
    }

    /// Makes a call, and records whether Redis works in the channel of `name`.
    async fn observe<T>(&self, name: EntryName, call: BoxFuture<'_, Result<T, PortError>>) -> Result<T, PortError> {
        let channel = name.slot().channel;
        let sent_at = Instant::now();
        let result = call.await;
        if result.is_ok() {
            self.health.calls.record_success(channel, sent_at);
            self.reports.pace.record_response(sent_at);
        } else {
            self.health.calls.record_error(channel, sent_at);
        }
        // Only writes to L2 show that Redis is full, because revocations are stored beyond its limit.
        if let Err(PortError::Full(cause)) = &result {
            (self.reports.on_full)(cause);
        }
        result
    }

    /// Finds out when the channels that have failed work again. Never returns.
    pub(crate) async fn keep_probing(&self) {
        let calls = &self.health.calls;
        let probe = async |channel| {
            let name = EntryName::first_in(channel);
            let sent_at = Instant::now();
            if timeout(L2_TIMEOUT, self.observe(name, self.store.read(name)))
                .await
                .is_err()
            {
                calls.record_timeout(channel, sent_at);
            }
            calls.end_probe(channel);
        };
        loop {
            join_all(calls.next_probes().await.into_iter().map(&probe)).await;
            calls.pause_probes().await;
        }
    }
}

pub(crate) const fn to_store_reply(result: &Result<bool, PortError>) -> StoreReply {
    match result {
        Ok(true) => StoreReply::Stored,
        Ok(false) => StoreReply::Refused,
        Err(_) => StoreReply::Failed,
    }
}
