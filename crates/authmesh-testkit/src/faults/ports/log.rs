//! Injects faults into the [`Log`] port.

use std::sync::atomic::{AtomicBool, Ordering};

use authmesh_core::ports::{
    BoxFuture, Commit, CommitResponse, Log, LogHeads, LogSlice, LogStamp, PortError, StoredRevocation, StoredTable,
};
use authmesh_core::proto::ident::{ChannelId, Epoch, Nonce, Position, ServerId};
use authmesh_core::proto::log::LogEntry;
use authmesh_core::proto::revocations::Digests;

use crate::faults::{Call, Faulty};

#[deny(clippy::missing_trait_methods)]
impl<T: Log + ?Sized> Log for Faulty<T> {
    fn is_in_memory(&self) -> bool {
        self.inner.is_in_memory()
    }

    fn has_replied(&self) -> bool {
        self.inner.has_replied()
    }

    fn renewal_warning(&self) -> Option<String> {
        self.inner.renewal_warning()
    }

    fn address_warning(&self) -> Option<String> {
        self.inner.address_warning()
    }

    fn isolation_warning(&self) -> Option<String> {
        self.inner.isolation_warning()
    }

    fn replication_warning(&self) -> Option<String> {
        self.inner.replication_warning()
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<CommitResponse, PortError>> {
        let call = Call::Commit(commit.clone());
        let forward = move || self.inner.commit(commit.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn heads(&self) -> BoxFuture<'_, Result<LogHeads, PortError>> {
        Box::pin(self.faults.request(Call::Heads, || self.inner.heads()))
    }

    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> BoxFuture<'_, Result<LogSlice, PortError>> {
        let call = Call::ReadLog { channel, from, limit };
        let forward = move || self.inner.read(channel, from, limit);
        Box::pin(self.faults.request(call, forward))
    }

    fn read_until(
        &self,
        channel: ChannelId,
        until: Position,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, PortError>> {
        let call = Call::ReadLogUntil { channel, until, limit };
        let forward = move || self.inner.read_until(channel, until, limit);
        Box::pin(self.faults.request(call, forward))
    }

    fn load(
        &self,
        channel: ChannelId,
        known_digests: Option<Digests>,
    ) -> BoxFuture<'_, Result<StoredTable, PortError>> {
        let call = Call::Load {
            channel,
            known: known_digests.map(Box::new),
        };
        let forward = move || self.inner.load(channel, known_digests);
        Box::pin(self.faults.request(call, forward))
    }

    fn load_unproven(
        &self,
        channel: ChannelId,
        known_digests: Option<Digests>,
    ) -> BoxFuture<'_, Result<(StoredTable, bool), PortError>> {
        Box::pin(async move {
            let call = Call::Load {
                channel,
                known: known_digests.map(Box::new),
            };
            // Faults treat this call as `load`, whose result is only the table, so the flag is returned separately.
            // It is `false` if Redis rejects commits, in which case the table may be out of date.
            let is_proven = AtomicBool::new(true);
            let forward = || -> BoxFuture<'_, Result<StoredTable, PortError>> {
                Box::pin(async {
                    let (table, proven) = self.inner.load_unproven(channel, known_digests).await?;
                    is_proven.store(proven, Ordering::Relaxed);
                    Ok(table)
                })
            };
            let table = self.faults.request(call, forward).await?;
            Ok((table, is_proven.load(Ordering::Relaxed)))
        })
    }

    fn mint(
        &self,
        channel: ChannelId,
        expected: Option<Epoch>,
        epoch: Epoch,
        nonce: Nonce,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        let call = Call::Mint {
            channel,
            expected,
            incarnation: epoch,
            nonce,
        };
        let forward = move || self.inner.mint(channel, expected, epoch, nonce);
        Box::pin(self.faults.request(call, forward))
    }

    fn flush_l2(&self, channel: ChannelId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        let forward = move || self.inner.flush_l2(channel, nonce);
        Box::pin(self.faults.request(Call::FlushL2 { channel, nonce }, forward))
    }

    fn read_stamp(&self, channel: ChannelId) -> BoxFuture<'_, Result<LogStamp, PortError>> {
        let forward = move || self.inner.read_stamp(channel);
        Box::pin(self.faults.request(Call::ReadStamp { channel }, forward))
    }

    fn write_stamp(&self, channel: ChannelId, server: ServerId) -> BoxFuture<'_, Result<(), PortError>> {
        let forward = move || self.inner.write_stamp(channel, server);
        Box::pin(self.faults.request(Call::WriteStamp { channel, server }, forward))
    }

    fn purge(&self, channel: ChannelId, elements: Vec<StoredRevocation>) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Purge {
            channel,
            elements: elements.clone(),
        };
        let forward = move || self.inner.purge(channel, elements.clone());
        Box::pin(self.faults.request(call, forward))
    }

    fn reseal(
        &self,
        channel: ChannelId,
        elements: Vec<(StoredRevocation, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), PortError>> {
        let call = Call::Reseal {
            channel,
            elements: elements.clone(),
        };
        let forward = move || self.inner.reseal(channel, elements.clone());
        Box::pin(self.faults.request(call, forward))
    }
}
