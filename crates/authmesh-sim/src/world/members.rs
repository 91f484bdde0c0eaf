//! Runs of nodes that have ended or were removed, and when the other nodes may rightly keep waiting for them.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::ident::Origin;

use super::World;
use crate::checker::{Excuse, RunId};
use crate::clock::Nanos;
use crate::trace::Topic;

#[derive(Debug)]
struct EndedRun {
    at: Nanos,
    host: usize,
    /// The host's count of replacements, which identifies the run's address.
    replacements: u32,
    /// Whether the run left gracefully. Otherwise it crashed.
    has_left: bool,
}

#[derive(Debug, Default)]
pub(super) struct Departures {
    ended: BTreeMap<Origin, EndedRun>,
    /// For each run: the runs that have received its leave message, or an operator's order to remove it.
    witnesses: BTreeMap<Origin, Vec<RunId>>,
    pub(super) removed_by_operator: BTreeSet<Origin>,
}

impl Departures {
    pub(super) fn add_witness(&mut self, origin: Origin, witness: RunId) {
        self.witnesses.entry(origin).or_default().push(witness);
    }
}

impl World {
    /// Records that the node on a host is about to stop.
    pub(super) fn record_end(&mut self, node: usize) {
        let host = &self.hosts[node];
        let Some(instance) = &host.node else { return };
        let run = EndedRun {
            at: self.now,
            host: node,
            replacements: host.replacements,
            has_left: host.is_leaving,
        };
        self.departures.ended.insert(instance.machine.origin(), run);
    }

    /// Whether a run is still running, and is still a member.
    pub(super) fn is_alive(&self, (node, run): RunId) -> bool {
        self.hosts[node].run == run && self.hosts[node].node.as_ref().is_some_and(|node| !node.is_forgotten())
    }

    /// Whether a node with the same unique name has taken the place of this host's node.
    fn has_successor(&self, host: usize) -> bool {
        let replaced = self.scenario.mesh.as_ref().and_then(|gossip| gossip.replaced);
        replaced.is_some_and(|(old_node, _)| old_node == host)
    }

    /// Why a node may still wait for a member. `None` if the member is running, or the node must have dropped it.
    pub(super) fn excuse_for_waiting(&self, node: usize, member: Origin) -> Option<Excuse> {
        let ended = self.departures.ended.get(&member)?;
        let host = &self.hosts[ended.host];
        let has_restarted = host.replacements == ended.replacements && self.is_alive((ended.host, host.run));
        let mut witnesses = self.departures.witnesses.get(&member).into_iter().flatten();
        if has_restarted || self.has_successor(ended.host) || witnesses.any(|run| self.is_alive(*run)) {
            return None;
        }
        if !self.has_log() {
            return Some(if ended.has_left {
                Excuse::UnheardLeave
            } else {
                Excuse::CrashWithoutRedis
            });
        }
        // Such a member may have held a lease without knowing the node, so the node waits for the limit of that lease.
        let knew_node = self.hosts[node].joined.is_some_and(|joined_at| joined_at < ended.at);
        let limit = self.scenario.mesh.as_ref()?.redis_limit;
        (!knew_node && limit.as_secs() >= 60).then_some(Excuse::DeathBeforeJoin)
    }

    /// Checks that a node which considers itself removed from the cluster was really removed.
    pub(super) fn check_removed(&mut self, node: usize) {
        let origin = self.hosts[node].last_origin;
        if origin.is_some_and(|origin| self.departures.removed_by_operator.contains(&origin))
            || self.has_successor(node)
        {
            self.excuse(Excuse::RemovedNode);
        } else if !self.hosts[node].is_leaving {
            let message = format!("node {node} considers itself removed, but no operator or successor has removed it");
            self.fail(
                "availability: members stay members",
                vec![Topic::Node(node), Topic::Mesh],
                message,
            );
        }
    }
}
