//! Removes lapsed registrations, and this node's earlier runs if node names are unique.
//!
//! The other members cannot tell whether an earlier run has died or is cut off, and would wait for it. This run has
//! replaced it. If the earlier run is still alive, it must be unable to renew its lease. Redis stops renewing it once
//! its registration is removed, which happens first. Gossip stops renewing it because the members no longer confirm
//! that the run is up to date (`gossip::removed`).

use alloc::vec::Vec;
use core::time::Duration;

use super::calls::CallPurpose;
use super::{Call, NodeMachine, STALE_AFTER, SafetyRule, SafetyRules, Work};
use crate::gossip::{self, Registered};
use crate::ident::Origin;
use crate::time::{Moment, Now};

/// How long an earlier run of this node must be silent in gossip before it is removed.
const OLD_RUN_SILENCE: Duration = Duration::from_secs(5);
const REMOVAL_RETRY_DELAY: Duration = Duration::from_secs(1);

impl<S: SafetyRules> NodeMachine<S> {
    /// How long an earlier run's registration must be unchanged. A live node would have rewritten it by then.
    fn old_run_timeout(&self) -> Duration {
        self.config.register_period.saturating_mul(3) / 2
    }

    /// Removes earlier runs from every node's member list, once those runs are silent in gossip and in Redis.
    pub(super) fn remove_old_runs(&mut self, now: Now) {
        let (Some(name), Some(gossip)) = (&self.config.unique_name, &self.gossip) else {
            return;
        };
        if now.boot < self.next_run_removal || gossip.forgotten() {
            return;
        }

        let silent_runs = gossip.silent_runs(now.boot, name, OLD_RUN_SILENCE);
        if !self.config.shares_log {
            return silent_runs.into_iter().for_each(|origin| self.forget_old_run(origin));
        }
        for origin in silent_runs {
            match self.registration.is_unchanged_for(now, &origin, self.old_run_timeout()) {
                Some(true) => {
                    self.next_run_removal = Moment::NEVER;
                    self.call(now, Call::Forget(origin), CallPurpose::RemoveOldRun(origin));
                }
                Some(false) => {}
                // Only a new read of the registrations can tell.
                None => self.request_members(None),
            }
        }
    }

    /// The registration of an earlier run was removed, or Redis could not be reached.
    pub(super) fn on_run_removed(&mut self, now: Now, origin: Origin, is_removed: bool) {
        self.next_run_removal = now.boot.plus(REMOVAL_RETRY_DELAY);
        if is_removed {
            self.forget_old_run(origin);
        }
    }

    fn forget_old_run(&mut self, origin: Origin) {
        self.work.push_back(Work::Gossip(gossip::Input::Forget(origin)));
    }

    /// The members whose registrations must be removed: members that have stopped renewing theirs, members that others
    /// have removed, and earlier runs of this node. A member that was merely slow registers again.
    pub(super) fn registrations_to_remove(&self, at: Moment, registered: &[Registered]) -> Vec<Origin> {
        let max_age = STALE_AFTER.saturating_add(self.config.log_reader.lease);
        let gossip = self.gossip.as_ref();
        let decrypted = registered.iter().map(|member| {
            let is_old_run = gossip.is_none() && self.config.unique_name.as_ref() == Some(&member.info.name);
            let limit = if is_old_run { self.old_run_timeout() } else { max_age };
            (member.info.origin, member.unchanged_for > limit)
        });
        // A live member rewrites its registration, whether or not this node can decrypt it.
        let undecryptable = self
            .registration
            .sealed(at)
            .map(|(origin, unchanged_for)| (origin, unchanged_for > max_age));
        let stale = decrypted.chain(undecryptable).filter(|(origin, has_lapsed)| {
            let is_removed = gossip.is_some_and(|gossip| gossip.has_removed(origin));
            // A member that still gossips is kept, because after a removal every member would have to confirm it again.
            let is_heard = gossip.is_some_and(|gossip| gossip.is_up(origin));
            *origin != self.origin && ((*has_lapsed && !is_heard) || is_removed)
        });
        stale.map(|(origin, _)| origin).collect()
    }

    /// This node's registration was missing, so other members may have removed the node.
    pub(super) fn on_unregistered(&mut self) {
        if self.config.shares_log && self.rules.on(SafetyRule::RemovedNodesAsk) {
            self.work.push_back(Work::Gossip(gossip::Input::Unregistered));
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::node::{AllSafetyRules, Members, NodeConfig};

    /// The record's key was removed from the ring, so no node can decrypt the record.
    #[test]
    fn an_undecryptable_registration_is_removed_once_it_stops_changing() {
        let dead = Origin([2; 16]);
        let live = Origin([3; 16]);
        let start = Moment::ORIGIN.plus(Duration::from_secs(100));
        let mut node = NodeMachine::new(NodeConfig::default(), Origin([1; 16]), AllSafetyRules, start);
        for secs in (0..60).step_by(10) {
            let now = Now {
                boot: start.plus(Duration::from_secs(secs)),
                wall: 0,
            };
            let members = Members {
                sealed: vec![(dead, [0; 8]), (live, [secs as u8; 8])],
                ..Members::default()
            };
            let registered = node.see_members(now, now.boot, members);
            let ended = if secs > 38 { vec![dead] } else { Vec::new() };
            assert_eq!(
                node.registrations_to_remove(now.boot, &registered),
                ended,
                "after {secs} s"
            );
        }
    }
}
