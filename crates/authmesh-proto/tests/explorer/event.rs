//! What can happen.

use crate::explorer::fill::Stage;
use crate::explorer::redis::{Call, Value};
use crate::explorer::scenarios::{Calls, Control};
use crate::explorer::world::{World, channel};

/// `n` is a node, `c` a channel, `s` a statement, `f` a fill.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// The source is written, and a node makes the next statement.
    Make { n: usize },
    /// A node hears of a statement by gossip.
    Hear { s: u8, n: usize },
    /// A node waits so long that it commits what it holds for the other one, or could not commit before.
    Wait { n: usize },
    /// A node gets the notification of a log entry.
    Notify { n: usize, c: usize, at: u8 },
    /// A node compares heads.
    Compare { n: usize, c: usize },
    /// A call reaches Redis.
    CarryOut { n: usize, call: usize },
    /// ... and is answered.
    Answer { n: usize, call: usize },
    /// A call fails, or its answer is lost.
    Fail { n: usize, call: usize },
    /// A caller misses, and a fill reads L2.
    Begin { n: usize },
    /// The read is carried out,
    Fetch { f: usize },
    /// ... and answered,
    Look { f: usize },
    /// ... or not in time.
    Miss { f: usize },
    /// A fill asks for the lock.
    Lock { f: usize },
    /// The lock that a fill waits for is gone,
    Wake { f: usize },
    /// ... or it waits no longer.
    GiveUp { f: usize },
    /// The source has answered.
    Land { f: usize },
    /// The lock in L2 runs out.
    Expire,
    /// A replica is promoted whose logs end with these entries.
    FailOver { ends: [u8; 2] },
}

impl World<'_> {
    pub(crate) fn list(&self, out: &mut Vec<Event>) {
        out.clear();
        if usize::from(self.made()) < self.scenario.statements.len() {
            // The nodes are alike, so node 0 makes the first statement.
            let makers = if self.made() == 0 { 0..1 } else { 0..2 };
            out.extend(makers.map(|n| Event::Make { n }));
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
        let unheard = (0..self.made()).filter(|s| !self.has_heard(*s, n));
        out.extend(unheard.map(|s| Event::Hear { s, n }));
        if self.is_waiting(n) {
            out.push(Event::Wait { n });
        }
        for (c, log) in self.logs().iter().enumerate() {
            let log_reader = node.machine.log_reader();
            let watermark = log_reader.watermark(channel(c)).unwrap();
            // Notifications may be lost, late or repeated. Those that do not follow the watermark only lead to a comparison of heads.
            for (at, entry) in log.entries.iter().enumerate() {
                let follows = entry.head.previous == Some(watermark.position)
                    || self.lacks(Control::Link) && entry.head.position.id > watermark.position.id;
                if follows && entry.head.incarnation == watermark.incarnation {
                    out.push(Event::Notify { n, c, at: at as u8 });
                }
            }
            let compares = match self.scenario.log_calls {
                Calls::ThreeSteps => !node.calls.iter().any(|(_, call, _)| *call == Call::Heads),
                // Where nothing differs nothing happens.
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
            None => Event::CarryOut { n, call },
            Some(_) => Event::Answer { n, call },
        }));
    }

    fn list_fills(&self, out: &mut Vec<Event>) {
        let misses = |n: &usize| {
            let mut fills = self.fills.iter().flatten();
            // A caller joins a fill that is valid.
            self.nodes[*n].memory.is_none() && !fills.any(|fill| fill.node == *n && !fill.is_invalid)
        };
        if self.begun < self.scenario.fills {
            out.extend((0..2).filter(misses).map(|n| Event::Begin { n }));
        }
        for (f, fill) in self.fills.iter().enumerate() {
            match fill.as_ref().map(|fill| fill.stage) {
                None => {}
                Some(Stage::Asked(_)) => out.push(Event::Fetch { f }),
                Some(Stage::Found(..)) => out.extend([Event::Look { f }, Event::Miss { f }]),
                Some(Stage::Missed(_)) => out.push(Event::Lock { f }),
                Some(Stage::Waiting(holder)) => {
                    out.push(Event::GiveUp { f });
                    if !matches!(self.value, Value::Lock(nonce, _) if nonce == holder) {
                        out.push(Event::Wake { f });
                    }
                }
                Some(Stage::Loaded(_)) => out.push(Event::Land { f }),
            }
        }
        if matches!(self.value, Value::Lock(..)) {
            out.push(Event::Expire);
        }
    }

    pub(crate) fn happen(&mut self, event: Event) {
        match event {
            Event::Make { n } => self.make(n),
            Event::Hear { s, n } => self.hear(s, n),
            Event::Wait { n } => self.wait(n),
            Event::Notify { n, c, at } => self.notify(n, c, at),
            Event::Compare { n, c } => self.compare(n, c),
            Event::CarryOut { n, call } => self.carry_out(n, call),
            Event::Answer { n, call } => self.answer(n, call),
            Event::Fail { n, call } => self.fail(n, call),
            Event::Begin { n } => self.begin(n),
            Event::Fetch { f } => self.fetch(f),
            Event::Look { f } => self.look(f, true),
            Event::Miss { f } => self.look(f, false),
            Event::Lock { f } => self.acquire_lock(f),
            Event::Wake { f } => self.fly(f, Some(authmesh_proto::fill::Input::LockEnded)),
            Event::GiveUp { f } => self.give_up(f),
            Event::Land { f } => self.fly(f, Some(authmesh_proto::fill::Input::Loaded(true))),
            Event::Expire => self.value = Value::Nothing,
            Event::FailOver { ends } => self.fail_over(ends),
        }
        for n in 0..2 {
            let fills = self.fills.iter().flatten().filter(|fill| fill.node == n);
            let reads = fills.filter_map(|fill| match fill.stage {
                Stage::Asked(read) | Stage::Found(read, ..) => Some(read),
                _ => None,
            });
            let reads: Vec<_> = reads.collect();
            if reads != self.nodes[n].reads {
                self.node(n).reads = reads;
            }
        }
    }
}
