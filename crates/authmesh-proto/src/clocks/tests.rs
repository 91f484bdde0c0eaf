use core::time::Duration;

use super::*;
use crate::time::{Moment, Now};

const NOW: Unix = 1_800_000_000;
const DAY: i64 = 86_400;

/// The machine's clocks, so many seconds after the start.
fn after(secs: u64) -> Now {
    Now {
        boot: Moment::ORIGIN.plus(Duration::from_secs(secs)),
        wall: NOW + secs,
    }
}

fn reading(lead: i64, age: u64) -> Reading {
    Reading {
        time: Duration::from_secs(NOW.saturating_add_signed(lead)),
        uncertainty: Duration::from_secs(age),
        at: after(0),
    }
}

fn lead(time: Unix) -> i64 {
    time.wrapping_sub(NOW).cast_signed()
}

/// The clocks after the issuer `a` has been read again, if that was due.
fn clocks(redis_lead: Option<i64>, date: Option<Reading>) -> Clocks {
    let mut clocks = Clocks::default();
    clocks.trust_issuer("a");
    if let Some(lead) = redis_lead {
        clocks.record_redis(reading(lead, 0));
    }
    if let Some(date) = date {
        clocks.record_issuer("a", date);
    }
    for issuer in clocks.start_rereads(after(0), 1) {
        clocks.finish_reread(&issuer, date);
    }
    clocks
}

#[test]
fn each_row_of_the_rule_holds() {
    // All times are relative to the machine's clock.
    for (issuer, redis, time, alternative, is_problem) in [
        (Some(30), None, 0, None, false),
        (Some(-30), Some(-60), 0, None, false),
        (Some(0), Some(300), 0, None, false),
        (Some(0), Some(301), 0, None, true),
        (Some(9 * DAY), Some(9 * DAY), 9 * DAY, None, true),
        (Some(-900), Some(-960), -900, None, true),
        (Some(31), Some(0), 0, Some(31), true),
        (Some(DAY), None, 0, Some(DAY), true),
        (Some(-900), Some(-961), 0, Some(-900), true),
        (Some(-31), None, 0, Some(-31), true),
        (None, Some(900), 0, Some(900), true),
        (None, None, 0, None, false),
    ] {
        let mut clocks = clocks(redis, issuer.map(|lead| reading(lead, 0)));
        let found = clocks.token_time("a", after(0));
        let found_alternative = found.alternative.map(|clock| lead(*clock.start()));
        assert_eq!(
            (
                lead(found.now),
                found_alternative,
                clocks.disagreement(after(0)).is_some()
            ),
            (time, alternative, is_problem),
            "{issuer:?} {redis:?}"
        );
        assert_eq!(clocks.uses_only_machine(after(0)), time == 0);
    }
}

#[test]
fn a_cached_response_confirms_only_the_ends_of_its_range() {
    for (date, redis, expected) in [
        (0, 3600, Some(0)),
        (-3600, -3600, Some(0)),
        (-1800, 1800, Some(1800)),
        (-1800, -1800, None),
        (-1800, 0, None),
        (900, 0, Some(900)),
        (-4500, 0, Some(-900)),
    ] {
        let others = clocks(Some(redis), Some(reading(date, 3600))).others("a", after(0));
        assert_eq!(others.issuer.map(lead), expected, "{date} {redis}");
    }
}

#[test]
fn rounding_of_the_members_clocks_contradicts_nothing() {
    let mut clocks = clocks(None, Some(reading(-90, 0)));
    clocks.record_members(NOW - 59, after(0));
    assert_eq!(clocks.token_time("a", after(0)).now, NOW);
}

#[test]
fn only_a_trusted_issuer_counts_until_it_is_removed() {
    let mut clocks = clocks(Some(-900), Some(reading(-900, 0)));
    clocks.record_issuer("b", reading(0, 0));
    assert_eq!(clocks.node_time(after(0)), NOW - 900);
    clocks.trust_issuer("b");
    assert_eq!(clocks.node_time(after(0)), NOW);
    clocks.remove_issuer("b");
    assert_eq!(clocks.node_time(after(0)), NOW - 900);
}

#[test]
fn issuers_take_turns_to_be_read_again() {
    let mut clocks = Clocks::default();
    for issuer in ["a", "b", "c"] {
        clocks.trust_issuer(issuer);
        clocks.record_issuer(issuer, reading(900, 0));
    }
    assert_eq!(clocks.disagreement(after(0)), None);
    let turns = [0, 30, 31, 59, 60].map(|secs| clocks.start_rereads(after(secs), 2).concat());
    assert_eq!(turns, ["ab", "ca", "b", "", "ac"]);
}

#[test]
fn a_wrong_redis_clock_costs_one_request_unless_it_is_ahead_of_a_date_header() {
    let date = Some(reading(0, 0));
    for (redis_lead, date, expected) in [(900, None, ""), (-900, date, ""), (900, date, "a")] {
        let mut clocks = clocks(Some(redis_lead), date);
        let turns = [29, 30, 31, 3600].map(|secs| clocks.start_rereads(after(secs), 1).concat());
        assert_eq!(turns, ["", expected, "", expected]);
    }
}

#[test]
fn the_wall_offset_survives_rounding_and_no_jump() {
    let at = |millis: u64, jump: i64| Now {
        boot: Moment::ORIGIN.plus(Duration::from_millis(millis)),
        wall: (NOW + millis / 1000).saturating_add_signed(jump),
    };
    for (first, later) in [(0, 5999), (999, 5000)] {
        let offset = WallOffset::at(at(first, 0));
        assert_eq!(
            [-3, 0, 3].map(|jump| offset.matches(at(later, jump))),
            [false, true, false]
        );
    }
    assert!(!WallOffset::NONE.matches(after(0)));
}

#[test]
fn a_cutoff_moves_by_at_most_five_minutes_and_says_what_it_misses() {
    // Redis, the issuer, an accepted `iat` and the caller's, relative to the machine. Then cutoff, missed and skew.
    for (times, expected) in [
        ([0, 0, 0, 0], (0, None, None)),
        ([5, -20, -900, -900], (5, None, None)),
        ([6, 0, 0, 0], (6, None, Some(6))),
        ([300, 0, 0, 0], (300, None, Some(300))),
        ([301, 0, 0, 0], (0, Some(301), None)),
        ([-900, 0, 0, 0], (0, None, None)),
        ([0, 120, 0, 0], (121, None, Some(121))),
        ([0, 301, 0, 0], (300, Some(1), Some(300))),
        ([0, -900, 0, 0], (0, None, Some(900))),
        ([0, 0, 20, 20], (20, None, Some(20))),
        ([0, 0, 7200, 0], (300, Some(6900), Some(300))),
        ([0, 0, 0, 1], (0, Some(1), None)),
        // The machine's clock is overruled.
        ([900, 900, 0, 0], (901, None, None)),
        ([-900, -900, -900, -900], (-899, None, None)),
    ] {
        let [redis, issuer, accepted, caller] = times;
        let mut known = clocks(Some(redis), Some(reading(issuer, 0))).known_times("a", after(0));
        known.accepted = NOW.checked_add_signed(accepted);
        known.caller = NOW.checked_add_signed(caller);
        let cutoff = known.cutoff();
        assert_eq!(
            (lead(cutoff.time), cutoff.missed_secs, cutoff.skew_secs),
            expected,
            "{times:?}"
        );
    }
}

#[test]
fn a_cutoff_follows_the_issuer_whether_a_cache_keeps_the_date_or_writes_its_own() {
    for date in [10 - 600, 10] {
        let cutoff = clocks(Some(0), Some(reading(date, 600)))
            .known_times("a", after(0))
            .cutoff();
        assert_eq!((lead(cutoff.time), cutoff.missed_secs), (11, None), "{date}");
    }
}

#[test]
fn the_members_move_no_cutoff_but_show_that_it_is_too_early() {
    for (members, date, missed) in [
        (5, None, None),
        (100, None, Some(100)),
        (100, Some(reading(0, 0)), None),
    ] {
        let mut clocks = clocks(None, date);
        clocks.record_members(NOW + members, after(0));
        let cutoff = clocks.known_times("a", after(0)).cutoff();
        assert_eq!((cutoff.time, cutoff.missed_secs), (NOW, missed));
    }
}
