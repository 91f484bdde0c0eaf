//! Writes to the cache. Like a [fill](crate::fill), each is a state machine whose caller does the I/O.
//!
//! | module | decides |
//! | --- | --- |
//! | [`insert`] | how a key's value is replaced on every node, and what its caller is told |
//! | [`insert_if_absent`] | whether a key is free |
//! | [`held`] | how keys stay uncached while their source changes |
//! | [`ticket`] | whether a value that a client has loaded after a miss may still be stored |

pub mod held;
pub mod insert;
pub mod insert_if_absent;
pub mod ticket;

use crate::fill::{LeaseOutcome, Place};

/// L2's reply to a request to store a record at once, or else to lock its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockReply {
    /// The record is stored.
    Stored,
    /// The caller has the lock, and may store a record with this place.
    Locked(Place),
    /// The key has a value, or another caller has its lock.
    Busy,
    /// The key's source is being written.
    OnHold,
    /// The call has failed, or the channel has no log.
    Failed,
}

impl From<LeaseOutcome> for LockReply {
    fn from(outcome: LeaseOutcome) -> Self {
        match outcome {
            LeaseOutcome::Taken(epoch, l2_generation) => Self::Locked((epoch, l2_generation)),
            LeaseOutcome::Held(_) | LeaseOutcome::Present => Self::Busy,
            LeaseOutcome::OnHold => Self::OnHold,
            LeaseOutcome::NoLog => Self::Failed,
        }
    }
}

/// L2's reply to a request to store a record on a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreReply {
    /// The record is stored.
    Stored,
    /// The condition does not hold, for example because the caller's lock is gone.
    Refused,
    /// The call has failed. The record may be stored.
    Failed,
}

/// How far an invalidation has come when its caller stops waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delivery {
    /// Only this node is known to have applied it.
    Unconfirmed,
    /// All members have applied it. Its log entry will still delete the value that L2 has then.
    Confirmed,
    /// It is committed, and this node has read it in the log.
    InLog,
}
