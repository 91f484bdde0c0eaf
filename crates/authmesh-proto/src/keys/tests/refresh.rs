//! Tests every arrow of the diagram in `keys/refresh`.

use core::time::Duration;
use std::vec;
use std::vec::Vec;

use super::{at, ms, secs};
use crate::ident::Nonce;
use crate::keys::{
    Action, End, FetchEnd, Input, KeyPolicy, KeyRefresh, LockOutcome, RefreshConfig, RefreshRequest, SharedSet, Source,
    TicketState, Why,
};
use crate::time::Moment;

const ME: Nonce = Nonce([1; 16]);
const OTHER: Nonce = Nonce([2; 16]);
const THIRD: Nonce = Nonce([3; 16]);

const SET: SharedSet = SharedSet {
    generation: 3,
    age: secs(5),
    max_age: None,
    newer: false,
    holds: false,
    proof: false,
};
const NEWER: SharedSet = SharedSet { newer: true, ..SET };
const HOLDS: SharedSet = SharedSet { holds: true, ..SET };

fn refresh_of(why: Why, owners: usize, has_l2: bool) -> KeyRefresh {
    let request = RefreshRequest {
        number: 1,
        why,
        attempts: 3,
    };
    let config = RefreshConfig::of(&KeyPolicy::DEFAULT);
    KeyRefresh::new(config, request, ME, owners, has_l2, at(0))
}

/// A refresh whose first actions were carried out.
fn begun(why: Why, owners: usize, has_l2: bool) -> KeyRefresh {
    let mut refresh = refresh_of(why, owners, has_l2);
    drain(&mut refresh);
    refresh
}

fn refresh(why: Why) -> KeyRefresh {
    let mut refresh = refresh_of(why, 0, true);
    assert_eq!(drain(&mut refresh), [Action::Look]);
    refresh
}

fn drain(refresh: &mut KeyRefresh) -> Vec<Action> {
    core::iter::from_fn(|| refresh.poll()).collect()
}

/// Gives an input, and returns the actions that follow.
fn give(refresh: &mut KeyRefresh, now: Moment, input: Input) -> Vec<Action> {
    refresh.handle(now, input);
    drain(refresh)
}

fn tick(refresh: &mut KeyRefresh, now: Moment) -> Vec<Action> {
    refresh.tick(now);
    drain(refresh)
}

/// Tells the refresh what it has found in L2, and returns the actions that follow.
fn look(refresh: &mut KeyRefresh, now: Moment, set: Option<SharedSet>, ticket: TicketState) -> Vec<Action> {
    give(refresh, now, Input::Looked { set, ticket })
}

const NOTHING: Input = Input::Looked {
    set: None,
    ticket: TicketState::Nothing(None),
};

const fn brought(changed: bool, removed: bool) -> Input {
    Input::Fetched(FetchEnd::Brought {
        asked: at(1),
        max_age: None,
        changed,
        removed,
    })
}

const fn fetch_error(transient: bool, pause: Duration) -> Input {
    Input::Fetched(FetchEnd::Failed {
        retry_after: None,
        transient,
        pause,
    })
}

const fn fetch(no_cache: bool) -> Action {
    Action::Fetch { no_cache }
}

const fn fetched(proof: bool) -> Action {
    let end = End::Fetched {
        asked: at(1),
        max_age: None,
        generation: 0,
    };
    Action::End { end, proof }
}

const fn taken(set: SharedSet, proof: bool) -> Action {
    let end = End::Taken {
        age: set.age,
        max_age: None,
        generation: set.generation,
    };
    Action::End { end, proof }
}

const fn refused(retry_after: Duration, by_budget: bool) -> Action {
    let end = End::Refused { retry_after, by_budget };
    Action::End { end, proof: false }
}

const FAILED: Action = Action::End {
    end: End::Failed { retry_after: None },
    proof: false,
};

/// The refresh ends, and leaves a ticket that says that it has failed.
const GIVES_UP: [Action; 2] = [FAILED, Action::Settle { failed: true }];

/// A refresh that has the lock and has started its fetch.
fn locked(why: Why) -> KeyRefresh {
    let mut refresh = refresh(why);
    assert_eq!(give(&mut refresh, at(0), NOTHING), [Action::AcquireLock(None)]);
    let next = give(&mut refresh, at(0), Input::LockAttempted(LockOutcome::Taken));
    if why == Why::UnknownKid {
        assert_eq!(next, [Action::Draw]);
        assert_eq!(give(&mut refresh, at(0), Input::Drawn(None)), [fetch(true)]);
    } else {
        assert_eq!(next, [fetch(true)]);
    }
    refresh
}

#[test]
fn a_refresh_locks_fetches_stores_and_leaves_a_ticket() {
    for why in [
        Why::Cold,
        Why::Due,
        Why::Confirm,
        Why::UnknownKid,
        Why::Newer(9),
        Why::Asked,
    ] {
        let mut refresh = locked(why);
        assert_eq!(give(&mut refresh, at(1), brought(true, false)), [Action::Hold]);
        let then = give(&mut refresh, at(1), Input::Holds(true));
        let publish = Action::Publish { changed: true };
        assert_eq!(then, [Action::Take(Source::Issuer), fetched(true), publish]);
        assert!(!refresh.is_over());
        let last = give(&mut refresh, at(1), Input::Published(true));
        assert_eq!(last, [Action::Settle { failed: false }]);
        assert!(refresh.is_over());
    }
}

#[test]
fn a_set_that_was_not_stored_gets_no_ticket() {
    let mut refresh = locked(Why::Due);
    give(&mut refresh, at(1), brought(true, false));
    give(&mut refresh, at(1), Input::Holds(true));
    assert_eq!(give(&mut refresh, at(1), Input::Published(false)), [Action::Release]);
    assert!(refresh.is_over());
}

#[test]
fn the_reason_decides_whether_a_set_is_good_enough() {
    let proven = SharedSet { proof: true, ..SET };
    // The reason, the JWKS in L2, and whether it ends the refresh.
    let cases = [
        (Why::Cold, SET, true),
        (Why::Due, SET, false),
        (Why::Due, NEWER, true),
        (Why::Confirm, SET, false),
        (Why::Confirm, NEWER, true),
        (Why::UnknownKid, NEWER, false),
        (Why::UnknownKid, HOLDS, true),
        (Why::Newer(3), SET, true),
        (Why::Newer(4), NEWER, false),
        (Why::Asked, NEWER, false),
        // Only a member that was asked can prove something.
        (Why::Asked, proven, false),
    ];
    for (why, set, ends) in cases {
        let mut refresh = refresh(why);
        let then = look(&mut refresh, at(0), Some(set), TicketState::Nothing(None));
        if ends {
            assert_eq!(then, [Action::Take(Source::L2), taken(set, false)], "{why:?} {set:?}");
            assert!(refresh.is_over());
        } else {
            assert_eq!(then, [Action::AcquireLock(None)], "{why:?} {set:?}");
        }
    }
}

#[test]
fn the_lock_replaces_invalid_bytes() {
    let mut refresh = refresh(Why::Cold);
    let garbage = vec![7, 7];
    let then = look(&mut refresh, at(0), None, TicketState::Nothing(Some(garbage.clone())));
    assert_eq!(then, [Action::AcquireLock(Some(garbage))]);
}

#[test]
fn a_refresh_waits_for_the_fetch_of_another_node() {
    let mut refresh = refresh(Why::Due);
    let then = look(&mut refresh, at(0), Some(SET), TicketState::By(OTHER));
    assert_eq!(then, [Action::Wait(OTHER)]);
    assert_eq!(refresh.poll_timeout(), at(11), "the deadline of a fetch, plus one lock");
    assert_eq!(give(&mut refresh, at(1), Input::Gone), [Action::Look]);
    let then = look(&mut refresh, at(1), Some(NEWER), TicketState::Ticket(OTHER, None));
    assert_eq!(then, [Action::Take(Source::L2), taken(NEWER, false)]);
}

#[test]
fn only_a_lock_newer_than_the_first_look_proves() {
    // This lock was there at the first look, so its fetch may have begun earlier.
    let mut early = refresh(Why::UnknownKid);
    look(&mut early, at(0), Some(SET), TicketState::By(OTHER));
    give(&mut early, at(1), Input::Gone);
    let then = look(&mut early, at(1), Some(NEWER), TicketState::Ticket(OTHER, None));
    assert_eq!(then, [], "it waits for the minimum interval");
    assert_eq!(early.poll_timeout(), at(2).plus(ms(20)));
    assert_eq!(tick(&mut early, at(2).plus(ms(20))), [Action::Look]);
    assert_eq!(give(&mut early, at(3), NOTHING), [Action::AcquireLock(None)]);
    let then = give(&mut early, at(3), Input::LockAttempted(LockOutcome::Held(THIRD)));
    assert_eq!(then, [Action::Wait(THIRD)]);
    give(&mut early, at(4), Input::Gone);
    let then = look(&mut early, at(4), Some(NEWER), TicketState::Ticket(THIRD, None));
    let fresh = SharedSet { age: secs(4), ..NEWER };
    assert_eq!(
        then,
        [Action::Take(Source::L2), taken(fresh, true)],
        "this lock came later"
    );

    // A ticket that was there at the first look proves nothing either.
    let mut late = refresh(Why::Asked);
    let then = look(&mut late, at(0), Some(NEWER), TicketState::Ticket(OTHER, None));
    assert_eq!(then, []);
    tick(&mut late, at(2));
    let then = look(&mut late, at(2), Some(NEWER), TicketState::Ticket(OTHER, None));
    assert_eq!(then, [fetch(true)]);
}

#[test]
fn a_failed_fetch_holds_back_all_nodes() {
    for why in [Why::Cold, Why::Due, Why::UnknownKid, Why::Asked] {
        let mut refresh = refresh(why);
        let ticket = TicketState::Ticket(OTHER, Some(secs(7)));
        let then = look(&mut refresh, at(0), None, ticket);
        assert_eq!(then, [refused(secs(7), false)]);
        assert!(refresh.is_over());
    }
}

#[test]
fn only_unknown_kids_use_the_clusters_budget() {
    let mut refresh = refresh(Why::UnknownKid);
    give(&mut refresh, at(0), NOTHING);
    let then = give(&mut refresh, at(0), Input::LockAttempted(LockOutcome::Taken));
    assert_eq!(then, [Action::Draw]);
    let then = give(&mut refresh, at(0), Input::Drawn(Some(secs(10))));
    assert_eq!(
        then,
        [refused(secs(10), true), Action::Release],
        "scheduled refreshes can take the lock"
    );

    // A refresh that waits for one holder after the other uses the budget too.
    let mut refresh = self::refresh(Why::UnknownKid);
    for holder in 0..3 {
        let held = TicketState::By(Nonce([10 + holder; 16]));
        look(&mut refresh, at(1), None, held);
        assert_eq!(give(&mut refresh, at(1), Input::Gone), [Action::Look]);
    }
    let then = look(&mut refresh, at(1), None, TicketState::By(OTHER));
    assert_eq!(then, [Action::Draw]);
    let then = give(&mut refresh, at(1), Input::Drawn(Some(secs(10))));
    assert_eq!(then, [refused(secs(10), true)]);
}

#[test]
fn a_lock_is_renewed_until_the_refresh_ends() {
    let mut refresh = locked(Why::Due);
    let mut renewed = 0;
    let mut now = at(0);
    while now < at(2) {
        now = refresh.poll_timeout();
        renewed += tick(&mut refresh, now)
            .iter()
            .filter(|action| **action == Action::Renew)
            .count();
    }
    assert!((6..=7).contains(&renewed), "{renewed}");
    give(&mut refresh, at(2), brought(false, false));
    give(&mut refresh, at(2), Input::Holds(true));
    let then = tick(&mut refresh, at(3));
    assert_eq!(then, [Action::Renew], "the lock is renewed while the set is stored");
    give(&mut refresh, at(3), Input::Published(true));
    assert_eq!(refresh.poll_timeout(), Moment::NEVER);
}

#[test]
fn missing_keys_cause_a_second_fetch_past_all_caches() {
    let mut refresh = refresh_of(Why::Due, 0, false);
    assert_eq!(drain(&mut refresh), [fetch(false)]);
    assert_eq!(give(&mut refresh, at(1), brought(true, true)), [fetch(true)]);
    let then = give(&mut refresh, at(1), brought(true, true));
    assert_eq!(then[0], Action::Take(Source::Issuer), "both fetches agree");

    let mut refresh = locked(Why::Due);
    assert_eq!(give(&mut refresh, at(1), brought(true, true)), [fetch(true)]);
    let then = give(&mut refresh, at(1), fetch_error(false, ms(0)));
    assert_eq!(then, GIVES_UP);
}

#[test]
fn only_transient_failures_are_retried_before_the_deadline() {
    let mut refresh = locked(Why::Due);
    assert_eq!(give(&mut refresh, at(0), fetch_error(true, ms(100))), []);
    assert_eq!(refresh.poll_timeout(), at(0).plus(ms(100)));
    assert_eq!(tick(&mut refresh, at(0).plus(ms(100))), [fetch(true)]);
    give(&mut refresh, at(0).plus(ms(100)), fetch_error(true, ms(100)));
    let then = tick(&mut refresh, at(0).plus(ms(200)));
    assert_eq!(then, [fetch(true)], "the third attempt");
    let then = give(&mut refresh, at(0).plus(ms(250)), fetch_error(true, ms(100)));
    assert_eq!(then, GIVES_UP);

    let mut refresh = locked(Why::Due);
    let then = give(&mut refresh, at(0), fetch_error(false, ms(100)));
    assert_eq!(then, GIVES_UP, "a deliberate refusal is not repeated");

    let mut refresh = locked(Why::Due);
    let then = give(&mut refresh, at(9), fetch_error(true, secs(1)));
    assert_eq!(then, GIVES_UP, "the deadline is too close");
}

#[test]
fn an_attempt_ends_at_the_deadline() {
    let mut refresh = locked(Why::Due);
    let mut now = at(0);
    while now < at(10) {
        now = refresh.poll_timeout();
        refresh.tick(now);
    }
    let last: Vec<_> = drain(&mut refresh)
        .into_iter()
        .filter(|action| *action != Action::Renew)
        .collect();
    assert_eq!((now, last), (at(10), Vec::from(GIVES_UP)));
    let then = give(&mut refresh, at(11), brought(true, false));
    assert_eq!(then, [], "a late answer changes nothing");
    assert!(refresh.is_over());
}

/// A node checks its lock before it uses the JWKS that it fetched.
#[test]
fn a_node_that_lost_its_lock_replaces_nothing_newer() {
    let late = |why| {
        let mut refresh = locked(why);
        assert_eq!(give(&mut refresh, at(5), brought(true, false)), [Action::Hold]);
        assert_eq!(give(&mut refresh, at(5), Input::Holds(false)), [Action::Look]);
        refresh
    };
    // Another node has fetched a newer JWKS.
    let mut refresh = late(Why::Due);
    let then = look(&mut refresh, at(5), Some(NEWER), TicketState::Ticket(OTHER, None));
    assert_eq!(then, [Action::Take(Source::L2), taken(NEWER, true)]);
    assert!(refresh.is_over());
    // Another node is fetching.
    let mut refresh = late(Why::UnknownKid);
    let then = look(&mut refresh, at(5), Some(SET), TicketState::By(OTHER));
    assert_eq!(then, [Action::Wait(OTHER)]);
    // No other node has fetched, or L2 does not answer. The node uses its own set and leaves no ticket.
    for ticket in [
        TicketState::Nothing(None),
        TicketState::Unknown,
        TicketState::Ticket(OTHER, Some(secs(3))),
    ] {
        let mut refresh = late(Why::Due);
        let then = look(&mut refresh, at(5), Some(SET), ticket);
        let publish = Action::Publish { changed: true };
        assert_eq!(then, [Action::Take(Source::Issuer), fetched(true), publish]);
        assert_eq!(give(&mut refresh, at(5), Input::Published(true)), []);
        assert!(refresh.is_over());
    }
}

#[test]
fn a_refresh_does_not_wait_for_ever_for_one_holder() {
    let mut refresh = refresh(Why::Cold);
    look(&mut refresh, at(0), None, TicketState::By(OTHER));
    assert_eq!(tick(&mut refresh, at(11)), [Action::Look]);
    let then = look(&mut refresh, at(11), None, TicketState::By(OTHER));
    assert_eq!(then, [fetch(false)], "without a lock");
    let then = give(&mut refresh, at(12), brought(true, false));
    let publish = Action::Publish { changed: true };
    assert_eq!(
        then,
        [Action::Take(Source::Issuer), fetched(false), publish],
        "a cache may have answered, so it proves nothing"
    );
    let then = give(&mut refresh, at(12), Input::Published(true));
    assert_eq!(then, [], "without a lock there is no ticket");
}

#[test]
fn a_refresh_waits_for_a_limited_number_of_holders() {
    let mut refresh = refresh(Why::Cold);
    for holder in 0..3 {
        let nonce = Nonce([10 + holder; 16]);
        let then = look(&mut refresh, at(1), None, TicketState::By(nonce));
        assert_eq!(then, [Action::Wait(nonce)]);
        assert_eq!(give(&mut refresh, at(1), Input::Gone), [Action::Look]);
    }
    let then = look(&mut refresh, at(1), None, TicketState::By(OTHER));
    assert_eq!(then, [fetch(false)]);

    let mut refresh = self::refresh(Why::Cold);
    for _ in 0..3 {
        give(&mut refresh, at(1), NOTHING);
        let then = give(&mut refresh, at(1), Input::LockAttempted(LockOutcome::Present));
        assert_eq!(then, [Action::Look]);
    }
    give(&mut refresh, at(1), NOTHING);
    let then = give(&mut refresh, at(1), Input::LockAttempted(LockOutcome::Present));
    assert_eq!(then, [fetch(false)]);
}

#[test]
fn without_l2_owners_are_asked_before_the_issuer() {
    let mut refresh = refresh_of(Why::Due, 2, false);
    assert_eq!(drain(&mut refresh), [Action::Ask(0)]);
    let then = give(&mut refresh, at(0), Input::Answered(Ok(SET)));
    assert_eq!(then, [Action::Ask(1)], "not newer");
    assert_eq!(give(&mut refresh, at(0), Input::Answered(Err(None))), [fetch(false)]);
    give(&mut refresh, at(1), brought(true, false));
    assert_eq!(give(&mut refresh, at(1), Input::Published(false)), []);
    assert!(refresh.is_over());

    let mut refresh = begun(Why::Asked, 1, false);
    let proven = SharedSet { proof: true, ..SET };
    let then = give(&mut refresh, at(0), Input::Answered(Ok(proven)));
    let fresh = SharedSet { age: secs(0), ..proven };
    assert_eq!(then, [Action::Take(Source::Member), taken(fresh, true)]);
}

#[test]
fn only_an_owner_ignores_that_other_owners_may_not_ask() {
    let mut refresh = begun(Why::UnknownKid, 2, false);
    let then = give(&mut refresh, at(0), Input::Answered(Err(Some(secs(9)))));
    assert_eq!(then, [Action::Ask(1)]);
    let then = give(&mut refresh, at(0), Input::Answered(Err(Some(secs(4)))));
    assert_eq!(then, [refused(secs(4), true)]);

    let mut second = begun(Why::Due, 1, false);
    let then = give(&mut second, at(0), Input::Answered(Err(Some(secs(9)))));
    assert_eq!(
        then,
        [fetch(false)],
        "the first owner may be the only one that cannot reach the issuer"
    );
}

#[test]
fn if_l2_fails_during_a_refresh_the_owners_are_asked() {
    let mut refresh = begun(Why::Due, 1, true);
    let then = look(&mut refresh, at(0), None, TicketState::Unknown);
    assert_eq!(then, [Action::Ask(0)]);
    let mut refresh = begun(Why::Due, 1, true);
    give(&mut refresh, at(0), NOTHING);
    let then = give(&mut refresh, at(0), Input::LockAttempted(LockOutcome::Unknown));
    assert_eq!(then, [Action::Ask(0)]);
}

#[test]
fn answers_that_do_not_fit_the_state_change_nothing() {
    let inputs = [
        NOTHING,
        Input::LockAttempted(LockOutcome::Taken),
        Input::Drawn(None),
        Input::Gone,
        Input::Answered(Ok(NEWER)),
        brought(true, false),
        Input::Holds(true),
        Input::Published(true),
    ];
    let mut over = refresh(Why::Cold);
    look(&mut over, at(0), Some(SET), TicketState::Nothing(None));
    for input in inputs {
        assert_eq!(give(&mut over, at(1), input.clone()), []);
        let mut fetching = locked(Why::Due);
        if !matches!(input, Input::Fetched(_)) {
            assert_eq!(give(&mut fetching, at(1), input), []);
        }
    }
}

/// The clock of this node may be hours ahead. If the JWKS seemed as old, it would be due at once, and the owner would
/// ask the issuer again and again.
#[test]
fn a_proven_set_is_no_older_than_the_refresh() {
    let seems_old = SharedSet {
        age: secs(7_200),
        proof: true,
        ..NEWER
    };
    let mut refresh = begun(Why::Due, 1, false);
    let then = give(&mut refresh, at(2), Input::Answered(Ok(seems_old)));
    let fresh = SharedSet {
        age: secs(2),
        ..seems_old
    };
    assert_eq!(then, [Action::Take(Source::Member), taken(fresh, true)]);

    let mut refresh = begun(Why::Due, 1, false);
    let unproven = SharedSet {
        proof: false,
        ..seems_old
    };
    let then = give(&mut refresh, at(2), Input::Answered(Ok(unproven)));
    assert_eq!(then, [Action::Take(Source::Member), taken(unproven, false)]);
}
