//! Drives the real fills as the SDK does, against a model of L2.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use authmesh_proto::fill::{self, Action, Fill, FillConfig, Input, LeaseOutcome};
use authmesh_proto::ident::{Epoch, Nonce, Position};
use authmesh_proto::log::Head;
use authmesh_proto::node::{L2Read, L2Validity, validate_l2};
use authmesh_proto::record::{Content, Record, Stored, TagPosition};
use authmesh_proto::time::{Moment, Now, Unix};

use crate::explorer::node::Node;
use crate::explorer::redis::Value;
use crate::explorer::scenarios::{Calls, Control, Scenario};
use crate::explorer::world::{KEY, NAME, STEP, World};

/// Locks expire and waits end only by events of the search.
const CONFIG: FillConfig = FillConfig {
    lock_ttl: Duration::MAX,
    wait: Duration::MAX,
    ..FillConfig::DEFAULT
};

/// The nonces of the fills are these bytes, repeated.
pub(crate) const NONCES: [u8; 2] = [0xf1, 0xf2];

/// One fill, from its first caller to the store.
#[derive(Clone, Debug)]
pub(crate) struct Flight {
    pub(crate) node: usize,
    fill: Fill,
    /// The oldest version that its callers may get.
    min_version: u8,
    /// An invalidation version that it captured has changed.
    pub(crate) is_invalid: bool,
    /// The epoch of the key's channel that it captured.
    captured: Option<Epoch>,
    /// What its node had applied in the tag's channel.
    tag: Option<(Epoch, Position)>,
    pub(crate) stage: Stage,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    /// Its L2 read is in flight.
    Reading(L2Read),
    /// Redis has executed its L2 read, with this result.
    Found(L2Read, Head, Value),
    /// It will take the lock, over this value if there is one.
    Missed(Option<Value>),
    /// It waits for the lock of another fill.
    Waiting(Nonce),
    /// The source has given it this version.
    Loaded(u8),
}

impl Flight {
    pub(crate) fn hash_state(&self, hasher: &mut impl Hasher) {
        self.fill.hash_state(Moment::ORIGIN, hasher);
        (self.node, self.min_version, self.is_invalid, self.captured, self.tag).hash(hasher);
        match self.stage {
            Stage::Reading(_) => 0_u8.hash(hasher),
            Stage::Found(_, head, value) => (1_u8, head.position, value).hash(hasher),
            Stage::Missed(over) => (2_u8, over).hash(hasher),
            Stage::Waiting(_) => 3_u8.hash(hasher),
            Stage::Loaded(version) => (4_u8, version).hash(hasher),
        }
    }
}

fn read(node: &Node) -> Option<L2Read> {
    let now = node.now();
    let boot = now.boot.plus(STEP);
    node.machine.begin_read(Now { boot, ..now }, NAME)
}

impl World<'_> {
    /// A caller misses on a node.
    pub(crate) fn begin(&mut self, n: usize) {
        let lock = |value| match value {
            Value::Lock(nonce, _) => Some(nonce),
            _ => None,
        };
        let used: Vec<Nonce> = self.deleted().chain([self.value]).filter_map(lock).collect();
        let used = |nonce: &Nonce| {
            let mut fills = self.fills.iter().flatten();
            used.contains(nonce) || fills.any(|flight| flight.fill.nonce() == *nonce)
        };
        let nonce = NONCES
            .map(|byte| Nonce([byte; 16]))
            .into_iter()
            .find(|nonce| !used(nonce));
        let free = self.fills.iter().position(Option::is_none).unwrap();
        self.begun += 1;
        self.fills[free] = Some(Flight {
            node: n,
            fill: Fill::new(CONFIG, nonce.unwrap()),
            min_version: self.nodes[n].min_version,
            is_invalid: false,
            captured: None,
            tag: None,
            stage: Stage::Missed(None),
        });
        self.drive_fill(free, None);
    }

    /// Gives a fill an input, and executes its actions.
    pub(crate) fn drive_fill(&mut self, f: usize, input: Option<Input>) {
        let Some(mut flight) = self.fills[f].take() else { return };
        if let Some(input) = input {
            flight.fill.handle(Moment::ORIGIN, input);
        }
        while let Some(action) = flight.fill.poll() {
            match (action, flight.stage) {
                (Action::ReadL2, _) => {
                    let node = &self.nodes[flight.node];
                    flight.is_invalid = false;
                    flight.captured = node.applied(KEY).map(|(epoch, _)| epoch);
                    flight.tag = self.scenario.tag().and_then(|c| node.applied(c));
                    match read(node) {
                        Some(read) => flight.stage = Stage::Reading(read),
                        None => flight.record_lookup(fill::L2Lookup::Miss),
                    }
                }
                (Action::AcquireLock(over), Stage::Found(_, _, value)) => {
                    flight.stage = Stage::Missed(over.map(|_| value));
                }
                (Action::AcquireLock(_), _) => flight.stage = Stage::Missed(None),
                (Action::WaitForLock(holder), _) => flight.stage = Stage::Waiting(holder),
                // The source is read at once, because a later read would not return an older version.
                (Action::Load, _) => flight.stage = Stage::Loaded(self.scenario.version(self.made())),
                (Action::StoreInL1, Stage::Loaded(version)) => self.store_in_l1(&flight, version),
                (Action::StoreInL2(place), Stage::Loaded(version)) => {
                    if self.holds_lock(flight.fill.nonce()) || self.is_disabled(Control::CompareAndSet) {
                        let tag = flight.tag;
                        self.value = Value::Record { version, place, tag };
                    }
                }
                (Action::ReleaseLock, _) if self.holds_lock(flight.fill.nonce()) => self.value = Value::Nothing,
                (Action::ReleaseLock, _) => {}
                other => unreachable!("no time passes, and nothing is on hold: {other:?}"),
            }
        }
        if !flight.fill.is_over() {
            self.fills[f] = Some(flight);
        }
        match self.fills[f].as_ref().map(|flight| flight.stage) {
            Some(Stage::Reading(_)) if self.scenario.l2_calls != Calls::ThreeSteps => self.execute_read(f),
            Some(Stage::Missed(_)) if self.scenario.l2_calls == Calls::OneStep => self.acquire_lock(f),
            _ => {}
        }
    }

    /// The callers get a version, and L1 keeps it if it is valid.
    fn store_in_l1(&mut self, flight: &Flight, version: u8) {
        if version < flight.min_version {
            self.violation = Some(format!(
                "a fill on node {} answers with version {version}, although everything older than version {} was \
                 invalid when its callers came",
                flight.node, flight.min_version
            ));
        }
        self.node(flight.node).memory = Some(version).filter(|_| !flight.is_invalid);
    }

    /// Executes a fill's L2 read.
    pub(crate) fn execute_read(&mut self, f: usize) {
        let head = self.logs[KEY].head();
        let value = self.value;
        let Some(flight) = &mut self.fills[f] else { return };
        if let Stage::Reading(read) = flight.stage {
            flight.stage = Stage::Found(read, head, value);
            // Anything but a record is a miss.
            if self.scenario.l2_calls == Calls::OneStep || !matches!(value, Value::Record { .. }) {
                self.deliver_read(f, true);
            }
        }
    }

    /// Delivers the result of a fill's L2 read, or a timeout.
    pub(crate) fn deliver_read(&mut self, f: usize, in_time: bool) {
        let Some(mut flight) = self.fills[f].take() else { return };
        let Stage::Found(read, head, value) = flight.stage else {
            return;
        };
        match self.validate_l2(flight.node, read, head, value) {
            L2Validity::Valid(record, _) if in_time => return self.store_in_l1(&flight, record.value[0]),
            L2Validity::Outdated | L2Validity::Unproven | L2Validity::BehindWriter(_) if in_time => {
                flight.record_lookup(fill::L2Lookup::Outdated(Vec::new()))
            }
            _ => flight.record_lookup(fill::L2Lookup::Miss),
        }
        self.fills[f] = Some(flight);
        self.drive_fill(f, None);
    }

    fn validate_l2(&self, n: usize, read: L2Read, head: Head, value: Value) -> L2Validity {
        let node = &self.nodes[n];
        let tag = self.tag();
        let (content, place, record) = match value {
            Value::Nothing => return L2Validity::Miss,
            Value::Lock(nonce, place) => (Content::Lock(nonce), place, None),
            Value::Record {
                version,
                place,
                tag: filled,
            } => {
                let applied = match self.scenario.tag() {
                    Some(c) if self.is_disabled(Control::TagPosition) => node.applied(c),
                    Some(_) => filled,
                    // Nothing is known about the tag, so any position will do.
                    None => node.applied(KEY),
                };
                let record = Record {
                    filled_at: 0,
                    tags: vec![TagPosition { tag, applied }],
                    value: vec![version],
                };
                // Nothing is sealed here.
                let expires = Unix::MAX;
                let sealed = Vec::new();
                (Content::Record { expires, sealed }, place, Some(record))
            }
        };
        let place = if self.is_disabled(Control::ValueEpoch) {
            head.place()
        } else {
            place
        };
        let stored = Stored {
            epoch: place.0,
            generation: place.1,
            content,
        };
        let sent_at = if self.is_disabled(Control::HeadSentAt) {
            Moment::ORIGIN
        } else {
            read.sent_at
        };
        let read = L2Read { sent_at, ..read };
        let open = |_, _, _: &[u8]| record.ok_or(L2Validity::Outdated);
        validate_l2(
            || &node.machine,
            node.now(),
            &read,
            (&head, &stored.encode()),
            tag,
            open,
            &node.shared,
        )
    }

    /// The version that a read of L2 gets that begins now on a node.
    pub(crate) fn in_l2(&self, n: usize) -> Option<u8> {
        let Value::Record { .. } = self.value else { return None };
        match self.validate_l2(n, read(&self.nodes[n])?, self.logs[KEY].head(), self.value) {
            L2Validity::Valid(record, _) => Some(record.value[0]),
            _ => None,
        }
    }

    fn is_live(&self) -> bool {
        match self.value {
            Value::Nothing => false,
            Value::Lock(_, place) | Value::Record { place, .. } => place == self.logs[KEY].head().place(),
        }
    }

    fn holds_lock(&self, nonce: Nonce) -> bool {
        self.is_live() && matches!(self.value, Value::Lock(holder, _) if holder == nonce)
    }

    /// A fill tries to take the lock.
    pub(crate) fn acquire_lock(&mut self, f: usize) {
        let Some(flight) = &mut self.fills[f] else { return };
        let (nonce, Stage::Missed(over)) = (flight.fill.nonce(), flight.stage) else {
            return;
        };
        let is_outdated = over == Some(self.value) && !self.is_disabled(Control::LockReplacesInvalid);
        let outcome = match self.value {
            Value::Lock(holder, _) if self.is_live() && holder != nonce => LeaseOutcome::Held(holder),
            Value::Record { .. } if self.is_live() && !is_outdated => LeaseOutcome::Present,
            Value::Lock(..) | Value::Record { .. }
                if !self.is_live() && self.is_disabled(Control::LockReplacesOutdated) =>
            {
                LeaseOutcome::NoLog
            }
            _ => {
                let place = self.logs[KEY].head().place();
                self.value = Value::Lock(nonce, place);
                LeaseOutcome::Taken(place.0, place.1)
            }
        };
        if let (Some(flight), false) = (&mut self.fills[f], matches!(outcome, LeaseOutcome::Taken(..))) {
            // It stores nothing, or reads again.
            flight.tag = None;
        }
        self.drive_fill(f, Some(Input::LockAttempted(Some(outcome))));
    }

    /// A fill stops waiting for another fill's lock.
    pub(crate) fn give_up(&mut self, f: usize) {
        if let Some(flight) = &mut self.fills[f] {
            flight.fill.tick(Moment::NEVER);
        }
        self.drive_fill(f, None);
    }

    /// Whether a fill that begins now on a node can use what is in L2, or replace it.
    pub(crate) fn can_fill(&self, n: usize) -> bool {
        let scenario = Scenario {
            l2_calls: Calls::OneStep,
            ..*self.scenario
        };
        let mut copy: World<'_> = self.clone();
        (copy.scenario, copy.fills) = (&scenario, [None, None]);
        copy.begin(n);
        copy.fills[0].is_none() || copy.value != self.value
    }
}

impl Flight {
    /// Gives the fill the result of its L2 read.
    fn record_lookup(&mut self, lookup: fill::L2Lookup) {
        let input = Input::L2Read {
            lookup,
            captured: self.captured.take(),
            coherent: true,
        };
        self.fill.handle(Moment::ORIGIN, input);
    }
}
