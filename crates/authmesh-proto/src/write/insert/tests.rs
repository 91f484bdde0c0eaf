use alloc::vec::Vec;

use super::*;

const EPOCH: Epoch = Epoch([7; 16]);
const PLACE: Place = (EPOCH, 3);
const CONFIG: InsertConfig = InsertConfig {
    channel: ChannelId::FIRST,
    shares_l2: true,
    l2: L2Use::Storable,
};
const LOCKED: Input = Input::LockReplied(LockReply::Locked(PLACE));
const NO_OUTAGE: Input = Input::OutageChecked { is_outage: false };

/// An insert that has captured its positions, and has no action left.
fn captured(config: InsertConfig, delivery: Delivery, lagging: Option<ChannelId>) -> Insert {
    let mut insert = Insert::new(config);
    assert_eq!(insert.poll(), Some(Action::Invalidate));
    assert_eq!(run(&mut insert, [Input::Invalidated(delivery)]), [Action::Capture]);
    let epoch = Some(EPOCH);
    let actions = run(&mut insert, [Input::Captured { epoch, lagging }]);
    assert_eq!(actions, [Action::StoreOrLock(delivery)]);
    insert
}

fn in_log() -> Insert {
    captured(CONFIG, Delivery::InLog, None)
}

fn run(insert: &mut Insert, inputs: impl IntoIterator<Item = Input>) -> Vec<Action> {
    inputs
        .into_iter()
        .for_each(|input| insert.handle(Moment::ORIGIN, input));
    core::iter::from_fn(|| insert.poll()).collect()
}

#[test]
fn a_value_is_stored_at_once_or_behind_a_lock() {
    let stored = [Action::StoreInL1, Action::Finish(InsertOutcome::Stored)];
    assert_eq!(run(&mut in_log(), [Input::LockReplied(LockReply::Stored)]), stored);

    let mut insert = in_log();
    assert_eq!(run(&mut insert, [LOCKED]), [Action::Store(PLACE)]);
    assert_eq!(run(&mut insert, [Input::StoreReplied(StoreReply::Stored)]), stored);
}

#[test]
fn an_unshared_value_is_kept_only_in_a_known_outage() {
    let unshared = [
        (Delivery::InLog, LockReply::Failed),
        (Delivery::Confirmed, LockReply::Stored),
        (Delivery::Unconfirmed, LockReply::Busy),
    ];
    for (delivery, reply) in unshared {
        let mut insert = captured(CONFIG, delivery, None);
        let actions = run(&mut insert, [Input::LockReplied(reply)]);
        assert_eq!(actions, [Action::CheckOutage(CONFIG.channel)], "{reply:?}");

        let failed = run(&mut insert.clone(), [NO_OUTAGE]);
        assert_eq!(failed, [Action::Finish(InsertOutcome::Failed)]);
        let local = run(&mut insert, [Input::OutageChecked { is_outage: true }]);
        assert_eq!(local, [Action::StoreInL1, Action::Finish(InsertOutcome::Local)]);
    }
}

#[test]
fn a_lost_lock_proves_another_writer_only_before_it_expires() {
    for (elapsed, outcome) in [
        (LOCK_TTL / 2, InsertOutcome::Superseded),
        (LOCK_TTL, InsertOutcome::Failed),
    ] {
        let mut insert = in_log();
        run(&mut insert, [LOCKED]);
        insert.handle(Moment::ORIGIN.plus(elapsed), Input::StoreReplied(StoreReply::Refused));
        assert_eq!(run(&mut insert, [NO_OUTAGE]).last(), Some(&Action::Finish(outcome)));
    }
}

#[test]
fn a_held_key_gets_no_value() {
    let actions = run(&mut in_log(), [Input::LockReplied(LockReply::OnHold)]);
    assert_eq!(actions, [Action::Finish(InsertOutcome::Held)]);
}

#[test]
fn a_lock_of_another_epoch_is_released() {
    let reply = LockReply::Locked((Epoch([8; 16]), 0));
    let actions = run(&mut in_log(), [Input::LockReplied(reply)]);
    assert_eq!(actions, [Action::ReleaseLock, Action::CheckOutage(CONFIG.channel)]);
}

#[test]
fn a_value_that_l2_does_not_take_stays_on_this_node() {
    let l2 = L2Use::Unfit;
    let mut insert = captured(InsertConfig { l2, ..CONFIG }, Delivery::InLog, None);
    let local = Action::Finish(InsertOutcome::Local);
    assert_eq!(
        run(&mut insert, [LOCKED]),
        [Action::ReleaseLock, Action::StoreInL1, local]
    );
}

#[test]
fn a_lagging_tag_makes_a_stored_value_unshared() {
    let channel = ChannelId::new(9).unwrap();
    let mut insert = captured(CONFIG, Delivery::InLog, Some(channel));
    let actions = run(&mut insert, [Input::LockReplied(LockReply::Stored)]);
    assert_eq!(actions, [Action::ProbeLog(channel)]);
}
