//! Values for the tests of the parts.

use alloc::vec::Vec;
use core::cell::{Cell, RefCell};
use core::time::Duration;

use crate::crypto::{KeyRing, Namer, ScopeKind};
use crate::gossip;
use crate::ident::{ChannelId, Digest, EntryName, Epoch, Nonce, Origin, Position, ScopeId, StreamId};
use crate::log::Head;
use crate::log_reader::{self, LogReader, LogReaderConfig};
use crate::node::clock::{self, Elapsed};
use crate::node::io::{Action, Call};
use crate::node::outbox::{Outbox, Work};
use crate::node::purpose::CallPurpose;
use crate::node::shared::{Invalidation, ServingState, SharedState, StatementSource};
use crate::revocations::RevocationTable;
use crate::statement::{Note, Revocation, RevocationKey, Statement};
use crate::time::{Moment, Now, Unix};

pub(in crate::node) use crate::node::rules::AllSafetyRules as Rules;

pub(in crate::node) const HOUR: u64 = 3600;
/// The wall-clock time at `at(0)`.
pub(in crate::node) const NOON: Unix = 500_000 * HOUR;
pub(in crate::node) const ME: Origin = Origin([0; 16]);
pub(in crate::node) const OTHER: Origin = Origin([2; 16]);
pub(in crate::node) const CHANNEL: ChannelId = ChannelId::FIRST;
pub(in crate::node) const EPOCH: Epoch = Epoch([4; 16]);
/// An entry in [`CHANNEL`].
pub(in crate::node) const ENTRY: EntryName = EntryName([0; 32]);
/// A tag in [`CHANNEL`].
pub(in crate::node) const TAG: ScopeId = ScopeId([1; 16]);

pub(in crate::node) const fn at(secs: u64) -> Now {
    Now {
        boot: Moment::ORIGIN.plus(Duration::from_secs(100 * HOUR + secs)),
        wall: NOON + secs,
    }
}

pub(in crate::node) fn elapsed(secs: u64) -> Elapsed {
    clock::elapsed(at(secs), &TestState::new())
}

/// The head of a log that was last written at this wall-clock time.
pub(in crate::node) const fn head(written_at: Unix) -> Head {
    let id = StreamId {
        millis: written_at * 1000,
        sequence: 0,
    };
    Head {
        incarnation: EPOCH,
        generation: 0,
        position: Position {
            id,
            nonce: Nonce([5; 16]),
        },
        previous: None,
        root: Digest::EMPTY,
    }
}

pub(in crate::node) fn unloaded_logs() -> LogReader {
    LogReader::new(LogReaderConfig::default(), at(0).boot)
}

/// A log reader that has found `head` in every channel, by reads that were sent at `now`.
pub(in crate::node) fn loaded_logs(head: Head, now: Now) -> LogReader {
    let mut log_reader = unloaded_logs();
    log_reader.tick(now.boot);
    for channel in ChannelId::all() {
        log_reader.handle(now.boot, log_reader::Input::Loaded(channel, now.boot, Some(Some(head))));
        log_reader.handle(now.boot, log_reader::Input::Recommitted(channel, true));
    }
    log_reader
}

/// A revocation in [`CHANNEL`], which was made 25 hours before it expires.
pub(in crate::node) fn revocation(subject: u8, expires: Unix) -> Revocation {
    let mut scope = ScopeId([3; 16]);
    scope.0[1] = subject;
    Revocation {
        key: RevocationKey::from(scope),
        kind: ScopeKind::Subject,
        not_before: expires - 25 * HOUR,
        expires,
        note: Note {
            at: expires - 25 * HOUR,
            ..Note::default()
        },
        extension: None,
    }
}

pub(in crate::node) fn tag_invalidation(tag: ScopeId) -> Revocation {
    Revocation {
        key: RevocationKey::from(tag),
        kind: ScopeKind::Tag,
        ..revocation(0, NOON + 24 * HOUR)
    }
}

pub(in crate::node) struct TestState {
    table: RefCell<RevocationTable>,
    namer: Namer,
    pub(in crate::node) redis_clock: Cell<Option<Unix>>,
    pub(in crate::node) invalidations: RefCell<Vec<Invalidation>>,
}

impl TestState {
    /// Its table has room for 10 revocations.
    pub(in crate::node) fn new() -> Self {
        let ring = KeyRing::new([1; 32], [[2; 32]]).unwrap();
        Self {
            table: RefCell::new(RevocationTable::new(10)),
            namer: Namer::new(&ring, "test"),
            redis_clock: Cell::new(None),
            invalidations: RefCell::default(),
        }
    }

    pub(in crate::node) fn apply(&self, now: Now, revocation: Revocation, logged_at: Option<Head>) {
        let position = logged_at.map(|head| (head.epoch(), head.position));
        self.change(|table| table.apply(now, revocation, position, &self.namer));
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.read(RevocationTable::len)
    }
}

impl SharedState for TestState {
    fn read<T>(&self, read: impl FnOnce(&RevocationTable) -> T) -> T {
        read(&self.table.borrow())
    }
    fn change<T>(&self, change: impl FnOnce(&mut RevocationTable) -> T) -> T {
        change(&mut self.table.borrow_mut())
    }
    fn invalidate(&self, invalidation: Invalidation) {
        self.invalidations.borrow_mut().push(invalidation);
    }
    fn revoked(&self, _scopes: &[ScopeId]) {}
    fn publish(&self, _state: ServingState) {}
    fn applies(&self, _statement: &Statement, _from: StatementSource) {}
    fn other_clock(&self, _now: Now) -> Option<Unix> {
        self.redis_clock.get()
    }
    fn namer(&self) -> &Namer {
        &self.namer
    }
    fn random(&self) -> [u8; 16] {
        [7; 16]
    }
}

/// The content of an outbox.
#[derive(Debug, Default)]
pub(in crate::node) struct Sent {
    pub(in crate::node) calls: Vec<Call>,
    /// The purposes of the calls, in the same order.
    pub(in crate::node) purposes: Vec<CallPurpose>,
    pub(in crate::node) actions: Vec<Action>,
    pub(in crate::node) to_gossip: Vec<gossip::Input>,
    pub(in crate::node) to_log_reader: Vec<log_reader::Input>,
}

/// What `act` puts into an outbox.
pub(in crate::node) fn sent<T>(act: impl FnOnce(&mut Outbox) -> T) -> Sent {
    let mut outbox = Outbox::default();
    act(&mut outbox);
    while let Some((call, purpose)) = outbox.next_queued_call() {
        outbox.call(at(0), call, purpose);
    }
    outbox.start_reads(at(0));

    let mut sent = Sent::default();
    while let Some(action) = outbox.next_action() {
        match action {
            Action::Call(id, call) => {
                sent.calls.push(call);
                sent.purposes.push(outbox.end_call(id).unwrap().0);
            }
            action => sent.actions.push(action),
        }
    }
    while let Some(work) = outbox.next_work() {
        match work {
            Work::Gossip(input) => sent.to_gossip.push(input),
            Work::LogReader(input) => sent.to_log_reader.extend(input),
            Work::Commit(input) => panic!("no part talks to the commits, but one sent {input:?}"),
        }
    }
    sent
}
