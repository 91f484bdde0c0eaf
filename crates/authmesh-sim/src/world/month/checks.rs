//! The invariants of a 30-day simulation, which are checked after each window.
//!
//! In this simulation, every revocation of the kind `KeySet` is a lifetime guarantee.

use std::collections::BTreeSet;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{CHANNELS, ChannelId, Origin};
use authmesh_proto::statement::{RevocationKey, Statement, StatementBody};
use authmesh_proto::time::Unix;

use super::super::World;
use crate::checker::{Excuse, RunId};
use crate::clock::{MS, Nanos, SECOND};
use crate::redis::{Entry, Payload};
use crate::trace::Topic;

/// Once per period, each node audits one of the 64 tables in Redis.
const AUDIT_PERIOD_SECS: u64 = 5;
/// How long a fault-free cluster is observed.
const STEADY_PERIOD: Nanos = 5 * SECOND;

/// A condition that violates an invariant unless it is repaired in time.
pub(super) struct Problem {
    pub(super) invariant: &'static str,
    pub(super) node: usize,
    pub(super) message: String,
}

impl World {
    /// The first problem that the cluster has not repaired yet.
    pub(super) fn find_problem(&self) -> Option<Problem> {
        let running = self.running();
        let origin = |node: &usize| self.hosts[*node].node.as_ref().map(|node| node.machine.origin());
        let origins: BTreeSet<Origin> = running.iter().filter_map(origin).collect();
        running.into_iter().find_map(|n| {
            let node = self.hosts[n].node.as_ref()?;
            let problem = |invariant, message: String| {
                let message = format!("node {n} {message}");
                Some(Problem {
                    invariant,
                    node: n,
                    message,
                })
            };
            let unsettled = ChannelId::all().find(|id| node.machine.log_reader().settled(*id).is_none());
            if !node.is_coherent(self.local_time(n)) {
                return problem("liveness: nodes become coherent again", "is not coherent".to_owned());
            } else if let Some(channel) = unsettled.filter(|_| self.has_redis()) {
                return problem(
                    "liveness: every channel is repaired",
                    format!("does not follow {channel:?}"),
                );
            } else if node.machine.uncommitted() > 0 {
                let message = format!("has {} statements that are not committed", node.machine.uncommitted());
                return problem("liveness: every statement is committed", message);
            }
            let gossip = node.machine.gossip()?;
            let view: BTreeSet<Origin> = gossip.members().map(|(member, ..)| member.origin).collect();
            let me = node.machine.origin();
            if let Some(origin) = origins.iter().find(|origin| **origin != me && !view.contains(origin)) {
                let message = format!("does not have {origin:?} in its view");
                return problem("gossip: all nodes know each other", message);
            } else if let Some(origin) = view.difference(&origins).next() {
                let message = format!("still has {origin:?} in its view");
                return problem("gossip: dead members are dropped", message);
            }
            None
        })
    }

    /// Checks the cached values after a window, and tells the checker that all nodes now have all revocations.
    pub(super) fn check_window(&mut self) {
        self.scenario.end = self.now;
        if self.checker.violation.is_none() {
            self.check_values();
            let runs: BTreeSet<RunId> = self
                .running()
                .into_iter()
                .map(|node| (node, self.hosts[node].run))
                .collect();
            self.checker.settle(self.now, |run| runs.contains(&run));
        }
    }

    /// Checks that an idle cluster causes no needless traffic. Nodes must exchange no revocations by gossip. They then
    /// audit all tables twice: the first pass may repair tables, but the second must commit nothing.
    pub(super) fn stay_idle(&mut self) {
        self.heal();
        self.stay_coherent(STEADY_PERIOD);
        // Members open a TCP stream only to exchange revocations, so an idle cluster must open none.
        let mut streams_before = self.network.streams;
        // A renewed lifetime guarantee causes traffic, so retry until none is renewed.
        for _ in 0..self.running().len() {
            let guarantees = self.guarantees();
            streams_before = self.network.streams;
            self.stay_coherent(STEADY_PERIOD);
            if self.guarantees() == guarantees {
                break;
            }
        }
        // With a wrong clock, nodes disagree about which revocations have expired, and keep exchanging them.
        if self.network.streams > streams_before
            && self.running().into_iter().any(|node| self.has_misleading_clock(node))
        {
            self.excuse(Excuse::ExpiryWithWrongClock);
        } else if self.network.streams > streams_before {
            let message = format!(
                "members exchanged {} streams, though nothing had happened",
                self.network.streams - streams_before
            );
            let topics = vec![Topic::Gossip];
            self.fail("gossip: without news members only ask", topics, message);
        }
        for is_idle in [false, true] {
            self.month.is_idle = is_idle;
            for _ in 0..=CHANNELS {
                self.fast_forward(AUDIT_PERIOD_SECS);
                self.run_for(60 * MS);
            }
        }
        self.month.is_idle = false;
        self.heal();
        self.check_equal();
    }

    /// The lifetime guarantees of each node, with their expiry.
    fn guarantees(&self) -> BTreeSet<(usize, RevocationKey, Unix)> {
        let mut guarantees = BTreeSet::new();
        for node in self.running() {
            let Some(instance) = &self.hosts[node].node else {
                continue;
            };
            let table = instance.revocations();
            let revocations = ChannelId::all().flat_map(|id| table.of_channel(id));
            let guarantee_revocations = revocations.filter(|revocation| revocation.kind == ScopeKind::KeySet);
            guarantees.extend(guarantee_revocations.map(|revocation| (node, revocation.key, revocation.expires)));
        }
        guarantees
    }

    /// Runs for `time`, and checks that no node becomes blind. Nothing but Redis may fail meanwhile.
    pub(super) fn stay_coherent(&mut self, time: Nanos) {
        let until = self.now + time;
        while self.now < until && self.checker.violation.is_none() {
            self.run_for(SECOND / 4);
            let is_blind = |node: &usize| {
                let instance = self.hosts[*node].node.as_ref();
                instance.is_some_and(|instance| !instance.is_coherent(self.local_time(*node)))
            };
            if let Some(node) = self.running().into_iter().find(is_blind) {
                let message = format!("node {node} is not coherent, although no other node fails");
                let topics = vec![Topic::Node(node), Topic::Gossip];
                self.fail("availability: nodes stay coherent", topics, message);
            }
        }
    }

    /// Checks that an idle cluster commits nothing.
    pub(in super::super) fn check_idle_commit(&mut self, node: usize, entry: &Entry) {
        if !self.month.is_idle {
            return;
        }
        let revocation = match &entry.payload {
            Payload::Statement {
                statement:
                    Statement {
                        body: StatementBody::Revocation(revocation),
                        ..
                    },
                ..
            } => Some(revocation),
            _ => None,
        };
        let excuse = match revocation {
            Some(revocation) if revocation.kind == ScopeKind::KeySet => {
                Some(match self.is_delayed_by_clock_ahead(node, revocation) {
                    true => Excuse::LimitAfterClockAhead,
                    false => Excuse::GuaranteeRenewal,
                })
            }
            Some(revocation) if self.checker.is_merged(revocation) => Some(Excuse::MergedRevocation),
            Some(_) if self.has_misleading_clock(node) => Some(Excuse::ExpiryWithWrongClock),
            _ => None,
        };
        self.excuse(excuse);
        if excuse.is_none() {
            let message = format!(
                "node {node} wrote {:?} to the log, though nothing had happened",
                entry.payload
            );
            let topics = vec![Topic::Node(node), Topic::Channel(entry.channel)];
            self.fail("liveness: without news there are no commits", topics, message);
        }
    }

    /// Checks that all nodes have the same unexpired revocations. Their cutoff times may differ: a node that has seen
    /// two revocations of the same tokens has merged them, while a node that started later got only the unexpired one.
    fn check_equal(&mut self) {
        let now = self.wall_time();
        let live_revocations = |node: &usize| {
            let revocations = self.hosts[*node].node.as_ref()?.revocations();
            let revocations = ChannelId::all().flat_map(|id| revocations.of_channel(id));
            let unexpired = revocations.filter(|revocation| revocation.expires > now);
            Some(
                unexpired
                    .map(|revocation| (revocation.key, revocation.expires))
                    .collect::<BTreeSet<(RevocationKey, Unix)>>(),
            )
        };
        let nodes = self.running();
        let tables: Vec<_> = nodes.iter().filter_map(live_revocations).collect();
        let mismatch = tables.iter().skip(1).position(|table| tables.first() != Some(table));
        if let Some(at) = mismatch {
            let example = tables[0].symmetric_difference(&tables[at + 1]).next();
            let message = format!(
                "nodes {} and {} have different revocations: {example:?}",
                nodes[0],
                nodes[at + 1]
            );
            let channel = example.map(|(key, _)| Topic::Channel(key.scope.slot().channel));
            self.fail("5: all nodes hold the same", channel.into_iter().collect(), message);
        }
    }
}
