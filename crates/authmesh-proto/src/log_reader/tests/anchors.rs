//! A channel is not settled until its log is known to have a member's position.

use super::*;

/// A member on another primary has this position, between the entries 3 and 4 of this node's log.
fn foreign() -> Position {
    position(3, 7)
}

fn awaiting(anchor: Position) -> LogReader {
    let mut log_reader = joined();
    log_reader.require_anchor(C, anchor);
    log_reader
}

/// Responds to the read from the anchor, and returns the actions that follow.
fn seek(log_reader: &mut LogReader, now: Moment, slice: Option<Slice>) -> Vec<Action> {
    log_reader.tick(now);
    assert!(drain(log_reader).contains(&Action::ReadLog(C, log_reader.anchor(C).unwrap())));
    log_reader.handle(now, Input::Slice(C, now, slice));
    drain(log_reader)
}

fn entries_from(first: u64) -> Slice {
    untrimmed_slice(head(1, 5), (first..=5).map(|n| entry(1, n)).collect())
}

fn is_settled_after(anchor: Position, slice: Slice) -> bool {
    let mut log_reader = awaiting(anchor);
    seek(&mut log_reader, ms(100), Some(slice));
    log_reader.handle(ms(101), Input::Slice(C, ms(100), Some(entries_from(5))));
    log_reader.settled(C).is_some()
}

#[test]
fn a_known_anchor_needs_no_read() {
    assert!(awaiting(position(5, 1)).settled(C).is_some());
}

#[test]
fn an_unknown_anchor_blocks_l2_until_it_is_applied() {
    let mut log_reader = awaiting(position(6, 1));
    assert_eq!(log_reader.settled(C), None);
    log_reader.handle(ms(2), Input::Notification(entry(1, 6)));
    assert!(log_reader.settled(C).is_some());
}

#[test]
fn an_anchor_is_found_among_the_skipped_entries() {
    assert!(is_settled_after(position(3, 1), entries_from(3)));
}

#[test]
fn a_log_that_was_trimmed_past_the_anchor_is_trusted() {
    let slice = Slice {
        first: Some(position(4, 1)),
        ..entries_from(4)
    };
    assert!(is_settled_after(foreign(), slice));
}

#[test]
fn a_log_that_has_started_an_epoch_since_the_anchor_is_trusted() {
    let mut slice = entries_from(4);
    slice.entries[0].payload = OpenedPayload::NewEpoch;
    assert!(is_settled_after(foreign(), slice));
}

/// A read at 100 ms has found the log without the anchor, and the log reader follows that log again.
fn missing(anchor: Position, slice: Slice) -> LogReader {
    let mut log_reader = awaiting(anchor);
    seek(&mut log_reader, ms(100), Some(slice));
    log_reader.handle(ms(101), Input::Slice(C, ms(100), Some(entries_from(5))));
    drain(&mut log_reader);
    log_reader
}

#[test]
fn a_missing_anchor_only_blocks_l2_at_first() {
    let mut log_reader = missing(foreign(), entries_from(3));
    log_reader.tick(ms(6099));
    assert_eq!(drain(&mut log_reader), [Action::ReadHeads]);
    assert_eq!(log_reader.settled(C), None);
}

#[test]
fn a_missing_anchor_that_arrives_in_time_costs_no_epoch() {
    let mut log_reader = missing(position(6, 1), entries_from(6));
    log_reader.handle(ms(3000), Input::Notification(entry(1, 6)));
    assert!(log_reader.settled(C).is_some());
}

#[test]
fn a_log_that_still_lacks_the_anchor_has_lost_writes() {
    for (anchor, slice) in [(foreign(), entries_from(3)), (position(9, 7), entries_from(9))] {
        let actions = seek(&mut missing(anchor, slice.clone()), ms(6100), Some(slice));
        assert!(actions.contains(&Action::Report(Event::LostWrites(C))), "{anchor:?}");
    }
}

#[test]
fn a_dirty_channel_does_not_wait_for_a_missing_anchor() {
    let mut log_reader = missing(foreign(), entries_from(3));
    log_reader.invalidate_channel(C);
    let actions = seek(&mut log_reader, ms(200), Some(entries_from(3)));
    assert!(actions.contains(&Action::Report(Event::LostWrites(C))));
}

#[test]
fn a_failed_read_decides_nothing() {
    let mut log_reader = awaiting(foreign());
    assert_eq!(seek(&mut log_reader, ms(100), None), []);
    read_slice(&mut log_reader, ms(350), entries_from(5));
    assert_eq!(log_reader.settled(C), None);
}

#[test]
fn a_new_epoch_ends_the_wait_for_a_missing_anchor() {
    let mut log_reader = missing(position(9, 7), entries_from(9));
    seek(&mut log_reader, ms(6100), Some(entries_from(9)));
    log_reader.handle(ms(6101), Input::Loaded(C, ms(6100), Some(Some(head(2, 6)))));
    assert!(log_reader.settled(C).is_some());
}

#[test]
fn a_node_passes_on_an_anchor_that_it_has_not_found_instead_of_its_watermark() {
    assert_eq!(joined().anchor(C), Some(position(5, 1)));
    assert_eq!(awaiting(foreign()).anchor(C), Some(foreign()));
}

#[test]
fn an_anchor_that_a_read_finds_at_another_primary_is_still_awaited() {
    let other_epoch = untrimmed_slice(head(2, 5), vec![entry(2, 3)]);
    assert!(!is_settled_after(entry(2, 3).head.position, other_epoch));
}

#[test]
fn an_anchor_ahead_of_the_watermark_is_awaited_although_a_read_has_found_it() {
    let later_entries = untrimmed_slice(head(1, 6), vec![entry(1, 6)]);
    assert!(!is_settled_after(position(6, 1), later_entries));
}
