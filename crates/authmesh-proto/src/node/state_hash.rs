//! The state hash of a [`NodeMachine`], for the model checker.

use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use super::calls::{CallPurpose, Calls};
use super::l2::L2Read;
use super::{NodeMachine, SafetyRules};
use crate::ident::{ChannelId, Position};
use crate::log_reader::LogReader;
use crate::state_hash::ms_until;
use crate::time::Moment;

impl<S: SafetyRules> NodeMachine<S> {
    /// Restricts a new machine to the first `count` channels, which keeps the number of states small.
    #[doc(hidden)]
    #[must_use]
    pub fn of_channels(self, count: usize) -> Self {
        let log_reader = LogReader::of_channels(count, self.config.log_reader, self.started);
        Self { log_reader, ..self }
    }

    /// Hashes all state that affects behavior from `now` on. `reads` are the L2 reads in flight. `may_recur` says
    /// whether an applied log entry may be delivered again. Call this only after [`NodeMachine::poll`] returns `None`.
    ///
    /// The fields that the pattern ignores are constant in the model checker's scenarios. In those, the node has
    /// already joined the cluster, no revocation table is damaged, no caller waits, no queue overflows, and no
    /// revocation expires.
    #[doc(hidden)]
    pub fn hash_state(
        &self,
        now: Moment,
        reads: &[L2Read],
        may_recur: impl Fn(ChannelId, &Position) -> bool,
        hasher: &mut impl Hasher,
    ) {
        // The pattern is exhaustive, so that a new field causes a compile error here.
        let Self {
            rules: _,
            config: _,
            origin: _,
            started: _,
            log_reader,
            logs_loaded_at: _,
            log_history: _,
            searches,
            commits,
            gossip,
            unpositioned,
            // Only matters to the L2 reads in flight, which are hashed below.
            repeated_at: _,
            statements: _,
            lease_waits: _,
            tables: _,
            registration: _,
            next_run_removal: _,
            notices: _,
            overdue: _,
            has_left: _,
            deferred: _,
            misses: _,
            flushes: _,
            calls,
            outage: _,
            serving_state,
            has_snapshot: _,
            wait: _,
            writer_flag: _,
            writer_check: _,
            forwarded_channels: _,
            forwarded_proof_time: _,
            confirmed_time: _,
            next_guarantee: _,
            unguaranteed_since: _,
            next_expiry_sweep: _,
            expiry_sweep_channel: _,
            next_audit: _,
            work,
            actions,
        } = self;

        let uncommitted_count = self.unlogged();
        (work.len(), actions.len(), unpositioned, uncommitted_count).hash(hasher);
        for read in reads {
            self.precedes_repeat(read).hash(hasher);
        }

        // An L2 read also returns the head of its channel's log.
        let l2_reads = reads.iter().map(|read| (Some(read.name.slot().channel), read.sent_at));
        let reads: Vec<(Option<ChannelId>, Moment)> = calls.reads().chain(l2_reads).collect();

        log_reader.hash_state(now, &reads, may_recur, hasher);
        commits.hash_state(now, hasher);
        searches.hash(hasher);
        if let Some(gossip) = gossip {
            gossip.hash_state(now, hasher);
        }
        calls.hash_state(hasher);
        ms_until(now, serving_state.coherent_until).hash(hasher);
    }
}

impl Calls {
    /// The channel (`None`: all channels) and send time of each pending Redis call that reads a head.
    fn reads(&self) -> impl Iterator<Item = (Option<ChannelId>, Moment)> {
        self.pending.values().filter_map(|(purpose, sent_at)| match purpose {
            CallPurpose::Heads => Some((None, *sent_at)),
            CallPurpose::ReadLog(channel) | CallPurpose::Table { channel, .. } => Some((Some(*channel), *sent_at)),
            _ => None,
        })
    }

    fn hash_state(&self, hasher: &mut impl Hasher) {
        let Self {
            last_id: _,
            pending,
            queue,
            waiting_reads,
            reads_in_flight,
        } = self;
        (pending.len(), queue.len(), waiting_reads.len(), reads_in_flight).hash(hasher);
        for (purpose, _) in pending.values() {
            purpose.hash(hasher);
        }
    }
}
