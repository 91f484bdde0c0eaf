//! A model of the SDK's cache: L1, single-flight fills, stale-serve, and the validation of L2 records.
//!
//! Each simulated value is just its own version number, and a key is an index into `Node::keys`.

use std::time::Duration;

use authmesh_proto::fill::{
    self, Action, Fill, FillConfig, Input, LeaseOutcome, Lifespan, Place, RefreshSchedule, refresh_lock_name,
};
use authmesh_proto::freshness::{Dependency, Stamp, Version};
use authmesh_proto::ident::{ChannelId, EntryName, Epoch, Nonce, Position};
use authmesh_proto::log::Head;
use authmesh_proto::node::{self, L2Read, L2Validity};
use authmesh_proto::record::{Content, Record, Stored, TagPosition};
use authmesh_proto::time::{Moment, Now};
use authmesh_proto::wire;

use super::{CacheKey, Job, L2_TIMEOUT, Node, Output};
use crate::checker::Expectation;
use crate::clock::nanos;
use crate::redis::{Answer, Op};
use crate::rules::Defect;

#[derive(Debug)]
pub(super) struct CachedEntry {
    version: u64,
    stamp: Stamp,
    expires: Moment,
    /// Only with stale-serve.
    schedule: Option<RefreshSchedule>,
}

/// A single-flight fill that callers wait for.
pub(super) struct Flight {
    id: u64,
    key: usize,
    /// Callers may join the fill unless its key or namespace was invalidated after this.
    began_at: Version,
    fill: Fill,
    /// The node's invalidation version, and its position in each log, from before the last L2 read.
    captured: Version,
    log_positions: Vec<Option<(Epoch, Position)>>,
    /// For each caller: the oldest versions that the checker allows, and whether it joined a running fill.
    waiters: Vec<(Expectation, bool)>,
    /// Whether L2 has shown since the last read that the key has a record, a lock or a hold.
    has_reached_l2: bool,
    /// The loaded value.
    version: Option<u64>,
    /// When the callers get the stale value instead.
    fall_back_at: Moment,
}

impl Flight {
    pub(super) fn wake_at(&self) -> Moment {
        self.fill.poll_timeout().min(self.fall_back_at)
    }
}

#[derive(Debug)]
pub enum L2Lookup {
    /// A valid value, which is just its version number.
    Valid(u64, Lifespan),
    /// An invalid record, for example an expired one. A lock may overwrite it.
    Invalid(Vec<u8>),
    /// A record that fails on its tags. Only a new value may replace it.
    Unproven(Vec<u8>),
    OnHold,
    /// No record, or a record that this node cannot validate.
    Miss,
}

impl CacheKey {
    /// The channels of the key and of its tags.
    pub fn channels(&self) -> impl Iterator<Item = ChannelId> {
        let tags = self.tags.iter().map(|tag| tag.slot().channel);
        tags.chain([self.name.slot().channel])
    }

    /// The record is valid only while the log has this place. `applied` returns the fill position in a tag's channel.
    pub(super) fn encode_record(
        &self,
        now: Now,
        version: u64,
        ttl: Duration,
        (epoch, generation): Place,
        applied: impl Fn(ChannelId) -> Option<(Epoch, Position)>,
    ) -> Vec<u8> {
        let tags = self.tags.iter().map(|tag| TagPosition {
            tag: *tag,
            applied: applied(tag.slot().channel),
        });
        let record = Record {
            filled_at: now.wall,
            tags: tags.collect(),
            value: version.to_be_bytes().to_vec(),
        };
        let content = Content::Record {
            expires: now.wall.saturating_add(ttl.as_secs()),
            sealed: wire::encode(&record),
        };
        Stored {
            epoch,
            generation,
            content,
        }
        .encode()
    }
}

impl Node {
    /// Handles a lookup of a key. `expected` is only passed through to the checker, which verifies the result.
    pub fn get(&mut self, now: Now, key: usize, expected: Expectation) {
        if let Some(schedule) = self.fallback_schedule(now, key) {
            let is_refresh_due = schedule.claim_refresh(now.boot);
            if !is_refresh_due && schedule.wait(now.boot).is_zero() {
                return self.serve_fallback(now, key, expected);
            }
        } else if let Some(version) = self.l1_version(now, key) {
            if self.is_coherent(now) {
                self.outputs.push(Output::LookupDone {
                    key,
                    version,
                    expected,
                    from: "memory",
                });
                return;
            }
        } else {
            self.l1.remove(&key);
        }
        self.join_or_start(now, key, expected);
        self.limit_wait(now, key);
    }

    /// The schedule of the L1 entry, if callers may get that entry while it is refreshed.
    fn fallback_schedule(&mut self, now: Now, key: usize) -> Option<&mut RefreshSchedule> {
        let entry = self.l1.get(&key)?;
        if !entry.schedule.as_ref()?.is_usable(now.boot)
            || !self.is_coherent(now)
            || !self.is_current(key, &entry.stamp)
        {
            return None;
        }
        self.l1.get_mut(&key)?.schedule.as_mut()
    }

    fn limit_wait(&mut self, now: Now, key: usize) {
        let Some(schedule) = self.fallback_schedule(now, key) else {
            return;
        };
        let deadline = now.boot.plus(schedule.wait(now.boot));
        for flight in self.flights.iter_mut().filter(|flight| flight.key == key) {
            flight.fall_back_at = deadline;
        }
    }

    /// Gives the callers of a slow or failed fill the old value, if it is still valid.
    fn fall_back(&mut self, now: Now, flight: &mut Flight) {
        flight.fall_back_at = Moment::NEVER;
        if self.fallback_schedule(now, flight.key).is_some() || self.rules.has_defect(Defect::StaleCheckedEarly) {
            for (expected, _) in flight.waiters.drain(..) {
                self.serve_fallback(now, flight.key, expected);
            }
        }
    }

    fn serve_fallback(&mut self, now: Now, key: usize, expected: Expectation) {
        self.outputs.extend(self.l1.get(&key).map(|entry| Output::LookupDone {
            key,
            version: entry.version,
            expected,
            from: if now.boot < entry.expires { "memory" } else { "stale" },
        }));
    }

    /// The version in L1, if its stamp is current.
    #[must_use]
    pub fn l1_version(&self, now: Now, key: usize) -> Option<u64> {
        let entry = self.l1.get(&key)?;
        let is_fresh = self.rules.has_defect(Defect::StampsIgnored) || self.is_current(key, &entry.stamp);
        (now.boot < entry.expires && is_fresh).then_some(entry.version)
    }

    /// Joins the running fill of a key unless the key was invalidated since it began, or else starts a new fill.
    fn join_or_start(&mut self, now: Now, key: usize, expected: Expectation) {
        let name = self.keys[key].name;
        let namespace_tag = self.keys[key].tags[0];
        let history = &self.shared.history;
        let dependencies = [Dependency::from(&name), Dependency::from(&namespace_tag)];
        let can_join =
            |flight: &&mut Flight| flight.key == key && history.is_current(&flight.began_at.into(), || dependencies);
        if let Some(flight) = self.flights.iter_mut().find(can_join) {
            flight.waiters.push((expected, true));
            return;
        }

        let version = history.version();
        let config = FillConfig {
            needs_fallback: !self.stale_for.is_zero() && self.fallback_schedule(now, key).is_none(),
            ..FillConfig::DEFAULT
        };
        self.next_flight += 1;
        let flight = Flight {
            id: self.next_flight,
            key,
            began_at: version,
            fill: Fill::new(config, Nonce(self.shared.rng.borrow_mut().bytes())),
            captured: version,
            log_positions: Vec::new(),
            waiters: vec![(expected, false)],
            has_reached_l2: false,
            version: None,
            fall_back_at: Moment::NEVER,
        };
        self.advance(now, flight, None);
    }

    pub(super) fn tick_flights(&mut self, now: Now) {
        let is_due = |flight: &&Flight| now.boot >= flight.wake_at();
        let due: Vec<u64> = self.flights.iter().filter(is_due).map(|flight| flight.id).collect();
        for id in due {
            if let Some(mut flight) = self.take_flight(id) {
                if now.boot >= flight.fall_back_at {
                    self.fall_back(now, &mut flight);
                }
                self.advance(now, flight, None);
            }
        }
    }

    fn take_flight(&mut self, id: u64) -> Option<Flight> {
        let index = self.flights.iter().position(|flight| flight.id == id)?;
        Some(self.flights.remove(index))
    }

    /// Feeds an input or a tick to a fill, and executes its actions.
    fn advance(&mut self, now: Now, mut flight: Flight, input: Option<Input>) {
        match input {
            Some(input) => flight.fill.handle(now.boot, input),
            None => flight.fill.tick(now.boot),
        }
        let name = self.keys[flight.key].name;
        let nonce = flight.fill.nonce();
        let lifespan = Lifespan::new(self.value_ttl, self.stale_for);
        let mut result = None;
        while let Some(action) = flight.fill.poll() {
            let lock_name = flight.fill.lock_name(name);
            match action {
                // Reads L2. The read is skipped and counts as a miss if the node is blind, or if `begin_read` knows of
                // an invalidation of the key that is not in the log yet.
                Action::ReadL2 => {
                    flight.captured = self.shared.history.version();
                    flight.has_reached_l2 = false;
                    flight.log_positions = ChannelId::all().map(|id| self.machine.applied(id)).collect();
                    let is_coherent = self.is_coherent(now);
                    let read = self.machine.begin_read(now, name).filter(|_| is_coherent);
                    if let Some(read) = read {
                        let flight = flight.id;
                        self.start_call(Job::ReadL2 { flight, read }, Op::Look(name), L2_TIMEOUT);
                    } else {
                        let position = flight.log_positions[name.slot().channel.index()];
                        let input = Input::L2Read {
                            lookup: fill::L2Lookup::Miss,
                            captured: position.map(|(epoch, _)| epoch),
                            coherent: is_coherent,
                        };
                        flight.fill.handle(now.boot, input);
                    }
                }
                Action::FindFallback => match self.machine.begin_read(now, name).filter(|_| self.is_coherent(now)) {
                    Some(read) => {
                        let flight = flight.id;
                        let captured = self.shared.history.version();
                        self.start_call(Job::FindFallback { flight, read, captured }, Op::Look(name), L2_TIMEOUT);
                    }
                    None => flight.fill.handle(now.boot, Input::FallbackRead { is_unknown: false }),
                },
                Action::AcquireLock(outdated) => {
                    let ttl = nanos(FillConfig::default().lock_ttl);
                    let op = Op::Lock {
                        name: lock_name,
                        nonce,
                        outdated,
                        ttl,
                    };
                    self.start_call(Job::Lock { flight: flight.id }, op, L2_TIMEOUT);
                }
                Action::WaitForLock(holder) => self.outputs.push(Output::AwaitLockEnd {
                    flight: flight.id,
                    name: lock_name,
                    nonce: holder,
                }),
                Action::Load => self.outputs.push(Output::Load {
                    flight: flight.id,
                    key: flight.key,
                }),
                Action::RenewLock => {
                    let ttl = nanos(FillConfig::default().lock_ttl);
                    self.start_call(
                        Job::IgnoreResponse,
                        Op::Renew {
                            name: lock_name,
                            nonce,
                            ttl,
                        },
                        L2_TIMEOUT,
                    );
                }
                Action::ReturnUncached if !self.rules.has_defect(Defect::HeldValueCached) => result = flight.version,
                // A tick ends a pause, and no simulated load has a timeout.
                Action::Pause | Action::CancelLoad(_) => {}
                Action::StoreInL1 | Action::ReturnUncached => {
                    if let Some(version) = flight.version {
                        self.store_in_l1(now, flight.key, flight.captured, version, lifespan);
                        if !flight.has_reached_l2 {
                            let key = flight.key;
                            self.outputs.push(Output::CachedWithoutL2 { key, version });
                        }
                        result = Some(version);
                    }
                }
                Action::StoreInL2(epoch_and_generation) => {
                    let value = self.encode_record(now, &flight, epoch_and_generation);
                    let ttl = nanos(lifespan.usable_for);
                    let op = Op::Store {
                        name,
                        nonce,
                        value,
                        ttl,
                    };
                    self.start_call(Job::IgnoreResponse, op, L2_TIMEOUT);
                }
                Action::ReplaceInL2(place, old_record) => {
                    let value = self.encode_record(now, &flight, place);
                    let ttl = nanos(lifespan.usable_for);
                    self.start_call(
                        Job::IgnoreResponse,
                        Op::Replace {
                            name,
                            old_record,
                            value,
                            ttl,
                        },
                        L2_TIMEOUT,
                    );
                    self.release_lock(refresh_lock_name(name), nonce);
                }
                Action::ReleaseRefreshLock => self.release_lock(refresh_lock_name(name), nonce),
                Action::ReleaseLock => self.release_lock(name, nonce),
            }
        }
        match result {
            Some(version) => self.finish(&mut flight, version, "source"),
            None if flight.fill.is_over() => {}
            None => self.flights.push(flight),
        }
    }

    pub(super) fn release_lock(&mut self, name: EntryName, nonce: Nonce) {
        self.start_call(Job::IgnoreResponse, Op::Release { name, nonce }, L2_TIMEOUT);
    }

    fn is_current(&self, key: usize, stamp: &Stamp) -> bool {
        let key = &self.keys[key];
        let tags = key.tags.iter().map(Dependency::from);
        self.shared
            .history
            .is_current(stamp, || tags.chain([Dependency::from(&key.name)]))
    }

    pub(super) fn store_in_l1(&mut self, now: Now, key: usize, captured: Version, version: u64, lifespan: Lifespan) {
        let stamp = Stamp::from(if self.rules.has_defect(Defect::StampedAfterLoad) {
            self.shared.history.version()
        } else {
            captured
        });
        // Stored even if it is outdated, as a verdict is. The stamp alone must keep it from being served.
        let entry = CachedEntry {
            version,
            stamp,
            expires: now.boot.plus(lifespan.fresh_for),
            schedule: (!self.stale_for.is_zero()).then(|| RefreshSchedule::new(now.boot, lifespan)),
        };
        self.l1.insert(key, entry);
    }

    /// Responds to the callers of a fill. If the entry was invalidated meanwhile, callers that joined later retry,
    /// because they may have arrived after the invalidation. `from` names the value's source in the trace.
    fn finish(&mut self, flight: &mut Flight, version: u64, from: &'static str) {
        let is_current = self.is_current(flight.key, &flight.captured.into());
        for (expected, has_joined) in flight.waiters.drain(..) {
            let key = flight.key;
            self.outputs.push(match has_joined && !is_current {
                true => Output::Retry { key, expected },
                false => Output::LookupDone {
                    key,
                    version,
                    expected,
                    from,
                },
            });
        }
    }

    fn encode_record(&self, now: Now, flight: &Flight, place: Place) -> Vec<u8> {
        let applied = |channel: ChannelId| flight.log_positions[channel.index()];
        self.keys[flight.key].encode_record(now, flight.version.unwrap_or(0), self.value_ttl, place, applied)
    }

    pub(super) fn l2_validity(
        &self,
        now: Now,
        key: &CacheKey,
        head: &Head,
        value: &[u8],
        sent_at: Moment,
    ) -> L2Validity {
        // `open` would decrypt the record, but the simulation does not encrypt records.
        let open = |_, _, bytes: &[u8]| wire::decode::<Record>(bytes).map_err(|_| L2Validity::Outdated);
        let read = L2Read {
            name: key.name,
            sent_at,
        };
        node::validate_l2(
            || &self.machine,
            now,
            &read,
            (head, value),
            key.tags[0],
            open,
            &self.shared,
        )
    }

    /// Validates bytes that were read from L2, together with the head of the key's log.
    #[must_use]
    pub fn validate_record(
        &self,
        now: Now,
        key: usize,
        head: Option<Head>,
        value: Option<Vec<u8>>,
        sent_at: Moment,
    ) -> L2Lookup {
        let (Some(head), Some(value)) = (head, value) else {
            return L2Lookup::Miss;
        };
        match self.l2_validity(now, &self.keys[key], &head, &value, sent_at) {
            L2Validity::Valid(record, expires) | L2Validity::Expired(record, expires) => {
                let wall = Duration::from_secs(now.wall);
                let mut lifespan = Lifespan::of_record(&record, expires, wall, self.value_ttl, self.stale_for);
                if self.stale_for.is_zero() && expires > now.wall {
                    // A whole lifetime without a refresh, so that an early expiry hides no missed invalidation.
                    lifespan = Lifespan {
                        refresh_in: self.value_ttl,
                        ..Lifespan::new(self.value_ttl, Duration::ZERO)
                    };
                }
                match <[u8; 8]>::try_from(&record.value[..]) {
                    Ok(version) if !lifespan.usable_for.is_zero() => {
                        L2Lookup::Valid(u64::from_be_bytes(version), lifespan)
                    }
                    _ => L2Lookup::Invalid(value),
                }
            }
            L2Validity::Unproven | L2Validity::BehindWriter(_) => L2Lookup::Unproven(value),
            L2Validity::Outdated => L2Lookup::Invalid(value),
            L2Validity::OnHold => L2Lookup::OnHold,
            L2Validity::Malformed(_) | L2Validity::Behind(_) | L2Validity::Miss => L2Lookup::Miss,
        }
    }

    pub(super) fn on_l2_read(&mut self, now: Now, id: u64, read: L2Read, response: Option<Answer>) {
        let Some(mut flight) = self.take_flight(id) else { return };
        let (head, stored) = match response {
            Some(Answer::Looked(head, stored)) => (head, stored),
            _ => (None, None),
        };
        let key = flight.key;
        let lookup = match self.validate_record(now, key, head, stored.clone(), read.sent_at) {
            L2Lookup::Valid(version, lifespan) if !lifespan.refresh_in.is_zero() => {
                self.store_in_l1(now, flight.key, flight.captured, version, lifespan);
                self.finish(&mut flight, version, "L2");
                fill::L2Lookup::Hit
            }
            L2Lookup::Valid(version, lifespan) => {
                if self.fallback_schedule(now, key).is_none() {
                    self.store_in_l1(now, flight.key, flight.captured, version, lifespan);
                }
                fill::L2Lookup::Aging {
                    bytes: stored.unwrap_or_default(),
                    is_served: true,
                }
            }
            L2Lookup::Unproven(bytes) => fill::L2Lookup::Aging {
                bytes,
                is_served: false,
            },
            L2Lookup::Invalid(bytes) => fill::L2Lookup::Outdated(bytes),
            L2Lookup::OnHold => fill::L2Lookup::OnHold,
            L2Lookup::Miss if head.is_none() || stored.is_some() => fill::L2Lookup::Unknown,
            L2Lookup::Miss => fill::L2Lookup::Miss,
        };
        flight.has_reached_l2 = matches!(lookup, fill::L2Lookup::Aging { .. } | fill::L2Lookup::OnHold);

        let position = flight.log_positions[self.keys[flight.key].name.slot().channel.index()];
        let input = Input::L2Read {
            lookup,
            captured: position.map(|(epoch, _)| epoch),
            coherent: self.is_coherent(now),
        };
        self.advance(now, flight, Some(input));
        self.limit_wait(now, key);
    }

    pub(super) fn on_fallback_read(
        &mut self,
        now: Now,
        id: u64,
        read: L2Read,
        captured: Version,
        response: Option<Answer>,
    ) {
        let Some(mut flight) = self.take_flight(id) else { return };
        let mut is_unknown = true;
        if let Some(Answer::Looked(head, stored)) = response
            && let L2Lookup::Valid(version, lifespan) =
                self.validate_record(now, flight.key, head, stored, read.sent_at)
        {
            self.store_in_l1(now, flight.key, captured, version, lifespan);
            self.fall_back(now, &mut flight);
            is_unknown = false;
        }
        self.advance(now, flight, Some(Input::FallbackRead { is_unknown }));
    }

    pub(super) fn on_lock(&mut self, now: Now, id: u64, response: Option<Answer>) {
        let Some(mut flight) = self.take_flight(id) else { return };
        let outcome = match response {
            Some(Answer::Locked(outcome)) => Some(outcome),
            _ => None,
        };
        flight.has_reached_l2 |= outcome.is_some_and(|outcome| outcome != LeaseOutcome::NoLog);
        self.advance(now, flight, Some(Input::LockAttempted(outcome)));
    }

    /// Handles the end of the fill lock that a flight waits for.
    pub fn on_lock_end(&mut self, now: Now, flight: u64) {
        if let Some(flight) = self.take_flight(flight) {
            self.advance(now, flight, Some(Input::LockEnded));
        }
    }

    /// Handles the result of a flight's loader. `None` means that the loader failed.
    pub fn on_loaded(&mut self, now: Now, flight: u64, version: Option<u64>) {
        if let Some(mut flight) = self.take_flight(flight) {
            flight.version = version;
            if version.is_none()
                && let Some(schedule) = self.fallback_schedule(now, flight.key)
            {
                schedule.on_failure(now.boot);
                self.fall_back(now, &mut flight);
            }
            let input = version.map_or(Input::SourceUnavailable, |_| Input::Loaded(true));
            self.advance(now, flight, Some(input));
        }
    }
}
