//! Executes the actions of an [`InsertIfAbsent`].

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use authmesh_proto::ident::ChannelId;
use authmesh_proto::log::Head;
use authmesh_proto::record::{Content, Record, Stored};
use authmesh_proto::time::{Moment, Now};
use authmesh_proto::wire;
use authmesh_proto::write::insert_if_absent::{Action, Evidence, Input, InsertIfAbsent, Occupant};

use super::insert::store_reply;
use super::{Driver, WriteEvent, WriteInput, WriteIo};
use crate::clock::nanos;
use crate::names;
use crate::node::{CacheKey, Node};
use crate::redis::{Answer, Op};
use crate::rules::Defect;

/// How long a winner's value lives.
pub const CONTESTED_TTL: Duration = Duration::from_secs(6);

pub(super) struct InsertIfAbsentDriver {
    machine: InsertIfAbsent,
    key: Rc<CacheKey>,
    tag_channels: BTreeSet<ChannelId>,
    /// Set while the reads are in flight.
    read_at: Option<Moment>,
}

impl InsertIfAbsentDriver {
    pub(super) fn new(key: Rc<CacheKey>) -> Self {
        Self {
            machine: InsertIfAbsent::default(),
            tag_channels: key.tags.iter().map(|tag| tag.slot().channel).collect(),
            key,
            read_at: None,
        }
    }

    /// `answers` has the read of the key, and then one read in each channel of its tags.
    fn on_reads(&self, node: &Node, now: Now, read_at: Moment, answers: &[Option<Answer>]) -> Input {
        let Some(Answer::Looked(head, value)) = &answers[0] else {
            return Input::ReadFailed;
        };
        let occupant = head.zip(value.clone()).map(|(head, bytes)| Occupant {
            validity: node.l2_validity(now, &self.key, &head, &bytes, read_at),
            evidence: evidence(node, now, &head, &bytes),
            bytes,
        });
        let mut tag_heads = Vec::new();
        for (channel, answer) in self.tag_channels.iter().zip(&answers[1..]) {
            let position = match answer {
                _ if node.rules.has_defect(Defect::TagHeadsUnread) => node.machine.applied(*channel),
                Some(Answer::Looked(head, _)) => head.map(|head| (head.epoch(), head.position)),
                _ => return Input::ReadFailed,
            };
            tag_heads.push(position.map(|position| (*channel, position)));
        }
        Input::Read {
            place: head.map(|head| head.place()),
            occupant,
            tag_heads: tag_heads.into_iter().collect(),
        }
    }
}

fn evidence(node: &Node, now: Now, head: &Head, bytes: &[u8]) -> Evidence {
    let Ok(Stored {
        epoch,
        generation,
        content: Content::Record { expires, sealed },
    }) = Stored::decode(bytes)
    else {
        return Evidence::Absent;
    };
    let record = wire::decode::<Record>(&sealed)
        .ok()
        .filter(|_| (epoch, generation) == head.place());
    match record.map(|record| Evidence::against(&record, expires, now.wall, &node.revocations())) {
        Some(Evidence::Inconclusive) if node.rules.has_defect(Defect::DoubtfulRecordReplaced) => Evidence::Gone,
        evidence => evidence.unwrap_or(Evidence::Absent),
    }
}

impl Driver for InsertIfAbsentDriver {
    fn advance(&mut self, node: &mut Node, io: &mut WriteIo, now: Now, input: WriteInput) -> bool {
        match input {
            WriteInput::Lagging(lagging) => self.machine.handle(Input::PositionsAwaited(lagging)),
            WriteInput::Answers(answers) => {
                let input = match self.read_at.take() {
                    Some(read_at) => self.on_reads(node, now, read_at, &answers),
                    None => Input::InsertReplied(store_reply(answers[0].as_ref())),
                };
                self.machine.handle(input);
            }
            WriteInput::Tick | WriteInput::Delivered(_) | WriteInput::Version(_) | WriteInput::ChangeEnded(_) => {}
        }

        let name = self.key.name;
        while let Some(action) = self.machine.poll() {
            match action {
                Action::AwaitPositions => io.await_positions(now, Rc::clone(&self.key)),
                Action::Read => {
                    self.read_at = Some(now.boot);
                    let any_names = self.tag_channels.iter().map(|channel| names::key(0, *channel));
                    io.call(node, [name].into_iter().chain(any_names).map(Op::Look).collect());
                }
                Action::Insert {
                    place,
                    positions,
                    replaces,
                } => {
                    // No two encrypted records are equal.
                    let unique = node.shared.rng.borrow_mut().next();
                    let value = self
                        .key
                        .encode_record(now, unique, CONTESTED_TTL, place, |id| positions.get(&id).copied());
                    let op = Op::InsertIfAbsent {
                        name,
                        caller: io.nonce,
                        replaces,
                        value,
                        ttl: nanos(CONTESTED_TTL),
                    };
                    io.call(node, vec![op]);
                }
                // Nothing reads a contested key, so L1 never has one.
                Action::ForgetInL1 => {}
                Action::Finish(outcome) => {
                    io.report(node, WriteEvent::InsertIfAbsentEnded(outcome));
                    return false;
                }
            }
        }
        true
    }
}
