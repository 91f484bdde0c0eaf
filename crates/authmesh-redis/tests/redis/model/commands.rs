//! Random commands for one channel. They use few names, so that they often collide.

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{Epoch, Nonce, Origin, Position, ScopeId, StatementId, StreamId};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::record::{Content, Stored};
use authmesh_proto::statement::{Note, Revocation, Statement, StatementBody};
use authmesh_sim::redis::{Element, Op, State};
use authmesh_sim::rng::Rng;

use crate::fixture::{LONG_TTL, channel, entry};

/// A TTL in nanoseconds that ends before the next command.
pub(super) const SHORT_TTL: u64 = 1_000_000;

/// A position before every entry.
pub(super) const LOG_START: Position = Position {
    id: StreamId { millis: 0, sequence: 0 },
    nonce: Nonce([0; 16]),
};

/// An hour in the year 3110. It is in the same bucket as hour 40.
const FUTURE_HOUR: u64 = 10_000_008;
/// When revocations expire. Some share a bucket, and only the last one has not expired by the server's clock.
const EXPIRY_HOURS: [u64; 6] = [40, 41, 72, 73, 104, FUTURE_HOUR];
/// The clocks of callers: at the boundaries at which a revocation is removed, and far ahead of the server's.
const CALLER_HOURS: [u64; 9] = [0, 0, 41, 42, 43, 73, 74, 75, 2 * FUTURE_HOUR];

pub(super) struct Commands {
    rng: Rng,
    /// The position of an earlier entry, which may have been trimmed since.
    position: Position,
    /// The elements of an earlier table, which may have changed since.
    elements: Vec<Element>,
}

impl Commands {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            position: LOG_START,
            elements: Vec::new(),
        }
    }

    /// Draws a command. It reads `model` for what a node would know, such as the current epoch.
    pub(super) fn sample(&mut self, model: &State, now: u64) -> Op {
        if self.rng.per_mille(30) {
            self.position = model.head().map_or(self.position, |head| head.position);
        }
        if self.rng.per_mille(100) {
            self.elements = model.elements().cloned().collect();
        }
        let name = entry(self.rng.below(2) as u8);
        let nonce = Nonce([self.rng.below(2) as u8; 16]);
        let ttl = self.ttl();
        let origin = Origin([self.rng.below(3) as u8; 16]);
        match self.rng.below(100) {
            0..24 => {
                let revocation = self.revocation();
                self.commit(StatementBody::Revocation(revocation))
            }
            24..30 => self.commit(StatementBody::KeyInvalidation(name)),
            30..34 => {
                let current = model.head().map(|head| head.epoch());
                let expected = self.choose(&[current, current, None, Some(Epoch([9; 16]))]);
                self.start_epoch(expected)
            }
            34..38 => Op::Read(channel(), self.position),
            38..40 if model.head().is_some() => Op::Flush(channel(), nonce),
            38..46 => Op::Load(channel()),
            46..51 => Op::Reseal {
                channel: channel(),
                elements: self.elements.clone(),
                key: self.rng.below(3) as u8,
            },
            51..57 => Op::Look(name),
            57..74 => {
                let outdated = self.choose(&[None, None, model.value(&name, now).cloned(), Some(vec![1])]);
                Op::Lock {
                    name,
                    nonce,
                    outdated,
                    ttl,
                }
            }
            74..79 => Op::Renew { name, nonce, ttl },
            79..86 => Op::Store {
                name,
                nonce,
                value: self.record(model),
                ttl,
            },
            86..89 => Op::Replace {
                name,
                old_record: model.value(&name, now).cloned().unwrap_or_default(),
                value: self.record(model),
                ttl,
            },
            89..92 => Op::Release { name, nonce },
            92..95 => {
                let record = MemberRecord {
                    sequence: self.rng.next(),
                    ..MemberRecord::default()
                };
                Op::Register(origin, record)
            }
            95..96 => Op::List,
            96..98 => Op::IsListed(origin),
            _ => Op::Forget(origin),
        }
    }

    /// Commands for a channel without a log. Random ones seldom find it so, because the first commit creates the log.
    pub(super) fn without_a_log(&mut self) -> [Op; 4] {
        let lock = Op::Lock {
            name: entry(0),
            nonce: Nonce([0; 16]),
            outdated: None,
            ttl: self.ttl(),
        };
        let expected = self.choose(&[None, Some(Epoch([9; 16]))]);
        let read = Op::Read(channel(), self.position);
        [lock, read, Op::Load(channel()), self.start_epoch(expected)]
    }

    fn choose<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.index(choices.len())].clone()
    }

    fn ttl(&mut self) -> u64 {
        if self.rng.per_mille(100) {
            SHORT_TTL
        } else {
            LONG_TTL.as_nanos() as u64
        }
    }

    fn revocation(&mut self) -> Revocation {
        // The first byte selects the channel.
        let mut scope = [self.rng.below(3) as u8; 16];
        scope[0] = 0;
        Revocation {
            key: ScopeId(scope).into(),
            kind: ScopeKind::Subject,
            // Lua compares ranks byte by byte.
            not_before: self.choose(&[1, 2, 127, 128, 255, 256, 1 << 32, (1 << 53) + 1]),
            expires: 3600 * self.choose(&EXPIRY_HOURS),
            note: Note {
                at: self.rng.below(3),
                ..Note::default()
            },
            extension: None,
        }
    }

    fn commit(&mut self, body: StatementBody) -> Op {
        let id = StatementId {
            origin: Origin([1; 16]),
            channel: channel(),
            counter: self.rng.between(1, 1000),
        };
        Op::Commit {
            statement: Statement { id, body },
            nonce: Nonce(self.rng.bytes()),
            first_epoch: Epoch(self.rng.bytes()),
            announced: self.rng.per_mille(300),
            wall: 3600 * self.choose(&CALLER_HOURS) + self.rng.below(3600),
            key: self.rng.below(3) as u8,
        }
    }

    pub(super) fn start_epoch(&mut self, expected: Option<Epoch>) -> Op {
        Op::StartEpoch {
            channel: channel(),
            expected,
            epoch: Epoch(self.rng.bytes()),
            nonce: Nonce(self.rng.bytes()),
        }
    }

    /// A valid record, an outdated one, or bytes that are no record.
    fn record(&mut self, model: &State) -> Vec<u8> {
        let (epoch, generation) = model.head().map_or((Epoch([9; 16]), 0), |head| head.place());
        let record = Stored {
            epoch,
            generation: generation + u64::from(self.rng.per_mille(100)),
            content: Content::Record {
                expires: self.rng.next(),
                sealed: vec![7; self.rng.index(3)],
            },
        };
        let mut value = record.encode();
        if self.rng.per_mille(100) {
            value.truncate(self.rng.index(value.len()));
        }
        value
    }
}
