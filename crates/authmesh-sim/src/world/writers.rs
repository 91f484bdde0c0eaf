//! The workload of inserts, contested keys and held writes, and the source that executes the changes.

use std::rc::Rc;
use std::time::Duration;

use authmesh_proto::ident::{ChannelId, Nonce, ScopeId};
use authmesh_proto::statement::StatementBody;
use authmesh_proto::write::held::ChangeEnd;

use super::events::Delivery;
use super::{Event, World};
use crate::checker::RunId;
use crate::clock::{MS, Nanos, SECOND, nanos};
use crate::names;
use crate::node::{CacheKey, HOLD, WriteEvent, WriteInput, WriteRequest};
use crate::rng::Rng;
use crate::scenario::{Fault, Scenario, WriteLoad};
use crate::trace::Topic;

const TRACE_WRITE: u64 = 18;
const CONTESTED_KEYS: usize = 4;
/// The longest time that a change takes, which is chosen for each change.
const CHANGE_TIMES: [Nanos; 4] = [5 * MS, 100 * MS, 600 * MS, 3 * SECOND];

#[derive(Debug)]
pub(super) struct Writers {
    /// Separate from the world's generator, so that a run without writes draws the same numbers.
    rng: Rng,
    /// No lookup reads these keys.
    contested: Vec<Rc<CacheKey>>,
}

impl Writers {
    pub(super) fn new(scenario: &Scenario, channels: &[ChannelId], tags: &[ScopeId]) -> Self {
        let mut rng = Rng::new(scenario.seed ^ 0x0037_17e5);
        let contested = (0..CONTESTED_KEYS).map(|n| {
            let channel = channels[rng.index(channels.len())];
            let tags = match n {
                // Nothing invalidates this tag.
                0 => vec![names::tag(tags.len() + 1, channel)],
                _ => vec![tags[0], tags[1 + n % 2]],
            };
            let name = names::key(usize::from(u8::MAX) - n, channel);
            Rc::new(CacheKey { name, tags })
        });
        Self {
            contested: contested.collect(),
            rng,
        }
    }
}

impl World {
    pub(super) fn run_writers(&mut self, load: WriteLoad) {
        if self.now >= self.scenario.faults_end {
            return;
        }
        let pause = self.writers.rng.between(1, 2 * load.interval);
        self.after(pause, Event::Write(load));

        let rng = &mut self.writers.rng;
        let key = rng.index(self.keys.len());
        let contested = Rc::clone(&self.writers.contested[rng.index(CONTESTED_KEYS)]);
        let kind = rng.below(20);
        // Sometimes several callers write the same key at once.
        for _ in 0..[1, 1, 1, 3][rng.index(4)] {
            let rng = &mut self.writers.rng;
            let node = rng.index(self.hosts.len());
            if !self.hosts[node].accepts_callers(self.now) {
                continue;
            }
            let run = (node, self.hosts[node].run);
            let request = match kind {
                0..=2 => WriteRequest::Insert {
                    key,
                    assumes_outage: rng.per_mille(500),
                },
                3..=5 => WriteRequest::Held {
                    keys: (0..=rng.index(2)).map(|n| (key + n) % self.keys.len()).collect(),
                    linger: Duration::from_millis([0, 0, 300][rng.index(3)]),
                },
                6 => return self.submit_invalidation(run, StatementBody::KeyInvalidation(contested.name), Vec::new()),
                _ => WriteRequest::InsertIfAbsent(Rc::clone(&contested)),
            };
            self.start_write(run, request);
        }
    }

    fn start_write(&mut self, run: RunId, request: WriteRequest) {
        let write = Nonce(self.writers.rng.bytes());
        let patience = Duration::from_millis([100, 2000][self.writers.rng.index(2)]);
        let keys = match &request {
            WriteRequest::Insert { key, .. } => vec![Rc::clone(&self.keys[*key])],
            WriteRequest::InsertIfAbsent(key) => vec![Rc::clone(key)],
            WriteRequest::Held { keys, .. } => keys.iter().map(|key| Rc::clone(&self.keys[*key])).collect(),
        };
        self.record_write(write, keys);
        if matches!(request, WriteRequest::Insert { .. }) {
            self.bump_versions(write);
        }
        self.trace_write(write, || format!("begins at node {}: {request:?}", run.0));
        self.drive_node(run, |node, now| node.start_write(now, write, request, patience));
    }

    pub(super) fn on_write_event(&mut self, run: RunId, write: Nonce, event: WriteEvent) {
        self.trace_write(write, || format!("reports {event:?}"));
        self.check_write_event(write, event);
        match event {
            WriteEvent::Invalidates(id, key) => self.record_invalidation(run.0, id, &[key]),
            WriteEvent::NeedsVersion(key) => {
                let now = self.local_time(run.0);
                if let Some(node) = &mut self.hosts[run.0].node {
                    node.advance_write(now, write, WriteInput::Version(self.source[key]));
                }
            }
            WriteEvent::StartChange => self.start_change(run, write),
            _ => {}
        }
    }

    fn start_change(&mut self, run: RunId, write: Nonce) {
        let rng = &mut self.writers.rng;
        let longest = CHANGE_TIMES[rng.index(CHANGE_TIMES.len())];
        let duration = rng.between(1, longest);
        let (end, executed_after) = match rng.per_mille(250) {
            // The margin covers the drift of the writer's clock.
            true => (ChangeEnd::Uncertain, duration + rng.below(nanos(HOLD) - 10 * MS)),
            false => (ChangeEnd::Definite, rng.below(duration)),
        };
        self.after(executed_after, Event::ChangeSource(run, write));
        self.after(duration, Event::Deliver(run, Delivery::ChangeEnded(write, end)));
    }

    pub(super) fn change_source(&mut self, run: RunId, write: Nonce) {
        self.trace_write(write, || "changes the source".to_owned());
        self.bump_versions(write);
        let is_protected = self.promise_change(write);

        let crash_rate = self.scenario.writes.map_or(0, |load| load.crash_rate);
        let host = &self.hosts[run.0];
        let may_crash =
            host.run == run.1 && host.accepts_callers(self.now) && self.now + 3 * SECOND < self.scenario.faults_end;
        if may_crash && self.writers.rng.per_mille(crash_rate) {
            let downtime = self.writers.rng.between(SECOND / 10, SECOND);
            self.inject(Fault::Crash(run.0, downtime));
        }
        self.tally.writes.orphaned += u64::from(is_protected && self.hosts[run.0].run != run.1);
    }

    pub(super) fn trace_write(&mut self, write: Nonce, text: impl FnOnce() -> String) {
        let topics = self.topics_of_write(write);
        self.trace
            .record(self.now, &topics, TRACE_WRITE, || format!("write {write:?} {}", text()));
    }

    /// A contested key has no index, so its channels stand in for it.
    pub(super) fn topics_of_write(&self, write: Nonce) -> Vec<Topic> {
        let topics = |key: &Rc<CacheKey>| match self.index_of(key) {
            Some(index) => vec![Topic::Key(index)],
            None => key.channels().map(Topic::Channel).collect(),
        };
        self.write_history
            .of(write)
            .flat_map(|history| topics(&history.key))
            .collect()
    }
}
