mod matching;

use alloc::string::ToString;
use alloc::vec::Vec;

use proptest::prelude::*;

use super::*;
use crate::crypto::KeyRing;
use crate::ident::{Nonce, StreamId};
use crate::time::Moment;

fn namer() -> Namer {
    Namer::new(&KeyRing::new([1; 32], [[2; 32]]).unwrap(), "test")
}

const NOW: Now = Now {
    boot: Moment::from_nanos(1_000_000_000),
    wall: 1_000_000,
};

/// The clocks after each has advanced from `NOW` by so many seconds.
fn after(boot: u64, wall: u64) -> Now {
    Now {
        boot: NOW.boot.plus(Duration::from_secs(boot)),
        wall: NOW.wall + wall,
    }
}

fn subject(namer: &Namer, not_before: Unix, except: Option<ScopeId>) -> Revocation {
    Revocation {
        key: RevocationKey {
            scope: namer.scope(ScopeKind::Subject, "iss", b"alice"),
            condition: except.map_or(Condition::None, Condition::Except),
        },
        kind: ScopeKind::Subject,
        not_before,
        expires: 1_008_000,
        note: Note {
            at: NOW.wall,
            by: "jo".to_string(),
            why: "test".to_string(),
        },
        extension: None,
    }
}

fn token(namer: &Namer, iat: Option<Unix>, session: &str) -> TokenScopes {
    let values = [
        (ScopeKind::Subject, b"alice".as_slice()),
        (ScopeKind::Session, session.as_bytes()),
    ];
    TokenScopes::new(namer, "iss", iat, values)
}

#[test]
fn the_earliest_expiry_moves_on_only_when_a_revocation_is_removed() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    revocations.apply(NOW, subject(&namer, 100, None), None, &namer);
    assert_eq!(revocations.earliest_expiry(), 1_008_000);
    for (uptime, expected) in [(0, 1_008_000), (20_000, Unix::MAX)] {
        revocations.remove_expired(after(uptime, 20_000), &namer);
        assert_eq!(revocations.earliest_expiry(), expected);
    }
}

#[test]
fn a_token_issued_in_the_same_second_is_revoked() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    assert!(revocations.apply(NOW, subject(&namer, 100, None), None, &namer));
    assert!(revocations.check(&token(&namer, Some(99), "s")).is_some());
    assert!(revocations.check(&token(&namer, Some(100), "s")).is_some());
    assert!(revocations.check(&token(&namer, Some(101), "s")).is_none());
    assert!(
        revocations.check(&token(&namer, None, "s")).is_some(),
        "a token without iat cannot prove that it is newer"
    );
}

#[test]
fn a_revocation_from_a_clock_that_is_ahead_is_dated_by_its_first_arrival() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    let not_before = NOW.wall + 10 * 86_400;
    let ahead = Revocation {
        expires: lifetimes::expires(not_before, 24),
        ..subject(&namer, not_before, None)
    };
    for secs in [0, 1000] {
        revocations.apply(after(secs, secs), ahead.clone(), None, &namer);
        assert_eq!(revocations.revoked_for_less(168), NOW.wall + MAX_CLOCK_AHEAD);
    }
    // A later revocation counts, although the table already covers it.
    let later = subject(&namer, NOW.wall + 2000, None);
    assert!(!revocations.apply(after(2000, 2000), later, None, &namer));
    assert_eq!(revocations.revoked_for_less(168), NOW.wall + 2000);
}

#[test]
fn an_exception_spares_a_session_only_from_its_own_revocation() {
    // One revocation covers all but session s1 up to 100, and the other covers all up to 90.
    let namer = namer();
    let s1 = namer.scope(ScopeKind::Session, "iss", b"s1");
    let mut revocations = RevocationTable::new(10);
    revocations.apply(NOW, subject(&namer, 100, Some(s1)), None, &namer);
    revocations.apply(NOW, subject(&namer, 90, None), None, &namer);
    assert!(
        revocations.check(&token(&namer, Some(80), "s1")).is_some(),
        "the revocation without exception voids it"
    );
    assert!(revocations.check(&token(&namer, Some(95), "s1")).is_none(), "spared");
    assert!(
        revocations.check(&token(&namer, Some(95), "s2")).is_some(),
        "not spared"
    );
}

/// Otherwise one issuer could log out the users of another.
#[test]
fn a_revoked_subject_is_not_revoked_at_other_issuers() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    revocations.apply(NOW, subject(&namer, 100, None), None, &namer);
    let other = TokenScopes::new(&namer, "other", Some(1), [(ScopeKind::Subject, b"alice".as_slice())]);
    assert!(revocations.check(&other).is_none());
}

/// A clock that jumps ahead must not remove revocations that are still needed.
#[test]
fn a_revocation_is_removed_only_when_both_clocks_agree() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    revocations.apply(NOW, subject(&namer, 100, None), None, &namer);
    let kept = 8_000 + GRACE.as_secs();
    let jumped = after(0, 1_000_000);
    assert_eq!(revocations.remove_expired(jumped, &namer), 0, "only the wall clock ran");
    let slow = after(kept, 0);
    assert_eq!(revocations.remove_expired(slow, &namer), 0, "only the boot clock ran");
    let both = after(kept, 8_000 + 3_600);
    assert_eq!(revocations.remove_expired(both, &namer), 1);
    assert!(ChannelId::all().all(|c| revocations.root(c) == Digest::EMPTY));
}

#[test]
fn an_expired_revocation_is_not_missing_anywhere() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    let revocation = subject(&namer, 100, None);
    revocations.apply(NOW, revocation.clone(), None, &namer);
    assert!(revocations.covers(&revocation));
    assert!(!revocations.covers(&subject(&namer, 101, None)));
    let channel = revocation.key.scope.slot().channel;
    let lacking = |boot, wall| {
        let now = after(boot, wall);
        revocations.missing_from(channel, &[], Buckets::NONE, now, 0).len()
    };
    assert_eq!(lacking(0, 0), 1);
    assert_eq!(
        (lacking(9_000, 0), lacking(0, 9_000)),
        (1, 1),
        "one clock alone is not enough"
    );
    assert_eq!(lacking(9_000, 9_000), 0);
}

#[test]
fn a_wall_clock_that_is_ahead_does_not_shorten_a_revocations_life() {
    let namer = namer();
    let mut revocations = RevocationTable::new(10);
    let ahead = after(0, 1_000_000);
    revocations.apply(ahead, subject(&namer, 100, None), None, &namer);
    let soon = after(GRACE.as_secs() + 1, 1_000_000 + 3_601);
    assert_eq!(
        revocations.remove_expired(soon, &namer),
        0,
        "the origin gave it 8,000 s"
    );
}

#[test]
fn the_cap_binds_the_origin_and_not_other_nodes() {
    let namer = namer();
    let mut revocations = RevocationTable::new(1);
    let first = subject(&namer, 100, None);
    let second = subject(&namer, 100, Some(ScopeId([3; 16])));
    assert_eq!(revocations.admit_all([&first]), Ok(()));
    revocations.apply(NOW, first.clone(), None, &namer);
    assert_eq!(revocations.admit_all([&second]), Err(Full { cap: 1 }));
    assert_eq!(
        revocations.admit_all([&first]),
        Ok(()),
        "a revocation that merges needs no space"
    );
    revocations.apply(NOW, second, None, &namer);
    assert_eq!(revocations.len(), 2);
}

/// A record may be in another channel than its tags, so each tag has a position of its own.
#[test]
fn only_records_newer_than_the_tags_last_invalidation_are_valid() {
    let namer = namer();
    let tag = namer.scope(ScopeKind::Tag, "", b"t");
    let at = |millis, epoch| {
        Some((
            Epoch([epoch; 16]),
            Position {
                id: StreamId { millis, sequence: 0 },
                nonce: Nonce([0; 16]),
            },
        ))
    };
    let revocation = Revocation {
        key: tag.into(),
        kind: ScopeKind::Tag,
        not_before: 0,
        expires: 1_008_000,
        note: Note::default(),
        extension: None,
    };
    let mut revocations = RevocationTable::new(10);
    assert!(revocations.tag_allows(tag, at(1, 1)));
    assert!(
        !revocations.tag_allows(tag, None),
        "a filler without a position proves nothing"
    );
    revocations.apply(NOW, revocation.clone(), at(5, 1), &namer);
    assert!(!revocations.tag_allows(tag, at(4, 1)));
    assert!(revocations.tag_allows(tag, at(5, 1)));
    assert!(
        !revocations.tag_allows(tag, at(9, 2)),
        "a position of another epoch proves nothing"
    );
    revocations.apply(NOW, revocation.clone(), at(3, 1), &namer);
    assert!(
        !revocations.tag_allows(tag, at(4, 1)),
        "a log that lost writes withdraws no statement"
    );
    assert!(
        revocations.apply(NOW, revocation, None, &namer),
        "a repeated statement about a tag counts as a change"
    );
    assert!(
        !revocations.tag_allows(tag, at(9, 1)),
        "a statement without a position voids all records"
    );
}

fn any_revocation() -> impl Strategy<Value = Revocation> {
    (0u8..4, prop::option::of(0u8..3), 0u64..5, 1u64..4, 0u8..3).prop_map(|(scope, except, not_before, hours, who)| {
        Revocation {
            key: RevocationKey {
                scope: ScopeId([scope; 16]),
                condition: except.map_or(Condition::None, |e| Condition::Except(ScopeId([e | 0x80; 16]))),
            },
            kind: ScopeKind::Subject,
            not_before,
            expires: 1_000_800 + hours * 3600,
            note: Note {
                at: 0,
                by: who.to_string(),
                why: "".to_string(),
            },
            extension: None,
        }
    })
}

fn table(revocations: &[Revocation]) -> (Vec<Revocation>, Vec<Digest>) {
    let namer = namer();
    let mut held = RevocationTable::new(1000);
    for revocation in revocations {
        held.apply(NOW, revocation.clone(), None, &namer);
    }
    (
        ChannelId::all()
            .flat_map(|c| held.of_channel(c).collect::<Vec<_>>())
            .collect(),
        ChannelId::all().map(|c| held.root(c)).collect(),
    )
}

proptest! {
    #[test]
    fn revocations_merge_in_any_order_and_any_number(
        revocations in prop::collection::vec(any_revocation(), 0..12),
        order in any::<u64>(),
    ) {
        let mut shuffled = revocations.clone();
        shuffled.extend(revocations.iter().cloned());
        let mut seed = order;
        for at in (1..shuffled.len()).rev() {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            shuffled.swap(at, (seed >> 33) as usize % (at + 1));
        }
        prop_assert_eq!(table(&revocations), table(&shuffled));
    }

    #[test]
    fn exchanging_missing_revocations_makes_two_tables_equal(
        ours in prop::collection::vec(any_revocation(), 0..8),
        theirs in prop::collection::vec(any_revocation(), 0..8),
    ) {
        let namer = namer();
        let mut a = RevocationTable::new(1000);
        let mut b = RevocationTable::new(1000);
        ours.iter().for_each(|m| { a.apply(NOW, m.clone(), None, &namer); });
        theirs.iter().for_each(|m| { b.apply(NOW, m.clone(), None, &namer); });
        for channel in ChannelId::all() {
            let of_b: Vec<_> = b.of_channel(channel).collect();
            for revocation in a.missing_from(channel, &of_b, Buckets::NONE, NOW, 0) {
                b.apply(NOW, revocation, None, &namer);
            }
            for revocation in of_b {
                a.apply(NOW, revocation, None, &namer);
            }
            prop_assert_eq!(a.root(channel), b.root(channel));
        }
    }
}

/// Keys in few stripes, so that equal and similar scopes meet.
fn crowded_key() -> impl Strategy<Value = RevocationKey> {
    (0u8..2, any::<u8>(), prop::option::of(0u8..3)).prop_map(|(stripe, inside, except)| {
        let mut scope = [0; 16];
        scope[0] = inside >> 6;
        scope[1] = stripe << 2;
        scope[2] = inside;
        scope[15] = inside & 1;
        RevocationKey {
            scope: ScopeId(scope),
            condition: except.map_or(Condition::None, |except| Condition::Except(ScopeId([except; 16]))),
        }
    })
}

proptest! {
    #[test]
    fn the_table_behaves_like_a_plain_map(
        changes in prop::collection::vec((crowded_key(), 0u64..9, 0u64..4, 0u8..3), 1..200),
        gone in 0u64..4,
    ) {
        let mut table = RevocationStore::new();
        let mut plain = BTreeMap::new();
        for (key, not_before, hours, who) in changes {
            let value = RevocationValue {
                kind: ScopeKind::Session,
                not_before,
                expires: hours * 3600,
                keep_until: Moment::ORIGIN.plus(Duration::from_secs(not_before)),
                note: Note { at: hours, by: who.to_string(), why: "w".to_string() },
                extension: None,
            };
            match table.seek(&key) {
                Ok(place) => {
                    prop_assert_eq!(&table.value(place), &plain[&key]);
                    table.replace(place, &value);
                }
                Err(place) => table.insert(place, &key, &value),
            }
            plain.insert(key, value);
        }
        for pass in 0..2 {
            prop_assert_eq!(table.len(), plain.len());
            let held: BTreeMap<_, _> = ChannelId::all()
                .flat_map(|channel| table.in_channel(channel).map(|(key, revocation)| (key, table.unpack_value(revocation))).collect::<Vec<_>>())
                .collect();
            prop_assert_eq!(&held, &plain);
            for key in plain.keys() {
                let in_scope: Vec<_> = table.in_scope(key.scope).map(|(_, condition)| condition).collect();
                let expected: Vec<_> = plain.keys().filter(|k| k.scope == key.scope).map(|k| k.condition).collect();
                prop_assert_eq!(in_scope, expected);
            }
            if pass == 0 {
                plain.retain(|_, value: &mut RevocationValue| value.expires != gone * 3600);
                ChannelId::all().for_each(|channel| table.remove_if(channel, |_, revocation| revocation.expires() == gone * 3600));
            }
        }
    }
}

/// Two hundred revocations of two kinds, over many channels.
fn many(namer: &Namer) -> RevocationTable {
    let mut revocations = RevocationTable::new(1000);
    for n in 0..200_u32 {
        let kind = if n % 2 == 0 {
            ScopeKind::Subject
        } else {
            ScopeKind::Session
        };
        let revocation = Revocation {
            key: RevocationKey {
                scope: namer.scope(kind, "iss", &n.to_be_bytes()),
                condition: match n % 3 {
                    0 => Condition::Except(ScopeId([7; 16])),
                    _ => Condition::None,
                },
            },
            kind,
            ..subject(namer, 100, None)
        };
        revocations.apply(NOW, revocation, None, namer);
    }
    revocations
}

#[test]
fn pages_of_any_size_give_every_revocation_once() {
    let namer = namer();
    let revocations = many(&namer);
    let all: Vec<Revocation> = ChannelId::all()
        .flat_map(|channel| revocations.of_channel(channel))
        .collect();
    assert_eq!(all.len(), 200);
    for (limit, look_at) in [(1, 1), (7, 100), (100, 3), (200, 200), (1000, 1000)] {
        let mut seen = Vec::new();
        let mut after = None;
        let mut pages = 0;
        loop {
            let page = revocations.page(after, limit, look_at, |_| true);
            assert!(page.revocations.len() <= limit.min(look_at));
            seen.extend(page.revocations);
            pages += 1;
            assert!(pages <= 201, "the pages do not end");
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        assert_eq!(seen, all, "{limit} {look_at}");
    }
    let sessions = revocations.page(None, 1000, 1000, |kind| kind == ScopeKind::Session);
    assert_eq!((sessions.revocations.len(), sessions.next), (100, None));
    // The revocation that a cursor names may be gone.
    let mut gone = all[10].key;
    gone.condition = Condition::Except(ScopeId([8; 16]));
    assert_eq!(
        revocations.page(Some(gone), 1000, 1000, |_| true).revocations,
        all[11..]
    );
    assert_eq!(
        revocations.page(Some(all[199].key), 10, 10, |_| true),
        Page::default(),
        "nothing follows the last revocation"
    );
}

#[test]
fn a_scope_has_revocations_with_and_without_an_exception() {
    let namer = namer();
    let mut revocations = many(&namer);
    let plain = subject(&namer, 90, None);
    let spared = subject(&namer, 100, Some(ScopeId([9; 16])));
    revocations.apply(NOW, plain.clone(), None, &namer);
    revocations.apply(NOW, spared.clone(), None, &namer);
    assert_eq!(
        revocations.of_scope(plain.key.scope).collect::<Vec<_>>(),
        [plain, spared]
    );
    assert_eq!(revocations.of_scope(ScopeId([3; 16])).count(), 0);
}

#[test]
fn the_reserve_for_clients_is_limited_too() {
    let template = subject(&namer(), 1, None);
    let client = |number: usize| Revocation {
        key: ScopeId((number as u128).to_be_bytes()).into(),
        kind: ScopeKind::Client,
        ..template.clone()
    };
    let clients: Vec<_> = (0..RESERVE + 4).map(client).collect();
    let table = RevocationTable::new(3);
    assert_eq!(table.admit_all(&clients[1..]), Ok(()));
    assert_eq!(table.admit_all(&clients), Err(Full { cap: 3 }));
}

#[test]
fn several_revocations_are_admitted_together_or_not_at_all() {
    let namer = namer();
    let key = |n: u8| RevocationKey::from(namer.scope(ScopeKind::Subject, "iss", &[n]));
    let revocation = |n: u8| Revocation {
        key: key(n),
        ..subject(&namer, 1, None)
    };
    let mut revocations = RevocationTable::new(3);
    revocations.apply(NOW, revocation(0), None, &namer);
    let admits = |revocations: &RevocationTable, numbers: &[u8]| {
        let batch: Vec<Revocation> = numbers.iter().map(|n| revocation(*n)).collect();
        revocations.admit_all(&batch)
    };
    assert_eq!(admits(&revocations, &[1, 2]), Ok(()));
    assert_eq!(
        admits(&revocations, &[1, 2, 1, 2, 0]),
        Ok(()),
        "each key needs its space once"
    );
    assert_eq!(admits(&revocations, &[1, 2, 3]), Err(Full { cap: 3 }));
    for n in 1..5 {
        revocations.apply(NOW, revocation(n), None, &namer);
    }
    assert_eq!(
        admits(&revocations, &[0, 1, 4]),
        Ok(()),
        "revocations that merge are admitted beyond the cap too"
    );
    assert_eq!(admits(&revocations, &[0, 9]), Err(Full { cap: 3 }));
}

#[test]
fn every_kind_has_its_own_name() {
    for kind in ScopeKind::ALL {
        assert_eq!(ScopeKind::from_word(kind.as_str()), Some(kind));
    }
    assert_eq!(ScopeKind::from_word("Subject"), None);
}
