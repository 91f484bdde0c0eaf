//! The events of the search.

use crate::explorer::fill::Stage;
use crate::explorer::redis::{Call, Value};
use crate::explorer::scenarios::{Calls, Control};
use crate::explorer::world::{World, channel};

/// `n` is a node, `c` a channel, `s` a statement, `f` a fill.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// The source is written, and a node creates the next statement.
    CreateStatement { n: usize },
    /// A node receives a statement by gossip.
    ReceiveGossip { s: u8, n: usize },
    /// A node waits until it commits a foreign statement, or retries its own.
    Wait { n: usize },
    /// A node gets the notification of a log entry.
    Notify { n: usize, c: usize, at: u8 },
    /// A node compares heads.
    Compare { n: usize, c: usize },
    /// A call reaches Redis.
    ExecuteCall { n: usize, call: usize },
    /// The result of a call reaches its node.
    DeliverResult { n: usize, call: usize },
    /// A call fails, or its response is lost.
    Fail { n: usize, call: usize },
    /// A caller misses, and a fill reads L2.
    BeginFill { n: usize },
    /// An L2 read reaches Redis.
    ExecuteRead { f: usize },
    /// The result of an L2 read reaches its fill.
    DeliverRead { f: usize },
    /// An L2 read times out.
    Miss { f: usize },
    /// A fill tries to take the lock.
    Lock { f: usize },
    /// The lock that a fill waits for has ended.
    Wake { f: usize },
    /// A fill stops waiting for a lock.
    GiveUp { f: usize },
    /// The source has responded.
    FinishLoad { f: usize },
    /// The lock in L2 expires.
    Expire,
    /// A replica is promoted whose logs end with these entries.
    FailOver { ends: [u8; 2] },
}

impl World<'_> {
    pub(crate) fn list(&self, out: &mut Vec<Event>) {
        out.clear();
        if usize::from(self.made()) < self.scenario.statements.len() {
            // The nodes are symmetric, so node 0 creates the first statement.
            let origins = if self.made() == 0 { 0..1 } else { 0..2 };
            out.extend(origins.map(|n| Event::CreateStatement { n }));
        }
        (0..2).for_each(|n| self.list_node(n, out));
        self.list_fills(out);
        if !self.failed_over {
            let [key, other] = &self.logs;
            for one in key.back_from(key.end) {
                let ends = other.back_from(other.end).map(|other| [one, other]);
                let lossy = ends.filter(|ends| *ends != [key.end, other.end]);
                out.extend(lossy.map(|ends| Event::FailOver { ends }));
            }
        }
    }

    fn list_node(&self, n: usize, out: &mut Vec<Event>) {
        let node = &self.nodes[n];
        let unheard = (0..self.made()).filter(|s| !self.has_received(*s, n));
        out.extend(unheard.map(|s| Event::ReceiveGossip { s, n }));
        if self.is_waiting(n) {
            out.push(Event::Wait { n });
        }
        for (c, log) in self.logs().iter().enumerate() {
            let log_reader = node.machine.log_reader();
            let watermark = log_reader.watermark(channel(c)).unwrap();
            // Notifications may be lost, late or repeated. Those that do not follow the watermark only lead to a
            // comparison of heads.
            for (at, entry) in log.entries.iter().enumerate() {
                let follows = entry.head.previous == Some(watermark.position)
                    || self.is_disabled(Control::Link) && entry.head.position.id > watermark.position.id;
                if follows && entry.head.epoch() == watermark.epoch() {
                    out.push(Event::Notify { n, c, at: at as u8 });
                }
            }
            let compares = match self.scenario.log_calls {
                Calls::ThreeSteps => !node.calls.iter().any(|(_, call, _)| *call == Call::Heads),
                // A comparison of equal heads changes nothing.
                _ => log_reader
                    .settled(channel(c))
                    .is_some_and(|head| head.position != log.head().position),
            };
            if compares {
                out.push(Event::Compare { n, c });
            }
        }
        if self.failures < self.scenario.failures {
            out.extend((0..node.calls.len()).map(|call| Event::Fail { n, call }));
        }
        let calls = node.calls.iter().enumerate();
        out.extend(calls.map(|(call, (.., done))| match done {
            None => Event::ExecuteCall { n, call },
            Some(_) => Event::DeliverResult { n, call },
        }));
    }

    fn list_fills(&self, out: &mut Vec<Event>) {
        let misses = |n: &usize| {
            let mut fills = self.fills.iter().flatten();
            // A caller joins a fill that is valid.
            self.nodes[*n].memory.is_none() && !fills.any(|fill| fill.node == *n && !fill.is_invalid)
        };
        if self.begun < self.scenario.fills {
            out.extend((0..2).filter(misses).map(|n| Event::BeginFill { n }));
        }
        for (f, fill) in self.fills.iter().enumerate() {
            match fill.as_ref().map(|fill| fill.stage) {
                None => {}
                Some(Stage::Reading(_)) => out.push(Event::ExecuteRead { f }),
                Some(Stage::Found(..)) => out.extend([Event::DeliverRead { f }, Event::Miss { f }]),
                Some(Stage::Missed(_)) => out.push(Event::Lock { f }),
                Some(Stage::Waiting(holder)) => {
                    out.push(Event::GiveUp { f });
                    if !matches!(self.value, Value::Lock(nonce, _) if nonce == holder) {
                        out.push(Event::Wake { f });
                    }
                }
                Some(Stage::Loaded(_)) => out.push(Event::FinishLoad { f }),
            }
        }
        if matches!(self.value, Value::Lock(..)) {
            out.push(Event::Expire);
        }
    }

    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::CreateStatement { n } => self.create_statement(n),
            Event::ReceiveGossip { s, n } => self.receive_gossip(s, n),
            Event::Wait { n } => self.wait(n),
            Event::Notify { n, c, at } => self.notify(n, c, at),
            Event::Compare { n, c } => self.compare(n, c),
            Event::ExecuteCall { n, call } => self.execute(n, call),
            Event::DeliverResult { n, call } => self.deliver_result(n, call),
            Event::Fail { n, call } => self.fail(n, call),
            Event::BeginFill { n } => self.begin(n),
            Event::ExecuteRead { f } => self.execute_read(f),
            Event::DeliverRead { f } => self.deliver_read(f, true),
            Event::Miss { f } => self.deliver_read(f, false),
            Event::Lock { f } => self.acquire_lock(f),
            Event::Wake { f } => self.drive_fill(f, Some(authmesh_proto::fill::Input::LockEnded)),
            Event::GiveUp { f } => self.give_up(f),
            Event::FinishLoad { f } => self.drive_fill(f, Some(authmesh_proto::fill::Input::Loaded(true))),
            Event::Expire => self.value = Value::Nothing,
            Event::FailOver { ends } => self.fail_over(ends),
        }
        for n in 0..2 {
            let fills = self.fills.iter().flatten().filter(|fill| fill.node == n);
            let reads = fills.filter_map(|fill| match fill.stage {
                Stage::Reading(read) | Stage::Found(read, ..) => Some(read),
                _ => None,
            });
            let reads: Vec<_> = reads.collect();
            if reads != self.nodes[n].reads {
                self.node(n).reads = reads;
            }
        }
    }
}
