use alloc::vec;

use super::*;
use crate::ident::{Nonce, ScopeId, StreamId};
use crate::record::TagPosition;

const EPOCH: Epoch = Epoch([7; 16]);
const PLACE: Place = (EPOCH, 3);
const CHANNEL: ChannelId = ChannelId::FIRST;
const OLD: &[u8] = b"old";

const fn position(millis: u64) -> (Epoch, Position) {
    let id = StreamId { millis, sequence: 0 };
    let nonce = Nonce([0; 16]);
    (EPOCH, Position { id, nonce })
}

fn record(tag: ScopeId) -> Record {
    Record {
        filled_at: 100,
        tags: vec![TagPosition { tag, applied: None }],
        value: Vec::new(),
    }
}

fn after_read(occupant: Option<Occupant>, tag_heads: Option<Positions>) -> InsertIfAbsent {
    let mut machine = InsertIfAbsent::default();
    assert_eq!(machine.poll(), Some(Action::AwaitPositions));
    machine.handle(Input::PositionsAwaited(None));
    assert_eq!(machine.poll(), Some(Action::Read));
    machine.handle(Input::Read {
        place: Some(PLACE),
        occupant,
        tag_heads,
    });
    machine
}

fn decide(validity: L2Validity, evidence: Evidence) -> Action {
    let occupant = Occupant {
        bytes: OLD.to_vec(),
        validity,
        evidence,
    };
    after_read(Some(occupant), Some(Positions::new())).poll().unwrap()
}

fn insert(replaces: Option<&[u8]>) -> Action {
    Action::Insert {
        place: PLACE,
        positions: Positions::new(),
        replaces: replaces.map(<[u8]>::to_vec),
    }
}

#[test]
fn l2_chooses_the_winner_of_a_free_key() {
    for (reply, expected) in [
        (
            StoreReply::Stored,
            &[Action::ForgetInL1, Action::Finish(Outcome::Won)][..],
        ),
        (StoreReply::Refused, &[Action::Finish(Outcome::Lost)]),
        (StoreReply::Failed, &[Action::Finish(Outcome::Failed)]),
    ] {
        let mut machine = after_read(None, Some(Positions::new()));
        assert_eq!(machine.poll(), Some(insert(None)));
        machine.handle(Input::InsertReplied(reply));
        assert_eq!(Vec::from_iter(core::iter::from_fn(|| machine.poll())), expected);
    }
}

#[test]
fn a_doubtful_record_is_replaced_only_if_it_is_provably_gone() {
    use L2Validity::{Behind, BehindWriter, Miss, Unproven};

    for validity in [Unproven, BehindWriter(CHANNEL), Behind(CHANNEL), Miss] {
        let undecided = Action::Finish(Outcome::Undecided);
        assert_eq!(decide(validity.clone(), Evidence::Inconclusive), undecided);
        assert_eq!(decide(validity, Evidence::Gone), insert(Some(OLD)));
    }
    assert_eq!(decide(Behind(CHANNEL), Evidence::Absent), insert(None));
}

#[test]
fn a_record_keeps_its_key_until_l2_removes_it() {
    let record = record(ScopeId([1; 16]));
    let evidence = Evidence::against(&record, 100, 1000, &RevocationTable::new(1));
    assert_eq!(
        decide(L2Validity::Expired(record, 100), evidence),
        Action::Finish(Outcome::Lost)
    );
}

#[test]
fn a_stale_record_frees_its_key_once_no_rounding_explains_its_age() {
    let evidence_at = |now| Evidence::against(&record(STALE_TAG), 101, now, &RevocationTable::new(1));
    assert_eq!(evidence_at(102), Evidence::Absent);
    assert_eq!(evidence_at(103), Evidence::Gone);
}

#[test]
fn a_new_record_needs_the_heads_of_its_tags() {
    let heads = Positions::from([(CHANNEL, position(9))]);
    let action = after_read(None, Some(heads.clone())).poll();
    assert!(matches!(action, Some(Action::Insert { positions, .. }) if positions == heads));
    assert_eq!(after_read(None, None).poll(), Some(Action::Finish(Outcome::NoLog)));
}

#[test]
fn nobody_wins_before_the_log_has_a_known_invalidation() {
    let mut machine = InsertIfAbsent::default();
    machine.poll();
    machine.handle(Input::PositionsAwaited(Some(CHANNEL)));
    assert_eq!(machine.poll(), Some(Action::Finish(Outcome::AwaitingLog)));
}
