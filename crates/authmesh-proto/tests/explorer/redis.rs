//! Redis: a log for each channel, with its table of revocations, and the value of the key in L2.

use std::hash::{Hash, Hasher};
use std::rc::Rc;

use authmesh_proto::fill::Place;
use authmesh_proto::ident::{Digest, Epoch, Nonce, Position, ServerId, StreamId};
use authmesh_proto::log::Head;
use authmesh_proto::log_reader::{OpenedEntry, OpenedPayload, Slice};
use authmesh_proto::node::{CallResult, Heads, Table};
use authmesh_proto::revocations::Buckets;

use crate::explorer::node::digested;
use crate::explorer::scenarios::{Control, Kind};
use crate::explorer::world::{KEY, World, channel};

/// What a log entry says.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Payload {
    /// A new epoch that this node has started.
    Epoch(usize),
    Statement(u8),
    /// The revocation of a statement, committed again.
    Restatement(u8),
}

/// A log entry. Stream IDs repeat after a failover, nonces do not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) head: Head,
    before: Option<u8>,
    pub(crate) payload: Payload,
    /// What a key invalidation has deleted in L2. A failover that loses the entry restores it.
    deleted: Value,
}

/// The log of a channel: every entry that there ever was, and the number of the last one that is there now.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    pub(crate) entries: Rc<Vec<Entry>>,
    pub(crate) end: u8,
    channel: usize,
}

/// The value of the key in L2.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Value {
    Nothing,
    Lock(Nonce, Place),
    Record {
        version: u8,
        place: Place,
        /// What the node that loaded it had applied in the tag's channel.
        tag: Option<(Epoch, Position)>,
    },
}

/// A call of a node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Call {
    Heads,
    Log(usize, Position),
    Table(usize),
    Commit(usize, Payload),
    StartEpoch(usize, Option<Epoch>),
}

impl Log {
    pub(crate) fn new(channel: usize) -> Self {
        let mut log = Self {
            entries: Rc::new(Vec::new()),
            end: 0,
            channel,
        };
        log.append(Payload::Epoch(0), Value::Nothing, false);
        log
    }

    pub(crate) fn entry(&self, at: u8) -> &Entry {
        &self.entries[usize::from(at)]
    }

    pub(crate) fn head(&self) -> Head {
        self.entry(self.end).head
    }

    /// An entry and all that were before it, newest first.
    pub(crate) fn back_from(&self, at: u8) -> impl Iterator<Item = u8> + '_ {
        std::iter::successors(Some(at), |at| self.entry(*at).before)
    }

    pub(crate) fn find(&self, position: &Position) -> Option<u8> {
        let found = self.entries.iter().position(|entry| entry.head.position == *position);
        found.map(|at| at as u8)
    }

    /// The statements in the log up to an entry, a bit each.
    pub(crate) fn statements(&self, upto: u8) -> u8 {
        self.back_from(upto).fold(0, |all, at| match self.entry(at).payload {
            Payload::Statement(s) | Payload::Restatement(s) => all | 1 << s,
            Payload::Epoch(_) => all,
        })
    }

    fn append(&mut self, payload: Payload, deleted: Value, failed_over: bool) -> u8 {
        let before = (!self.entries.is_empty()).then(|| self.head());
        let last = before.map_or(0, |head| head.position.id.millis);
        let millis = match payload {
            // An epoch begins at a number that does not show how long the log was.
            Payload::Epoch(_) => (last / 16 + 1) * 16,
            _ => last + 1,
        };
        let mut nonce = [0; 16];
        nonce[..3].copy_from_slice(&[self.channel as u8, u8::from(failed_over), millis as u8]);
        let place = match (before, payload) {
            (Some(head), Payload::Statement(_) | Payload::Restatement(_)) => head.place(),
            (before, _) => (Epoch(nonce), before.map_or(1, |head| head.generation + 1)),
        };
        let head = Head {
            incarnation: place.0,
            generation: place.1,
            position: Position {
                id: StreamId { millis, sequence: 0 },
                nonce: Nonce(nonce),
            },
            previous: before.map(|head| head.position),
            root: Digest::EMPTY,
        };
        let entry = Entry {
            head,
            before: before.map(|_| self.end),
            payload,
            deleted,
        };
        Rc::make_mut(&mut self.entries).push(entry);
        self.end = self.entries.len() as u8 - 1;
        self.end
    }

    /// Feeds a hasher with what can still be read where every node has applied the entry `from` or a newer one.
    pub(crate) fn hash_state(&self, from: u8, hasher: &mut impl Hasher) {
        (self.head().position, self.statements(self.end), self.statements(from)).hash(hasher);
        for at in from + 1..self.entries.len() as u8 {
            let entry = self.entry(at);
            (entry.head.position, entry.head.previous, entry.payload).hash(hasher);
            // If a failover has lost `from`, its statements do not determine those of a later entry.
            self.statements(at).hash(hasher);
        }
    }
}

impl World<'_> {
    fn is_key_invalidation(&self, payload: Payload) -> bool {
        matches!(payload, Payload::Statement(s) if self.scenario.kind(s) == Kind::InvalidateKey)
    }

    /// Executes a call. Returns what its result depends on: the ends of the logs, the new entry, or whether it won.
    pub(crate) fn redis(&mut self, n: usize, call: Call) -> [u8; 2] {
        let ends = [0, 1].map(|c| self.logs[c].end);
        match call {
            Call::Heads => ends,
            Call::Log(c, _) | Call::Table(c) => [ends[c], 0],
            Call::Commit(c, payload) => {
                let deleted = match self.is_key_invalidation(payload) {
                    true => std::mem::replace(&mut self.value, Value::Nothing),
                    false => Value::Nothing,
                };
                [self.logs[c].append(payload, deleted, self.failed_over), 0]
            }
            Call::StartEpoch(c, expected) => {
                let wins = Some(self.logs[c].head().incarnation) == expected;
                if wins {
                    // Who has started it matters only where epochs are not adopted.
                    let by = if self.is_disabled(Control::Adopt) { n } else { 0 };
                    self.logs[c].append(Payload::Epoch(by), Value::Nothing, self.failed_over);
                }
                [u8::from(wins), 0]
            }
        }
    }

    pub(crate) fn call_result(&self, n: usize, call: Call, done: [u8; 2]) -> CallResult {
        match call {
            Call::Heads => {
                let heads = self.logs.iter().zip(done).map(|(log, end)| Some(log.entry(end).head));
                CallResult::Heads(Some(Heads {
                    heads: heads.take(self.scenario.channels()).collect(),
                    servers: Vec::new(),
                    registered: true,
                }))
            }
            Call::Log(c, from) => {
                let log = &self.logs[c];
                let mut entries: Vec<u8> = log.back_from(done[0]).collect();
                entries.reverse();
                let mut head = log.entry(done[0]).head;
                let epoch = entries.iter().rev().find_map(|at| match log.entry(*at).payload {
                    Payload::Epoch(by) => Some(by),
                    _ => None,
                });
                let first = log.entry(entries[0]).head.position;
                entries.retain(|at| log.entry(*at).head.position.id >= from.id);
                if self.is_disabled(Control::Adopt) && epoch != Some(n) {
                    // As if the log had gone back to an older epoch: the L2 generation is lower, and the node reads no
                    // entry of the new epoch.
                    head.generation = 0;
                    let followed = log.find(&from).map(|at| log.entry(at).head.epoch());
                    if followed != Some(head.epoch()) {
                        entries.clear();
                    }
                }
                CallResult::Log(Slice {
                    head: Some(head),
                    first: Some(first),
                    entries: entries.into_iter().map(|at| self.opened(c, at)).collect(),
                    server: ServerId::UNKNOWN,
                })
            }
            Call::Table(c) => {
                let statements = self.logs[c].statements(done[0]);
                let mut scopes: Vec<_> = (0..self.made())
                    .filter(|s| statements >> s & 1 == 1)
                    .filter_map(|s| self.scope(s))
                    .collect();
                scopes.dedup();
                CallResult::Table(Table {
                    head: Some(self.logs[c].entry(done[0]).head),
                    revocations: scopes.into_iter().map(digested).collect(),
                    equal_buckets: Buckets::NONE,
                    is_complete: true,
                    proves: true,
                    ..Table::default()
                })
            }
            Call::Commit(c, _) => CallResult::Committed {
                entry: self.opened(c, done[0]),
                replicas: 0,
            },
            Call::StartEpoch(..) => CallResult::EpochStarted(done[0] == 1),
        }
    }

    /// An entry as a node's driver gives it to the machine.
    pub(crate) fn opened(&self, c: usize, at: u8) -> OpenedEntry {
        let entry = self.logs[c].entry(at);
        OpenedEntry {
            channel: channel(c),
            head: entry.head,
            payload: match entry.payload {
                Payload::Epoch(_) => OpenedPayload::NewEpoch,
                Payload::Statement(s) => OpenedPayload::Statement(self.statement(s)),
                Payload::Restatement(s) => OpenedPayload::Statement(self.restatement(s)),
            },
        }
    }

    /// Promotes a replica whose logs end earlier. That restores what the lost invalidations had deleted, including
    /// locks.
    pub(crate) fn fail_over(&mut self, ends: [u8; 2]) {
        self.failed_over = true;
        let log = &self.logs[KEY];
        let lost = log.back_from(log.end).take_while(|at| *at != ends[KEY]);
        if let Some(first) = lost
            .filter(|at| self.is_key_invalidation(log.entry(*at).payload))
            .last()
        {
            self.value = log.entry(first).deleted;
        }
        for (log, end) in self.logs.iter_mut().zip(ends) {
            log.end = end;
        }
    }

    /// What a failover may bring back.
    pub(crate) fn deleted(&self) -> impl Iterator<Item = Value> + '_ {
        let entries = self.logs[KEY].entries.iter().filter(|_| !self.failed_over);
        entries
            .map(|entry| entry.deleted)
            .filter(|value| *value != Value::Nothing)
    }
}
