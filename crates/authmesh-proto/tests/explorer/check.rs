//! The invariants that are checked in every state.

use std::fmt::Write as _;

use crate::explorer::event::Event;
use crate::explorer::redis::{Payload, Value};
use crate::explorer::scenarios::Kind;
use crate::explorer::world::{World, channel};
use crate::search;

/// The most new epochs that one failover explains.
const EPOCHS: usize = 4;
/// The most log entries that one failover explains.
const ENTRIES: usize = 16;

impl search::World for World<'_> {
    type Event = Event;

    fn events(&self, out: &mut Vec<Event>) {
        self.list(out);
    }

    fn step(&self, event: Event) -> Self {
        let mut next = self.clone();
        next.apply(event);
        next
    }

    fn violation(&self) -> Option<String> {
        if self.violation.is_some() {
            return self.violation.clone();
        }
        for (n, node) in self.nodes.iter().enumerate() {
            let min_version = node.min_version;
            for (from, version) in [("memory", node.memory), ("L2", self.in_l2(n))] {
                if let Some(version) = version.filter(|version| *version < min_version) {
                    return Some(format!(
                        "node {n} answers from {from} with version {version}, although it has invalidated everything \
                         older than version {min_version}"
                    ));
                }
            }
        }
        for log in &self.logs {
            let epochs = log
                .entries
                .iter()
                .filter(|entry| matches!(entry.payload, Payload::Epoch(_)));
            let is_unbroken = log.back_from(log.end).count() == log.entries.len();
            match epochs.count() - 1 {
                1.. if is_unbroken => return Some("an epoch starts although nothing was lost".into()),
                0..=EPOCHS => {}
                _ => return Some("epochs start without end".into()),
            }
            if log.entries.len() > ENTRIES {
                return Some("a log grows without end".into());
            }
        }
        self.is_at_rest().then(|| self.find_stale_state()).flatten()
    }

    fn fingerprint(&self) -> u128 {
        self.compute_fingerprint()
    }

    fn classes(&self) -> u8 {
        u8::from(self.is_at_rest())
    }

    fn describe_event(&self, event: Event) -> String {
        match event {
            Event::CreateStatement { n } => {
                format!("node {n} makes a statement: {:?}", self.scenario.kind(self.made()))
            }
            Event::ExecuteCall { n, call } => {
                format!("a call of node {n} is carried out: {:?}", self.nodes[n].calls[call].1)
            }
            Event::DeliverResult { n, call } => {
                format!("a call of node {n} is answered: {:?}", self.nodes[n].calls[call].1)
            }
            event => format!("{event:?}"),
        }
    }

    fn describe(&self) -> String {
        let mut line = match self.value {
            Value::Record { version, .. } => format!("L2 has version {version}"),
            Value::Lock(..) => "L2 has a lock".into(),
            Value::Nothing => "L2 has nothing".into(),
        };
        for (c, log) in self.logs().iter().enumerate() {
            let _ = write!(line, "; log {c}:");
            for at in 0..=log.end {
                if log.back_from(log.end).any(|here| here == at) {
                    let _ = write!(line, " {at} {:?}", log.entry(at).payload);
                }
            }
        }
        for (n, node) in self.nodes.iter().enumerate() {
            let _ = write!(
                line,
                "; node {n} has version {:?}, needs {}, is at",
                node.memory, node.min_version
            );
            for (c, log) in self.logs().iter().enumerate() {
                let at = node.applied(c).and_then(|(_, position)| log.find(&position));
                let settled = node.machine.log_reader().settled(channel(c)).is_some();
                let _ = write!(line, " {}{}", at.unwrap_or(0), if settled { "" } else { "?" });
            }
        }
        line
    }

    /// Whether every statement is committed, and every node has applied the logs to their ends.
    fn is_at_rest(&self) -> bool {
        let mut nodes = self.nodes.iter();
        nodes.all(|node| node.calls.is_empty() && node.machine.uncommitted() == 0 && node.is_current(self.logs()))
    }

    /// Whether the event also happens without requests, faults and notifications.
    fn happens_by_itself(event: Event) -> bool {
        use Event::{BeginFill, CreateStatement, Expire, Fail, FailOver, Notify, ReceiveGossip};
        !matches!(
            event,
            CreateStatement { .. }
                | ReceiveGossip { .. }
                | Notify { .. }
                | BeginFill { .. }
                | Fail { .. }
                | Expire
                | FailOver { .. }
        )
    }
}

impl World<'_> {
    /// Describes anything outdated or missing in a world at rest.
    fn find_stale_state(&self) -> Option<String> {
        let now = self.scenario.version(self.made());
        for n in 0..2 {
            for (from, version) in [("memory", self.nodes[n].memory), ("L2", self.in_l2(n))] {
                if let Some(version) = version.filter(|version| *version < now) {
                    return Some(format!(
                        "at rest, {from} gives version {version} to node {n}; the source has version {now}"
                    ));
                }
            }
            if matches!(self.value, Value::Record { .. }) && !self.can_fill(n) {
                return Some(format!(
                    "at rest, what is in L2 does not count on node {n}, and cannot be replaced"
                ));
            }
        }
        for s in 0..self.made() {
            let (Some(scope), kind) = (self.scope(s), self.scenario.kind(s)) else {
                continue;
            };
            let holds = |n: &usize| {
                self.nodes[*n]
                    .shared
                    .held
                    .borrow()
                    .iter()
                    .any(|(held, _)| *held == scope)
            };
            if let (Kind::Revoke(_), Some(n)) = (kind, (0..2).find(|n| !holds(n))) {
                return Some(format!(
                    "at rest, node {n} does not hold the revocation of statement {s}"
                ));
            }
            let log = &self.logs[kind.channel()];
            let statements = log.statements(log.end);
            if !(0..self.made()).any(|other| statements >> other & 1 == 1 && self.scope(other) == Some(scope)) {
                return Some(format!("at rest, Redis lacks the revocation of statement {s}"));
            }
        }
        None
    }
}
