//! Decides how long revocations live and when they have expired. Expired ones are removed, and never applied again.

use core::time::Duration;

use super::shared::SharedState;
use super::{NodeMachine, SafetyRule, SafetyRules};
use crate::announced::{self, LONGEST_HOURS};
use crate::gossip::Gossip;
use crate::ident::{CHANNELS, ChannelId, ScopeId};
use crate::lifetimes::{self, CLOCK_SKEW_SECS, GuaranteeTerm, WallTimeRange};
use crate::revocations::GRACE;
use crate::statement::{KIND_KEY_SET, Statement, StatementBody};
use crate::time::{Moment, Now, Unix};

const GUARANTEE_CHECK_PERIOD: Duration = Duration::from_secs(5);
/// How long members take to write their revocations into an empty Redis.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(10);
/// A new cluster publishes its first guarantee within this time. So if a log has been idle for longer and no guarantee
/// exists, a release without guarantees wrote that log.
const FIRST_GUARANTEE_WITHIN_SECS: u64 = 600;
/// Redis Stream IDs below this Unix time are not wall-clock times, but counters that begin at 0.
pub(super) const MIN_PLAUSIBLE_TIME: Unix = 1_500_000_000;
/// The most seconds that a fast Redis clock may add to a lifetime of up to 7 days. Members reject over 8 days in total.
const MAX_REDIS_CLOCK_AHEAD: u64 = 20 * 3600;
/// The same limit for a tag invalidation, whose lifetime is one day.
const MAX_REDIS_CLOCK_AHEAD_FOR_TAGS: u64 = 6 * 24 * 3600;

/// How often expired revocations are removed: from one channel at a time, so that no request waits long for the table.
pub(super) const EXPIRY_SWEEP_PERIOD: Duration = Duration::from_secs(1);

/// The wall-clock time that two clocks confirm: this node's own, and that of Redis or else of most members.
///
/// Both clocks can be wrong for the same reason, for instance if Redis and the node run on a machine that has just
/// booted. So this uses the lowest reading of the last one to two hours, advanced by the monotonic clock.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ConfirmedTime {
    readings: Option<Readings>,
    /// How many channels may still have revocations that were applied without a second clock, as in a Redis outage.
    unchecked_channels: usize,
}

/// What the two clocks have said since the first reading at `since`.
#[derive(Debug, Clone, Copy)]
struct Readings {
    since: Moment,
    hour_start: Moment,
    /// The smallest offset of the wall clock from the monotonic clock, in seconds, in this and the previous hour.
    min_offset: i64,
    previous_min_offset: i64,
}

impl ConfirmedTime {
    /// Records a reading. `wall_time` is the earlier of the two clocks.
    fn record(&mut self, now: Moment, wall_time: Unix) {
        let offset = signed(wall_time).saturating_sub(seconds(now));
        let readings = self.readings.get_or_insert(Readings {
            since: now,
            hour_start: now,
            min_offset: offset,
            previous_min_offset: offset,
        });
        if now.since(readings.hour_start) >= GRACE {
            (readings.hour_start, readings.previous_min_offset, readings.min_offset) =
                (now, readings.min_offset, offset);
        }
        readings.min_offset = readings.min_offset.min(offset);
    }

    /// The confirmed time now. 0: no second clock was read yet.
    fn at(&self, now: Moment) -> Unix {
        let Some(readings) = self.readings else { return 0 };
        let offset = readings.min_offset.min(readings.previous_min_offset);
        u64::try_from(seconds(now).saturating_add(offset)).unwrap_or(0)
    }

    /// The confirmed time, once there have been readings for an hour. Otherwise 0.
    fn stable_at(&self, now: Moment) -> Unix {
        match self.readings {
            Some(readings) if now.since(readings.since) >= GRACE => self.at(now),
            _ => 0,
        }
    }
}

fn signed(wall_time: Unix) -> i64 {
    i64::try_from(wall_time).unwrap_or(i64::MAX)
}

fn seconds(at: Moment) -> i64 {
    signed(at.since(Moment::ORIGIN).as_secs())
}

impl<S: SafetyRules> NodeMachine<S> {
    pub(super) fn read_clocks(&mut self, now: Now, shared: &impl SharedState) {
        self.record_second_clock(now, shared.other_clock(now));
    }

    /// Falls back to the members' clocks if that of Redis is unknown. The cost grows with the number of members.
    pub(super) fn read_members_clocks(&mut self, now: Now, shared: &impl SharedState) {
        if shared.other_clock(now).is_none() {
            let clock = self.gossip.as_ref().and_then(|gossip| gossip.members_clock(now.boot));
            self.record_second_clock(now, clock);
        }
    }

    fn record_second_clock(&mut self, now: Now, other_time: Option<Unix>) {
        if let Some(other_time) = other_time.filter(|_| self.rules.on(SafetyRule::ExpiredIsPast)) {
            self.confirmed_time.record(now.boot, now.wall.min(other_time));
        }
    }

    /// The confirmed time: a revocation with an earlier expiry has certainly expired. 0: not known.
    pub(super) fn expired_by(&self, now: Now) -> Unix {
        self.confirmed_time.at(now.boot)
    }

    /// Revocations that expired before this time are never applied. It lags an hour, for clock skew.
    #[must_use]
    pub fn expiry_cutoff(&self, now: Now) -> Unix {
        self.expired_by(now).saturating_sub(GRACE.as_secs())
    }

    /// Call before applying revocations. Without a second clock, the node cannot tell which of them have expired, so
    /// this schedules a later check of every channel.
    pub(super) const fn note_unchecked_revocations(&mut self) {
        if self.confirmed_time.readings.is_none() {
            self.confirmed_time.unchecked_channels = CHANNELS;
        }
    }

    /// Whether the statement is an expired revocation. Without a second clock, this also schedules a later check.
    pub(super) fn is_expired(&mut self, now: Now, statement: &Statement) -> bool {
        self.note_unchecked_revocations();
        matches!(&statement.body, StatementBody::Revocation(revocation) if revocation.expires < self.expiry_cutoff(now))
    }

    /// Removes expired revocations from the channels whose turn it is.
    pub(super) fn remove_expired(&mut self, now: Now, shared: &impl SharedState) {
        if now.boot < self.next_expiry_sweep {
            return;
        }
        self.read_members_clocks(now, shared);
        // Catches up on missed periods, for example after a suspend.
        let missed_periods = now.boot.since(self.next_expiry_sweep).as_secs().min(CHANNELS as u64);
        self.next_expiry_sweep = now.boot.plus(EXPIRY_SWEEP_PERIOD);
        let stable_cutoff = self.confirmed_time.stable_at(now.boot).saturating_sub(GRACE.as_secs());
        let has_second_clock = self.confirmed_time.readings.is_some();
        for _ in 0..=missed_periods {
            let cutoff = if has_second_clock && self.confirmed_time.unchecked_channels > 0 {
                // Removes revocations that would not have been applied if the second clock had been known.
                self.confirmed_time.unchecked_channels -= 1;
                self.expiry_cutoff(now)
            } else {
                stable_cutoff
            };
            if let Some(channel) = ChannelId::all().nth(self.expiry_sweep_channel % CHANNELS) {
                self.expiry_sweep_channel = self.expiry_sweep_channel.wrapping_add(1);
                shared.change(|revocations| revocations.remove_expired_in(channel, now, cutoff, shared.namer()));
            }
        }
    }
}

// The lifetime of revocations, and the guarantees about it.
impl<S: SafetyRules> NodeMachine<S> {
    /// The longest token lifetime that this node accepts, encoded by [`announced::lifetime`] as a message kind. Nodes
    /// announce it to each other in the list of the message kinds that they support.
    #[must_use]
    pub fn announced_lifetime(&self) -> Option<u16> {
        let lifetime = self.config.max_token_lifetime.map(lifetimes::to_hours);
        lifetime.map(announced::lifetime)
    }

    /// Whether all registrations have been read, and every live member's registration announces `number`: a kind of
    /// message that the member supports, or a setting that is encoded as such a kind.
    #[must_use]
    pub fn all_announce(&self, now: Now, number: u16) -> bool {
        self.registration.all_know_kind(now, number)
    }

    /// The expiry of a revocation that is made now. `from`: the latest `iat` that the revocation covers.
    ///
    /// The revocation lives as long as the longest token that any member accepts, according to the members' guarantees
    /// and announcements. A member that announces no lifetime runs an older release, and may accept tokens of 7 days.
    #[must_use]
    pub fn revocation_expires(&self, now: Now, from: Unix, shared: &impl SharedState) -> Unix {
        let scope = lifetimes::scope(shared.namer());
        let guarantees = shared.read(|revocations| lifetimes::known(revocations, scope));
        let own_lifetime = self.config.max_token_lifetime;
        let own_hours = own_lifetime.map_or(LONGEST_HOURS, lifetimes::to_hours);

        // Until it has loaded the revocations, as during an outage, this node does not know the others' limits.
        let fallback = (!self.is_alone() && !self.has_loaded()).then_some(LONGEST_HOURS);
        let limits = guarantees
            .iter()
            .map(|guarantee| guarantee.hours)
            .chain(self.announced_hours(now))
            .chain(fallback)
            .filter(|_| self.rules.on(SafetyRule::LongestLifetime));
        lifetimes::expires(from, limits.max().unwrap_or(own_hours).max(own_hours))
    }

    /// The latest possible wall-clock time, for expiries that must not come too early. This node's clock may lag Redis.
    #[must_use]
    pub fn latest_wall_time(&self, now: Now, shared: &impl SharedState) -> Unix {
        self.later_wall_time(now, MAX_REDIS_CLOCK_AHEAD, shared)
    }

    /// The time from which the lifetime of a new tag invalidation counts. By a slow clock alone, it would expire before
    /// the entries that it invalidates, or even before it reaches the other nodes.
    #[must_use]
    pub fn tag_lifetime_start(&self, now: Now, shared: &impl SharedState) -> Unix {
        self.later_wall_time(now, MAX_REDIS_CLOCK_AHEAD_FOR_TAGS, shared)
    }

    fn later_wall_time(&self, now: Now, max_secs_ahead: u64, shared: &impl SharedState) -> Unix {
        let latest = now.wall.saturating_add(max_secs_ahead);
        let other_time = self.other_wall_time(now, shared);
        other_time.map_or(now.wall, |other_time| other_time.min(latest).max(now.wall))
    }

    /// Wall-clock time by the clock of Redis, or by those of the members if that is unknown.
    pub(super) fn other_wall_time(&self, now: Now, shared: &impl SharedState) -> Option<Unix> {
        shared
            .other_clock(now)
            .or_else(|| self.gossip.as_ref()?.members_clock(now.boot))
    }

    /// Replaces the application that this node announces by gossip.
    pub fn announce_application(&mut self, application: &announced::Application) {
        if let Some(gossip) = &mut self.gossip {
            gossip.announce_application(application);
        }
    }

    /// What each other member [announces](announced), through Redis or by gossip.
    pub fn announced_kinds(&self, now: Now) -> impl Iterator<Item = &[u16]> {
        let by_gossip = self.gossip.iter().flat_map(|gossip| gossip.announced_kinds());
        self.registration.announced_kinds(now, self.origin).chain(by_gossip)
    }

    /// The longest lifetime of tokens that another member accepts, as far as this node knows.
    fn announced_hours(&self, now: Now) -> Option<u16> {
        self.announced_kinds(now)
            .map(|kinds| announced::lifetime_in(kinds).unwrap_or(LONGEST_HOURS))
            .max()
    }

    fn has_older_member(&self, now: Now) -> bool {
        self.announced_kinds(now)
            .any(|kinds| announced::lifetime_in(kinds).is_none())
    }

    /// Announces this node's guarantee if it is due.
    ///
    /// **After an upgrade from a version without guarantees**, a node finds members that announce no token lifetime, or
    /// finds revocations or logs but no guarantee. The lifetimes from before the upgrade are then unknown. So the node
    /// also publishes a guarantee of the longest possible lifetime, valid for one day, and tokens that were accepted
    /// before the upgrade stay accepted. However, if the maximum token lifetime is raised during that day,
    /// nodes assume that the higher limit has always applied.
    pub(super) fn renew_guarantee(&mut self, now: Now, shared: &impl SharedState) {
        let Some(own_hours) = self.config.max_token_lifetime.map(lifetimes::to_hours) else {
            return;
        };
        // A guarantee is sent in the same kind of message as a JWKS announcement.
        if now.boot < self.next_guarantee || !self.has_loaded() || !self.may_send(now, KIND_KEY_SET) {
            return;
        }
        self.next_guarantee = now.boot.plus(GUARANTEE_CHECK_PERIOD);

        let scope = lifetimes::scope(shared.namer());
        let guarantees = shared.read(|table| lifetimes::known(table, scope));
        let has_old_data = guarantees.is_empty() && self.has_old_version_data(now, shared);
        let lacks_own = !guarantees.is_empty()
            && !guarantees
                .iter()
                .any(|entry| entry.hours >= own_hours && entry.until > now.wall);
        let wait_start = self.unguaranteed_since;
        let may_still_arrive = has_old_data || (lacks_own && self.was_channel_just_written(now, scope, shared));
        if self.wait_for_guarantee(now, may_still_arrive) {
            return;
        }

        // The guarantee is backdated to the start of the wait. That is safe: any revocation with a shorter lifetime
        // that was made during the wait has arrived by now, and `lifetimes::due` begins the guarantee after it.
        let wait_time = wait_start.map_or(Duration::ZERO, |since| {
            now.boot.since(since).min(2 * WRITE_BACK_TIMEOUT)
        });
        let is_upgrade = self.has_older_member(now) || has_old_data;
        let other_time = self.other_wall_time(now, shared);
        let clocks = WallTimeRange {
            earliest: other_time.map_or(now.wall, |other_time| other_time.min(now.wall)),
            latest: self.latest_wall_time(now, shared).saturating_sub(wait_time.as_secs()),
        };

        let upgrade_guarantee = is_upgrade.then_some((LONGEST_HOURS, GuaranteeTerm::Day));
        for (hours, term) in upgrade_guarantee.into_iter().chain([(own_hours, GuaranteeTerm::Week)]) {
            self.announce_if_due(now, hours, term, clocks, scope, shared);
        }
    }

    fn announce_if_due(
        &mut self,
        now: Now,
        hours: u16,
        term: GuaranteeTerm,
        clocks: WallTimeRange,
        scope: ScopeId,
        shared: &impl SharedState,
    ) {
        let guarantee = shared.read(|table| {
            let guarantees = lifetimes::known(table, scope);
            let last_shorter_revocation_at = table.revoked_for_less(hours);
            lifetimes::due(&guarantees, hours, clocks, last_shorter_revocation_at, term)
        });
        let Some(guarantee) = guarantee else { return };

        // While the clocks disagree, the guarantee could begin in the future. Nodes would then reject valid tokens,
        // because a long-lived token is only accepted if a guarantee had begun when it was issued.
        if guarantee.since <= clocks.earliest || clocks.latest.abs_diff(clocks.earliest) <= CLOCK_SKEW_SECS {
            // Applies the guarantee on this node, and commits it to Redis. It is dated by the same clock as its
            // expiry, because tables keep it for the difference between the two.
            self.restate(now, guarantee.revocation(scope, clocks.earliest), shared);
        }
    }

    /// Whether the guarantees' channel was just written. Members write guarantees back into an emptied Redis one by
    /// one. A node that did not wait for them would publish a new guarantee with too late a start.
    fn was_channel_just_written(&self, now: Now, scope: ScopeId, shared: &impl SharedState) -> bool {
        let clock = shared.other_clock(now).unwrap_or(now.wall);
        // The stream ID of the watermark has the time of the last write.
        let last_entry = self.log_reader.watermark(scope.slot().channel);
        last_entry.is_some_and(|head| head.position.id.millis / 1000 + WRITE_BACK_TIMEOUT.as_secs() > clock)
    }

    /// Starts or ends the wait for a missing guarantee, which other members may still write back into an emptied Redis.
    /// Returns whether the node must keep waiting.
    pub(super) fn wait_for_guarantee(&mut self, now: Now, is_missing: bool) -> bool {
        if !is_missing {
            self.unguaranteed_since = None;
            return false;
        }
        let since = *self.unguaranteed_since.get_or_insert(now.boot);
        !self.is_alone() && now.boot.since(since) < WRITE_BACK_TIMEOUT
    }

    /// Whether neither Redis nor gossip is configured.
    const fn is_alone(&self) -> bool {
        !self.config.shares_log && self.gossip.is_none()
    }

    /// Whether this node has the cluster's revocations, which include the guarantees.
    fn has_loaded(&self) -> bool {
        let by_log = self.log_covers_all() && self.log_reader.loaded();
        !self.wait.is_pending() && (by_log || self.gossip.as_ref().is_some_and(Gossip::loaded))
    }

    /// Whether the cluster has token revocations or an idle log. If it has no guarantee, an older release wrote them.
    fn has_old_version_data(&self, now: Now, shared: &impl SharedState) -> bool {
        let cutoff = now.wall.saturating_sub(FIRST_GUARANTEE_WITHIN_SECS);
        let log_reader = &self.log_reader;
        let mut last_entries = log_reader.ids().filter_map(|channel| log_reader.watermark(channel));
        // The time of the newest token revocation of any lifetime, or 0 if there was none.
        let last_revocation_at = shared.read(|revocations| revocations.revoked_for_less(u16::MAX));
        last_revocation_at > 0
            || last_entries.any(|entry| (MIN_PLAUSIBLE_TIME..cutoff).contains(&(entry.position.id.millis / 1000)))
    }
}

#[cfg(test)]
mod tests {

    use alloc::vec;
    use alloc::vec::Vec;
    use core::cell::{Cell, RefCell};

    use super::*;
    use crate::crypto::{KeyRing, Namer, ScopeKind};
    use crate::ident::{Digest, Epoch, Nonce, Origin, Position, StatementId, StreamId};
    use crate::lifetimes::Guarantee;
    use crate::log::Head;
    use crate::log_reader;
    use crate::node::io::{Call, Table};
    use crate::node::tables::ReadPurpose;
    use crate::node::{Action, AllSafetyRules, Invalidation, NodeConfig, ServingState, StatementSource};
    use crate::revocations::{RevocationTable, element_digest};
    use crate::statement::{Note, Revocation, RevocationKey};

    type Delivery<'a> = &'a dyn Fn(&mut NodeMachine<AllSafetyRules>, &TestState);

    const HOUR: u64 = 3600;
    const NOON: Unix = 500_000 * HOUR;

    struct TestState {
        held: RefCell<RevocationTable>,
        other_clock: Cell<Option<Unix>>,
        namer: Namer,
    }

    impl SharedState for TestState {
        fn read<T>(&self, read: impl FnOnce(&RevocationTable) -> T) -> T {
            read(&self.held.borrow())
        }
        fn change<T>(&self, change: impl FnOnce(&mut RevocationTable) -> T) -> T {
            change(&mut self.held.borrow_mut())
        }
        fn invalidate(&self, _what: Invalidation) {}
        fn revoked(&self, _scopes: &[ScopeId]) {}
        fn publish(&self, _state: ServingState) {}
        fn applies(&self, _statement: &Statement, _from: StatementSource) {}
        fn other_clock(&self, _now: Now) -> Option<Unix> {
            self.other_clock.get()
        }
        fn namer(&self) -> &Namer {
            &self.namer
        }
        fn random(&self) -> [u8; 16] {
            [7; 16]
        }
    }

    fn at(hours: u64) -> Now {
        Now {
            boot: Moment::ORIGIN.plus(Duration::from_secs((100 + hours) * HOUR)),
            wall: NOON + hours * HOUR,
        }
    }

    /// A node at noon, whose clock and that of Redis agree.
    fn node() -> (NodeMachine<AllSafetyRules>, TestState) {
        let ring = KeyRing::new([1; 32], [[2; 32]]).unwrap();
        let shared = TestState {
            held: RefCell::new(RevocationTable::new(10)),
            other_clock: Cell::new(Some(NOON)),
            namer: Namer::new(&ring, "test"),
        };
        let mut node = NodeMachine::new(NodeConfig::default(), Origin([1; 16]), AllSafetyRules, at(0).boot);
        node.read_clocks(at(0), &shared);
        (node, shared)
    }

    /// A revocation that lives for 25 hours, restated by another node.
    fn revocation(expires: Unix) -> Statement {
        let scope = ScopeId([3; 16]);
        let revocation = Revocation {
            key: RevocationKey::from(scope),
            kind: ScopeKind::Subject,
            not_before: expires - 25 * HOUR,
            expires,
            note: Note {
                at: expires - 25 * HOUR,
                ..Note::default()
            },
            extension: None,
        };
        Statement {
            id: StatementId::restatement(Origin([2; 16]), scope.slot().channel),
            body: StatementBody::Revocation(revocation),
        }
    }

    fn log_position() -> (Epoch, Position) {
        let id = StreamId { millis: 1, sequence: 0 };
        (
            Epoch([4; 16]),
            Position {
                id,
                nonce: Nonce([5; 16]),
            },
        )
    }

    fn table(revocations: Vec<(Revocation, Digest)>) -> Table {
        Table {
            revocations,
            is_complete: true,
            proves: true,
            ..Table::default()
        }
    }

    #[test]
    fn a_revocation_expired_by_two_clocks_is_not_applied_from_any_source() {
        for (expires, other_clock, applied) in [
            (NOON - 2 * HOUR, NOON, 0),
            (NOON - HOUR, NOON, 1),
            (NOON - 2 * HOUR, NOON - 9 * HOUR, 1),
        ] {
            let statement = revocation(expires);
            let StatementBody::Revocation(revocation) = &statement.body else {
                panic!()
            };
            let ways: [(&str, Delivery<'_>); 3] = [
                ("the log", &|node, shared| {
                    node.apply_from_log(at(0), &statement, true, log_position(), shared)
                }),
                ("gossip", &|node, shared| {
                    node.apply_from_gossip(at(0), statement.clone(), shared)
                }),
                ("a table", &|node, shared| {
                    let table = table(vec![(revocation.clone(), element_digest(shared.namer(), revocation))]);
                    let reading = (statement.id.channel, ReadPurpose::Load, true);
                    node.on_table(at(0), at(0).boot, reading, Some(table), shared);
                }),
            ];
            for (name, way) in ways {
                let (mut node, shared) = node();
                node.confirmed_time = ConfirmedTime::default();
                shared.other_clock.set(Some(other_clock));
                node.read_clocks(at(0), &shared);
                way(&mut node, &shared);
                assert_eq!(shared.held.borrow().len(), applied, "{name}, {expires}, {other_clock}");
            }
        }
    }

    /// By its monotonic clock, a node that has loaded a revocation late considers it younger than it is.
    #[test]
    fn a_late_joiner_neither_restates_nor_keeps_what_has_expired() {
        let (mut node, shared) = node();
        let statement = revocation(NOON + 5 * HOUR);
        node.apply_from_log(at(0), &statement, true, log_position(), &shared);
        let restated = |node: &mut NodeMachine<AllSafetyRules>, hours| {
            shared.other_clock.set(Some(at(hours).wall));
            node.read_clocks(at(hours), &shared);
            let reading = (statement.id.channel, ReadPurpose::Audit, false);
            node.on_table(at(hours), at(hours).boot, reading, Some(table(Vec::new())), &shared);
            let (is_set, has_succeeded) = (true, true);
            node.on_flag_published(at(hours).boot, is_set, has_succeeded);
            node.make_calls(at(hours));
            let actions = core::iter::from_fn(|| node.poll());
            actions
                .filter(|action| matches!(action, Action::Call(_, Call::Commit { .. })))
                .count()
        };
        assert_eq!((restated(&mut node, 4), restated(&mut node, 5)), (1, 0));
        node.remove_expired(at(6), &shared);
        assert_eq!(shared.held.borrow().len(), 1, "an hour for clocks that differ");
        shared.other_clock.set(Some(at(7).wall));
        node.read_clocks(at(7), &shared);
        node.remove_expired(at(7), &shared);
        assert_eq!(shared.held.borrow().len(), 0);
    }

    #[test]
    fn a_second_clock_lengthens_a_tag_invalidation_by_up_to_six_days() {
        let (node, shared) = node();
        assert_eq!(node.tag_lifetime_start(at(0), &shared), NOON);
        for (other_clock, added_hours) in [(NOON - HOUR, 0), (NOON + 48 * HOUR, 48), (Unix::MAX, 144)] {
            shared.other_clock.set(Some(other_clock));
            assert_eq!(node.tag_lifetime_start(at(0), &shared), NOON + added_hours * HOUR);
        }
    }

    #[test]
    fn a_node_that_knows_no_limits_revokes_for_the_longest_time() {
        let (node, shared) = node();
        let expires = node.revocation_expires(at(0), NOON, &shared);
        assert_eq!(expires, crate::lifetimes::expires(NOON, 168));
    }

    /// Otherwise a limit that is raised within the next day would apply to tokens issued earlier.
    #[test]
    fn an_emptied_redis_is_not_taken_for_one_of_an_older_version() {
        let (mut node, _) = node();
        let after = |secs: u64| Now {
            boot: at(0).boot.plus(Duration::from_secs(secs)),
            wall: NOON + secs,
        };
        assert!(node.wait_for_guarantee(after(0), true));
        assert!(node.wait_for_guarantee(after(9), true));
        assert!(
            !node.wait_for_guarantee(after(9), false),
            "a member has written it back"
        );
        assert!(node.wait_for_guarantee(after(10), true));
        assert!(!node.wait_for_guarantee(after(20), true));
    }

    /// A node that accepts tokens of 168 h. Its logs guarantee 24 h, and were written `written_before` seconds ago.
    fn with_a_longer_limit(written_before: u64, shared: &TestState) -> NodeMachine<AllSafetyRules> {
        let config = NodeConfig {
            max_token_lifetime: Some(Duration::from_secs(168 * HOUR)),
            ..NodeConfig::default()
        };
        let mut node = NodeMachine::new(config, Origin([1; 16]), AllSafetyRules, at(0).boot);
        let (epoch, mut position) = log_position();
        position.id.millis = (NOON - written_before) * 1000;
        let head = Head {
            incarnation: epoch,
            generation: 0,
            position,
            previous: None,
            root: Digest::EMPTY,
        };
        node.log_reader.tick(at(0).boot);
        for channel in ChannelId::all() {
            let loaded = log_reader::Input::Loaded(channel, at(0).boot, Some(Some(head)));
            node.log_reader.handle(at(0).boot, loaded);
        }
        let shorter = Guarantee {
            hours: 24,
            since: 0,
            until: NOON + 100 * HOUR,
        };
        let scope = lifetimes::scope(shared.namer());
        shared.change(|revocations| revocations.apply(at(0), shorter.revocation(scope, NOON), None, shared.namer()));
        node
    }

    /// After how many seconds a node first guarantees 168 h, and since when.
    fn first_start(node: &mut NodeMachine<AllSafetyRules>, ahead: u64, shared: &TestState) -> Option<(u64, Unix)> {
        let scope = lifetimes::scope(shared.namer());
        (0..60).find_map(|secs| {
            let now = Now {
                boot: at(0).boot.plus(Duration::from_secs(secs)),
                wall: NOON + secs + ahead,
            };
            shared.other_clock.set(Some(NOON + secs));
            node.renew_guarantee(now, shared);
            let guarantees = shared.read(|revocations| lifetimes::known(revocations, scope));
            let longest = guarantees.into_iter().find(|guarantee| guarantee.hours == 168)?;
            Some((secs, longest.since))
        })
    }

    /// A new guarantee, published before the one for 168 h has been written back, would reject earlier tokens.
    #[test]
    fn a_node_gives_no_longer_guarantee_while_others_return_to_an_emptied_redis() {
        for (written_before, after) in [(0, 10), (4, 10), (60, 0)] {
            let (_, shared) = node();
            let mut node = with_a_longer_limit(written_before, &shared);
            let start = first_start(&mut node, 0, &shared);
            assert_eq!(start, Some((after, NOON)), "{written_before} s");
        }
    }

    /// All nodes would reject tokens of 168 h until then.
    #[test]
    fn no_guarantee_begins_in_the_future() {
        for (ahead, since) in [(300, Some((0, NOON + 300))), (20 * HOUR, None), (300 * HOUR, None)] {
            let (_, shared) = node();
            let mut node = with_a_longer_limit(60, &shared);
            assert_eq!(first_start(&mut node, ahead, &shared), since, "{ahead} s");
        }
    }

    /// Once its clock is corrected, a node without the guarantee would begin a new one, and so reject earlier tokens.
    #[test]
    fn a_node_whose_clock_is_ahead_keeps_its_guarantee() {
        let (_, shared) = node();
        let mut node = with_a_longer_limit(60, &shared);
        *shared.held.borrow_mut() = RevocationTable::new(10);
        let ahead = |hours| Now {
            wall: at(hours).wall + 300 * HOUR,
            ..at(hours)
        };
        // The node takes its logs for those of an older version, and first waits for their guarantees.
        for hours in [0, 1] {
            shared.other_clock.set(Some(at(hours).wall));
            node.renew_guarantee(ahead(hours), &shared);
        }
        let scope = lifetimes::scope(shared.namer());
        let guarantees = || shared.read(|revocations| lifetimes::known(revocations, scope));
        let published = guarantees();
        assert!(published.iter().any(|guarantee| guarantee.hours == 168));
        node.remove_expired(ahead(4), &shared);
        assert_eq!(guarantees(), published);
    }

    #[test]
    fn expired_revocations_are_removed_once_a_second_clock_is_known() {
        let (mut node, shared) = node();
        node.confirmed_time = ConfirmedTime::default();
        shared.other_clock.set(None);
        for (scope, expires) in [(3, NOON - 2 * HOUR), (4, NOON + HOUR)] {
            let mut statement = revocation(expires);
            if let StatementBody::Revocation(revocation) = &mut statement.body {
                revocation.key.scope.0[1] = scope;
            }
            node.apply_from_log(at(0), &statement, true, log_position(), &shared);
        }
        let after = |secs: u64| Now {
            boot: at(0).boot.plus(Duration::from_secs(secs)),
            wall: NOON + secs,
        };
        node.remove_expired(after(70), &shared);
        assert_eq!(shared.held.borrow().len(), 2, "one clock alone decides nothing");
        shared.other_clock.set(Some(NOON + 71));
        node.read_clocks(after(71), &shared);
        node.remove_expired(after(140), &shared);
        assert_eq!(shared.held.borrow().len(), 1);
    }

    #[test]
    fn the_time_is_confirmed_only_after_an_hour_of_agreement() {
        let minutes = |minutes: u64| Moment::ORIGIN.plus(Duration::from_secs(9000 + minutes * 60));
        let mut time = ConfirmedTime::default();
        assert_eq!((time.at(minutes(0)), time.stable_at(minutes(0))), (0, 0));
        time.record(minutes(0), NOON);
        assert_eq!((time.at(minutes(0)), time.stable_at(minutes(59))), (NOON, 0));
        assert_eq!(time.stable_at(minutes(60)), NOON + HOUR);
        // Both jump ahead by a day, and back after half an hour.
        for minute in 60..90 {
            time.record(minutes(minute), NOON + 24 * HOUR + minute * 60);
            assert_eq!(time.at(minutes(minute)), NOON + minute * 60);
        }
        time.record(minutes(90), NOON + 90 * 60);
        for minute in 91..300 {
            time.record(minutes(minute), NOON + 24 * HOUR + minute * 60);
        }
        assert_eq!(time.at(minutes(300)), NOON + 24 * HOUR + 300 * 60, "they mean it");
        time.record(minutes(301), NOON + 301 * 60);
        assert_eq!(time.at(minutes(301)), NOON + 301 * 60, "back at once");
    }
}
