//! Tests every arrow of the diagram in `keys/refresh`.

use core::time::Duration;
use std::vec;
use std::vec::Vec;

use super::{at, ms, secs};
use crate::ident::Nonce;
use crate::keys::{
    Action, FetchOutcome, FetchState, Input, KeyPolicy, KeyRefresh, LockOutcome, NoJwks, RefreshConfig, RefreshOutcome,
    RefreshReason, RefreshRequest, SharedJwks, Source,
};
use crate::time::Moment;

const ME: Nonce = Nonce([1; 16]);
const OTHER: Nonce = Nonce([2; 16]);
const THIRD: Nonce = Nonce([3; 16]);

const JWKS: SharedJwks = SharedJwks {
    generation: 3,
    age: secs(5),
    max_age: None,
    newer: false,
    has_kid: false,
    proof: false,
};
const NEWER: SharedJwks = SharedJwks { newer: true, ..JWKS };
const HAS_KID: SharedJwks = SharedJwks { has_kid: true, ..JWKS };

fn refresh_of(reason: RefreshReason, owners: usize, has_l2: bool) -> KeyRefresh {
    let request = RefreshRequest {
        number: 1,
        reason,
        attempts: 3,
        skips_backoff: reason == RefreshReason::Operator,
    };
    let config = RefreshConfig::for_policy(&KeyPolicy::DEFAULT);
    KeyRefresh::new(config, request, ME, owners, has_l2, at(0))
}

/// A refresh whose first actions were carried out.
fn begun(reason: RefreshReason, owners: usize, has_l2: bool) -> KeyRefresh {
    let mut refresh = refresh_of(reason, owners, has_l2);
    drain(&mut refresh);
    refresh
}

fn refresh(reason: RefreshReason) -> KeyRefresh {
    let mut refresh = refresh_of(reason, 0, true);
    assert_eq!(drain(&mut refresh), [Action::ReadL2]);
    refresh
}

fn drain(refresh: &mut KeyRefresh) -> Vec<Action> {
    core::iter::from_fn(|| refresh.poll()).collect()
}

/// Gives an input, and returns the actions that follow.
fn handle(refresh: &mut KeyRefresh, now: Moment, input: Input) -> Vec<Action> {
    refresh.handle(now, input);
    drain(refresh)
}

fn tick(refresh: &mut KeyRefresh, now: Moment) -> Vec<Action> {
    refresh.tick(now);
    drain(refresh)
}

/// Tells the refresh what it has found in L2, and returns the actions that follow.
fn read_l2(refresh: &mut KeyRefresh, now: Moment, jwks: Option<SharedJwks>, fetch_record: FetchState) -> Vec<Action> {
    handle(refresh, now, Input::L2Read { jwks, fetch_record })
}

const NOTHING: Input = Input::L2Read {
    jwks: None,
    fetch_record: FetchState::Absent(None),
};

const fn succeeded(changed: bool, needs_confirmation: bool) -> Input {
    Input::Fetched(FetchOutcome::Succeeded {
        requested_at: at(1),
        max_age: None,
        changed,
        needs_confirmation,
    })
}

const fn fetch_error(transient: bool, pause: Duration) -> Input {
    Input::Fetched(FetchOutcome::Failed {
        retry_after: None,
        transient,
        pause,
    })
}

const fn fetch(no_cache: bool) -> Action {
    Action::FetchJwks { no_cache }
}

const fn fetched(proof: bool) -> Action {
    let outcome = RefreshOutcome::Fetched {
        requested_at: at(1),
        max_age: None,
        generation: 0,
    };
    Action::Finish { outcome, proof }
}

const fn shared(jwks: SharedJwks, proof: bool) -> Action {
    let outcome = RefreshOutcome::Shared {
        age: jwks.age,
        max_age: None,
        generation: jwks.generation,
    };
    Action::Finish { outcome, proof }
}

const fn skipped(retry_after: Duration, by_budget: bool) -> Action {
    let outcome = RefreshOutcome::Skipped { retry_after, by_budget };
    Action::Finish { outcome, proof: false }
}

const FAILED: Action = Action::Finish {
    outcome: RefreshOutcome::Failed { retry_after: None },
    proof: false,
};

/// The refresh ends, and leaves a fetch record that says that it has failed.
const GIVES_UP: [Action; 2] = [FAILED, Action::RecordFetch { failed: true }];

/// A refresh that has the lock and has started its fetch.
fn locked(reason: RefreshReason) -> KeyRefresh {
    let mut refresh = refresh(reason);
    assert_eq!(handle(&mut refresh, at(0), NOTHING), [Action::AcquireLock(None)]);
    let next = handle(&mut refresh, at(0), Input::LockAttempted(LockOutcome::Taken));
    if reason == RefreshReason::UnknownKid {
        assert_eq!(next, [Action::ChargeBudget]);
        assert_eq!(handle(&mut refresh, at(0), Input::BudgetCharged(None)), [fetch(true)]);
    } else {
        assert_eq!(next, [fetch(true)]);
    }
    refresh
}

#[test]
fn a_refresh_locks_fetches_stores_and_leaves_a_fetch_record() {
    for reason in [
        RefreshReason::Cold,
        RefreshReason::Due,
        RefreshReason::Confirm,
        RefreshReason::UnknownKid,
        RefreshReason::Newer(9),
        RefreshReason::MemberRequest,
    ] {
        let mut refresh = locked(reason);
        assert_eq!(handle(&mut refresh, at(1), succeeded(true, false)), [Action::CheckLock]);
        let then = handle(&mut refresh, at(1), Input::LockChecked(true));
        let publish = Action::PublishJwks { changed: true };
        assert_eq!(then, [Action::UseJwks(Source::Issuer), fetched(true), publish]);
        assert!(!refresh.is_over());
        let last = handle(&mut refresh, at(1), Input::Published(true));
        assert_eq!(last, [Action::RecordFetch { failed: false }]);
        assert!(refresh.is_over());
    }
}

#[test]
fn a_jwks_that_was_not_stored_gets_no_fetch_record() {
    let mut refresh = locked(RefreshReason::Due);
    handle(&mut refresh, at(1), succeeded(true, false));
    handle(&mut refresh, at(1), Input::LockChecked(true));
    assert_eq!(
        handle(&mut refresh, at(1), Input::Published(false)),
        [Action::ReleaseLock]
    );
    assert!(refresh.is_over());
}

#[test]
fn the_reason_decides_whether_a_jwks_is_good_enough() {
    let proven = SharedJwks { proof: true, ..JWKS };
    // The reason, the JWKS in L2, and whether it ends the refresh.
    let cases = [
        (RefreshReason::Cold, JWKS, true),
        (RefreshReason::Due, JWKS, false),
        (RefreshReason::Due, NEWER, true),
        (RefreshReason::Confirm, JWKS, false),
        (RefreshReason::Confirm, NEWER, true),
        (RefreshReason::UnknownKid, NEWER, false),
        (RefreshReason::UnknownKid, HAS_KID, true),
        (RefreshReason::Newer(3), JWKS, true),
        (RefreshReason::Newer(4), NEWER, false),
        (RefreshReason::MemberRequest, NEWER, false),
        // Only a member that was asked can prove something.
        (RefreshReason::MemberRequest, proven, false),
    ];
    for (reason, jwks, ends) in cases {
        let mut refresh = refresh(reason);
        let then = read_l2(&mut refresh, at(0), Some(jwks), FetchState::Absent(None));
        if ends {
            assert_eq!(
                then,
                [Action::UseJwks(Source::L2), shared(jwks, false)],
                "{reason:?} {jwks:?}"
            );
            assert!(refresh.is_over());
        } else {
            assert_eq!(then, [Action::AcquireLock(None)], "{reason:?} {jwks:?}");
        }
    }
}

#[test]
fn the_lock_replaces_invalid_bytes() {
    let mut refresh = refresh(RefreshReason::Cold);
    let garbage = vec![7, 7];
    let then = read_l2(&mut refresh, at(0), None, FetchState::Absent(Some(garbage.clone())));
    assert_eq!(then, [Action::AcquireLock(Some(garbage))]);
}

#[test]
fn a_refresh_waits_for_the_fetch_of_another_node() {
    let mut refresh = refresh(RefreshReason::Due);
    let then = read_l2(&mut refresh, at(0), Some(JWKS), FetchState::Locked(OTHER));
    assert_eq!(then, [Action::WaitForLock(OTHER)]);
    assert_eq!(refresh.poll_timeout(), at(11), "the deadline of a fetch, plus one lock");
    assert_eq!(handle(&mut refresh, at(1), Input::LockEnded), [Action::ReadL2]);
    let then = read_l2(&mut refresh, at(1), Some(NEWER), FetchState::Succeeded(OTHER));
    assert_eq!(then, [Action::UseJwks(Source::L2), shared(NEWER, false)]);
}

#[test]
fn only_a_lock_newer_than_the_first_read_is_a_proof() {
    // This lock was there at the first read, so its fetch may have begun earlier.
    let mut early = refresh(RefreshReason::UnknownKid);
    read_l2(&mut early, at(0), Some(JWKS), FetchState::Locked(OTHER));
    handle(&mut early, at(1), Input::LockEnded);
    let then = read_l2(&mut early, at(1), Some(NEWER), FetchState::Succeeded(OTHER));
    assert_eq!(then, [], "it waits for the minimum interval");
    assert_eq!(early.poll_timeout(), at(2).plus(ms(20)));
    assert_eq!(tick(&mut early, at(2).plus(ms(20))), [Action::ReadL2]);
    assert_eq!(handle(&mut early, at(3), NOTHING), [Action::AcquireLock(None)]);
    let then = handle(&mut early, at(3), Input::LockAttempted(LockOutcome::Held(THIRD)));
    assert_eq!(then, [Action::WaitForLock(THIRD)]);
    handle(&mut early, at(4), Input::LockEnded);
    let then = read_l2(&mut early, at(4), Some(NEWER), FetchState::Succeeded(THIRD));
    let fresh = SharedJwks { age: secs(4), ..NEWER };
    assert_eq!(
        then,
        [Action::UseJwks(Source::L2), shared(fresh, true)],
        "this lock came later"
    );

    // A fetch record that was there at the first read proves nothing either.
    let mut late = refresh(RefreshReason::MemberRequest);
    let then = read_l2(&mut late, at(0), Some(NEWER), FetchState::Succeeded(OTHER));
    assert_eq!(then, []);
    tick(&mut late, at(2));
    let then = read_l2(&mut late, at(2), Some(NEWER), FetchState::Succeeded(OTHER));
    assert_eq!(then, [fetch(true)]);
}

#[test]
fn a_failed_fetch_holds_back_all_nodes() {
    for reason in [
        RefreshReason::Cold,
        RefreshReason::Due,
        RefreshReason::UnknownKid,
        RefreshReason::MemberRequest,
    ] {
        let mut refresh = refresh(reason);
        let fetch_record = FetchState::BackingOff(OTHER, secs(7));
        let then = read_l2(&mut refresh, at(0), None, fetch_record);
        assert_eq!(then, [skipped(secs(7), false)]);
        assert!(refresh.is_over());
    }
}

#[test]
fn only_unknown_kids_use_the_clusters_budget() {
    let mut refresh = refresh(RefreshReason::UnknownKid);
    handle(&mut refresh, at(0), NOTHING);
    let then = handle(&mut refresh, at(0), Input::LockAttempted(LockOutcome::Taken));
    assert_eq!(then, [Action::ChargeBudget]);
    let then = handle(&mut refresh, at(0), Input::BudgetCharged(Some(secs(10))));
    assert_eq!(
        then,
        [skipped(secs(10), true), Action::ReleaseLock],
        "scheduled refreshes can take the lock"
    );

    // A refresh that waits for one holder after the other uses the budget too.
    let mut refresh = self::refresh(RefreshReason::UnknownKid);
    for holder in 0..3 {
        let held = FetchState::Locked(Nonce([10 + holder; 16]));
        read_l2(&mut refresh, at(1), None, held);
        assert_eq!(handle(&mut refresh, at(1), Input::LockEnded), [Action::ReadL2]);
    }
    let then = read_l2(&mut refresh, at(1), None, FetchState::Locked(OTHER));
    assert_eq!(then, [Action::ChargeBudget]);
    let then = handle(&mut refresh, at(1), Input::BudgetCharged(Some(secs(10))));
    assert_eq!(then, [skipped(secs(10), true)]);
}

#[test]
fn a_lock_is_renewed_until_the_refresh_ends() {
    let mut refresh = locked(RefreshReason::Due);
    let mut renewed = 0;
    let mut now = at(0);
    while now < at(2) {
        now = refresh.poll_timeout();
        renewed += tick(&mut refresh, now)
            .iter()
            .filter(|action| **action == Action::RenewLock)
            .count();
    }
    assert!((6..=7).contains(&renewed), "{renewed}");
    handle(&mut refresh, at(2), succeeded(false, false));
    handle(&mut refresh, at(2), Input::LockChecked(true));
    let then = tick(&mut refresh, at(3));
    assert_eq!(then, [Action::RenewLock], "the lock is renewed while the set is stored");
    handle(&mut refresh, at(3), Input::Published(true));
    assert_eq!(refresh.poll_timeout(), Moment::NEVER);
}

#[test]
fn missing_keys_cause_a_second_fetch_past_all_caches() {
    let mut refresh = refresh_of(RefreshReason::Due, 0, false);
    assert_eq!(drain(&mut refresh), [fetch(false)]);
    assert_eq!(handle(&mut refresh, at(1), succeeded(true, true)), [fetch(true)]);
    let then = handle(&mut refresh, at(1), succeeded(true, true));
    assert_eq!(then[0], Action::UseJwks(Source::Issuer), "both fetches agree");

    let mut refresh = locked(RefreshReason::Due);
    assert_eq!(handle(&mut refresh, at(1), succeeded(true, true)), [fetch(true)]);
    let then = handle(&mut refresh, at(1), fetch_error(false, ms(0)));
    assert_eq!(then, GIVES_UP);
}

#[test]
fn only_transient_failures_are_retried_before_the_deadline() {
    let mut refresh = locked(RefreshReason::Due);
    assert_eq!(handle(&mut refresh, at(0), fetch_error(true, ms(100))), []);
    assert_eq!(refresh.poll_timeout(), at(0).plus(ms(100)));
    assert_eq!(tick(&mut refresh, at(0).plus(ms(100))), [fetch(true)]);
    handle(&mut refresh, at(0).plus(ms(100)), fetch_error(true, ms(100)));
    let then = tick(&mut refresh, at(0).plus(ms(200)));
    assert_eq!(then, [fetch(true)], "the third attempt");
    let then = handle(&mut refresh, at(0).plus(ms(250)), fetch_error(true, ms(100)));
    assert_eq!(then, GIVES_UP);

    let mut refresh = locked(RefreshReason::Due);
    let then = handle(&mut refresh, at(0), fetch_error(false, ms(100)));
    assert_eq!(then, GIVES_UP, "a deliberate refusal is not repeated");

    let mut refresh = locked(RefreshReason::Due);
    let then = handle(&mut refresh, at(9), fetch_error(true, secs(1)));
    assert_eq!(then, GIVES_UP, "the deadline is too close");
}

#[test]
fn an_attempt_ends_at_the_deadline() {
    let mut refresh = locked(RefreshReason::Due);
    let mut now = at(0);
    while now < at(10) {
        now = refresh.poll_timeout();
        refresh.tick(now);
    }
    let last: Vec<_> = drain(&mut refresh)
        .into_iter()
        .filter(|action| *action != Action::RenewLock)
        .collect();
    assert_eq!((now, last), (at(10), Vec::from(GIVES_UP)));
    let then = handle(&mut refresh, at(11), succeeded(true, false));
    assert_eq!(then, [], "a late answer changes nothing");
    assert!(refresh.is_over());
}

/// A node checks its lock before it uses the JWKS that it fetched.
#[test]
fn a_node_that_lost_its_lock_replaces_nothing_newer() {
    let late = |reason| {
        let mut refresh = locked(reason);
        assert_eq!(handle(&mut refresh, at(5), succeeded(true, false)), [Action::CheckLock]);
        assert_eq!(handle(&mut refresh, at(5), Input::LockChecked(false)), [Action::ReadL2]);
        refresh
    };
    // Another node has fetched a newer JWKS.
    let mut refresh = late(RefreshReason::Due);
    let then = read_l2(&mut refresh, at(5), Some(NEWER), FetchState::Succeeded(OTHER));
    assert_eq!(then, [Action::UseJwks(Source::L2), shared(NEWER, true)]);
    assert!(refresh.is_over());
    // Another node is fetching.
    let mut refresh = late(RefreshReason::UnknownKid);
    let then = read_l2(&mut refresh, at(5), Some(JWKS), FetchState::Locked(OTHER));
    assert_eq!(then, [Action::WaitForLock(OTHER)]);
    // No other node has fetched, or L2 does not respond. The node uses its own JWKS and leaves no fetch record.
    for fetch_record in [
        FetchState::Absent(None),
        FetchState::Unknown,
        FetchState::BackingOff(OTHER, secs(3)),
    ] {
        let mut refresh = late(RefreshReason::Due);
        let then = read_l2(&mut refresh, at(5), Some(JWKS), fetch_record);
        let publish = Action::PublishJwks { changed: true };
        assert_eq!(then, [Action::UseJwks(Source::Issuer), fetched(true), publish]);
        assert_eq!(handle(&mut refresh, at(5), Input::Published(true)), []);
        assert!(refresh.is_over());
    }
}

#[test]
fn a_refresh_does_not_wait_for_ever_for_one_holder() {
    let mut refresh = refresh(RefreshReason::Cold);
    read_l2(&mut refresh, at(0), None, FetchState::Locked(OTHER));
    assert_eq!(tick(&mut refresh, at(11)), [Action::ReadL2]);
    let then = read_l2(&mut refresh, at(11), None, FetchState::Locked(OTHER));
    assert_eq!(then, [fetch(false)], "without a lock");
    let then = handle(&mut refresh, at(12), succeeded(true, false));
    let publish = Action::PublishJwks { changed: true };
    assert_eq!(
        then,
        [Action::UseJwks(Source::Issuer), fetched(false), publish],
        "a cache may have answered, so it proves nothing"
    );
    let then = handle(&mut refresh, at(12), Input::Published(true));
    assert_eq!(then, [], "without a lock there is no fetch record");
}

#[test]
fn a_refresh_waits_for_a_limited_number_of_holders() {
    let mut refresh = refresh(RefreshReason::Cold);
    for holder in 0..3 {
        let nonce = Nonce([10 + holder; 16]);
        let then = read_l2(&mut refresh, at(1), None, FetchState::Locked(nonce));
        assert_eq!(then, [Action::WaitForLock(nonce)]);
        assert_eq!(handle(&mut refresh, at(1), Input::LockEnded), [Action::ReadL2]);
    }
    let then = read_l2(&mut refresh, at(1), None, FetchState::Locked(OTHER));
    assert_eq!(then, [fetch(false)]);

    let mut refresh = self::refresh(RefreshReason::Cold);
    for _ in 0..3 {
        handle(&mut refresh, at(1), NOTHING);
        let then = handle(&mut refresh, at(1), Input::LockAttempted(LockOutcome::Present));
        assert_eq!(then, [Action::ReadL2]);
    }
    handle(&mut refresh, at(1), NOTHING);
    let then = handle(&mut refresh, at(1), Input::LockAttempted(LockOutcome::Present));
    assert_eq!(then, [fetch(false)]);
}

#[test]
fn without_l2_owners_are_asked_before_the_issuer() {
    let mut refresh = refresh_of(RefreshReason::Due, 2, false);
    assert_eq!(drain(&mut refresh), [Action::AskOwner(0)]);
    let then = handle(&mut refresh, at(0), Input::MemberResponded(Ok(JWKS)));
    assert_eq!(then, [Action::AskOwner(1)], "not newer");
    assert_eq!(
        handle(&mut refresh, at(0), Input::MemberResponded(Err(NoJwks::Unavailable))),
        [fetch(false)]
    );
    handle(&mut refresh, at(1), succeeded(true, false));
    assert_eq!(handle(&mut refresh, at(1), Input::Published(false)), []);
    assert!(refresh.is_over());

    let mut refresh = begun(RefreshReason::MemberRequest, 1, false);
    let proven = SharedJwks { proof: true, ..JWKS };
    let then = handle(&mut refresh, at(0), Input::MemberResponded(Ok(proven)));
    let fresh = SharedJwks { age: secs(0), ..proven };
    assert_eq!(then, [Action::UseJwks(Source::Member), shared(fresh, true)]);
}

#[test]
fn only_an_owner_ignores_the_backoff_of_other_owners() {
    let mut refresh = begun(RefreshReason::UnknownKid, 2, false);
    let then = handle(
        &mut refresh,
        at(0),
        Input::MemberResponded(Err(NoJwks::BackingOff(secs(9)))),
    );
    assert_eq!(then, [Action::AskOwner(1)]);
    let then = handle(
        &mut refresh,
        at(0),
        Input::MemberResponded(Err(NoJwks::BackingOff(secs(4)))),
    );
    assert_eq!(then, [skipped(secs(4), true)]);

    let mut second = begun(RefreshReason::Due, 1, false);
    let then = handle(
        &mut second,
        at(0),
        Input::MemberResponded(Err(NoJwks::BackingOff(secs(9)))),
    );
    assert_eq!(
        then,
        [fetch(false)],
        "the first owner may be the only one that cannot reach the issuer"
    );
}

#[test]
fn if_l2_fails_during_a_refresh_the_owners_are_asked() {
    let mut refresh = begun(RefreshReason::Due, 1, true);
    let then = read_l2(&mut refresh, at(0), None, FetchState::Unknown);
    assert_eq!(then, [Action::AskOwner(0)]);
    let mut refresh = begun(RefreshReason::Due, 1, true);
    handle(&mut refresh, at(0), NOTHING);
    let then = handle(&mut refresh, at(0), Input::LockAttempted(LockOutcome::Unknown));
    assert_eq!(then, [Action::AskOwner(0)]);
}

#[test]
fn responses_that_do_not_fit_the_state_change_nothing() {
    let inputs = [
        NOTHING,
        Input::LockAttempted(LockOutcome::Taken),
        Input::BudgetCharged(None),
        Input::LockEnded,
        Input::MemberResponded(Ok(NEWER)),
        succeeded(true, false),
        Input::LockChecked(true),
        Input::Published(true),
    ];
    let mut over = refresh(RefreshReason::Cold);
    read_l2(&mut over, at(0), Some(JWKS), FetchState::Absent(None));
    for input in inputs {
        assert_eq!(handle(&mut over, at(1), input.clone()), []);
        let mut fetching = locked(RefreshReason::Due);
        if !matches!(input, Input::Fetched(_)) {
            assert_eq!(handle(&mut fetching, at(1), input), []);
        }
    }
}

/// The clock of this node may be hours ahead. If the JWKS seemed as old, it would be due at once, and the owner would
/// ask the issuer again and again.
#[test]
fn a_proven_jwks_is_no_older_than_the_refresh() {
    let seems_old = SharedJwks {
        age: secs(7_200),
        proof: true,
        ..NEWER
    };
    let mut refresh = begun(RefreshReason::Due, 1, false);
    let then = handle(&mut refresh, at(2), Input::MemberResponded(Ok(seems_old)));
    let fresh = SharedJwks {
        age: secs(2),
        ..seems_old
    };
    assert_eq!(then, [Action::UseJwks(Source::Member), shared(fresh, true)]);

    let mut refresh = begun(RefreshReason::Due, 1, false);
    let unproven = SharedJwks {
        proof: false,
        ..seems_old
    };
    let then = handle(&mut refresh, at(2), Input::MemberResponded(Ok(unproven)));
    assert_eq!(then, [Action::UseJwks(Source::Member), shared(unproven, false)]);
}
