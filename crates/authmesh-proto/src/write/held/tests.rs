use alloc::vec::Vec;

use super::*;

const CONFIG: HeldWriteConfig = HeldWriteConfig {
    keys: 1,
    hold: Duration::from_secs(9),
    max_hold: Duration::from_secs(60),
    linger: Duration::ZERO,
    start_by: Moment::NEVER,
    shares_l2: true,
};
const HOLD: Action = Action::Hold(CONFIG.hold);
const TAKEN: Input = Input::Held(Holds::Taken);
const RENEWED: Input = Input::Held(Holds::Renewed);
const IN_LOG: Input = Input::Invalidated(Delivery::InLog);
const DONE: Input = Input::ChangeEnded(ChangeEnd::Definite);

fn at(seconds: u64) -> Moment {
    Moment::ORIGIN.plus(Duration::from_secs(seconds))
}

const fn respond(held: bool, committed: bool) -> Action {
    Action::Respond { held, committed }
}

/// Ticks, gives the inputs, and returns all actions.
fn run(write: &mut HeldWrite, seconds: u64, inputs: impl IntoIterator<Item = Input>) -> Vec<Action> {
    write.tick(at(seconds));
    inputs.into_iter().for_each(|input| write.handle(at(seconds), input));
    core::iter::from_fn(|| write.poll()).collect()
}

fn changing(config: HeldWriteConfig) -> HeldWrite {
    let mut write = HeldWrite::new(config);
    let actions = run(&mut write, 0, [TAKEN, IN_LOG, RENEWED]);
    assert_eq!(actions, [HOLD, Action::InvalidateKeys, HOLD, Action::StartChange]);
    write
}

#[test]
fn the_holds_are_released_after_the_second_invalidation() {
    let mut write = changing(CONFIG);
    assert_eq!(run(&mut write, 1, [DONE]), [Action::InvalidateKeysAndTags]);
    assert_eq!(run(&mut write, 1, [IN_LOG]), [Action::Release, respond(true, true)]);
    assert!(write.is_over());
}

#[test]
fn after_an_uncertain_end_the_keys_stay_held_and_are_invalidated_again() {
    let mut write = changing(CONFIG);
    let actions = run(&mut write, 1, [Input::ChangeEnded(ChangeEnd::Uncertain), IN_LOG]);
    assert_eq!(actions, [Action::InvalidateKeysAndTags, respond(true, true)]);

    for seconds in [4, 7] {
        assert_eq!(write.poll_timeout(), at(seconds));
        assert_eq!(run(&mut write, seconds, [RENEWED]), [HOLD]);
    }
    assert_eq!(run(&mut write, 9, []), []);
    let actions = run(&mut write, 10, [IN_LOG]);
    assert_eq!(actions, [Action::InvalidateKeysAndTags, Action::Release]);
    assert!(write.is_over());
}

#[test]
fn the_holds_are_left_to_expire_while_an_old_value_could_return() {
    for (end, delivery) in [
        (ChangeEnd::Definite, Delivery::Unconfirmed),
        (ChangeEnd::StillRunning, Delivery::InLog),
    ] {
        let mut write = changing(CONFIG);
        let actions = run(&mut write, 1, [Input::ChangeEnded(end), Input::Invalidated(delivery)]);
        let response = respond(true, delivery == Delivery::InLog);
        assert_eq!(actions, [Action::InvalidateKeysAndTags, response]);
    }
}

#[test]
fn a_lost_hold_repeats_the_invalidation_before_the_end_of_the_change_is_handled() {
    let mut write = changing(CONFIG);
    let actions = run(&mut write, 3, [DONE, TAKEN, RENEWED, IN_LOG, RENEWED]);
    assert_eq!(
        actions,
        [HOLD, HOLD, Action::InvalidateKeys, HOLD, Action::InvalidateKeysAndTags]
    );
}

#[test]
fn the_change_runs_without_protection_if_redis_keeps_losing_the_holds() {
    let mut write = HeldWrite::new(CONFIG);
    let actions = run(&mut write, 0, [TAKEN, IN_LOG, TAKEN, RENEWED, IN_LOG, TAKEN]);
    assert_eq!(actions.last(), Some(&Action::StartChange));
    assert_eq!(run(&mut write, 1, [DONE, IN_LOG]).last(), Some(&respond(false, true)));
}

#[test]
fn neither_an_outage_nor_a_slow_redis_delays_the_change() {
    let unprotected = [HOLD, Action::SubmitInvalidations, Action::StartChange];
    let mut write = HeldWrite::new(CONFIG);
    assert_eq!(run(&mut write, 0, [Input::Held(Holds::Missing)]), unprotected);

    let start_by = at(1);
    let mut write = HeldWrite::new(HeldWriteConfig { start_by, ..CONFIG });
    assert_eq!(run(&mut write, 1, []), unprotected);
}

#[test]
fn the_holds_of_a_long_change_are_not_renewed_for_ever() {
    let mut write = changing(CONFIG);
    assert_eq!(run(&mut write, 60, []), []);
    assert_eq!(run(&mut write, 61, [DONE, IN_LOG]).last(), Some(&respond(false, true)));
}

#[test]
fn the_holds_of_many_keys_outlast_their_invalidation() {
    let mut write = HeldWrite::new(HeldWriteConfig { keys: 10_000, ..CONFIG });
    assert_eq!(write.poll(), Some(Action::Hold(Duration::from_secs(29))));
}
