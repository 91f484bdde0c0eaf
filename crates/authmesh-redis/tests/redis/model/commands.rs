//! Random commands for one channel. They use few names, so that they often collide.

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{Epoch, Nonce, Origin, Position, ScopeId, ServerId, StatementId, StreamId};
use authmesh_proto::log::Head;
use authmesh_proto::member::MemberRecord;
use authmesh_proto::record::{Content, MAX_HOLDERS, Stored};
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
    /// An earlier head, whose entry may have been trimmed since.
    head: Option<Head>,
    /// The elements of an earlier table, which may have changed since.
    elements: Vec<Element>,
}

impl Commands {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            head: None,
            elements: Vec::new(),
        }
    }

    /// Draws a command. It reads `model` for what a node would know, such as the current epoch.
    pub(super) fn sample(&mut self, model: &State, now: u64) -> Op {
        if self.rng.per_mille(30) || self.head.is_none() {
            self.head = model.head().or(self.head);
        }
        if self.rng.per_mille(100) {
            self.elements = model.elements().cloned().collect();
        }
        let name = entry(self.rng.below(2) as u8);
        let nonce = Nonce([self.rng.below(2) as u8; 16]);
        let ttl = self.ttl();
        let origin = Origin([self.rng.below(3) as u8; 16]);
        let position = self.head.map_or(LOG_START, |head| head.position);
        let stored = model.value(&name, now).cloned();
        let outdated = self.choose(&[None, None, stored.clone(), Some(vec![1])]);
        match self.rng.below(128) {
            0..22 => {
                let revocation = self.revocation();
                self.commit(StatementBody::Revocation(revocation))
            }
            22..30 => self.commit(StatementBody::KeyInvalidation(name)),
            30..34 => {
                let current = model.head().map(|head| head.epoch());
                let expected = self.choose(&[current, current, None, Some(Epoch([9; 16]))]);
                Op::StartEpoch {
                    channel: channel(),
                    expected,
                    epoch: Epoch(self.rng.bytes()),
                    nonce: Nonce(self.rng.bytes()),
                }
            }
            34..38 => Op::Read(channel(), position),
            38..40 => Op::Flush(channel(), nonce),
            40..46 => Op::Load(channel()),
            46..51 => Op::Reseal {
                channel: channel(),
                elements: self.elements.clone(),
                key: self.rng.below(3) as u8,
            },
            51..53 => Op::History(channel(), position),
            53..55 => Op::Heads,
            55..57 => Op::Look(name),
            57..74 => Op::Lock {
                name,
                nonce,
                outdated,
                ttl,
            },
            74..79 => Op::Renew { name, nonce, ttl },
            79..86 => Op::Store {
                name,
                nonce,
                value: self.record(model),
                ttl,
            },
            86..89 => Op::Replace {
                name,
                old_record: stored.unwrap_or_default(),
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
            98..100 => Op::Forget(origin),
            100..105 if self.head.is_some() => Op::StoreOrLock {
                name,
                nonce,
                lock_ttl: self.ttl(),
                head: self.choose(&[model.head().or(self.head), self.head]).unwrap(),
                value: self.record(model),
                ttl,
            },
            100..111 => Op::InsertIfAbsent {
                name,
                caller: nonce,
                replaces: outdated,
                value: self.record(model),
                ttl,
            },
            111..115 => Op::Hold { name, nonce, ttl },
            115..121 => Op::Unhold { name, nonce },
            121..123 => Op::Marker(origin, self.rng.per_mille(600).then(|| self.rng.bytes())),
            123..125 => Op::Writers,
            125..126 => Op::WriteStamp(channel(), ServerId(self.rng.next())),
            _ => Op::ReadStamp(channel()),
        }
    }

    /// One writer too many takes, renews and releases a hold. Random commands use too few nonces for that.
    pub(super) fn too_many_holds() -> Vec<Op> {
        let name = entry(0);
        let nonces = (0..MAX_HOLDERS as u8 + 1).map(|n| Nonce([n; 16]));
        let holds = nonces.clone().map(|nonce| Op::Hold {
            name,
            nonce,
            ttl: LONG_TTL.as_nanos() as u64,
        });
        let releases = nonces.map(|nonce| Op::Unhold { name, nonce });
        holds.clone().chain(holds).chain(releases).collect()
    }

    fn choose<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.index(choices.len())].clone()
    }

    fn ttl(&mut self) -> u64 {
        if self.rng.per_mille(100) {
            SHORT_TTL
        } else {
            LONG_TTL.as_nanos() as u64 * self.rng.between(1, 2)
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
