//! The registrations and statistics of the cluster's members.

use std::fmt;
use std::time::Duration;

use super::{BoxFuture, PortError};

/// The maximum size of a member's encrypted statistics, in bytes.
pub const MAX_STATS_BYTES: usize = 1024;

/// Stores one encrypted registration per member, on a server such as Redis.
///
/// Cancel safety: dropping a future may leave the change made or not made; every call can be repeated.
pub trait Members: fmt::Debug + Send + Sync {
    /// Writes the record of the member `id` (at most 32 bytes), replacing the previous one. Returns the server's wall
    /// clock time since the Unix epoch, with which all members can compare their own clocks.
    ///
    /// # Errors
    /// When the record could not be written. An ID of more than 32 bytes is [`PortError::Refused`].
    fn announce(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<Duration, PortError>>;

    /// Like [`Members::announce`], but also returns whether the member already had a record. The default returns
    /// `true`, which is correct for an adapter that never loses records.
    ///
    /// # Errors
    /// As [`Members::announce`].
    fn register(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(Duration, bool), PortError>> {
        Box::pin(async move { Ok((self.announce(id, sealed).await?, true)) })
    }

    /// Whether a member has a record. Only a writable primary may answer, as others may be stale. Default: `true`.
    ///
    /// # Errors
    /// When the server could not be queried, or rejects writes.
    fn is_registered(&self, _id: Vec<u8>) -> BoxFuture<'_, Result<bool, PortError>> {
        Box::pin(async { Ok(true) })
    }

    /// Removes the record of a member that has left gracefully, or that an operator has removed.
    ///
    /// # Errors
    /// When the record could not be removed.
    fn forget(&self, id: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>>;

    /// Writes a member's statistics, replacing the previous ones. They expire after one to two minutes.
    ///
    /// # Errors
    /// When the write failed. More than [`MAX_STATS_BYTES`] bytes, or too long an ID, are [`PortError::Refused`].
    fn publish_figures(&self, id: Vec<u8>, sealed: Vec<u8>) -> BoxFuture<'_, Result<(), PortError>>;

    /// The statistics of all members, ordered by ID.
    ///
    /// # Errors
    /// When the statistics could not be read.
    fn figures(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>>;

    /// Every record, in the order of their IDs.
    ///
    /// # Errors
    /// When the records could not be read completely.
    fn list(&self) -> BoxFuture<'_, Result<Vec<MemberEntry>, PortError>>;

    /// Like [`Members::list`], but reads from a writable primary. The default leaves [`Registry::server`] empty.
    ///
    /// # Errors
    /// As [`Members::list`], and when the server rejects writes.
    fn list_current(&self) -> BoxFuture<'_, Result<Registry, PortError>> {
        Box::pin(async {
            Ok(Registry {
                members: self.list().await?,
                server: Vec::new(),
            })
        })
    }
}

/// All records, from one read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Registry {
    /// In the order of their IDs.
    pub members: Vec<MemberEntry>,
    /// Identifies the server that has the records. The value changes whenever records may have been lost, after a
    /// failover or a restart. Empty if records are never lost.
    pub server: Vec<u8>,
}

/// A stored record. It is untrusted until it has been decrypted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberEntry {
    /// The member's ID.
    pub id: Vec<u8>,
    /// The encrypted registration or statistics.
    pub sealed: Vec<u8>,
}
