//! Decides how long new revocations live, and publishes this node's [guarantee](crate::lifetimes) about that.

use core::time::Duration;

use super::clock::{MIN_PLAUSIBLE_TIME, written_at};
use super::rules::{SafetyRule, SafetyRules};
use super::shared::SharedState;
use crate::announced::{self, LONGEST_HOURS};
use crate::ident::ScopeId;
use crate::lifetimes::{self, CLOCK_SKEW_SECS, GuaranteeTerm, WallTimeRange};
use crate::log_reader::LogReader;
use crate::statement::Revocation;
use crate::time::{Moment, Now, Unix};

const GUARANTEE_CHECK_PERIOD: Duration = Duration::from_secs(5);
/// How long members take to write their revocations into an empty Redis.
const WRITE_BACK_TIMEOUT: Duration = Duration::from_secs(10);
/// A new cluster publishes its first guarantee within this time. So if a log has been idle for longer and no guarantee
/// exists, a release without guarantees wrote that log.
const FIRST_GUARANTEE_WITHIN_SECS: u64 = 600;
/// The most seconds that a fast Redis clock may add to a lifetime of up to 7 days. Members reject over 8 days in total.
const MAX_REDIS_CLOCK_AHEAD: u64 = 20 * 3600;
/// The same limit for a tag invalidation, whose lifetime is one day.
const MAX_REDIS_CLOCK_AHEAD_FOR_TAGS: u64 = 6 * 24 * 3600;

#[derive(Debug, Clone)]
pub(super) struct Guarantees {
    /// The longest lifetime of tokens that this node accepts. `None`: it announces no limit.
    own_hours: Option<u16>,
    next_check: Moment,
    /// Since when the node has been waiting for members to write a lost guarantee back to Redis.
    missing_since: Option<Moment>,
}

/// What the rest of the cluster means for this node's guarantee.
#[derive(Debug, Clone, Copy)]
pub(super) struct Surroundings {
    /// Neither Redis nor gossip is configured.
    pub(super) is_alone: bool,
    /// The wall-clock time of Redis or of the members.
    pub(super) other_time: Option<Unix>,
}

impl Guarantees {
    pub(super) fn new(max_token_lifetime: Option<Duration>, now: Moment) -> Self {
        Self {
            own_hours: max_token_lifetime.map(lifetimes::to_hours),
            next_check: now,
            missing_since: None,
        }
    }

    pub(super) fn announced_lifetime(&self) -> Option<u16> {
        self.own_hours.map(announced::lifetime)
    }

    /// The expiry of a revocation of the tokens that were issued up to `from`. `announced` has each member's list of
    /// kinds. `may_lack_guarantees`: the node has not loaded its cluster's revocations, as during an outage.
    pub(super) fn revocation_expires<'a>(
        &self,
        from: Unix,
        announced: impl Iterator<Item = &'a [u16]>,
        may_lack_guarantees: bool,
        rules: &impl SafetyRules,
        shared: &impl SharedState,
    ) -> Unix {
        let scope = lifetimes::scope(shared.namer());
        let guarantees = shared.read(|revocations| lifetimes::known(revocations, scope));
        let others_hours = guarantees
            .iter()
            .map(|guarantee| guarantee.hours)
            .chain(announced.map(|kinds| announced::lifetime_in(kinds).unwrap_or(LONGEST_HOURS)))
            .chain(may_lack_guarantees.then_some(LONGEST_HOURS))
            .filter(|_| rules.on(SafetyRule::LongestLifetime));

        let own_hours = self.own_hours.unwrap_or(LONGEST_HOURS);
        lifetimes::expires(from, others_hours.fold(own_hours, Ord::max))
    }

    /// Whether to call [`Guarantees::renew`].
    pub(super) fn is_check_due(&self, now: Now) -> bool {
        self.own_hours.is_some() && now.boot >= self.next_check
    }

    /// Calls `publish` with each guarantee that is due. It must apply the guarantee before it returns.
    ///
    /// **Stored data can have revocations or logs, but no guarantee.** The lifetimes that applied to it are then unknown.
    /// So the node also publishes a guarantee of the longest possible lifetime, valid for one day, and tokens that were
    /// accepted before stay accepted. However, if the maximum token lifetime is raised during that day, nodes assume
    /// that the higher limit has always applied.
    pub(super) fn renew(
        &mut self,
        now: Now,
        surroundings: Surroundings,
        log_reader: &LogReader,
        shared: &impl SharedState,
        mut publish: impl FnMut(Revocation),
    ) {
        let Some(own_hours) = self.own_hours else { return };
        self.next_check = now.boot.plus(GUARANTEE_CHECK_PERIOD);

        let scope = lifetimes::scope(shared.namer());
        let guarantees = shared.read(|table| lifetimes::known(table, scope));
        let has_old_data = guarantees.is_empty() && has_old_version_data(now, log_reader, shared);
        let lacks_own = !guarantees.is_empty()
            && !guarantees
                .iter()
                .any(|entry| entry.hours >= own_hours && entry.until > now.wall);
        let wait_start = self.missing_since;
        let may_still_arrive = has_old_data || (lacks_own && was_just_written(now, scope, log_reader, shared));
        if self.waits_for_write_back(now, may_still_arrive) && !surroundings.is_alone {
            return;
        }

        // The guarantee is backdated to the start of the wait. That is safe: any revocation with a shorter lifetime
        // that was made during the wait has arrived by now, and `lifetimes::due` begins the guarantee after it.
        let wait_time = wait_start.map_or(Duration::ZERO, |since| {
            now.boot.since(since).min(2 * WRITE_BACK_TIMEOUT)
        });
        let other_time = surroundings.other_time;
        let clocks = WallTimeRange {
            earliest: other_time.map_or(now.wall, |other_time| other_time.min(now.wall)),
            latest: latest_wall_time(now, other_time).saturating_sub(wait_time.as_secs()),
        };

        let upgrade_guarantee = has_old_data.then_some((LONGEST_HOURS, GuaranteeTerm::Day));
        for (hours, term) in upgrade_guarantee.into_iter().chain([(own_hours, GuaranteeTerm::Week)]) {
            if let Some(guarantee) = due_guarantee(hours, term, clocks, scope, shared) {
                publish(guarantee);
            }
        }
    }

    /// Starts or ends the wait for a missing guarantee, which other members may still write back into an emptied Redis.
    /// Returns whether the node must keep waiting.
    fn waits_for_write_back(&mut self, now: Now, is_missing: bool) -> bool {
        if !is_missing {
            self.missing_since = None;
            return false;
        }
        let since = *self.missing_since.get_or_insert(now.boot);
        now.boot.since(since) < WRITE_BACK_TIMEOUT
    }
}

/// The later of the two clocks, as far as a revocation's lifetime can absorb the difference.
pub(super) fn latest_wall_time(now: Now, other_time: Option<Unix>) -> Unix {
    later_wall_time(now, other_time, MAX_REDIS_CLOCK_AHEAD)
}

/// Like [`latest_wall_time`], for a tag invalidation.
pub(super) fn tag_lifetime_start(now: Now, other_time: Option<Unix>) -> Unix {
    later_wall_time(now, other_time, MAX_REDIS_CLOCK_AHEAD_FOR_TAGS)
}

fn later_wall_time(now: Now, other_time: Option<Unix>, max_secs_ahead: u64) -> Unix {
    let latest = now.wall.saturating_add(max_secs_ahead);
    other_time.map_or(now.wall, |other_time| other_time.min(latest).max(now.wall))
}

fn due_guarantee(
    hours: u16,
    term: GuaranteeTerm,
    clocks: WallTimeRange,
    scope: ScopeId,
    shared: &impl SharedState,
) -> Option<Revocation> {
    let guarantee = shared.read(|table| {
        let guarantees = lifetimes::known(table, scope);
        let last_shorter_revocation_at = table.revoked_for_less(hours);
        lifetimes::due(&guarantees, hours, clocks, last_shorter_revocation_at, term)
    })?;

    // While the clocks disagree, the guarantee could begin in the future. Nodes would then reject valid tokens,
    // because a long-lived token is only accepted if a guarantee had begun when it was issued.
    let is_safe = guarantee.since <= clocks.earliest || clocks.latest.abs_diff(clocks.earliest) <= CLOCK_SKEW_SECS;
    // It is dated by the same clock as its expiry, because tables keep it for the difference between the two.
    is_safe.then(|| guarantee.revocation(scope, clocks.earliest))
}

/// Whether the guarantees' channel was just written. Members write guarantees back into an emptied Redis one by
/// one. A node that did not wait for them would publish a new guarantee with too late a start.
fn was_just_written(now: Now, scope: ScopeId, log_reader: &LogReader, shared: &impl SharedState) -> bool {
    let clock = shared.other_clock(now).unwrap_or(now.wall);
    let last_entry = log_reader.watermark(scope.slot().channel);
    last_entry.is_some_and(|entry| written_at(&entry) + WRITE_BACK_TIMEOUT.as_secs() > clock)
}

/// Whether the cluster has token revocations or an idle log. If it has no guarantee, an older release wrote them.
fn has_old_version_data(now: Now, log_reader: &LogReader, shared: &impl SharedState) -> bool {
    let cutoff = now.wall.saturating_sub(FIRST_GUARANTEE_WITHIN_SECS);
    let mut last_entries = log_reader.ids().filter_map(|channel| log_reader.watermark(channel));
    // The time of the newest token revocation of any lifetime, or 0 if there was none.
    let last_revocation_at = shared.read(|revocations| revocations.revoked_for_less(u16::MAX));
    last_revocation_at > 0 || last_entries.any(|entry| (MIN_PLAUSIBLE_TIME..cutoff).contains(&written_at(&entry)))
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::lifetimes::Guarantee;
    use crate::node::expiry::Expiry;
    use crate::node::tests::fixtures::*;

    fn accepting(hours: u64) -> Guarantees {
        Guarantees::new(Some(Duration::from_secs(hours * HOUR)), at(0).boot)
    }

    fn known(shared: &TestState) -> Vec<Guarantee> {
        shared.read(|table| lifetimes::known(table, lifetimes::scope(shared.namer())))
    }

    fn renew_if_due(guarantees: &mut Guarantees, now: Now, redis_clock: Unix, logs: &LogReader, shared: &TestState) {
        shared.redis_clock.set(Some(redis_clock));
        let surroundings = Surroundings {
            is_alone: false,
            other_time: Some(redis_clock),
        };
        if guarantees.is_check_due(now) {
            guarantees.renew(now, surroundings, logs, shared, |guarantee| {
                shared.apply(now, guarantee, None)
            });
        }
    }

    /// After how many seconds a node first guarantees 168 h, and since when. The logs guarantee 24 h, and were written
    /// `written_before` seconds ago. The node's clock is `ahead` of Redis.
    fn first_longer_guarantee(written_before: u64, ahead: u64) -> Option<(u64, Unix)> {
        let (mut guarantees, shared) = (accepting(168), TestState::new());
        let logs = loaded_logs(head(NOON - written_before), at(0));
        let shorter = Guarantee {
            hours: 24,
            since: 0,
            until: NOON + 100 * HOUR,
        };
        let scope = lifetimes::scope(shared.namer());
        shared.apply(at(0), shorter.revocation(scope, NOON), None);

        (0..60).find_map(|secs| {
            let now = Now {
                wall: NOON + secs + ahead,
                ..at(secs)
            };
            renew_if_due(&mut guarantees, now, NOON + secs, &logs, &shared);
            let longest = known(&shared).into_iter().find(|guarantee| guarantee.hours == 168)?;
            Some((secs, longest.since))
        })
    }

    #[test]
    fn a_revocation_outlives_the_tokens_that_any_member_accepts() {
        let (shorter, longer) = ([announced::lifetime(1)], [announced::lifetime(48)]);
        for (announced, hours) in [(&shorter[..], 24), (&longer, 48), (&[], 168)] {
            let expires =
                accepting(24).revocation_expires(NOON, [announced].into_iter(), false, &Rules, &TestState::new());
            assert_eq!(expires, lifetimes::expires(NOON, hours), "{announced:?}");
        }
    }

    #[test]
    fn a_node_that_knows_no_limits_revokes_for_the_longest_time() {
        let may_lack_guarantees = true;
        let expires =
            accepting(24).revocation_expires(NOON, [].into_iter(), may_lack_guarantees, &Rules, &TestState::new());
        assert_eq!(expires, lifetimes::expires(NOON, 168));
    }

    #[test]
    fn a_second_clock_lengthens_a_tag_invalidation_by_up_to_six_days() {
        assert_eq!(tag_lifetime_start(at(0), None), NOON);
        for (other_clock, added_hours) in [(NOON - HOUR, 0), (NOON + 48 * HOUR, 48), (Unix::MAX, 144)] {
            assert_eq!(tag_lifetime_start(at(0), Some(other_clock)), NOON + added_hours * HOUR);
        }
    }

    /// Otherwise a limit that is raised within the next day would apply to tokens issued earlier.
    #[test]
    fn an_emptied_redis_is_not_taken_for_one_of_an_older_version() {
        let mut guarantees = accepting(24);
        assert!(guarantees.waits_for_write_back(at(0), true));
        assert!(guarantees.waits_for_write_back(at(9), true));
        assert!(
            !guarantees.waits_for_write_back(at(9), false),
            "a member has written it back"
        );
        assert!(guarantees.waits_for_write_back(at(10), true));
        assert!(!guarantees.waits_for_write_back(at(20), true));
    }

    /// A new guarantee, published before the one for 168 h has been written back, would reject earlier tokens.
    #[test]
    fn a_node_gives_no_longer_guarantee_while_others_return_to_an_emptied_redis() {
        for (written_before, after) in [(0, 10), (4, 10), (60, 0)] {
            assert_eq!(
                first_longer_guarantee(written_before, 0),
                Some((after, NOON)),
                "{written_before} s"
            );
        }
    }

    /// All nodes would reject tokens of 168 h until then.
    #[test]
    fn no_guarantee_begins_in_the_future() {
        for (ahead, since) in [(300, Some((0, NOON + 300))), (20 * HOUR, None), (300 * HOUR, None)] {
            assert_eq!(first_longer_guarantee(60, ahead), since, "{ahead} s");
        }
    }

    /// Once its clock is corrected, a node without the guarantee would begin a new one, and so reject earlier tokens.
    #[test]
    fn a_node_whose_clock_is_ahead_keeps_its_guarantee() {
        let (mut guarantees, shared) = (accepting(168), TestState::new());
        let logs = loaded_logs(head(NOON - 60), at(0));
        let ahead = |hours| Now {
            wall: at(hours * HOUR).wall + 300 * HOUR,
            ..at(hours * HOUR)
        };
        // The node takes its logs for those of an older version, and first waits for their guarantees.
        for hours in [0, 1] {
            renew_if_due(&mut guarantees, ahead(hours), at(hours * HOUR).wall, &logs, &shared);
        }
        let published = known(&shared);
        assert!(published.iter().any(|guarantee| guarantee.hours == 168));

        let mut expiry = Expiry::new(at(0).boot);
        expiry.record_second_clock(at(0), Some(NOON), &Rules);
        expiry.sweep(ahead(4), &shared);
        assert_eq!(known(&shared), published);
    }
}
