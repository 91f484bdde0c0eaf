use core::time::Duration;
use std::format;

use super::{at, ms, secs};
use crate::keys::{CallerAction, KeyMachine, KeyPolicy, REPLACED_KID, RefreshOutcome, RefreshReason, RefreshRequest};
use crate::time::Moment;

const P: KeyPolicy = KeyPolicy::DEFAULT;

fn fetched(machine: &mut KeyMachine, now: Moment) {
    let generation = machine.generation().max(1);
    let end = RefreshOutcome::Fetched {
        requested_at: now,
        max_age: None,
        generation,
    };
    machine.record_outcome(now, end, 0);
}

fn shared(machine: &mut KeyMachine, now: Moment, age: u64, generation: u64, jitter: u32) {
    let end = RefreshOutcome::Shared {
        age: secs(age),
        max_age: None,
        generation,
    };
    machine.record_outcome(now, end, jitter);
}

fn failed(machine: &mut KeyMachine, now: Moment, jitter: u32) {
    machine.record_outcome(now, RefreshOutcome::Failed { retry_after: None }, jitter);
}

fn skipped(machine: &mut KeyMachine, now: Moment, retry_after: Duration, by_budget: bool) {
    machine.record_outcome(now, RefreshOutcome::Skipped { retry_after, by_budget }, 0);
}

/// A machine whose first JWKS, of generation 3, came from the cluster and was `age` seconds old.
fn with_shared_jwks(age: u64, jitter: u32) -> KeyMachine {
    let mut machine = KeyMachine::new(P, at(0));
    machine.tick(at(0)).unwrap();
    shared(&mut machine, at(0), age, 3, jitter);
    machine
}

fn with_jwks(now: Moment) -> KeyMachine {
    let mut machine = KeyMachine::new(P, now);
    assert_eq!(refresh(machine.want_jwks(now)).reason, RefreshReason::Cold);
    fetched(&mut machine, now);
    machine
}

#[track_caller]
fn refresh(need: CallerAction) -> RefreshRequest {
    match need {
        CallerAction::Fetch(refresh) => refresh,
        other => panic!("{other:?}"),
    }
}

const fn wait(refresh: u64, proves: bool) -> CallerAction {
    CallerAction::Wait { refresh, proves }
}

#[test]
fn a_failed_signature_needs_a_later_fetch() {
    let mut machine = with_jwks(at(0));
    machine.signature_failed(at(1));
    assert_eq!((machine.tick(at(9)), machine.poll_timeout()), (None, at(10)));
    assert_eq!(machine.tick(at(10)).unwrap().reason, RefreshReason::UnknownKid);
    assert_eq!(machine.wanted_kid(), Some(REPLACED_KID));
    // Another node fetched this JWKS before the last failure.
    machine.signature_failed(at(10));
    shared(&mut machine, at(10), 4, 1, 0);
    assert_eq!(machine.poll_timeout(), at(16));
    machine.tick(at(16)).unwrap();
    fetched(&mut machine, at(16));
    assert_eq!(machine.poll_timeout(), at(616));

    machine.signature_failed(at(30));
    machine.tick(at(30)).unwrap();
    failed(&mut machine, at(30), 0);
    assert_eq!(machine.poll_timeout(), machine.retry_at(), "a failure is retried");
    assert_eq!(machine.tick(at(31)).unwrap().reason, RefreshReason::Confirm);
    fetched(&mut machine, at(31));
    assert_eq!(machine.poll_timeout(), at(631));
}

#[test]
fn a_failed_signature_waits_for_the_budget_of_unknown_kids() {
    let policy = KeyPolicy {
        unknown_kid_burst: 1,
        reserve: 0,
        ..P
    };
    let mut machine = KeyMachine::new(policy, at(0));
    machine.tick(at(0)).unwrap();
    fetched(&mut machine, at(0));
    refresh(machine.want_kid(at(20), "x"));
    failed(&mut machine, at(20), 0);
    machine.tick(at(21)).unwrap();
    shared(&mut machine, at(21), 15, 1, 0);
    machine.signature_failed(at(22));
    assert_eq!((machine.tick(at(22)), machine.poll_timeout()), (None, at(30)));
    machine.tick(at(30)).unwrap();
    skipped(&mut machine, at(30), secs(7), true);
    assert_eq!(machine.poll_timeout(), at(37), "the cluster's budget");
}

/// The refresh may have asked the issuer before the new key was published.
#[test]
fn a_refresh_that_began_earlier_proves_nothing() {
    let mut machine = KeyMachine::new(P, at(0));
    assert_eq!(refresh(machine.want_jwks(at(0))).number, 1);
    assert_eq!(machine.want_jwks(at(0)), wait(1, false));
    assert_eq!(machine.want_kid(at(0), "k"), wait(1, false));
    assert_eq!(machine.want_refresh(at(0)), wait(1, false));
    assert_eq!(machine.tick(at(9_999)), None);
    assert_eq!(machine.poll_timeout(), Moment::NEVER);
}

#[test]
fn without_a_jwks_a_refresh_is_due_at_once() {
    let mut machine = KeyMachine::new(P, at(7));
    assert_eq!(machine.poll_timeout(), at(7));
    assert_eq!(machine.trusted_until(), Moment::ORIGIN);
    assert_eq!(
        machine.tick(at(7)).map(|refresh| refresh.reason),
        Some(RefreshReason::Cold)
    );
}

#[test]
fn a_jwks_is_refreshed_early_and_trusted_until_its_hard_limit() {
    let mut machine = with_jwks(at(0));
    assert_eq!(machine.poll_timeout(), at(600), "no jitter");
    assert_eq!(machine.tick(at(599)), None);
    assert_eq!(
        machine.tick(at(600)).map(|refresh| refresh.reason),
        Some(RefreshReason::Due)
    );
    failed(&mut machine, at(600), 0);
    assert_eq!(machine.trusted_until(), at(86_400), "a failure changes nothing");
    machine.tick(at(700)).unwrap();
    let end = RefreshOutcome::Fetched {
        requested_at: at(690),
        max_age: Some(secs(5)),
        generation: 1,
    };
    machine.record_outcome(at(700), end, u32::MAX);
    assert_eq!(
        machine.trusted_until(),
        at(690 + 86_400),
        "counted from before the request"
    );
    assert_eq!(
        machine.poll_timeout(),
        at(690 + 27),
        "the floor, less a tenth of jitter"
    );
}

#[test]
fn trust_counts_from_the_fetch_even_after_a_restart() {
    // After a restart the clock shows two seconds, and the JWKS is 20 h old.
    let mut machine = KeyMachine::new(P, at(1));
    machine.tick(at(1)).unwrap();
    shared(&mut machine, at(2), 72_000, 1, 0);
    assert_eq!(machine.trusted_until(), at(2 + 14_400));
    assert_eq!(machine.poll_timeout(), at(2), "the refresh is overdue");
    machine.tick(at(2)).unwrap();
    shared(&mut machine, at(3), 90_000, 1, 0);
    assert_eq!(machine.trusted_until(), at(3), "the set is older than the trust age");
}

#[test]
fn an_empty_budget_does_not_make_a_kid_unknown() {
    let mut machine = with_jwks(at(0));
    for n in 0..8 {
        let now = at(2).plus(secs(n) + ms(n));
        let kid = format!("bogus-{n}");
        assert_eq!(refresh(machine.want_kid(now, &kid)).reason, RefreshReason::UnknownKid);
        fetched(&mut machine, now);
        machine.record_absent(now, &kid);
        assert_eq!(machine.want_kid(now, &kid), CallerAction::Absent);
    }
    let now = at(11);
    assert_eq!(
        machine.want_kid(now, "real"),
        CallerAction::RetryLater { retry_after: secs(1) }
    );
    machine.record_announcement(now, 5);
    assert_eq!(
        machine.tick(now).map(|refresh| refresh.reason),
        Some(RefreshReason::Newer(5)),
        "the reserve is only for the cluster"
    );
    shared(&mut machine, now, 0, 5, 0);
    assert_eq!(
        refresh(machine.want_kid(at(12), "real")).reason,
        RefreshReason::UnknownKid
    );
}

#[test]
fn failed_attempts_use_the_budget_too() {
    let mut machine = with_jwks(at(0));
    let mut refreshes = 0;
    let mut now = at(2);
    while let CallerAction::Fetch(_) = machine.want_kid(now, "k") {
        refreshes += 1;
        failed(&mut machine, now, 0);
        now = machine.retry_at();
    }
    assert_eq!(refreshes, 3, "8 attempts, 3 for each refresh");
    assert!(matches!(machine.want_kid(now, "k"), CallerAction::RetryLater { .. }));
}

#[test]
fn refreshes_without_a_request_use_no_budget() {
    let mut machine = with_jwks(at(0));
    for n in 0..50 {
        let now = at(2 + n);
        refresh(machine.want_kid(now, "k"));
        match n % 2 {
            0 => shared(&mut machine, now, 0, 1, 0),
            _ => skipped(&mut machine, now, ms(900), true),
        }
    }
}

#[test]
fn unknown_kids_wait_for_the_interval_and_then_get_proof() {
    let mut machine = with_jwks(at(10));
    let now = at(10).plus(ms(300));
    assert_eq!(machine.want_kid(now, "k"), wait(2, true), "the refresh begins later");
    assert_eq!(machine.want_kid(now, "l"), wait(2, true));
    assert_eq!(machine.want_refresh(now), wait(2, true));
    assert_eq!(machine.poll_timeout(), at(11));
    assert_eq!(machine.tick(at(10).plus(ms(999))), None);
    let refresh = machine.tick(at(11)).unwrap();
    assert_eq!((refresh.number, refresh.reason), (2, RefreshReason::UnknownKid));
}

#[test]
fn a_requested_refresh_keeps_the_interval_and_the_backoff() {
    let mut machine = with_jwks(at(10));
    assert_eq!(machine.want_refresh(at(10)), wait(2, true));
    assert_eq!(
        machine.tick(at(11)).map(|refresh| refresh.reason),
        Some(RefreshReason::MemberRequest)
    );
    failed(&mut machine, at(11), u32::MAX);
    assert_eq!(
        machine.want_refresh(at(11)),
        CallerAction::RetryLater { retry_after: secs(1) }
    );
    assert_eq!(
        refresh(machine.want_refresh(at(12))).reason,
        RefreshReason::MemberRequest
    );
}

#[test]
fn an_operator_does_not_wait_for_the_backoff() {
    let mut machine = with_jwks(at(10));
    assert_eq!(machine.want_refresh_now(at(10)), wait(2, true), "the minimum interval");
    machine.tick(at(11)).unwrap();
    let retry_after = Some(secs(30));
    machine.record_outcome(at(12), RefreshOutcome::Failed { retry_after }, 0);
    assert_eq!(
        machine.want_refresh(at(13)),
        CallerAction::RetryLater { retry_after: secs(29) }
    );
    assert_eq!(
        machine.want_refresh_now(at(12)),
        wait(3, true),
        "again an interval later"
    );
    assert_eq!(
        machine.tick(at(13)).map(|refresh| refresh.reason),
        Some(RefreshReason::Operator)
    );
    machine.record_outcome(at(14), RefreshOutcome::Failed { retry_after }, 0);
    assert_eq!(
        refresh(machine.want_refresh_now(at(15))).reason,
        RefreshReason::Operator
    );
}

#[test]
fn a_failed_refresh_tells_callers_when_to_retry() {
    let mut machine = with_jwks(at(0));
    refresh(machine.want_kid(at(2), "k"));
    let retry_after = Some(secs(20));
    machine.record_outcome(at(2), RefreshOutcome::Failed { retry_after }, 0);
    assert_eq!(
        machine.want_kid(at(3), "k"),
        CallerAction::RetryLater { retry_after: secs(19) }
    );
    assert_eq!(refresh(machine.want_kid(at(22), "k")).number, 3);
    let retry_after = Some(secs(9_999));
    machine.record_outcome(at(22), RefreshOutcome::Failed { retry_after }, 0);
    assert_eq!(machine.retry_at(), at(52), "Retry-After is obeyed up to the ceiling");
}

#[test]
fn only_the_first_unknown_kid_after_a_pause_skips_the_backoff() {
    let mut machine = with_jwks(at(0));
    assert!(!refresh(machine.want_kid(at(10), "retired")).skips_backoff);
    failed(&mut machine, at(10), u32::MAX);
    for second in [11, 13, 17, 25, 41, 71] {
        machine.tick(at(second)).unwrap();
        failed(&mut machine, at(second), u32::MAX);
    }
    assert!(refresh(machine.want_kid(at(73), "new")).skips_backoff);
    failed(&mut machine, at(73), u32::MAX);
    for second in [74, 83, 92] {
        let retry_after = secs(103 - second);
        assert_eq!(
            machine.want_kid(at(second), "new"),
            CallerAction::RetryLater { retry_after }
        );
    }

    machine.tick(at(103)).unwrap();
    let retry_after = secs(20);
    let outcome = RefreshOutcome::Failed {
        retry_after: Some(retry_after),
    };
    machine.record_outcome(at(103), outcome, 0);
    assert_eq!(
        machine.want_kid(at(103), "new"),
        CallerAction::RetryLater { retry_after }
    );
}

#[test]
fn the_circuit_opens_after_failures_and_one_success_closes_it() {
    let mut machine = with_jwks(at(0));
    let mut now = at(600);
    for failures in 0..8 {
        let refresh = machine.tick(now).unwrap();
        assert_eq!(machine.is_breaker_open(), failures >= 5);
        assert_eq!(refresh.attempts, if failures >= 5 { 1 } else { 3 });
        assert_eq!(machine.want_kid(now, "k"), wait(refresh.number, false));
        failed(&mut machine, now, u32::MAX);
        assert!(
            matches!(machine.want_kid(now, "k"), CallerAction::RetryLater { .. }),
            "answered at once"
        );
        now = machine.poll_timeout();
    }
    assert_eq!(now.since(machine.retry_at()), secs(0));
    machine.tick(now).unwrap();
    fetched(&mut machine, now);
    assert_eq!((machine.failures(), machine.is_breaker_open()), (0, false));
    assert_eq!(refresh(machine.want_kid(now.plus(secs(1)), "k")).attempts, 3);
}

#[test]
fn the_clusters_budget_delays_only_unknown_kids() {
    let mut machine = with_jwks(at(0));
    refresh(machine.want_kid(at(2), "k"));
    machine.record_announcement(at(2), 9);
    skipped(&mut machine, at(2), secs(25), true);
    assert_eq!(machine.failures(), 0);
    assert_eq!(
        machine.want_kid(at(3), "k"),
        CallerAction::RetryLater { retry_after: secs(24) }
    );
    assert_eq!(
        machine.poll_timeout(),
        at(2).plus(ms(125)),
        "the refresh for the announced generation goes on"
    );
    assert_eq!(
        machine.tick(at(3)).map(|refresh| refresh.reason),
        Some(RefreshReason::Newer(9))
    );
    skipped(&mut machine, at(3), ms(0), false);
    assert_eq!(machine.failures(), 1);
    assert!(machine.retry_at() > at(3), "never again at once");
}

/// Invented `kid`s must not fill the memory.
#[test]
fn absent_kids_are_limited_and_expire() {
    let mut machine = with_jwks(at(0));
    for n in 0..5_000 {
        machine.record_absent(at(1), &format!("{n}"));
    }
    let known = (0..5_000)
        .filter(|n| machine.want_kid(at(1), &format!("{n}")) == CallerAction::Absent)
        .count();
    assert_eq!(known, P.absent_cap);
    assert_eq!(machine.want_kid(at(30), "7"), CallerAction::Absent);
    assert!(!matches!(machine.want_kid(at(31), "7"), CallerAction::Absent));
    machine.record_absent(at(31), "new");
    assert_eq!(
        machine.want_kid(at(31), "new"),
        CallerAction::Absent,
        "expired kids make space for new ones"
    );
}

#[test]
fn a_kid_that_is_too_long_is_unknown_and_not_stored() {
    let mut machine = with_jwks(at(0));
    let kid = "x".repeat(257);
    assert_eq!(machine.want_kid(at(2), &kid), CallerAction::Absent);
    machine.record_absent(at(2), &kid);
    assert_eq!(
        refresh(machine.want_kid(at(2), &"x".repeat(256))).reason,
        RefreshReason::UnknownKid
    );
}

#[test]
fn an_old_first_jwks_is_confirmed_within_the_limit() {
    for jitter in [0, u32::MAX / 2, u32::MAX] {
        let mut machine = with_shared_jwks(61, jitter);
        let due = machine.poll_timeout();
        assert!(due <= at(54), "{due:?}");
        assert_eq!(
            machine.tick(due).map(|refresh| refresh.reason),
            Some(RefreshReason::Confirm)
        );
        shared(&mut machine, due, 0, 3, jitter);
        assert!(machine.poll_timeout() > at(500), "confirmed");
    }
}

#[test]
fn recent_and_replacing_jwks_need_no_confirmation() {
    let mut machine = with_shared_jwks(60, 0);
    assert_eq!(machine.poll_timeout(), at(540));
    machine.tick(at(540)).unwrap();
    shared(&mut machine, at(540), 100, 4, 0);
    assert_eq!(machine.poll_timeout(), at(540 + 500));
}

#[test]
fn a_failed_confirmation_is_repeated() {
    let mut machine = with_shared_jwks(61, 0);
    assert_eq!(
        machine.tick(at(0)).map(|refresh| refresh.reason),
        Some(RefreshReason::Confirm)
    );
    failed(&mut machine, at(1), 0);
    assert_eq!(machine.poll_timeout(), at(1).plus(ms(125)));
    // Other refreshes that bring no fresh JWKS do not replace the confirmation.
    refresh(machine.want_kid(at(2), "k"));
    shared(&mut machine, at(2), 63, 3, 0);
    assert_eq!(
        machine.tick(at(2)).map(|refresh| refresh.reason),
        Some(RefreshReason::Confirm)
    );
}

#[test]
fn an_announced_generation_is_fetched_at_once() {
    let mut machine = with_jwks(at(0));
    machine.record_announcement(at(5), 4);
    machine.record_announcement(at(6), 3);
    assert_eq!(machine.announced_generation(), 4, "an older generation changes nothing");
    assert_eq!(machine.poll_timeout(), at(5));
    assert_eq!(
        machine.tick(at(5)).map(|refresh| refresh.reason),
        Some(RefreshReason::Newer(4))
    );
}

#[test]
fn only_the_first_refresh_for_an_announced_generation_skips_the_backoff() {
    let mut machine = with_jwks(at(0));
    refresh(machine.want_kid(at(10), "retired"));
    skipped(&mut machine, at(10), secs(30), false);
    machine.record_announcement(at(11), 2);
    assert_eq!(machine.poll_timeout(), at(11));
    assert!(machine.tick(at(11)).unwrap().skips_backoff);
    skipped(&mut machine, at(11), secs(29), false);
    machine.record_announcement(at(12), 2);
    assert_eq!(machine.poll_timeout(), at(40));
    assert!(!machine.tick(at(40)).unwrap().skips_backoff);
}

/// The current JWKS of the issuer gets a greater generation than any announced one. If it does not, the announcement
/// has expired, as it does in an outage of days.
#[test]
fn a_generation_whose_announcement_has_expired_is_sought_once() {
    let mut machine = with_jwks(at(0));
    machine.record_announcement(at(5), 4);
    assert_eq!(
        machine.tick(at(5)).map(|refresh| refresh.reason),
        Some(RefreshReason::Newer(4))
    );
    fetched(&mut machine, at(5));
    assert_eq!(machine.tick(at(400)), None);
    machine.record_announcement(at(401), 4);
    let again = machine.tick(at(401)).map(|refresh| refresh.reason);
    assert_eq!(again, Some(RefreshReason::Newer(4)), "it was announced again");
}

#[test]
fn without_a_trusted_jwks_callers_do_not_wait_for_the_interval() {
    let mut machine = with_jwks(at(0));
    assert_eq!(machine.want_kid(at(0), "k"), wait(2, true));
    assert_eq!(refresh(machine.want_jwks(at(0))).reason, RefreshReason::Cold);
    assert_eq!(
        machine.current_refresh().map(|refresh| refresh.number),
        Some(2),
        "callers who wait for that number are woken"
    );
}

#[test]
fn without_refreshes_ahead_only_the_use_of_a_jwks_begins_one() {
    let policy = KeyPolicy {
        refresh_ahead_percent: 0,
        ..P
    };
    let mut machine = KeyMachine::new(policy, at(0));
    assert_eq!(
        machine.tick(at(0)).map(|refresh| refresh.reason),
        Some(RefreshReason::Cold)
    );
    fetched(&mut machine, at(0));
    assert_eq!((machine.tick(at(80_000)), machine.record_use(at(599))), (None, None));
    assert_eq!(
        machine.record_use(at(600)).map(|refresh| refresh.reason),
        Some(RefreshReason::Due)
    );
    assert_eq!(machine.record_use(at(601)), None, "one is under way");
    failed(&mut machine, at(601), 0);
    assert_eq!(machine.record_use(at(601)), None, "after a failure it waits");
    assert!(machine.record_use(at(640)).is_some());
}
