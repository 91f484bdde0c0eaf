//! Executes the actions of an [`Insert`].
//!
//! An insert may take effect at any moment of its call, so it may follow a concurrent invalidation. Its value therefore
//! gets the key's current version when the node captures its positions, and again when the node has the lock.

use std::rc::Rc;

use authmesh_proto::fill::{Lifespan, Place};
use authmesh_proto::freshness::Version;
use authmesh_proto::ident::{ChannelId, Epoch, Position};
use authmesh_proto::time::Now;
use authmesh_proto::write::insert::{Action, Input, Insert, InsertConfig, InsertOutcome, L2Use, LOCK_TTL};
use authmesh_proto::write::{Delivery, LockReply, StoreReply};

use super::{Driver, WriteEvent, WriteInput, WriteIo};
use crate::clock::nanos;
use crate::node::{Node, Output};
use crate::redis::{Answer, Op};
use crate::rules::Defect;

pub(super) struct InsertDriver {
    machine: Insert,
    key: usize,
    assumes_outage: bool,
    captured: Version,
    log_positions: Vec<Option<(Epoch, Position)>>,
    /// The key's version at the capture.
    version: u64,
    /// Set once the node has the lock.
    place: Option<Place>,
}

pub(super) const fn store_reply(answer: Option<&Answer>) -> StoreReply {
    match answer {
        Some(Answer::Written(true)) => StoreReply::Stored,
        Some(Answer::Written(false)) => StoreReply::Refused,
        _ => StoreReply::Failed,
    }
}

impl InsertDriver {
    pub(super) fn new(node: &Node, key: usize, assumes_outage: bool) -> Self {
        let config = InsertConfig {
            channel: node.keys[key].name.slot().channel,
            shares_l2: node.machine.config().shares_log,
            l2: L2Use::Storable,
        };
        Self {
            machine: Insert::new(config),
            key,
            assumes_outage,
            captured: Version::default(),
            log_positions: Vec::new(),
            version: 0,
            place: None,
        }
    }

    fn write_to_l2(&mut self, node: &mut Node, io: &mut WriteIo, now: Now, version: u64) {
        let key = Rc::clone(&node.keys[self.key]);
        let (name, nonce) = (key.name, io.nonce);
        let ttl = nanos(node.value_ttl + node.stale_for);
        let record =
            |place| key.encode_record(now, version, node.value_ttl, place, |id| self.log_positions[id.index()]);
        let op = match (self.place, node.machine.log_reader().watermark(name.slot().channel)) {
            (Some(place), _) => Op::Store {
                name,
                nonce,
                value: record(place),
                ttl,
            },
            (None, Some(head)) if node.rules.has_defect(Defect::InsertOverwrites) => Op::Store {
                name,
                nonce,
                value: record(head.place()),
                ttl,
            },
            (None, Some(head)) => Op::StoreOrLock {
                name,
                nonce,
                lock_ttl: nanos(LOCK_TTL),
                head,
                value: record(head.place()),
                ttl,
            },
            (None, None) => Op::Lock {
                name,
                nonce,
                outdated: None,
                ttl: nanos(LOCK_TTL),
            },
        };
        if self.place.is_none() {
            self.version = version;
        }
        io.call(node, vec![op]);
    }

    fn on_answer(&self, node: &Node, answer: Option<&Answer>) -> Input {
        if self.place.is_some() {
            return Input::StoreReplied(store_reply(answer));
        }
        Input::LockReplied(match answer {
            Some(Answer::Written(true)) => LockReply::Stored,
            Some(Answer::Locked(outcome)) => (*outcome).into(),
            _ if node.rules.has_defect(Defect::FailedInsertSuperseded) => LockReply::Busy,
            _ => LockReply::Failed,
        })
    }
}

impl Driver for InsertDriver {
    fn advance(&mut self, node: &mut Node, io: &mut WriteIo, now: Now, input: WriteInput) -> bool {
        let key = Rc::clone(&node.keys[self.key]);
        match input {
            WriteInput::Delivered(delivery) => self.machine.handle(now.boot, Input::Invalidated(delivery)),
            WriteInput::Lagging(lagging) => {
                self.captured = node.shared.history.version();
                self.log_positions = ChannelId::all().map(|id| node.machine.applied(id)).collect();
                let epoch = node.machine.applied(key.name.slot().channel).map(|(epoch, _)| epoch);
                self.machine.handle(now.boot, Input::Captured { epoch, lagging });
            }
            WriteInput::Version(version) => self.write_to_l2(node, io, now, version),
            WriteInput::Answers(answers) => self.machine.handle(now.boot, self.on_answer(node, answers[0].as_ref())),
            WriteInput::Tick | WriteInput::ChangeEnded(_) => {}
        }

        while let Some(action) = self.machine.poll() {
            match action {
                Action::Invalidate if node.rules.has_defect(Defect::InsertOverwrites) => {
                    self.machine.handle(now.boot, Input::Invalidated(Delivery::InLog));
                }
                Action::Invalidate => io.invalidate(node, now, &[self.key], Delivery::InLog),
                Action::Capture => io.await_positions(now, Rc::clone(&key)),
                Action::StoreOrLock(_) => io.report(node, WriteEvent::NeedsVersion(self.key)),
                Action::Store(place) => {
                    self.place = Some(place);
                    io.report(node, WriteEvent::NeedsVersion(self.key));
                }
                Action::ReleaseLock => node.release_lock(key.name, io.nonce),
                Action::CheckOutage(_) | Action::ProbeLog(_) => {
                    let is_outage = self.assumes_outage;
                    self.machine.handle(now.boot, Input::OutageChecked { is_outage });
                }
                Action::StoreInL1 => {
                    let lifespan = Lifespan::new(node.value_ttl, node.stale_for);
                    node.store_in_l1(now, self.key, self.captured, self.version, lifespan);
                }
                Action::Finish(mut outcome) => {
                    if outcome == InsertOutcome::Local {
                        let (key, version) = (self.key, self.version);
                        node.outputs.push(Output::CachedWithoutL2 { key, version });
                        if node.rules.has_defect(Defect::LocalInsertStored) {
                            outcome = InsertOutcome::Stored;
                        }
                    }
                    io.report(node, WriteEvent::InsertEnded(outcome));
                    return false;
                }
            }
        }
        true
    }
}
