use alloc::vec;

use super::*;
use crate::ident::{CHANNELS, Digest, StatementId};
use crate::statement::{Statement, StatementBody};

const EPOCH: Epoch = Epoch([7; 16]);
const NAME: EntryName = EntryName([1; 32]);
const OTHER: EntryName = EntryName([2; 32]);
const ORIGIN: Origin = Origin([3; 16]);
const NOON: u64 = 1_800_000_000_000;

fn position(millis: u64) -> Position {
    Position {
        id: StreamId { millis, sequence: 1 },
        nonce: Nonce([millis as u8; 16]),
    }
}

fn ticket(applied: &[Option<(Epoch, Position)>]) -> Ticket {
    Ticket::local(&NAME, ORIGIN, Version::default()).with_positions(applied)
}

fn invalidation(name: EntryName) -> OpenedPayload {
    OpenedPayload::Statement(Statement {
        id: StatementId::restatement(ORIGIN, ChannelId::FIRST),
        body: StatementBody::KeyInvalidation(name),
    })
}

/// A log whose first entry is at noon, and invalidates the key.
fn log(later: impl IntoIterator<Item = OpenedPayload>) -> Vec<OpenedEntry> {
    let entry = |(payload, millis)| OpenedEntry {
        channel: ChannelId::FIRST,
        head: Head {
            incarnation: EPOCH,
            generation: 0,
            position: position(millis),
            previous: Some(position(millis - 1)),
            root: Digest::default(),
        },
        payload,
    };
    let payloads = [invalidation(NAME)].into_iter().chain(later);
    payloads.zip(NOON..).map(entry).collect()
}

fn accepts(entries: &[OpenedEntry], head: &Head) -> bool {
    let start = ticket(&[Some((EPOCH, position(NOON)))]).start(ChannelId::FIRST);
    is_undisturbed(start.unwrap(), entries, head, &[InvalidationTarget::Entry(NAME)])
}

#[test]
fn only_entries_about_other_keys_may_follow_the_miss() {
    for (later, expected) in [
        (vec![], true),
        (vec![invalidation(OTHER)], true),
        (vec![invalidation(NAME), invalidation(OTHER)], false),
        (vec![OpenedPayload::Nothing], false),
        (vec![OpenedPayload::NewEpoch], false),
    ] {
        let entries = log(later);
        assert_eq!(
            accepts(&entries, &entries.last().unwrap().head),
            expected,
            "{entries:?}"
        );
    }
}

#[test]
fn every_entry_from_the_miss_to_the_head_must_be_seen() {
    let entries = log([invalidation(OTHER), invalidation(OTHER)]);
    for missing in 0..entries.len() {
        let mut incomplete = entries.clone();
        incomplete.remove(missing);
        assert!(!accepts(&incomplete, &entries[2].head), "{missing}");
    }
}

#[test]
fn another_log_with_the_same_stream_id_proves_nothing() {
    let mut entries = log([]);
    entries[0].head.position.nonce = Nonce([99; 16]);
    assert!(!accepts(&entries, &entries[0].head));
}

#[test]
fn a_ticket_is_short_and_belongs_to_one_key() {
    let hours_ago = |hours| Some((EPOCH, position(NOON - hours * 3_600_000)));
    let ticket = ticket(&Vec::from_iter((0..CHANNELS as u64).map(hours_ago)));
    let bytes = ticket.to_bytes();
    assert!(bytes.len() < 700, "{}", bytes.len());
    assert_eq!(Ticket::from_bytes(&bytes, &OTHER), None);
    assert_eq!(Ticket::from_bytes(&bytes, &NAME), Some(ticket));
}

#[test]
fn a_ticket_proves_only_what_its_issuer_knew() {
    let without_logs = ticket(&[Some((EPOCH, position(NOON))), None]);
    assert_eq!(without_logs.start(ChannelId::FIRST), None);
    assert_eq!(without_logs.version_at(ORIGIN), Some(Version::default()));
    assert_eq!(without_logs.version_at(Origin([4; 16])), None);
    assert_eq!(Ticket::void(&NAME).version_at(ORIGIN), None);
}
