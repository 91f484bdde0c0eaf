use alloc::vec;
use alloc::vec::Vec;

use super::*;

const MINE: Nonce = Nonce([1; 16]);
const THEIRS: Nonce = Nonce([2; 16]);
const EPOCH: Epoch = Epoch([7; 16]);

fn ms(millis: u64) -> Moment {
    Moment::ORIGIN.plus(Duration::from_millis(millis))
}

fn fill() -> Fill {
    Fill::new(FillConfig::default(), MINE)
}

fn drain(fill: &mut Fill) -> Vec<Action> {
    core::iter::from_fn(|| fill.poll()).collect()
}

fn l2_read(lookup: L2Lookup) -> Input {
    Input::L2Read {
        lookup,
        captured: Some(EPOCH),
        coherent: true,
    }
}

/// Gives the inputs, one per millisecond, and returns all actions.
fn run(fill: &mut Fill, inputs: impl IntoIterator<Item = Input>) -> Vec<Action> {
    let mut actions = drain(fill);
    for (n, input) in inputs.into_iter().enumerate() {
        fill.handle(ms(n as u64), input);
        actions.extend(drain(fill));
    }
    actions
}

const TAKEN: Input = Input::LockAttempted(Some(LeaseOutcome::Taken(EPOCH, 3)));

#[test]
fn an_l2_hit_ends_the_fill() {
    let mut fill = fill();
    assert_eq!(run(&mut fill, [l2_read(L2Lookup::Hit)]), vec![Action::ReadL2]);
    assert!(fill.is_over());
}

#[test]
fn after_a_miss_the_fill_locks_loads_and_stores() {
    let mut fill = fill();
    let actions = run(&mut fill, [l2_read(L2Lookup::Miss), TAKEN, Input::Loaded(true)]);
    assert_eq!(
        actions,
        vec![
            Action::ReadL2,
            Action::AcquireLock(None),
            Action::Load,
            Action::StoreInL1,
            Action::StoreInL2((EPOCH, 3))
        ]
    );
    assert!(fill.is_over());
}

#[test]
fn the_lock_replaces_exactly_the_outdated_bytes() {
    let actions = run(&mut fill(), [l2_read(L2Lookup::Outdated(vec![9]))]);
    assert_eq!(actions, vec![Action::ReadL2, Action::AcquireLock(Some(vec![9]))]);
}

#[test]
fn a_loader_that_fails_releases_the_lock() {
    let actions = run(&mut fill(), [l2_read(L2Lookup::Miss), TAKEN, Input::Loaded(false)]);
    assert_eq!(actions[2..], [Action::Load, Action::ReleaseLock]);
}

#[test]
fn a_value_is_not_stored_for_another_epoch_than_captured() {
    for captured in [None, Some(Epoch([8; 16]))] {
        let lookup = Input::L2Read {
            lookup: L2Lookup::Miss,
            captured,
            coherent: true,
        };
        let actions = run(&mut fill(), [lookup, TAKEN, Input::Loaded(true)]);
        assert_eq!(actions[2..], [Action::Load, Action::StoreInL1, Action::ReleaseLock]);
    }
}

#[test]
fn without_coherence_or_l2_a_fill_loads_and_stores_nothing() {
    let blind = Input::L2Read {
        lookup: L2Lookup::Miss,
        captured: Some(EPOCH),
        coherent: false,
    };
    let actions = run(&mut fill(), [blind, Input::Loaded(true)]);
    assert_eq!(actions, vec![Action::ReadL2, Action::Load, Action::StoreInL1]);
    for outcome in [None, Some(LeaseOutcome::NoLog)] {
        let mut fill = fill();
        let actions = run(
            &mut fill,
            [
                l2_read(L2Lookup::Miss),
                Input::LockAttempted(outcome),
                Input::Loaded(true),
            ],
        );
        assert_eq!(
            actions[1..],
            [Action::AcquireLock(None), Action::Load, Action::StoreInL1]
        );
        assert_eq!(fill.poll_timeout(), Moment::NEVER);
    }
}

#[test]
fn a_fill_waits_once_for_each_holder() {
    let mut fill = fill();
    let held = || Input::LockAttempted(Some(LeaseOutcome::Held(THEIRS)));
    let actions = run(
        &mut fill,
        [
            l2_read(L2Lookup::Miss),
            held(),
            Input::LockEnded,
            l2_read(L2Lookup::Miss),
            held(),
        ],
    );
    assert_eq!(
        actions,
        vec![
            Action::ReadL2,
            Action::AcquireLock(None),
            Action::WaitForLock(THEIRS),
            Action::ReadL2,
            Action::AcquireLock(None),
            // The same holder again: the fill does not wait twice for it.
            Action::Load,
        ]
    );
}

#[test]
fn a_fill_stops_waiting_for_a_holder_after_the_limit() {
    let mut fill = fill();
    run(
        &mut fill,
        [
            l2_read(L2Lookup::Miss),
            Input::LockAttempted(Some(LeaseOutcome::Held(THEIRS))),
        ],
    );
    assert_eq!(fill.poll_timeout(), ms(2001));
    fill.tick(ms(2000));
    assert_eq!(drain(&mut fill), vec![]);
    fill.tick(ms(2001));
    assert_eq!(drain(&mut fill), vec![Action::ReadL2]);
    // The fill no longer waits, so the end of the lock changes nothing.
    fill.handle(ms(2002), Input::LockEnded);
    assert_eq!(drain(&mut fill), vec![]);
}

#[test]
fn a_fill_waits_for_a_limited_number_of_holders() {
    let mut fill = fill();
    let mut waits = 0;
    for n in 0..10 {
        let actions = run(&mut fill, [l2_read(L2Lookup::Miss)]);
        if actions.contains(&Action::Load) {
            break;
        }
        let held = Input::LockAttempted(Some(LeaseOutcome::Held(Nonce([10 + n; 16]))));
        assert!(matches!(run(&mut fill, [held])[..], [Action::WaitForLock(_)]));
        waits += 1;
        fill.handle(ms(0), Input::LockEnded);
    }
    assert_eq!(waits, FillConfig::default().max_waits);
}

#[test]
fn a_value_that_cannot_be_validated_yet_is_read_once_more() {
    let present = || Input::LockAttempted(Some(LeaseOutcome::Present));
    let actions = run(
        &mut fill(),
        [l2_read(L2Lookup::Miss), present(), l2_read(L2Lookup::Miss), present()],
    );
    let twice = [Action::ReadL2, Action::AcquireLock(None)];
    assert_eq!(actions, [&twice[..], &twice[..], &[Action::Load]].concat());
}

#[test]
fn a_lock_is_renewed_while_loading() {
    let mut fill = fill();
    run(&mut fill, [l2_read(L2Lookup::Miss), TAKEN]);
    let mut due = fill.poll_timeout();
    for _ in 0..3 {
        assert!(due < Moment::NEVER);
        fill.tick(due);
        assert_eq!(drain(&mut fill), vec![Action::RenewLock]);
        let next = fill.poll_timeout();
        assert_eq!(next.since(due), FillConfig::default().lock_ttl / 3);
        due = next;
    }
    fill.handle(due, Input::Loaded(true));
    drain(&mut fill);
    fill.tick(due.plus(Duration::from_secs(9)));
    assert_eq!(drain(&mut fill), vec![]);
}

#[test]
fn the_value_of_a_key_on_hold_is_not_cached() {
    let mut found = fill();
    let actions = run(&mut found, [l2_read(L2Lookup::OnHold), Input::Loaded(true)]);
    assert_eq!(actions, vec![Action::ReadL2, Action::Load, Action::ReturnUncached]);
    assert!(found.is_over());
    // The hold came between the read and the lock.
    let mut refused = fill();
    let locked = Input::LockAttempted(Some(LeaseOutcome::OnHold));
    let actions = run(&mut refused, [l2_read(L2Lookup::Miss), locked, Input::Loaded(true)]);
    assert_eq!(actions[2..], [Action::Load, Action::ReturnUncached]);
    let mut failed = fill();
    let actions = run(&mut failed, [l2_read(L2Lookup::OnHold), Input::Loaded(false)]);
    assert_eq!(actions, vec![Action::ReadL2, Action::Load]);
}

#[test]
fn only_an_unavailable_source_waits_for_a_record_that_was_missed() {
    const NO_RESPONSE: Input = Input::LockAttempted(None);
    const PRESENT: Input = Input::LockAttempted(Some(LeaseOutcome::Present));
    let config = FillConfig {
        needs_fallback: true,
        ..FillConfig::DEFAULT
    };

    for (lookup, lock, result, is_unknown, expected_reads) in [
        (L2Lookup::Unknown, PRESENT, Input::SourceUnavailable, false, 1),
        (L2Lookup::Unknown, NO_RESPONSE, Input::SourceUnavailable, true, 8),
        (L2Lookup::Unknown, PRESENT, Input::Loaded(false), true, 0),
        (L2Lookup::Unknown, TAKEN, Input::SourceUnavailable, true, 0),
        (L2Lookup::Miss, NO_RESPONSE, Input::SourceUnavailable, true, 0),
    ] {
        let mut fill = Fill::new(config, MINE);
        let read = l2_read(lookup);
        for input in [&read, &lock, &read, &lock, &result] {
            fill.handle(ms(0), input.clone());
        }
        drain(&mut fill);

        for _ in 0..expected_reads {
            let now = fill.poll_timeout();
            fill.tick(now);
            assert_eq!(drain(&mut fill), [Action::FindFallback]);
            fill.handle(now, Input::FallbackRead { is_unknown });
        }
        assert!(fill.is_over(), "{read:?}, {lock:?}, {result:?}");
    }
}
