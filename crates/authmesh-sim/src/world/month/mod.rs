//! Runs a cluster for 30 simulated days. Events are played in windows of about a minute, and the invariants are checked
//! after each window. The time between windows is fast-forwarded.

mod checks;
mod events;

use std::collections::BTreeSet;

use authmesh_proto::ident::Origin;

use super::World;
use crate::checker::Excuse;
use crate::clock::{Nanos, SECOND, START_TIME};
use crate::redis::SealingKey;
use crate::scenario::{Fault, Month, Window};
use crate::trace::Topic;

/// How long the first nodes need to find each other and exchange their limits.
const BOOTSTRAP_TIME: Nanos = 18 * SECOND;
/// The deadline for all repairs after the last fault, and for a new node to become ready.
const HEALED_WITHIN: Nanos = 60 * SECOND;
/// How long nodes need to find each other again after a fast-forward.
const WAKE_UP_TIME: Nanos = 3 * SECOND;
/// How long nodes need to audit all tables.
const AUDITED_WITHIN: Nanos = 330 * SECOND;
/// The minimum duration of the workload in each window.
const MIN_WORKLOAD_TIME: Nanos = 5 * SECOND;
const MAX_TOKEN_LIFETIME_SECS: u64 = 7 * 24 * 3600;
/// An arbitrary number that distinguishes this module's events in the hash of the trace.
const TRACE_CODE: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct MonthState {
    /// Whether this simulation is a month, and not one of the short scenarios.
    pub(super) is_active: bool,
    /// The maximum token lifetime of each service in hours.
    limits: [u16; 2],
    /// Whether new nodes have the setting `cluster.existing`, and so never serve without the revocations.
    pub(super) is_existing: bool,
    /// When the last fault of the current window ends.
    window_end: Nanos,
    /// The host index and the member ID of each node that died permanently.
    dead: Vec<(usize, Origin)>,
    /// Former keys of the key ring that encrypt data in Redis again, because Redis was restored from a backup.
    restored_keys: BTreeSet<SealingKey>,
    newest_key: SealingKey,
    /// Whether the cluster has recovered and the workload is paused, so that no node should have anything to commit.
    pub(super) is_idle: bool,
    /// The index in `World::tokens` of the first token that may not have expired.
    pub(super) first_token: usize,
}

impl World {
    pub(super) fn play_month(&mut self, month: &Month) {
        self.month = MonthState {
            is_active: true,
            limits: month.limits,
            ..MonthState::default()
        };
        for (node, host) in self.hosts.iter_mut().enumerate() {
            host.service = node % 2;
            host.max_token_hours = month.limits[host.service];
        }
        self.trace.record(self.now, &[Topic::World], TRACE_CODE, || {
            let transports = self
                .scenario
                .gossip
                .as_ref()
                .map_or("only Redis", |gossip| match gossip.has_log {
                    true => "Redis and gossip",
                    false => "only gossip",
                });
            let Month { replicas, limits, .. } = month;
            format!("== {replicas} nodes with {transports}; limits {limits:?}")
        });
        self.scenario.faults_end = Nanos::MAX;
        self.run_for(BOOTSTRAP_TIME);
        self.month.is_existing = month.is_existing;
        for window in &month.windows {
            self.wait_until(window.at, month.fast_forwards);
            self.play_window(window);
            if self.checker.violation.is_some() {
                return;
            }
        }
    }

    /// Plays the events of a window, lets the cluster recover, and checks it. `faults_end` also stops the workload's
    /// statements, so it is set to `MAX` while the events play.
    fn play_window(&mut self, window: &Window) {
        self.tally.windows += 1;
        self.trace.record(self.now, &[Topic::World], TRACE_CODE, || {
            let day = window.at / 86_400;
            let hour = window.at / 3600 % 24;
            format!("== day {day}, {hour} h: {:?}", window.events)
        });
        self.scenario.faults_end = Nanos::MAX;
        self.month.window_end = self.now;
        self.departures.lost_data = false;
        for event in &window.events {
            let is_only_event = window.events.len() == 1;
            self.play_event(*event, is_only_event);
        }
        self.run_for(MIN_WORKLOAD_TIME);
        self.run_until(self.month.window_end);
        self.heal();
        self.check_new_node();
        self.check_window();
    }

    fn run_for(&mut self, time: Nanos) {
        let end = self.now + time;
        self.run_until(end);
        if self.checker.violation.is_none() {
            self.now = end;
        }
    }

    /// Advances to second `at` of the month, either by fast-forwarding or by running the workload.
    fn wait_until(&mut self, at: u64, fast_forwards: bool) {
        let gap_secs = at.saturating_sub(self.wall_time() - START_TIME);
        if !fast_forwards {
            self.scenario.faults_end = Nanos::MAX;
            self.run_for(gap_secs * SECOND);
        } else if gap_secs > 0 {
            self.network.settle(self.now);
            self.waiters.clear();
            self.fast_forward(gap_secs);
            self.scenario.faults_end = self.now;
            self.run_for(WAKE_UP_TIME);
        }
        // Forget the tokens that have expired, and the statements whose tokens or cached values have expired.
        let min_iat = self.wall_time().saturating_sub(MAX_TOKEN_LIFETIME_SECS);
        let value_ttl = self.scenario.bounds.value_ttl.as_nanos() as u64;
        self.checker
            .prune(self.elapsed().saturating_sub(value_ttl), min_iat.saturating_sub(3600));
        while self
            .tokens
            .get(self.month.first_token)
            .is_some_and(|(token, _)| token.iat < min_iat)
        {
            self.month.first_token += 1;
        }
        self.heal();
        // Nodes remove expired revocations channel by channel, and have had enough time for that.
        self.check_expired();
    }

    /// Runs without new statements until everything is repaired.
    fn heal(&mut self) {
        self.scenario.faults_end = self.now;
        let mut since = self.now;
        self.run_for(SECOND / 4); // Lets pending requests finish.
        while self.checker.violation.is_none() {
            self.restart_forgotten();
            let Some(problem) = self.find_problem() else { return };
            let is_late = self.now > since + HEALED_WITHIN;
            if is_late && self.call_operator(problem.node) {
                since = self.now;
            } else if is_late {
                let message = format!("{}, {} s after the last fault", problem.message, HEALED_WITHIN / SECOND);
                let topics = vec![Topic::Node(problem.node), Topic::Gossip];
                self.fail(problem.invariant, topics, message);
            }
            self.run_for(SECOND / 4);
        }
    }

    /// Handles the known cases in which only an operator can help a node. Returns whether one of them applied.
    fn call_operator(&mut self, node: usize) -> bool {
        self.forget_silent() || self.fix_late_clock(node) || self.discard_unreadable_backup()
    }

    /// Restarts the nodes that were removed from the cluster while they were running, as a process supervisor does.
    fn restart_forgotten(&mut self) {
        for node in 0..self.hosts.len() {
            let host = &self.hosts[node];
            if host.node.as_ref().is_some_and(|node| node.is_forgotten()) && !host.is_leaving {
                self.check_removed(node);
                self.restart_in_place(node);
            }
        }
    }

    /// Checks that a new node becomes ready, that it and all other nodes have all revocations, and that it finds
    /// nothing that it must commit to Redis.
    fn check_new_node(&mut self) {
        let service = self.rng.index(2);
        self.month.is_idle = true;
        if let Some(node) = self.add_node(service) {
            self.await_ready(node);
            self.check_revocations();
            self.remove_node(node);
        }
        self.heal();
        self.month.is_idle = false;
    }

    fn running(&self) -> Vec<usize> {
        let is_running = |node: &usize| self.hosts[*node].node.is_some() && !self.hosts[*node].is_leaving;
        (0..self.hosts.len()).filter(is_running).collect()
    }

    pub(super) fn pick_running(&mut self) -> usize {
        let running = self.running();
        running.get(self.rng.index(running.len())).copied().unwrap_or_default()
    }

    /// Starts a node of a service on a free host, with a new address and an empty disk.
    fn add_node(&mut self, service: usize) -> Option<usize> {
        let index = self
            .hosts
            .iter()
            .position(|host| host.node.is_none() && !host.will_restart)?;
        let host = &mut self.hosts[index];
        host.replacements += 1;
        host.service = service;
        host.max_token_hours = self.month.limits[service];
        host.snapshot.clear();
        self.tally.starts += 1;
        self.start_node(index);
        Some(index)
    }

    /// Runs until a new node is coherent.
    fn await_ready(&mut self, node: usize) {
        let mut since = self.now.max(self.month.window_end);
        let mut awaits_audit = false;
        while self.checker.violation.is_none() {
            let now = self.local_time(node);
            let is_ready = self.hosts[node].node.as_ref().is_none_or(|node| node.is_coherent(now));
            if is_ready {
                return;
            }
            let is_late = self.now > since + HEALED_WITHIN;
            if is_late && !awaits_audit && self.has_unknown_keys() {
                // A known limitation: a backup has restored revocations under a removed key. Only an audit finds and
                // re-encrypts them, because their log has not changed.
                self.excuse(Excuse::KeyOfBackup);
                (awaits_audit, since) = (true, self.now + AUDITED_WITHIN);
            } else if is_late {
                let secs = HEALED_WITHIN / SECOND;
                let message = format!("node {node} is new, and not coherent after {secs} s");
                let topics = vec![Topic::Node(node), Topic::Gossip];
                self.fail("liveness: new nodes become coherent", topics, message);
            }
            self.run_for(SECOND / 4);
        }
    }

    fn remove_node(&mut self, node: usize) {
        self.inject(Fault::Leave(node));
        while self.hosts[node].node.is_some() && self.checker.violation.is_none() {
            self.run_for(SECOND / 4);
        }
    }
}
