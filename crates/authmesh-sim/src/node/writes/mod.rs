//! Runs the state machines of [`authmesh_proto::write`], and waits for the responses to their actions.

mod held;
mod insert;
mod insert_if_absent;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use authmesh_proto::commit::InvalidationTarget;
use authmesh_proto::ident::{ChannelId, Nonce, StatementId};
use authmesh_proto::node::{CommitProgress, Input};
use authmesh_proto::statement::StatementBody;
use authmesh_proto::time::{Moment, Now};
use authmesh_proto::write::Delivery;
use authmesh_proto::write::held::ChangeEnd;
use authmesh_proto::write::insert::InsertOutcome;
use authmesh_proto::write::insert_if_absent::Outcome;

use super::{CacheKey, Job, L2_TIMEOUT, Node, Output};
use crate::redis::{Answer, Op};
use held::HeldDriver;
use insert::InsertDriver;
use insert_if_absent::InsertIfAbsentDriver;

pub use held::HOLD;
pub use insert_if_absent::CONTESTED_TTL;

/// How often a write checks whether the log has the invalidations that it awaits.
const POLL_INTERVAL: Duration = Duration::from_millis(8);

#[derive(Debug)]
pub enum WriteRequest {
    Insert {
        key: usize,
        /// Whether the node takes a failure for an outage. Either belief must be safe.
        assumes_outage: bool,
    },
    InsertIfAbsent(Rc<CacheKey>),
    Held {
        keys: Vec<usize>,
        linger: Duration,
    },
}

/// What a write needs from the simulation, or reports to it.
#[derive(Debug, Clone, Copy)]
pub enum WriteEvent {
    /// The node submits this invalidation of a key.
    Invalidates(StatementId, usize),
    /// Respond at once with the key's [`WriteInput::Version`].
    NeedsVersion(usize),
    InsertEnded(InsertOutcome),
    InsertIfAbsentEnded(Outcome),
    /// Redis did not confirm a hold before the change.
    HoldFailed,
    /// Change the source, and respond with [`WriteInput::ChangeEnded`].
    StartChange,
    /// The caller of a held write has its response.
    Responded {
        held: bool,
    },
    HeldWriteEnded,
}

#[derive(Debug)]
pub enum WriteInput {
    /// The write has begun, or its timer is due.
    Tick,
    /// The least delivery of the invalidations.
    Delivered(Delivery),
    /// A channel whose log still lacks an invalidation of the key or of a tag.
    Lagging(Option<ChannelId>),
    /// One for each call. `None`: it has failed.
    Answers(Vec<Option<Answer>>),
    Version(u64),
    ChangeEnded(ChangeEnd),
}

trait Driver {
    /// Passes the input to the machine, and executes its actions. Returns whether the write goes on.
    fn advance(&mut self, node: &mut Node, io: &mut WriteIo, now: Now, input: WriteInput) -> bool;

    fn poll_timeout(&self) -> Moment {
        Moment::NEVER
    }
}

pub(super) struct Write {
    driver: Box<dyn Driver>,
    io: WriteIo,
}

impl Write {
    pub(super) fn wake_at(&self) -> Moment {
        self.io.wake_at.min(self.driver.poll_timeout())
    }
}

struct WriteIo {
    /// Identifies the write, its lock and its holds.
    nonce: Nonce,
    /// The longest wait for the log. A real node shortens it in an outage.
    patience: Duration,
    wait: Option<Wait>,
    wake_at: Moment,
}

enum Wait {
    Deliveries {
        statements: BTreeMap<StatementId, Delivery>,
        wanted: Delivery,
    },
    Positions {
        key: Rc<CacheKey>,
        until: Moment,
    },
    /// By the index of the call.
    Answers(BTreeMap<usize, Option<Answer>>, usize),
}

impl WriteIo {
    fn report(&self, node: &mut Node, event: WriteEvent) {
        node.outputs.push(Output::Write(self.nonce, event));
    }

    fn call(&mut self, node: &mut Node, ops: Vec<Op>) {
        self.wait = Some(Wait::Answers(BTreeMap::new(), ops.len()));
        for (index, op) in ops.into_iter().enumerate() {
            node.start_call(Job::Write(self.nonce, index), op, L2_TIMEOUT);
        }
    }

    fn submit(&self, node: &mut Node, now: Now, key: usize) -> StatementId {
        let name = node.keys[key].name;
        let id = node.next_statement_id(name.slot().channel);
        self.report(node, WriteEvent::Invalidates(id, key));
        let submitted = node
            .machine
            .submit(now, vec![StatementBody::KeyInvalidation(name)], &node.shared);
        assert!(submitted.is_ok(), "invalidations always have room: {submitted:?}");
        id
    }

    fn invalidate(&mut self, node: &mut Node, now: Now, keys: &[usize], wanted: Delivery) {
        let ids = keys.iter().map(|key| self.submit(node, now, *key));
        let statements = ids.map(|id| (id, Delivery::Unconfirmed)).collect();
        self.wait = Some(Wait::Deliveries { statements, wanted });
        self.wake_at = now.boot.plus(self.patience);
    }

    fn await_positions(&mut self, now: Now, key: Rc<CacheKey>) {
        let until = now.boot.plus(self.patience);
        self.wait = Some(Wait::Positions { key, until });
        self.wake_at = now.boot;
    }

    /// The input for the driver, now that the write's timer is due.
    fn on_timer(&mut self, node: &mut Node, now: Now) -> Option<WriteInput> {
        self.wake_at = Moment::NEVER;
        match self.wait.take() {
            Some(Wait::Deliveries { statements, .. }) => {
                for id in statements.keys() {
                    node.machine.handle(now, Input::Unawaited(*id), &node.shared);
                }
                statements.into_values().min().map(WriteInput::Delivered)
            }
            Some(Wait::Positions { key, until }) => {
                let lagging = node.lagging_channel(&key);
                if lagging.is_none() || now.boot >= until {
                    return Some(WriteInput::Lagging(lagging));
                }
                self.wait = Some(Wait::Positions { key, until });
                self.wake_at = now.boot.plus(POLL_INTERVAL);
                None
            }
            wait => {
                self.wait = wait;
                Some(WriteInput::Tick)
            }
        }
    }
}

impl Node {
    pub fn start_write(&mut self, now: Now, nonce: Nonce, request: WriteRequest, patience: Duration) {
        let driver: Box<dyn Driver> = match request {
            WriteRequest::Insert { key, assumes_outage } => Box::new(InsertDriver::new(self, key, assumes_outage)),
            WriteRequest::InsertIfAbsent(key) => Box::new(InsertIfAbsentDriver::new(key)),
            WriteRequest::Held { keys, linger } => Box::new(HeldDriver::new(self, keys, linger)),
        };
        let io = WriteIo {
            nonce,
            patience,
            wait: None,
            wake_at: Moment::NEVER,
        };
        self.writes.insert(nonce, Write { driver, io });
        self.advance_write(now, nonce, WriteInput::Tick);
    }

    #[must_use]
    pub fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    pub fn advance_write(&mut self, now: Now, nonce: Nonce, input: WriteInput) {
        self.with_write(now, nonce, |_, _| Some(input));
    }

    /// Advances a write if `input` returns one.
    fn with_write(
        &mut self,
        now: Now,
        nonce: Nonce,
        input: impl FnOnce(&mut WriteIo, &mut Self) -> Option<WriteInput>,
    ) {
        let Some(mut write) = self.writes.remove(&nonce) else {
            return;
        };
        if input(&mut write.io, self).is_none_or(|input| write.driver.advance(self, &mut write.io, now, input)) {
            self.writes.insert(nonce, write);
        }
        self.drive(now);
    }

    pub(super) fn tick_writes(&mut self, now: Now) {
        let due = self.writes.iter().filter(|(_, write)| now.boot >= write.wake_at());
        for nonce in Vec::from_iter(due.map(|(nonce, _)| *nonce)) {
            self.with_write(now, nonce, |io, node| io.on_timer(node, now));
        }
    }

    pub(super) fn on_write_response(&mut self, now: Now, nonce: Nonce, index: usize, response: Option<Answer>) {
        self.with_write(now, nonce, |io, _| {
            let Some(Wait::Answers(answers, count)) = &mut io.wait else {
                return None;
            };
            answers.insert(index, response);
            if answers.len() < *count {
                return None;
            }
            let answers = std::mem::take(answers).into_values().collect();
            io.wait = None;
            Some(WriteInput::Answers(answers))
        });
    }

    /// Returns whether a write waits for the statement.
    pub(super) fn record_write_progress(&mut self, now: Now, id: StatementId, progress: CommitProgress) -> bool {
        for Write { io, .. } in self.writes.values_mut() {
            if let Some(Wait::Deliveries { statements, wanted }) = &mut io.wait
                && let Some(delivery) = statements.get_mut(&id)
            {
                *delivery = match (progress.committed, progress.is_in_log) {
                    (false, _) => Delivery::Unconfirmed,
                    (true, false) => Delivery::Confirmed,
                    (true, true) => Delivery::InLog,
                };
                if statements.values().all(|delivery| *delivery >= *wanted) {
                    io.wake_at = now.boot;
                }
                return true;
            }
        }
        false
    }

    fn lagging_channel(&self, key: &CacheKey) -> Option<ChannelId> {
        let channel = key.name.slot().channel;
        let tags = key
            .tags
            .iter()
            .map(|tag| (InvalidationTarget::Tag(*tag), tag.slot().channel));
        let mut targets = tags.chain([(InvalidationTarget::Entry(key.name), channel)]);
        let lagging = targets.find_map(|(target, channel)| self.machine.awaits_position(target).then_some(channel));
        lagging.or_else(|| self.machine.awaits_flush(channel).then_some(channel))
    }
}
