//! A month of a cluster: what happens is played in windows of about a minute, and what must be true is checked after each. In
//! between all nodes sleep.

mod checks;
mod happenings;

use authmesh_proto::ident::Origin;
use authmesh_proto::time::Unix;

use super::World;
use crate::clock::{BEGIN, SECOND, True};
use crate::redis::SealingKey;
use crate::scenario::{Fault, Happening, Month, Returns, Window};
use crate::trace::About;

/// When the first nodes have found each other, and have told each other how long their tokens live.
const FOUNDED: True = 18 * SECOND;
/// Within which time after the last fault everything is repaired, and within which a new node is ready.
const HEALED_WITHIN: True = 60 * SECOND;
/// How long nodes take to know all of each other again after a sleep.
const AWAKE: True = 3 * SECOND;
/// How long nodes take to believe clocks that were set, in seconds.
const CLOCKS_DOUBTED: u64 = 6 * 3600;
/// Within which time nodes compare all tables.
const AUDITED_WITHIN: True = 330 * SECOND;
/// For how long users sign in and out at least.
const USERS: True = 5 * SECOND;
/// No token lives for longer, in seconds.
const LONGEST_TOKEN: u64 = 7 * 24 * 3600;

/// What the operators of a cluster know.
#[derive(Debug, Default)]
pub(super) struct Life {
    /// Whether a month is played.
    pub(super) is_played: bool,
    /// How many nodes there should be.
    replicas: usize,
    /// The limits of both services, and when one of them was last raised.
    limits: [u16; 2],
    raised: Option<Unix>,
    /// Whether new nodes are of the older version.
    pub(super) is_older: bool,
    /// When the last fault of the present window ends.
    until: True,
    /// Whether Redis loses data in the present window.
    lost_data: bool,
    /// The most members that were silent since then.
    most_silent: usize,
    /// Nodes that died for good, with their machines.
    dead: Vec<(usize, Origin)>,
    /// Machines whose clocks are wrong, and by how much. When they were last set.
    wrong: Vec<(usize, i64)>,
    clocks_set: Unix,
    /// Until when revocations reach that were made by clocks that were ahead.
    pub(super) revoked_ahead: Unix,
    /// The newest sealing key.
    newest_key: SealingKey,
    /// No one has said anything for so long that there is nothing to commit.
    pub(super) is_silent: bool,
    /// The first token that may not have expired.
    pub(super) first_token: usize,
}

impl World {
    pub(super) fn live(&mut self, month: &Month) {
        self.life = Life {
            is_played: true,
            replicas: month.replicas,
            limits: month.limits,
            is_older: month.is_older,
            ..Life::default()
        };
        for (node, slot) in self.slots.iter_mut().enumerate() {
            slot.service = node % 2;
            slot.limit = month.limits[slot.service];
        }
        self.trace.note(self.now, &[About::World], 20, || {
            let transports = self
                .scenario
                .mesh
                .as_ref()
                .map_or("only Redis", |scene| match scene.has_log {
                    true => "Redis and gossip",
                    false => "only gossip",
                });
            let Month {
                replicas,
                limits,
                is_older,
                ..
            } = month;
            format!("== {replicas} nodes with {transports}; limits {limits:?}, older: {is_older}")
        });
        self.scenario.calm = True::MAX;
        self.run_for(FOUNDED);
        for window in &month.windows {
            self.wait_until(window.at, month.sleeps);
            self.play(window);
            if self.checker.violation.is_some() {
                return;
            }
        }
    }

    fn play(&mut self, window: &Window) {
        self.tally.windows += 1;
        self.trace.note(self.now, &[About::World], 20, || {
            let (day, hour) = (window.at / 86_400, window.at / 3600 % 24);
            format!("== day {day}, {hour} h: {:?}", window.happenings)
        });
        self.scenario.calm = True::MAX;
        self.life.until = self.now;
        let loses =
            |happening: &Happening| matches!(happening, Happening::Outage(_, returns) if *returns != Returns::Whole);
        self.life.lost_data = window.happenings.iter().any(loses);
        self.life.most_silent = 0;
        for happening in &window.happenings {
            self.happen(*happening, window.happenings.len() == 1);
        }
        // Users go on.
        self.run_for(USERS);
        self.run_until(self.life.until);
        self.heal();
        self.try_new_node();
        self.check_window();
        self.tally.wrong_clocks += u64::from(!self.agrees_on_time());
    }

    fn run_for(&mut self, time: True) {
        let end = self.now + time;
        self.run_until(end);
        if self.checker.violation.is_none() {
            self.now = end;
        }
    }

    /// Lets the time pass until the next window: at once, or with users who sign in and out.
    fn wait_until(&mut self, at: u64, sleeps: bool) {
        let rest = at.saturating_sub(self.civil() - BEGIN);
        if !sleeps {
            self.scenario.calm = True::MAX;
            self.run_for(rest * SECOND);
        } else if rest > 0 {
            self.network.settle(self.now);
            self.waiters.clear();
            self.pass(rest);
            self.scenario.calm = self.now;
            self.run_for(AWAKE);
        }
        // What is older voids nothing, and is not used.
        let oldest = self.civil().saturating_sub(LONGEST_TOKEN);
        let values = self.scenario.bounds.values.as_nanos() as u64;
        self.checker
            .forget(self.elapsed().saturating_sub(values), oldest.saturating_sub(3600));
        while self
            .tokens
            .get(self.life.first_token)
            .is_some_and(|(token, _)| token.iat < oldest)
        {
            self.life.first_token += 1;
        }
        self.heal();
        // Nodes remove what has expired one channel after the other, and had the time.
        if self.agrees_on_time() {
            self.check_expired();
        }
    }

    /// Whether no clock is wrong, or was a few hours ago. A known hole: nodes keep what has expired by one clock alone, be it that of a
    /// member.
    pub(super) fn agrees_on_time(&self) -> bool {
        self.life.wrong.is_empty() && self.civil() > self.life.clocks_set + CLOCKS_DOUBTED
    }

    /// Waits until everything is repaired, while no one says anything new.
    fn heal(&mut self) {
        self.scenario.calm = self.now;
        let mut since = self.now;
        // What users have begun ends.
        self.run_for(SECOND / 4);
        while self.checker.violation.is_none() {
            self.restart_forgotten();
            self.count_silent();
            let Some(wrong) = self.what_is_wrong() else { return };
            let is_late = self.now > since + HEALED_WITHIN;
            if is_late && (self.forget_silent() || self.set_late_clock(wrong.node)) {
                since = self.now;
            } else if is_late {
                let what = format!("{}, {} s after the last fault", wrong.what, HEALED_WITHIN / SECOND);
                let about = vec![About::Node(wrong.node), About::Mesh];
                self.checker.fail(wrong.invariant, self.now, about, what);
            }
            self.run_for(SECOND / 4);
        }
    }

    /// A program that the other members have removed ends, and is started again.
    fn restart_forgotten(&mut self) {
        for node in 0..self.slots.len() {
            let slot = &self.slots[node];
            if slot.node.as_ref().is_some_and(|node| node.is_forgotten()) && !slot.leaving {
                self.end_of(node);
                self.restart(node);
            }
        }
    }

    /// A new node must become ready at any time. It has nothing to say.
    fn try_new_node(&mut self) {
        let service = self.rng.index(2);
        self.life.is_silent = true;
        if let Some(node) = self.add_node(service) {
            self.await_ready(node);
            self.remove_node(node);
        }
        self.heal();
        self.life.is_silent = false;
    }

    /// The nodes that run, and do not leave.
    fn running(&self) -> Vec<usize> {
        let runs = |node: &usize| self.slots[*node].node.is_some() && !self.slots[*node].leaving;
        (0..self.slots.len()).filter(runs).collect()
    }

    /// The node that a user reaches.
    pub(super) fn any_running(&mut self) -> usize {
        let running = self.running();
        running.get(self.rng.index(running.len())).copied().unwrap_or_default()
    }

    /// Starts a node of a service on a free machine.
    fn add_node(&mut self, service: usize) -> Option<usize> {
        let free = self
            .slots
            .iter()
            .position(|slot| slot.node.is_none() && !slot.returns)?;
        let week = LONGEST_TOKEN + 24 * 3600;
        let raised = self.life.raised.is_some_and(|at| self.civil() < at + week);
        let slot = &mut self.slots[free];
        slot.moves += 1;
        slot.service = service;
        slot.limit = self.life.limits[service];
        slot.raised = raised;
        self.tally.starts += 1;
        self.restart(free);
        Some(free)
    }

    /// Waits until a new node may answer.
    fn await_ready(&mut self, node: usize) {
        let (mut since, mut waits) = (self.now.max(self.life.until), false);
        while self.checker.violation.is_none() {
            let now = self.local(node);
            let is_ready = self.slots[node].node.as_ref().is_none_or(|node| node.is_coherent(now));
            if is_ready {
                return;
            }
            let is_late = self.now > since + HEALED_WITHIN;
            if is_late && !waits && self.has_unknown_keys() {
                // A known hole: only audits look at tables whose logs have not changed.
                self.tally.keys_of_backups += 1;
                (waits, since) = (true, self.now + AUDITED_WITHIN);
            } else if is_late {
                let what = format!(
                    "node {node} is new, and not coherent after {} s",
                    HEALED_WITHIN / SECOND
                );
                let about = vec![About::Node(node), About::Mesh];
                self.checker
                    .fail("liveness: new nodes become coherent", self.now, about, what);
            }
            self.run_for(SECOND / 4);
        }
    }

    /// Ends a node in an orderly way.
    fn remove_node(&mut self, node: usize) {
        self.fault(Fault::Leave(node));
        while self.slots[node].node.is_some() && self.checker.violation.is_none() {
            self.run_for(SECOND / 4);
        }
    }
}
