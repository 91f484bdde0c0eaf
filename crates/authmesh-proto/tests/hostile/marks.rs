//! Marks of both versions, wherever they are written.

use std::sync::Arc;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::gossip::message::{Request, Response};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::snapshot::Part;
use authmesh_proto::statement::{ClaimPlace, Condition, Extension, Mark, MarkKey, Note};
use authmesh_proto::wire::{self, WireError};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::sealer;

const KINDS: [ScopeKind; 8] = [
    ScopeKind::Token,
    ScopeKind::JwtId,
    ScopeKind::Session,
    ScopeKind::Subject,
    ScopeKind::Client,
    ScopeKind::SigningKey,
    ScopeKind::Issuer,
    ScopeKind::Tag,
];

/// A mark that version 1 can express.
fn plain() -> impl Strategy<Value = Mark> {
    let key = (any::<[u8; 16]>(), option::of(any::<[u8; 16]>()));
    let text = || "\\PC{0,60}";
    (
        key,
        0..KINDS.len(),
        any::<u64>(),
        0..u64::MAX / 3600,
        any::<u64>(),
        text(),
        text(),
    )
        .prop_map(|((scope, except), kind, not_before, hour, at, by, why)| Mark {
            key: MarkKey {
                scope: ScopeId(scope),
                condition: except.map_or(Condition::None, |except| Condition::Except(ScopeId(except))),
            },
            kind: KINDS[kind],
            not_before,
            expires: hour * 3600,
            note: Note { at, by, why },
            extension: None,
        })
}

/// A mark that only version 2 can express: about a claim, with a second condition, or both.
fn extended() -> impl Strategy<Value = Mark> {
    let kinds = [ScopeKind::Subject, ScopeKind::Client, ScopeKind::Claim];
    let parts = (any::<[u8; 16]>(), 0..3_usize, option::of(0..3_usize), any::<[u8; 16]>());
    (plain(), parts, ["/\\PC{0,40}", "/[a-z~0-9/]{0,90}"]).prop_map(
        move |(mark, (second, kind, condition, issuer), places)| {
            let (kind, condition) = (kinds[kind], condition.map(|at| kinds[at]));
            let kind = if condition.is_none() { ScopeKind::Claim } else { kind };
            let claims = [Some(kind), condition].into_iter().flatten();
            let claims = claims.filter(|kind| *kind == ScopeKind::Claim).zip(places);
            let claims = claims.map(|(_, pointer)| ClaimPlace {
                issuer: ScopeId(issuer),
                pointer,
            });
            Mark {
                key: MarkKey {
                    scope: mark.key.scope,
                    condition: condition.map_or(mark.key.condition, |_| Condition::Only(ScopeId(second))),
                },
                kind,
                extension: Some(Arc::new(Extension {
                    claims: claims.collect(),
                    condition,
                })),
                ..mark
            }
        },
    )
}

/// Any mark.
pub fn any_mark() -> impl Strategy<Value = Mark> {
    prop_oneof![plain(), extended()]
}

proptest! {
    #[test]
    fn marks_are_packed_in_the_lowest_version_that_can_express_them(old in plain(), new in extended()) {
        prop_assert_eq!((old.version(), new.version()), (1, 2));
        for mark in [old, new] {
            let bytes = mark.pack();
            prop_assert_eq!(Mark::unpack(mark.version(), &bytes), Ok(mark.clone()));
            prop_assert!(Mark::unpack(3 - mark.version(), &bytes).is_err());
            prop_assert_eq!(Mark::unpack(3, &bytes), Err(WireError::Version(3)));
        }
    }

    #[test]
    fn snapshots_and_gossip_carry_marks_of_both_versions(marks in vec(any_mark(), 0..5), next in option::of(any_mark())) {
        let newest = marks.iter().map(Mark::version).max().unwrap_or(1);
        let part = Part { last: true, marks: marks.clone() };
        let sealed = part.seal(&sealer(), &[7; 16], 3, [9; 24]);
        prop_assert_eq!(sealed[4], newest, "an older node must refuse it");
        prop_assert_eq!(Part::open(&sealer(), &[7; 16], 3, &sealed[4..]), Ok(part));

        let after = next.map(|mark| mark.key);
        let behind = match after {
            Some(MarkKey { condition: Condition::Only(_), .. }) => 2,
            _ => 1,
        };
        let answer = Response::Buckets { marks, next: Some((1, after)) };
        let bytes = answer.encode();
        prop_assert_eq!(bytes[0], newest.max(behind));
        prop_assert_eq!(Response::decode(&bytes), Ok(answer));
        let request = Request::Buckets { buckets: Vec::new(), after };
        let bytes = request.encode();
        prop_assert_eq!(bytes[0], behind);
        prop_assert_eq!(Request::decode(&bytes), Ok(request));
    }

    #[test]
    fn version_1_expresses_nothing_of_version_2(mark in extended()) {
        // The fields that both versions have.
        prop_assert!(wire::decode::<Mark>(&wire::encode(&mark)).is_err());
    }
}
