//! Bytes from untrusted sources: every decoder reads what its encoder wrote, and rejects everything else without a
//! panic.
mod hot;
mod keys;
mod revocations;

use authmesh_proto::crypto::{Context, ENVELOPE_OVERHEAD, KeyRing, Kind, OpenError, ScopeKind, Sealer};
use authmesh_proto::ident::{
    ChannelId, Digest, EntryName, Epoch, Nonce, Origin, Position, ScopeId, StatementId, StreamId,
};
use authmesh_proto::log::{Head, LogEntry, MAX_PAYLOAD, Payload};
use authmesh_proto::member::MemberRecord;
use authmesh_proto::record::{Content, Holder, MAX_HOLDERS, Record, Stored, TagPosition};
use authmesh_proto::statement::{
    MAX_NOTE_BYTES, Note, Revocation, RevocationKey, Statement, StatementBody, StatementError,
};
use authmesh_proto::wire::{self, DECODE_LIMIT, WireError};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use revocations::any_revocation;

fn any_channel() -> impl Strategy<Value = ChannelId> {
    (0_u8..64).prop_map(|n| ChannelId::new(n).unwrap())
}

fn any_position() -> impl Strategy<Value = Position> {
    (any::<u64>(), any::<u64>(), any::<[u8; 16]>()).prop_map(|(millis, sequence, nonce)| Position {
        id: StreamId { millis, sequence },
        nonce: Nonce(nonce),
    })
}

fn any_statement() -> impl Strategy<Value = Statement> {
    let body = prop_oneof![
        any::<[u8; 32]>().prop_map(|name| StatementBody::KeyInvalidation(EntryName(name))),
        any_revocation().prop_map(StatementBody::Revocation),
    ];
    (any::<[u8; 16]>(), 1..=u64::MAX, body).prop_map(|(origin, counter, body)| Statement {
        id: StatementId {
            origin: Origin(origin),
            channel: body.slot().channel,
            counter,
        },
        body,
    })
}

fn any_entry() -> impl Strategy<Value = LogEntry> {
    let payload = prop_oneof![
        vec(any::<u8>(), 1..300).prop_map(Payload::Statement),
        vec(any::<u8>(), 0..300).prop_map(Payload::Bare),
        Just(Payload::Mint),
    ];
    let names = (any::<[u8; 16]>(), any::<u64>(), any::<[u8; 16]>());
    (
        any_channel(),
        names,
        any_position(),
        option::of(any_position()),
        payload,
    )
        .prop_map(
            |(channel, (epoch, generation, root), position, previous, payload)| LogEntry {
                channel,
                head: Head {
                    incarnation: Epoch(epoch),
                    generation,
                    position,
                    previous,
                    root: Digest(root),
                },
                payload,
            },
        )
}

fn any_stored() -> impl Strategy<Value = Stored> {
    let content = prop_oneof![
        any::<[u8; 16]>().prop_map(|nonce| Content::Lock(Nonce(nonce))),
        (any::<u64>(), vec(any::<u8>(), 0..300)).prop_map(|(expires, sealed)| Content::Record { expires, sealed }),
        vec((any::<[u8; 16]>(), any::<u64>()), 1..=MAX_HOLDERS).prop_map(|holders| {
            let holder = |(nonce, until)| Holder {
                nonce: Nonce(nonce),
                until,
            };
            Content::Hold(holders.into_iter().map(holder).collect())
        }),
    ];
    (any::<[u8; 16]>(), any::<u64>(), content).prop_map(|(epoch, generation, content)| Stored {
        epoch: Epoch(epoch),
        generation,
        content,
    })
}

fn any_record() -> impl Strategy<Value = Record> {
    let applied = option::of((any::<[u8; 16]>(), any_position()));
    let tag = (any::<[u8; 16]>(), applied).prop_map(|(tag, applied)| TagPosition {
        tag: ScopeId(tag),
        applied: applied.map(|(epoch, position)| (Epoch(epoch), position)),
    });
    (any::<u64>(), vec(tag, 0..8), vec(any::<u8>(), 0..600)).prop_map(|(filled_at, tags, value)| Record {
        filled_at,
        tags,
        value,
    })
}

fn any_member() -> impl Strategy<Value = MemberRecord> {
    let lists = (
        vec(any::<u8>(), 0..4),
        vec(any::<u16>(), 0..6),
        vec(any::<[u8; 8]>(), 0..4),
    );
    ("\\PC{0,20}", "\\PC{0,20}", "\\PC{0,20}", lists, any::<u64>()).prop_map(
        |(name, address, version, (wire_versions, statement_kinds, view), sequence)| MemberRecord {
            gossip: address.clone(),
            view,
            name,
            address,
            version,
            wire_versions,
            statement_kinds,
            sequence,
        },
    )
}

fn sealer() -> Sealer {
    Sealer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), "hostile")
}

/// A change that an attacker may make.
#[derive(Clone, Debug)]
enum Change {
    Set(usize, u8),
    Cut(usize),
    Insert(usize, Vec<u8>),
    Remove(usize, usize),
    /// A length that claims far more than there is, in each width of the encoding.
    HugeLength(usize, u8),
}

fn any_change() -> impl Strategy<Value = Change> {
    let at = || any::<usize>();
    prop_oneof![
        (at(), any::<u8>()).prop_map(|(at, byte)| Change::Set(at, byte)),
        at().prop_map(Change::Cut),
        (at(), vec(any::<u8>(), 1..9)).prop_map(|(at, bytes)| Change::Insert(at, bytes)),
        (at(), 1_usize..40).prop_map(|(at, length)| Change::Remove(at, length)),
        (at(), 251_u8..=255).prop_map(|(at, width)| Change::HugeLength(at, width)),
    ]
}

fn changed(bytes: &[u8], changes: &[Change]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for change in changes {
        let inside = |at: usize| at % (bytes.len() + 1);
        match change {
            Change::Set(at, byte) => {
                let at = inside(*at);
                if let Some(place) = bytes.get_mut(at) {
                    *place = *byte;
                }
            }
            Change::Cut(at) => bytes.truncate(inside(*at)),
            Change::Insert(at, new) => {
                let at = inside(*at);
                bytes.splice(at..at, new.iter().copied());
            }
            Change::Remove(at, length) => {
                let at = inside(*at);
                bytes.drain(at..(at + length).min(bytes.len()));
            }
            Change::HugeLength(at, width) => {
                let at = inside(*at);
                let end = (at + 1).min(bytes.len());
                bytes.splice(at..end, [&[*width][..], &[0xff; 8]].concat());
            }
        }
    }
    bytes
}

/// Gives the same bytes to every decoder. If one accepts them, the value must encode and decode again without a change.
fn feed(bytes: &[u8]) -> Result<(), TestCaseError> {
    macro_rules! stable {
        ($decode:expr, $encode:expr) => {
            if let Ok(value) = $decode(bytes) {
                prop_assert_eq!($decode(&$encode(&value)), Ok(value));
            }
        };
    }
    stable!(Statement::decode, Statement::encode);
    stable!(LogEntry::decode, LogEntry::encode);
    stable!(Stored::decode, Stored::encode);
    stable!(|bytes| Revocation::unpack(1, bytes), Revocation::pack);
    stable!(|bytes| Revocation::unpack(2, bytes), Revocation::pack);
    stable!(wire::decode::<Record>, wire::encode);
    stable!(wire::decode::<MemberRecord>, wire::encode);
    stable!(wire::decode::<EntryName>, wire::encode);
    stable!(wire::decode::<TagPosition>, wire::encode);
    // The fixed layouts have only one form of each value, so no one can write a second notification of the same entry.
    if let Ok(entry) = LogEntry::decode(bytes) {
        prop_assert_eq!(entry.encode(), bytes);
    }
    if let Ok(stored) = Stored::decode(bytes) {
        prop_assert_eq!(stored.encode(), bytes);
    }
    let sealer = sealer();
    prop_assert!(sealer.open(Kind::Statement, &Context::new(), bytes).is_err());
    let opened = Record::open(&sealer, &EntryName([0; 32]), (Epoch([0; 16]), 0), 0, bytes);
    prop_assert!(opened.is_err());
    Ok(())
}

proptest! {
    #[test]
    fn statements_round_trip(statement in any_statement()) {
        prop_assert_eq!(Statement::decode(&statement.encode()), Ok(statement));
    }

    #[test]
    fn log_entries_round_trip(entry in any_entry()) {
        prop_assert_eq!(LogEntry::decode(&entry.encode()), Ok(entry));
    }

    #[test]
    fn stored_values_round_trip(stored in any_stored()) {
        prop_assert_eq!(Stored::decode(&stored.encode()), Ok(stored));
    }

    #[test]
    fn records_round_trip_sealed_and_plain(record in any_record(), name in any::<[u8; 32]>(), nonce in any::<[u8; 24]>()) {
        prop_assert_eq!(wire::decode::<Record>(&wire::encode(&record)), Ok(record.clone()));
        let name = EntryName(name);
        let place = (Epoch([3; 16]), 4);
        let stored = record.seal(&sealer(), &name, place, 5, nonce);
        let Content::Record { expires, sealed } = stored.content else { panic!("a record was sealed") };
        prop_assert_eq!(Record::open(&sealer(), &name, place, expires, &sealed), Ok(record));
    }

    #[test]
    fn members_round_trip(member in any_member()) {
        prop_assert_eq!(wire::decode::<MemberRecord>(&wire::encode(&member)), Ok(member));
    }

    #[test]
    fn decoders_survive_any_bytes(bytes in vec(any::<u8>(), 0..1_500)) {
        feed(&bytes)?;
    }

    #[test]
    fn decoders_survive_bytes_with_a_valid_beginning(bytes in vec(any::<u8>(), 0..400), kind in 0_u8..4) {
        // With a valid version and kind, which random bytes rarely have.
        feed(&[&[1, kind % 64, kind][..], &bytes].concat())?;
        feed(&[&[1, kind][..], &bytes].concat())?;
    }

    #[test]
    fn decoders_survive_changed_values(
        which in 0_usize..6,
        statement in any_statement(),
        entry in any_entry(),
        stored in any_stored(),
        record in any_record(),
        member in any_member(),
        revocation in any_revocation(),
        changes in vec(any_change(), 1..4),
    ) {
        let valid = match which {
            0 => statement.encode(),
            1 => entry.encode(),
            2 => stored.encode(),
            3 => wire::encode(&record),
            4 => wire::encode(&member),
            _ => revocation.pack(),
        };
        feed(&changed(&valid, &changes))?;
    }

    #[test]
    fn a_changed_envelope_never_opens(record in any_record(), changes in vec(any_change(), 1..4)) {
        let name = EntryName([9; 32]);
        let place = (Epoch([3; 16]), 4);
        let stored = record.seal(&sealer(), &name, place, 5, [6; 24]);
        let Content::Record { sealed, .. } = stored.content else { panic!("a record was sealed") };
        let altered = changed(&sealed, &changes);
        prop_assume!(altered != sealed);
        prop_assert!(Record::open(&sealer(), &name, place, 5, &altered).is_err());
    }
}

/// A list whose length claims `items` items, with nothing after it.
fn huge_list(items: u64) -> Vec<u8> {
    wire::encode(&items)
}

#[test]
fn a_claimed_length_takes_no_memory() {
    // If a decoder reserved that much memory, the process would end.
    for items in [1, 1 << 16, 1 << 20, (1 << 20) + 1, 1 << 32, 1 << 40, 1 << 62, u64::MAX] {
        let length = huge_list(items);
        let record = [&[0][..], &length].concat();
        let value = [&[0, 0][..], &length].concat();
        let frame = [&[0; 16][..], &[0, 1, 2], &length].concat();
        assert_eq!(
            wire::decode::<Record>(&record),
            Err(WireError::Malformed),
            "{items} tags"
        );
        assert_eq!(
            wire::decode::<Record>(&value),
            Err(WireError::Malformed),
            "{items} bytes"
        );
        assert_eq!(
            wire::decode::<MemberRecord>(&length),
            Err(WireError::Malformed),
            "{items} characters"
        );
        let error = StatementError::Wire(WireError::Malformed);
        assert_eq!(Statement::decode(&frame), Err(error), "a body of {items} bytes");
    }
}

#[test]
fn a_list_that_is_too_large_in_memory_is_rejected() {
    // A tag without a position takes 17 bytes on the wire, and several times as much in memory.
    let record = |tags: usize| Record {
        filled_at: 0,
        tags: vec![
            TagPosition {
                tag: ScopeId([0; 16]),
                applied: None,
            };
            tags
        ],
        value: Vec::new(),
    };
    let fits = DECODE_LIMIT / size_of::<TagPosition>() - 1;
    let decode = |tags: usize| wire::decode::<Record>(&wire::encode(&record(tags)));
    assert_eq!(decode(fits), Ok(record(fits)));
    let too_many = fits + 2;
    let bytes = wire::encode(&record(fits + 2)).len();
    assert!(bytes < DECODE_LIMIT, "short enough on the wire: {bytes}");
    assert_eq!(decode(too_many), Err(WireError::Malformed));
}

#[test]
fn bytes_over_the_limit_are_not_decoded() {
    assert_eq!(
        wire::decode::<Record>(&vec![0; DECODE_LIMIT + 1]),
        Err(WireError::TooLong)
    );
    let mut entry = any_golden_entry().encode();
    let at = entry.len() - 4 - 1;
    entry[at..at + 4].copy_from_slice(&(MAX_PAYLOAD as u32 + 1).to_be_bytes());
    assert_eq!(LogEntry::decode(&entry), Err(WireError::TooLong));
    entry[at..at + 4].copy_from_slice(&u32::MAX.to_be_bytes());
    assert_eq!(LogEntry::decode(&entry), Err(WireError::TooLong));
}

/// An entry with a payload of one byte.
fn any_golden_entry() -> LogEntry {
    LogEntry {
        channel: ChannelId::new(1).unwrap(),
        head: Head {
            incarnation: Epoch([1; 16]),
            generation: 0,
            position: Position {
                id: StreamId::default(),
                nonce: Nonce([2; 16]),
            },
            previous: None,
            root: Digest::EMPTY,
        },
        payload: Payload::Statement(vec![7]),
    }
}

#[test]
fn a_statement_is_valid_only_in_its_own_channel() {
    let malformed = Err(StatementError::Wire(WireError::Malformed));
    let drop = |channel: u8, counter| Statement {
        id: StatementId {
            origin: Origin([1; 16]),
            channel: ChannelId::new(channel).unwrap(),
            counter,
        },
        body: StatementBody::KeyInvalidation(EntryName([4; 32])),
    };
    assert!(Statement::decode(&drop(1, 1).encode()).is_ok());
    assert_eq!(
        Statement::decode(&drop(2, 1).encode()),
        malformed,
        "the entry belongs to channel 1"
    );
    assert_eq!(
        Statement::decode(&drop(1, 0).encode()),
        malformed,
        "the counters of drops begin at 1"
    );

    let revocation = |note: usize, expires| Statement {
        id: drop(1, 1).id,
        body: StatementBody::Revocation(Revocation {
            key: RevocationKey::from(ScopeId([4; 16])),
            kind: ScopeKind::Subject,
            not_before: 1,
            expires,
            note: Note {
                at: 0,
                by: "b".repeat(note),
                why: String::new(),
            },
            extension: None,
        }),
    };
    assert!(Statement::decode(&revocation(MAX_NOTE_BYTES, 3600).encode()).is_ok());
    assert_eq!(
        Statement::decode(&revocation(MAX_NOTE_BYTES + 1, 3600).encode()),
        malformed
    );
    assert_eq!(
        Statement::decode(&revocation(0, 3601).encode()),
        malformed,
        "not a full hour"
    );

    let mut restated = revocation(0, 3600);
    restated.id = StatementId::restatement(restated.id.origin, restated.id.channel);
    assert_eq!(
        Statement::decode(&restated.encode()),
        Ok(restated),
        "a restated revocation is not counted"
    );

    let mut unknown = drop(1, 1).encode();
    // The kind follows origin, channel and counter.
    unknown[18] = 9;
    assert_eq!(
        Statement::decode(&unknown),
        Err(StatementError::UnknownKind(9)),
        "an unknown kind is not garbage"
    );
}

#[test]
fn another_version_is_not_reported_as_garbage() {
    let mut entry = any_golden_entry().encode();
    entry[0] = 2;
    assert_eq!(LogEntry::decode(&entry), Err(WireError::Version(2)));
    assert_eq!(Stored::decode(&[2, 1, 0]), Err(WireError::Version(2)));
    let mut envelope = sealer().seal(Kind::Revocation, &Context::new(), [0; 24], b"");
    assert_eq!(envelope.len(), ENVELOPE_OVERHEAD);
    assert_eq!(
        sealer().open(Kind::Revocation, &Context::new(), &envelope),
        Ok(Vec::new())
    );
    for (version, refused) in [(2, OpenError::Forged), (3, OpenError::Version(3))] {
        envelope[0] = version;
        assert_eq!(
            sealer().open(Kind::Revocation, &Context::new(), &envelope),
            Err(refused)
        );
    }
    let mut envelope = sealer().seal(Kind::Record, &Context::new(), [0; 24], b"");
    envelope[0] = 2;
    let refused = sealer().open(Kind::Record, &Context::new(), &envelope);
    assert_eq!(
        refused,
        Err(OpenError::Version(2)),
        "only revocations have a second version"
    );
}

proptest! {
    #[test]
    fn gossip_decoders_survive_any_bytes(bytes in vec(any::<u8>(), 0..400), version in 1_u8..3, kind in 0_u8..6) {
        use authmesh_proto::gossip::message::{Item, Request, Response};
        let _ = (Request::decode(&bytes), Response::decode(&bytes), Item::decode(&bytes));
        // With a valid version and kind, so that more than the first byte is read.
        let mut bytes = bytes;
        bytes.splice(0..0, [version, kind]);
        if let Ok(request) = Request::decode(&bytes) {
            prop_assert_eq!(Request::decode(&request.encode()), Ok(request));
        }
        if let Ok(response) = Response::decode(&bytes) {
            prop_assert_eq!(Response::decode(&response.encode()), Ok(response));
        }
    }
}
