//! Keeps a starting node from trusting tables in Redis that still lack revocations.
//!
//! The nodes that have those revocations [set their markers](crate::node::write_back). A starting node counts its load
//! as complete only once no such writer is left, and it has then read the logs again.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::log_reader;
use crate::node::clock::Elapsed;
use crate::node::io::{Call, Writer};
use crate::node::outbox::Outbox;
use crate::node::purpose::CallPurpose;
use crate::time::{Moment, Now};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A writer whose marker has not been renewed for this long is considered dead.
pub const WRITER_TIMEOUT: Duration = Duration::from_secs(25);

/// The progress of a starting node's check for writers.
#[derive(Debug, Clone, Default)]
pub(super) enum WriterCheck {
    /// The node has not read all tables yet.
    #[default]
    Loading,
    Polling {
        /// [`Elapsed::NEVER`] while a read is in flight.
        next_read: Elapsed,
        /// The markers of the last read, each with the time at which this node first saw it.
        writers: BTreeMap<Writer, Moment>,
    },
    /// No writer was left at this time. Only a later read of the logs includes the last writes.
    CatchingUp(Moment),
    Passed,
}

impl WriterCheck {
    pub(super) const fn has_passed(&self) -> bool {
        matches!(self, Self::Passed)
    }

    pub(super) fn pass(&mut self) {
        *self = Self::Passed;
    }

    /// `proven` is the time at which all logs are proven to have been current.
    pub(super) fn has_caught_up(&self, proven: Option<Moment>) -> bool {
        matches!(self, Self::CatchingUp(since) if proven >= Some(*since))
    }

    pub(super) const fn poll_timeout(&self) -> Elapsed {
        match self {
            Self::Polling { next_read, .. } => *next_read,
            _ => Elapsed::NEVER,
        }
    }

    pub(super) fn writers(&self) -> impl Iterator<Item = &Writer> {
        let writers = match self {
            Self::Polling { writers, .. } => Some(writers),
            _ => None,
        };
        writers.into_iter().flat_map(BTreeMap::keys)
    }

    /// Call this once the node has read all tables. Later calls do nothing.
    pub(super) fn begin(&mut self, at: Elapsed) {
        if matches!(self, Self::Loading) {
            *self = Self::Polling {
                next_read: at,
                writers: BTreeMap::new(),
            };
        }
    }

    pub(super) fn read_if_due(&mut self, now: Now, at: Elapsed, outbox: &mut Outbox) {
        if let Self::Polling { next_read, .. } = self
            && at >= *next_read
        {
            *next_read = Elapsed::NEVER;
            outbox.call(now, Call::Writers, CallPurpose::Writers);
        }
    }

    /// `others` is `None` if the read failed.
    pub(super) fn on_read(
        &mut self,
        now: Now,
        at: Elapsed,
        sent_at: Moment,
        others: Option<Vec<Writer>>,
        outbox: &mut Outbox,
    ) {
        let Self::Polling { next_read, writers } = self else {
            return;
        };
        *next_read = at.plus(POLL_INTERVAL);

        // A failed read restarts the timeouts, because writers cannot renew their markers during an outage.
        let earlier = core::mem::take(writers);
        let Some(others) = others else { return };
        let first_seen_at = |writer| earlier.get(&writer).copied().unwrap_or(now.boot);
        writers.extend(others.into_iter().map(|writer| (writer, first_seen_at(writer))));

        if writers
            .values()
            .all(|seen_at| sent_at.since(*seen_at) >= WRITER_TIMEOUT)
        {
            *self = Self::CatchingUp(now.boot);
            outbox.tell_log_reader(log_reader::Input::ProofWanted);
        }
    }

    /// Reads the heads again if the read that was sent at `sent_at` is too old to complete the check.
    pub(super) fn catch_up(&self, sent_at: Moment, outbox: &mut Outbox) {
        if matches!(self, Self::CatchingUp(since) if sent_at < *since) {
            outbox.tell_log_reader(log_reader::Input::ProofWanted);
        }
    }
}
