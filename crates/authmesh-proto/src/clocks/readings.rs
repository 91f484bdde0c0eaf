//! A node's readings of other clocks, which it advances by its monotonic clock, and when it repeats them.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use core::time::Duration;

use super::{KnownTimes, MAX_CUTOFF_MOVE_SECS, MAX_SKEW_SECS, MEMBERS_CLOCK_RESOLUTION_SECS, OtherClocks, agrees};
use crate::time::{Moment, Now, Unix};

/// How often an issuer's clock is read while it contradicts the machine's, or the cluster's clock is ahead of both.
pub const REREAD_PERIOD: Duration = Duration::from_secs(30);
const NANOS_PER_SEC: u64 = 1_000_000_000;

/// The wall clock's offset from the monotonic clock, as a range that allows for the wall clock's rounding to seconds.
/// The offset leaves the range only when the wall clock is set.
#[derive(Debug, Clone, Copy)]
pub struct WallOffset(pub u64);

impl WallOffset {
    /// Matches no plausible clock.
    pub const NONE: Self = Self(u64::MAX / 2);
    /// A little more than two seconds.
    const WIDTH_NANOS: u64 = i32::MAX as u64;

    /// The range around the offset at `now`.
    #[must_use]
    pub const fn at(now: Now) -> Self {
        let offset = now.wall.wrapping_mul(NANOS_PER_SEC).wrapping_sub(now.boot.as_nanos());
        Self(offset.wrapping_sub(Self::WIDTH_NANOS / 2))
    }

    /// Whether the offset is still in the range. Every cache hit calls this.
    #[inline]
    #[must_use]
    pub const fn matches(self, now: Now) -> bool {
        let earliest = now.boot.as_nanos().wrapping_add(self.0);
        now.wall.wrapping_mul(NANOS_PER_SEC).wrapping_sub(earliest) < Self::WIDTH_NANOS
    }
}

/// Whether the machine's wall clock has jumped. The jump may have been right, and then older readings are wrong: all
/// clocks were set together, or the monotonic clock missed a pause of the machine.
fn has_jumped(since: Now, now: Now) -> bool {
    let expected = since.wall.saturating_add(now.boot.since(since.boot).as_secs());
    expected.abs_diff(now.wall) > MAX_SKEW_SECS
}

/// The time that another clock showed.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    /// A lower bound, since the Unix epoch.
    pub time: Duration,
    /// How much later the time may have been: the round trip, the rounding, or the `Age` of a cached response.
    pub uncertainty: Duration,
    /// The machine's clocks when the reading arrived.
    pub at: Now,
}

impl Reading {
    /// A lower bound for the other clock at `now`.
    #[must_use]
    pub fn earliest(&self, now: Moment) -> Unix {
        *self.range(now).start()
    }

    /// Both bounds for the other clock at `now`.
    #[must_use]
    pub fn range(&self, now: Moment) -> RangeInclusive<Unix> {
        let earliest = self.time.saturating_add(now.since(self.at.boot));
        earliest.as_secs()..=earliest.saturating_add(self.uncertainty).as_secs()
    }

    /// By how many seconds the machine's clock is ahead. Negative if it is behind.
    #[must_use]
    pub fn machine_lead(&self, now: Now) -> i64 {
        let wall = i64::try_from(now.wall).unwrap_or(i64::MAX);
        wall.saturating_sub_unsigned(self.earliest(now.boot))
    }

    /// Whether two readings can come from a clock that was not set in between. Only the ends of their ranges count,
    /// because the `Age` of a cached response could hide a large jump.
    fn continues(&self, previous: &Self) -> bool {
        let expected = previous.range(self.at.boot);
        let actual = self.range(self.at.boot);
        [actual.start(), actual.end()].into_iter().any(|new| {
            new.abs_diff(*expected.start()) <= MAX_SKEW_SECS || new.abs_diff(*expected.end()) <= MAX_SKEW_SECS
        })
    }

    /// The time that a `Date` header stands for. An HTTP cache either keeps the issuer's `Date` or writes its own, so
    /// the time is at one end of the range. A clock that is merely inside the range is not confirmed.
    fn resolve_date(&self, now: Now, cluster: Option<&RangeInclusive<Unix>>) -> Option<Unix> {
        let range = self.range(now.boot);
        let nearest_end = |time: Unix| core::cmp::min_by_key(*range.start(), *range.end(), |end| end.abs_diff(time));
        let matching_end =
            |clock: &RangeInclusive<Unix>| Some(nearest_end(*clock.start())).filter(|end| agrees(clock, *end));

        let is_inside = range.contains(&now.wall);
        matching_end(&(now.wall..=now.wall))
            // Whoever controls Redis must not be able to turn the time back to an old `Date`.
            .or_else(|| matching_end(cluster?).filter(|end| !is_inside || *end > now.wall))
            .or_else(|| (!is_inside).then(|| nearest_end(now.wall)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reread {
    Running,
    Succeeded,
    Failed,
}

#[derive(Debug, Default)]
struct IssuerClock {
    reading: Option<Reading>,
    is_trusted: bool,
    /// When the node last began to read this clock again, and the last result. `None` once another clock was set.
    reread: Option<(Now, Reread)>,
}

impl IssuerClock {
    fn reread(&self, now: Now) -> Option<Reread> {
        let (began, result) = self.reread?;
        (!has_jumped(began, now)).then_some(result)
    }

    fn has_finished_reread(&self, now: Now) -> bool {
        self.reread(now).is_some_and(|result| result != Reread::Running)
    }
}

/// What the clocks of all issuers show together. It is cached, because a node can have thousands of issuers.
#[derive(Debug, Clone, Copy)]
struct Summary {
    valid_at: WallOffset,
    /// The reading of one issuer, if the cluster and all issuers overrule the machine's clock.
    overruling: Option<Reading>,
    is_machine_confirmed: bool,
    uses_only_machine: bool,
}

/// The time by which an issuer's tokens are judged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenTime {
    /// The time in use.
    pub now: Unix,
    /// A clock that contradicts `now`, and may be the right one.
    pub alternative: Option<RangeInclusive<Unix>>,
}

/// A clock that contradicts the machine's, although the node has read it again or has tried to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disagreement {
    /// `None` for the cluster's clock.
    pub issuer: Option<Box<str>>,
    /// What that clock shows.
    pub time: Unix,
    /// Whether the node uses that clock instead of the machine's.
    pub is_followed: bool,
}

/// All that a node knows about other clocks. Each argument `now` has the machine's clocks, without correction.
#[derive(Debug, Default)]
pub struct Clocks {
    redis: Option<Reading>,
    /// Present only while it is newer than `redis`.
    members: Option<Reading>,
    issuers: BTreeMap<Box<str>, IssuerClock>,
    summary: Option<Summary>,
}

// Recording.
impl Clocks {
    /// Records the time that Redis has reported.
    pub fn record_redis(&mut self, reading: Reading) {
        self.notice_cluster_change(&reading);
        self.redis = Some(reading);
        self.members = None;
    }

    /// Records the median of the members' clocks, which replaces the clock of Redis until Redis is read again.
    pub fn record_members(&mut self, time: Unix, now: Now) {
        let reading = Reading {
            time: Duration::from_secs(time),
            uncertainty: Duration::from_secs(MEMBERS_CLOCK_RESOLUTION_SECS),
            at: now,
        };
        self.notice_cluster_change(&reading);
        self.members = Some(reading);
    }

    /// A jump of the cluster's clock may be the only sign that this machine was paused.
    fn notice_cluster_change(&mut self, reading: &Reading) {
        self.summary = None;
        if self.cluster().is_some_and(|previous| !reading.continues(&previous)) {
            self.issuers.values_mut().for_each(|clock| clock.reread = None);
        }
    }

    /// Records an issuer's time. It has no effect before [`Clocks::trust_issuer`].
    pub fn record_issuer(&mut self, issuer: &str, reading: Reading) {
        let clock = self.entry(issuer);
        if !clock
            .reading
            .replace(reading)
            .is_some_and(|previous| reading.continues(&previous))
        {
            clock.reread = None;
        }
    }

    /// Lets an issuer's clock count. An issuer that only an unverified token has named may be an attacker's invention.
    pub fn trust_issuer(&mut self, issuer: &str) {
        self.entry(issuer).is_trusted = true;
    }

    /// Forgets an issuer.
    pub fn remove_issuer(&mut self, issuer: &str) {
        self.summary = None;
        self.issuers.remove(issuer);
    }

    fn entry(&mut self, issuer: &str) -> &mut IssuerClock {
        self.summary = None;
        self.issuers.entry(issuer.into()).or_default()
    }
}

// The time in use.
impl Clocks {
    /// The last reading of the clock of Redis.
    #[must_use]
    pub const fn redis(&self) -> Option<Reading> {
        self.redis
    }

    fn cluster(&self) -> Option<Reading> {
        self.members.or(self.redis)
    }

    /// Whether an issuer's clock counts.
    #[must_use]
    pub fn trusts(&self, issuer: &str) -> bool {
        self.issuers.get(issuer).is_some_and(|clock| clock.is_trusted)
    }

    /// What the clocks of the cluster and of an issuer show.
    #[must_use]
    pub fn others(&self, issuer: &str, now: Now) -> OtherClocks {
        let clock = self.issuers.get(issuer).filter(|clock| clock.is_trusted);
        self.with_cluster(clock.and_then(|clock| clock.reading), now)
    }

    fn with_cluster(&self, date: Option<Reading>, now: Now) -> OtherClocks {
        let cluster = self.cluster().map(|reading| reading.range(now.boot));
        OtherClocks {
            issuer: date.and_then(|date| date.resolve_date(now, cluster.as_ref())),
            cluster,
        }
    }

    fn trusted(&self, now: Now) -> impl Iterator<Item = (&str, &IssuerClock, OtherClocks)> {
        self.issuers
            .iter()
            .filter(|(_, clock)| clock.is_trusted)
            .map(move |(issuer, clock)| (&**issuer, clock, self.with_cluster(clock.reading, now)))
    }

    fn summary(&mut self, now: Now) -> Summary {
        if let Some(summary) = self.summary.filter(|summary| summary.valid_at.matches(now)) {
            return summary;
        }

        let known = || self.trusted(now).filter(|(.., others)| others.issuer.is_some());
        let all_overrule = known().all(|(.., others)| others.overrule(now.wall).is_some());
        let summary = Summary {
            valid_at: WallOffset::at(now),
            overruling: known().find_map(|(_, clock, _)| clock.reading).filter(|_| all_overrule),
            is_machine_confirmed: known().any(|(.., others)| !others.issuer_contradicts(now.wall)),
            uses_only_machine: known().all(|(.., others)| others.overrule(now.wall).is_none()),
        };
        *self.summary.insert(summary)
    }

    /// Whether the node and all issuers use the machine's clock.
    pub fn uses_only_machine(&mut self, now: Now) -> bool {
        self.summary(now).uses_only_machine
    }

    /// The node's own time: the machine's, unless the cluster and all issuers with a known clock overrule it.
    pub fn node_time(&mut self, now: Now) -> Unix {
        let reading = self.summary(now).overruling;
        self.with_cluster(reading, now).overrule(now.wall).unwrap_or(now.wall)
    }

    /// The time for an issuer's tokens. It is the node's own time if the issuer's clock is unknown.
    pub fn token_time(&mut self, issuer: &str, now: Now) -> TokenTime {
        let others = self.others(issuer, now);
        let machine = now.wall..=now.wall;
        let (time, alternative) = match self.issuers.get(issuer).zip(others.issuer) {
            Some((clock, date)) => match others.overrule(now.wall) {
                Some(time) => (time, (clock.reread(now) != Some(Reread::Succeeded)).then_some(machine)),
                None => (now.wall, Some(date..=date)),
            },
            None => match self.node_time(now) {
                time if time == now.wall => (time, self.unopposed_cluster(now)),
                time => (time, self.is_cluster_outdated(now).then_some(machine)),
            },
        };
        TokenTime {
            now: time,
            alternative: alternative.filter(|clock| !agrees(clock, time)),
        }
    }

    /// The clocks that decide the cutoff of a revocation. The caller adds what it knows from tokens.
    pub fn known_times(&mut self, issuer: &str, now: Now) -> KnownTimes {
        let time = self.token_time(issuer, now);
        let OtherClocks { cluster, issuer } = self.others(issuer, now);
        let cluster = cluster.filter(|_| issuer.is_none());
        KnownTimes {
            now: time.now,
            is_corrected: time.now != now.wall,
            redis: self.redis.map(|redis| redis.range(now.boot)),
            issuer,
            members: cluster
                .as_ref()
                .filter(|_| self.redis.is_none())
                .map(|clock| *clock.start()),
            // Even an outdated reading of the cluster's clock is worth a warning, if there is no better one.
            alternative: time.alternative.or(cluster).filter(|clock| !agrees(clock, time.now)),
            ..KnownTimes::default()
        }
    }

    /// The cluster's clock, if its reading is fresh and no issuer confirms the machine's clock.
    fn unopposed_cluster(&mut self, now: Now) -> Option<RangeInclusive<Unix>> {
        let counts = !self.is_cluster_outdated(now) && !self.summary(now).is_machine_confirmed;
        self.cluster().filter(|_| counts).map(|reading| reading.range(now.boot))
    }

    /// The first clock that contradicts the machine's.
    pub fn disagreement(&mut self, now: Now) -> Option<Disagreement> {
        let with_issuer = self.trusted(now).find_map(|(issuer, clock, others)| {
            let lasts = others.issuer_contradicts(now.wall) && clock.has_finished_reread(now);
            others.issuer.filter(|_| lasts).map(|time| Disagreement {
                issuer: Some(issuer.into()),
                time,
                is_followed: others.overrule(now.wall).is_some(),
            })
        });
        with_issuer.or_else(|| {
            let others = self.with_cluster(None, now);
            let fails_sign_outs = others.cluster_lead(now.wall) > MAX_CUTOFF_MOVE_SECS && self.redis.is_some();
            let far_ahead = others
                .cluster
                .filter(|_| fails_sign_outs && !self.is_cluster_outdated(now));
            let cluster = self
                .unopposed_cluster(now)
                .or(far_ahead)
                .filter(|clock| !agrees(clock, now.wall))?;
            Some(Disagreement {
                issuer: None,
                time: *cluster.start(),
                is_followed: self.node_time(now) != now.wall,
            })
        })
    }
}

// Reading again.
impl Clocks {
    /// Whether the machine's clock has jumped since the cluster's clock was read.
    #[must_use]
    pub fn is_cluster_outdated(&self, now: Now) -> bool {
        self.cluster().is_some_and(|reading| has_jumped(reading.at, now))
    }

    fn reread(&self, issuer: &str, now: Now) -> Option<Reread> {
        self.issuers.get(issuer)?.reread(now)
    }

    /// Whether the time for an issuer's tokens is in doubt because of a reading that the node is about to repeat.
    pub fn awaits_reading(&mut self, issuer: &str, now: Now) -> bool {
        let time = self.token_time(issuer, now);
        let reread = self.reread(issuer, now);
        let is_pending = if time.now == now.wall {
            matches!(reread, None | Some(Reread::Running)) && self.others(issuer, now).issuer.is_some()
        } else {
            reread != Some(Reread::Failed) || self.is_cluster_outdated(now)
        };
        is_pending && time.alternative.is_some()
    }

    /// Up to `limit` issuers whose clocks the node must read now, the most overdue first.
    /// Report each result to [`Clocks::finish_reread`] or [`Clocks::fail_reread`].
    pub fn start_rereads(&mut self, now: Now, limit: usize) -> Vec<Box<str>> {
        let is_cluster_fresh = !self.is_cluster_outdated(now);
        let mut due: Vec<_> = self
            .trusted(now)
            .filter_map(|(issuer, clock, others)| {
                let began = clock.reread.map(|(began, _)| began.boot);
                let result = clock.reread(now);
                // One reading settles a disagreement with the cluster, unless its clock is ahead. The issuer may then
                // be corrected to that time, and overrule this machine.
                let may_catch_up = others.issuer.is_some() && others.cluster_lead(now.wall) > MAX_SKEW_SECS;
                let is_settled = result == Some(Reread::Succeeded) && !may_catch_up;
                let needs_third_clock = is_cluster_fresh && others.cluster_contradicts(now.wall) && !is_settled;
                let is_due = result.is_none() || began.is_some_and(|began| now.boot.since(began) >= REREAD_PERIOD);
                let is_needed = (others.issuer_contradicts(now.wall) || needs_third_clock) && is_due;
                is_needed.then_some((began, issuer))
            })
            .collect();
        due.sort_unstable();

        let issuers: Vec<Box<str>> = due.into_iter().take(limit).map(|(.., issuer)| issuer.into()).collect();
        for issuer in &issuers {
            let clock = self.entry(issuer);
            clock.reread = Some((now, clock.reread(now).unwrap_or(Reread::Running)));
        }
        issuers
    }

    /// Records the issuer's response. `reading` is `None` if the response had no `Date` header.
    pub fn finish_reread(&mut self, issuer: &str, reading: Option<Reading>) {
        let clock = self.entry(issuer);
        clock.reading = reading;
        clock.reread = clock.reread.map(|(began, _)| (began, Reread::Succeeded));
    }

    /// Records that the issuer has not responded. Its last reading stays in use.
    pub fn fail_reread(&mut self, issuer: &str) {
        let clock = self.entry(issuer);
        clock.reread = clock.reread.map(|(began, _)| (began, Reread::Failed));
    }
}
