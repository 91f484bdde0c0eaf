//! The revocation log, which orders statements for all nodes, and the revocation table beside it.
//!
//! The table is split into buckets by expiry hour. A log gets a new epoch when Redis has lost writes. A log-only entry
//! has no effect on the table, but invalidates all L2 values of its channel.

use std::fmt;

use authmesh_proto::ident::{ChannelId, EntryName, Epoch, Nonce, Position, ServerId};
use authmesh_proto::log::{Head, LogEntry};
pub use authmesh_proto::revocations::StoredRevocation;
use authmesh_proto::revocations::{Buckets, Digests};
use authmesh_proto::time::Unix;

use super::{BoxFuture, PortError};

/// A capped log and a revocation table for each of the 64 channels.
///
/// Coherence: a node that has applied everything that [`Log::heads`], [`Log::read`] and [`Log::load`] return is
/// coherent for the length of a lease (3 s by default), counted from before the call. An adapter must therefore read
/// only from a server that would have accepted a commit after the call was sent and before the data was read: a
/// primary, and not a demoted one that still responds.
///
/// Atomicity: each method acts atomically on one channel, except [`Log::heads`], which reads the 64 channels one by
/// one. Reads come from primaries.
///
/// Cancel safety: a dropped read changes nothing; a dropped [`Log::commit`] or [`Log::mint`] may or may not take
/// effect.
pub trait Log: fmt::Debug + Send + Sync {
    /// Whether the log is in this process's memory, so that there is no server to operate. Default: `false`.
    fn is_in_memory(&self) -> bool {
        false
    }

    /// Whether any server of the store has replied to this adapter, even if every call has failed, as while one shard
    /// is down. A starting node then waits for the revocations instead of assuming an outage. It must not block.
    /// Default: `false`.
    fn has_replied(&self) -> bool {
        false
    }

    /// Commits a statement: merges the revocation into the table or deletes the L2 entry (or its single-flight lock),
    /// **then** appends to the log, **then** publishes the log notification.
    ///
    /// Merging a revocation also removes the elements of its bucket that expired more than an hour ago, by both the
    /// log's clock **and** [`Commit::now`].
    ///
    /// If the channel has no log yet, the entry starts one, with the epoch [`Commit::birth`].
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether the commit may have happened. Committing again is harmless: statements
    /// are idempotent. Use a new nonce.
    ///
    /// While the channel's Redis Cluster hash slot is migrating, the table or the L2 entry may be unreachable. The
    /// statement is then appended as a log-only entry, which increments the L2 generation. That completes a key
    /// invalidation; for a revocation, the result is [`PortError::Partly`].
    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<CommitResponse, PortError>>;

    /// The heads of all 64 channels.
    ///
    /// # Errors
    /// When any head could not be read.
    fn heads(&self) -> BoxFuture<'_, Result<LogHeads, PortError>>;

    /// The entries from `from` on (those whose stream ID is not less), oldest first, at most `limit` of them.
    ///
    /// # Errors
    /// When the log could not be read.
    fn read(&self, channel: ChannelId, from: Position, limit: usize) -> BoxFuture<'_, Result<LogSlice, PortError>>;

    /// The last `limit` entries whose stream ID is not greater than that of `until`, oldest first. They prove no coherence.
    ///
    /// # Errors
    /// When the log could not be read.
    fn read_until(
        &self,
        channel: ChannelId,
        until: Position,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<LogEntry>, PortError>>;

    /// An atomic read of a channel's head and revocations. Buckets whose digest matches `known` are omitted, and listed
    /// in [`StoredTable::equal_buckets`]. With `None`, nothing is omitted.
    ///
    /// # Errors
    /// When the table could not be read completely.
    fn load(&self, channel: ChannelId, known: Option<Digests>) -> BoxFuture<'_, Result<StoredTable, PortError>>;

    /// Like [`Log::load`], but also reads from a server that currently rejects commits, such as a primary without its
    /// replicas or with a full disk. The flag is `false` in that case: the revocations still apply, but do not prove
    /// coherence.
    ///
    /// # Errors
    /// When the table could not be read completely.
    fn load_unproven(
        &self,
        channel: ChannelId,
        known: Option<Digests>,
    ) -> BoxFuture<'_, Result<(StoredTable, bool), PortError>>;

    /// Appends an entry with a new epoch, if the log's epoch is still `expected` (`None`: if there is no log). Returns
    /// whether it was appended, and publishes the notification if so. The log is never truncated. The entry's root
    /// digest is recomputed from the current table.
    ///
    /// # Errors
    /// [`PortError`], whose variant says whether it may have happened.
    fn mint(
        &self,
        channel: ChannelId,
        expected: Option<Epoch>,
        epoch: Epoch,
        nonce: Nonce,
    ) -> BoxFuture<'_, Result<bool, PortError>>;

    /// Appends and publishes an empty log-only entry, which outdates the channel's L2 values. It replaces invalidations
    /// that did not fit the node's queue.
    ///
    /// # Errors
    /// [`PortError`], also if the channel has no log.
    fn flush_l2(&self, channel: ChannelId, nonce: Nonce) -> BoxFuture<'_, Result<(), PortError>>;

    /// Reads the stamp beside a channel's log, from a primary. A stamp that the store forbids counts as missing.
    ///
    /// # Errors
    /// When the stamp could not be read.
    fn read_stamp(&self, channel: ChannelId) -> BoxFuture<'_, Result<LogStamp, PortError>>;

    /// Writes the stamp beside a channel's log, also if the store is full. It says that a running node has found the log
    /// complete at `server`.
    ///
    /// # Errors
    /// [`PortError`]. The node does not try again after [`PortError::Refused`].
    fn write_stamp(&self, channel: ChannelId, server: ServerId) -> BoxFuture<'_, Result<(), PortError>>;

    /// Why no new connection to the store can be opened while the open ones work, for the node's list of problems. It
    /// must not block. Default: `None`.
    fn renewal_warning(&self) -> Option<String> {
        None
    }

    /// Why the configured addresses do not confirm the store that is in use, for the node's list of problems. It must
    /// not block. Default: `None`.
    fn address_warning(&self) -> Option<String> {
        None
    }

    /// Why the store's primary may have been replaced although it accepts writes, for the node's list of problems. It
    /// must not block. Default: `None`.
    fn isolation_warning(&self) -> Option<String> {
        None
    }

    /// Why a failover of the store is known to be unsafe now, for the node's list of problems. It must not block.
    /// Default: `None`.
    fn replication_warning(&self) -> Option<String> {
        None
    }

    /// Removes invalid elements, which no node with the key ring can have written, from a channel's table. Elements
    /// that have changed since are kept. The head keeps its root digest, so start a new epoch afterwards.
    ///
    /// # Errors
    /// [`PortError`]; some elements may have been removed.
    fn purge(&self, channel: ChannelId, elements: Vec<StoredRevocation>) -> BoxFuture<'_, Result<(), PortError>>;

    /// Replaces the ciphertext of elements in a channel's table, unless they have changed since. Their other fields and
    /// the digests stay the same, and nothing is appended to the log.
    ///
    /// # Errors
    /// [`PortError`]; some elements may have been replaced.
    fn reseal(
        &self,
        channel: ChannelId,
        elements: Vec<(StoredRevocation, Vec<u8>)>,
    ) -> BoxFuture<'_, Result<(), PortError>>;
}

/// The arguments of [`Log::commit`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Commit {
    /// The channel. The revocation or cache entry in [`Commit::effect`] must belong to it.
    pub channel: ChannelId,
    /// A random number that identifies the log entry. Each attempt needs a new one.
    pub nonce: Nonce,
    /// A random epoch, used if this is the log's first entry.
    pub birth: Epoch,
    /// The caller's wall clock. Elements are removed only if they have also expired by the log's own clock.
    pub now: Unix,
    /// What happens before the entry is appended.
    pub effect: Effect,
    /// The encrypted statement, at most [`MAX_PAYLOAD`](authmesh_proto::log::MAX_PAYLOAD) bytes.
    pub statement: Vec<u8>,
    /// Whether an earlier attempt has appended a log-only entry ([`PortError::Partly`]). If so, no second one is added.
    pub bare_done: bool,
}

/// What a commit changes beside the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Deletes the L2 entry of this name, or its single-flight lock.
    Drop(EntryName),
    /// Merges a revocation into the table.
    Mark(StoredRevocation),
}

/// The result of a successful commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitResponse {
    /// The entry that was appended, with its head.
    pub entry: LogEntry,
    /// The number of replicas that confirmed the commit. 0 if there are none, or if none responded in time.
    pub replicas: u32,
}

/// The last entries of all logs, in the order of the channels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogHeads {
    /// `None` for a channel without a log.
    pub heads: Vec<Option<Head>>,
    /// The server from which each head was read.
    pub servers: Vec<ServerId>,
}

/// The result of [`Log::read_stamp`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogStamp {
    /// The server that the stamp names, or [`ServerId::UNKNOWN`] without a stamp.
    pub stamp: ServerId,
    /// The server that has responded.
    pub server: ServerId,
}

/// A part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSlice {
    /// The last entry's head; `None` without a log.
    pub head: Option<Head>,
    /// The oldest entry that has not been trimmed.
    pub first: Option<Position>,
    /// The requested entries.
    pub entries: Vec<LogEntry>,
    /// The server that has responded.
    pub server: ServerId,
}

/// A channel's revocation table, read atomically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredTable {
    /// The log's head at the time of the read.
    pub head: Option<Head>,
    /// Every revocation of the channel, except those in the buckets of [`StoredTable::equal_buckets`].
    pub marks: Vec<StoredRevocation>,
    /// The buckets that were omitted, because their digests match those that the caller passed.
    pub equal_buckets: Buckets,
    /// Recent log-only entries that carry a statement. Their revocations may not be in the table and its digest yet.
    pub bare: Vec<LogEntry>,
    /// The server that has responded.
    pub server: ServerId,
}
