//! A deliberately defective revocation log, with which tests show that the chaos suite notices a bug. It discards
//! repeated commits, so revocations that Redis has lost stay lost. All other methods only forward to the inner [`Log`].

use std::sync::Arc;

use authmesh_core::ports::{
    BoxFuture, Commit, CommitResponse, Effect, Log, LogHeads, LogSlice, LogStamp, PortError, StoredRevocation,
    StoredTable,
};
use authmesh_core::proto::ident::{ChannelId, EntryName, Epoch, Nonce, Position, ServerId};
use authmesh_core::proto::log::LogEntry;
use authmesh_core::proto::revocations::Digests;

/// A commit of a revocation older than this must be a recommit, because the first commit happens at once.
const RECOMMIT_AGE_SECS: u64 = 3;

/// Wraps a log. A repeated commit of a revocation succeeds without changing the table.
#[derive(Debug)]
pub(crate) struct ForgetfulLog<L>(pub(crate) Arc<L>);

#[deny(clippy::missing_trait_methods)]
impl<L: Log> Log for ForgetfulLog<L> {
    fn is_in_memory(&self) -> bool {
        self.0.is_in_memory()
    }

    fn has_replied(&self) -> bool {
        self.0.has_replied()
    }

    fn renewal_warning(&self) -> Option<String> {
        self.0.renewal_warning()
    }

    fn address_warning(&self) -> Option<String> {
        self.0.address_warning()
    }

    fn isolation_warning(&self) -> Option<String> {
        self.0.isolation_warning()
    }

    fn replication_warning(&self) -> Option<String> {
        self.0.replication_warning()
    }

    fn commit(&self, mut commit: Commit) -> BoxFuture<'_, Result<CommitResponse, PortError>> {
        // A revocation's rank is the Unix time up to which it revokes tokens.
        if let Effect::Mark(revocation) = &commit.effect
            && revocation.rank + RECOMMIT_AGE_SECS < commit.now
        {
            // Commits the invalidation of a nonexistent cache entry instead. The first six bits of the entry's name
            // select the channel, which must stay the same.
            let mut name = [0; 32];
            name[0] = commit.channel.number() << 2;
            commit.effect = Effect::Drop(EntryName(name));
        }
        self.0.commit(commit)
    }

    fn heads(&self) -> BoxFuture<'_, Result<LogHeads, PortError>> {
        self.0.heads()
    }

    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> BoxFuture<'_, Result<LogSlice, PortError>> {
        self.0.read(channel, from, limit)
    }

    fn load(&self, channel: ChannelId, known: Option<Digests>) -> BoxFuture<'_, Result<StoredTable, PortError>> {
        self.0.load(channel, known)
    }

    fn load_unproven(
        &self,
        channel: ChannelId,
        known: Option<Digests>,
    ) -> BoxFuture<'_, Result<(StoredTable, bool), PortError>> {
        self.0.load_unproven(channel, known)
    }

    fn mint(
        &self,
        channel: ChannelId,
        expected: Option<Epoch>,
        epoch: Epoch,
        nonce: Nonce,
    ) -> BoxFuture<'_, Result<bool, PortError>> {
        self.0.mint(channel, expected, epoch, nonce)
    }

    fn read_until(
        &self,
        channel: ChannelId,
        until: Position,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, PortError>> {
        self.0.read_until(channel, until, limit)
    }

    fn flush_l2(&self, channel: ChannelId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>> {
        self.0.flush_l2(channel, nonce)
    }

    fn read_stamp(&self, channel: ChannelId) -> BoxFuture<'_, Result<LogStamp, PortError>> {
        self.0.read_stamp(channel)
    }

    fn write_stamp(&self, channel: ChannelId, server: ServerId) -> BoxFuture<'_, Result<(), PortError>> {
        self.0.write_stamp(channel, server)
    }

    fn purge(&self, channel: ChannelId, elements: Vec<StoredRevocation>) -> BoxFuture<'_, Result<(), PortError>> {
        self.0.purge(channel, elements)
    }

    fn reseal(
        &self,
        channel: ChannelId,
        elements: Vec<(StoredRevocation, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), PortError>> {
        self.0.reseal(channel, elements)
    }
}
