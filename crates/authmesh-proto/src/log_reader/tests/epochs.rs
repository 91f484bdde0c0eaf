//! New epochs: for dirty channels, and epochs that other nodes started first.

use super::*;

/// A log reader with one invalidated channel, which has asked for a new epoch.
fn invalidated() -> LogReader {
    let mut log_reader = joined();
    log_reader.invalidate_channel(C);
    assert!(log_reader.settled(C).is_none());
    assert!(log_reader.is_dirty(C));
    assert_eq!(drain(&mut log_reader), [Action::InvalidateLocally(C)]);
    log_reader.tick(ms(100));
    let last = joined().watermark(C).unwrap();
    assert_eq!(drain(&mut log_reader), [Action::ReadLog(C, last.position)]);
    let slice = Slice {
        server: ServerId::UNKNOWN,
        head: Some(last),
        first: Some(last.position),
        entries: vec![],
    };
    log_reader.handle(ms(101), Input::Slice(C, ms(100), Some(slice)));
    assert_eq!(drain(&mut log_reader), [Action::InvalidateLocally(C), Action::Load(C)]);
    log_reader.handle(ms(102), Input::Loaded(C, ms(101), Some(Some(last))));
    assert_eq!(drain(&mut log_reader), [Action::Recommit(C)]);
    log_reader.handle(ms(103), Input::Recommitted(C, true));
    assert_eq!(drain(&mut log_reader), [Action::StartEpoch(C, Some(last.incarnation))]);
    log_reader
}

#[test]
fn only_an_epoch_of_its_own_cleans_a_dirty_channel() {
    let mut log_reader = invalidated();
    log_reader.handle(ms(104), Input::EpochStarted(C, true));
    adopts(&mut log_reader, 2, 200);
    assert!(log_reader.settled(C).is_some());
    assert!(!log_reader.is_dirty(C));
}

#[test]
fn another_nodes_epoch_does_not_clean_a_dirty_channel() {
    let mut log_reader = invalidated();
    log_reader.handle(ms(104), Input::EpochStarted(C, false));
    adopts(&mut log_reader, 2, 200);
    assert!(log_reader.settled(C).is_none());
    assert!(log_reader.is_dirty(C));
    // It starts another one as soon as it may.
    drain(&mut log_reader);
    assert_eq!(log_reader.channels[C.index()].due(), Some(ms(10_103)));
}

#[test]
fn a_node_that_loses_the_race_for_an_epoch_tries_again_soon() {
    let mut log_reader = invalidated();
    log_reader.handle(ms(104), Input::EpochRaceLost(C));
    adopts(&mut log_reader, 2, 200);
    assert_eq!(log_reader.channels[C.index()].due(), Some(ms(354)));
}

#[test]
fn a_channel_invalidated_again_needs_another_epoch() {
    let mut log_reader = invalidated();
    log_reader.invalidate_channel(C);
    log_reader.handle(ms(104), Input::EpochStarted(C, true));
    drain(&mut log_reader);
    adopts(&mut log_reader, 2, 200);
    assert!(log_reader.settled(C).is_none());
    assert!(log_reader.is_dirty(C));
}

/// Each new epoch invalidates L2, so nodes that found the same loss must not start one each.
#[test]
fn a_loss_that_another_node_repaired_starts_no_epoch() {
    let mut log_reader = joined();
    log_reader.handle(ms(100), Input::Heads(ms(99), heads(Some(head(1, 3)))));
    drain(&mut log_reader);
    let behind = untrimmed_slice(head(1, 3), vec![]);
    log_reader.handle(ms(101), Input::Slice(C, ms(100), Some(behind)));
    assert!(drain(&mut log_reader).contains(&Action::Report(Event::LostWrites(C))));
    log_reader.handle(ms(102), Input::Loaded(C, ms(101), Some(Some(head(2, 4)))));
    let actions = drain(&mut log_reader);
    assert!(actions.contains(&Action::InvalidateAfterLoss(C)));
    assert!(actions.contains(&Action::Recommit(C)));
    log_reader.handle(ms(103), Input::Recommitted(C, true));
    assert_eq!(drain(&mut log_reader), [], "no second epoch");
    assert_eq!(log_reader.settled(C).unwrap().incarnation, Epoch([2; 16]));
}

#[test]
fn a_lost_epoch_start_is_detected_and_repeated() {
    // A second failover lost the start of the epoch and everything after it. The log looks as it did before the first
    // loss, and nodes that never left that epoch see an unbroken chain.
    let mut log_reader = adopted();
    log_reader.handle(ms(200), Input::Recommitted(C, true));
    log_reader.handle(ms(1_300), Input::Heads(ms(1_299), heads(Some(head(1, 5)))));
    let back = untrimmed_slice(head(1, 5), vec![]);
    let actions = read_slice(&mut log_reader, ms(1_400), back);
    assert!(actions.contains(&Action::Report(Event::LostWrites(C))), "{actions:?}");
    log_reader.handle(ms(1_401), Input::Loaded(C, ms(1_400), Some(Some(head(1, 5)))));
    log_reader.handle(ms(1_402), Input::Recommitted(C, true));
    assert!(drain(&mut log_reader).contains(&Action::StartEpoch(C, Some(Epoch([1; 16])))));
}

#[test]
fn an_epoch_lost_before_the_load_is_not_adopted() {
    // The log showed epoch 2, then a failover lost its start. The load proves nothing about what this node had applied.
    let mut log_reader = joined();
    log_reader.handle(ms(100), Input::Heads(ms(99), heads(Some(head(2, 6)))));
    let slice = untrimmed_slice(head(2, 6), vec![entry(2, 6)]);
    read_slice(&mut log_reader, ms(100), slice);
    log_reader.handle(ms(101), Input::Loaded(C, ms(100), Some(Some(head(1, 3)))));
    assert!(log_reader.settled(C).is_none());
    assert_eq!(
        log_reader.watermark(C),
        Some(head(1, 5)),
        "the node must still look for it"
    );
    let behind = untrimmed_slice(head(1, 3), vec![]);
    let actions = read_slice(&mut log_reader, ms(500), behind);
    assert!(actions.contains(&Action::Report(Event::LostWrites(C))), "{actions:?}");
}

#[test]
fn a_loss_that_the_load_does_not_confirm_starts_no_epoch() {
    // A deposed primary answered the read with an earlier epoch, and the new primary answered the load.
    let mut log_reader = adopted();
    log_reader.handle(ms(200), Input::Recommitted(C, true));
    log_reader.handle(ms(1_300), Input::Heads(ms(1_299), heads(Some(head(1, 5)))));
    let deposed = untrimmed_slice(head(1, 5), vec![]);
    assert!(read_slice(&mut log_reader, ms(1_400), deposed).contains(&Action::Load(C)));
    log_reader.handle(ms(1_401), Input::Loaded(C, ms(1_400), Some(Some(head(2, 1)))));
    assert_eq!(drain(&mut log_reader), []);
    let present = untrimmed_slice(head(2, 1), vec![entry(2, 1)]);
    assert_eq!(read_slice(&mut log_reader, ms(1_700), present), []);
    assert!(log_reader.settled(C).is_some());
}

/// The log comes from a backup, or from a former instance. Only a new epoch invalidates its stale L2 values.
#[test]
fn a_former_log_that_returns_gets_a_new_epoch() {
    let after = |epoch: u8, n: u64, previous: u64| OpenedEntry {
        head: Head {
            previous: Some(position(previous, 1)),
            ..head(epoch, n)
        },
        ..entry(epoch, n)
    };
    // Nodes may have committed something since its return. If it was left a moment ago, the clocks may differ.
    for (since, last, is_former) in [
        (vec![], 3, true),
        (vec![after(7, 100_009, 3)], 100_009, true),
        (vec![], 99_000, false),
    ] {
        let mut log_reader = joined();
        log_reader.handle(ms(50), Input::Notification(after(1, 100_000, 5)));
        let old = head(7, last);
        log_reader.handle(ms(100), Input::Heads(ms(99), heads(Some(old))));
        drain(&mut log_reader);
        let slice = untrimmed_slice(old, since);
        log_reader.handle(ms(101), Input::Slice(C, ms(100), Some(slice)));
        let found = drain(&mut log_reader).contains(&Action::Report(Event::LostWrites(C)));
        assert_eq!(found, is_former, "{last}");
        log_reader.handle(ms(102), Input::Loaded(C, ms(101), Some(Some(old))));
        log_reader.handle(ms(103), Input::Recommitted(C, true));
        let starts = drain(&mut log_reader).contains(&Action::StartEpoch(C, Some(old.incarnation)));
        assert_eq!(starts, is_former, "{last}");
    }
}

/// The joiner never followed the epoch that comes back, so only the generation shows the loss.
#[test]
fn a_lower_generation_shows_a_joiner_that_writes_were_lost() {
    let back = |first: u64| {
        let mut log_reader = joined();
        let started = Head {
            generation: 2,
            ..head(3, 9)
        };
        log_reader.handle(ms(100), Input::Heads(ms(99), heads(Some(started))));
        drain(&mut log_reader);
        adopts_head(&mut log_reader, started);
        let old = Head {
            generation: 1,
            ..head(2, 8)
        };
        log_reader.handle(ms(300), Input::Heads(ms(299), heads(Some(old))));
        drain(&mut log_reader);
        let slice = Slice {
            server: ServerId::UNKNOWN,
            head: Some(old),
            first: Some(position(first, 1)),
            entries: vec![],
        };
        log_reader.handle(ms(301), Input::Slice(C, ms(300), Some(slice)));
        drain(&mut log_reader)
    };
    assert!(back(1).contains(&Action::Report(Event::LostWrites(C))));
    // A log that was created since is a new one. Everything was deleted, so nothing is left to lose.
    assert!(!back(10).contains(&Action::Report(Event::LostWrites(C))));
}

fn adopts_head(log_reader: &mut LogReader, started: Head) {
    let slice = untrimmed_slice(started, vec![]);
    log_reader.handle(ms(101), Input::Slice(C, ms(100), Some(slice)));
    drain(log_reader);
    log_reader.handle(ms(103), Input::Loaded(C, ms(102), Some(Some(started))));
    drain(log_reader);
    log_reader.handle(ms(104), Input::Recommitted(C, true));
    assert_eq!(log_reader.settled(C), Some(started));
}
