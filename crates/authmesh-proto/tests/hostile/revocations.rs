//! Revocations of both versions, wherever they are written.

use std::sync::Arc;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::gossip::message::{Request, Response};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::snapshot::Part;
use authmesh_proto::statement::{ClaimLocation, Condition, Extension, Note, Revocation, RevocationKey};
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

/// A revocation that version 1 can express.
fn plain() -> impl Strategy<Value = Revocation> {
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
        .prop_map(|((scope, except), kind, not_before, hour, at, by, why)| Revocation {
            key: RevocationKey {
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

/// A revocation that only version 2 can express: about a claim, with a second condition, or both.
fn extended() -> impl Strategy<Value = Revocation> {
    let kinds = [ScopeKind::Subject, ScopeKind::Client, ScopeKind::Claim];
    let parts = (any::<[u8; 16]>(), 0..3_usize, option::of(0..3_usize), any::<[u8; 16]>());
    (plain(), parts, ["/\\PC{0,40}", "/[a-z~0-9/]{0,90}"]).prop_map(
        move |(revocation, (second, kind, condition, issuer), places)| {
            let kind = kinds[kind];
            let condition = condition.map(|at| kinds[at]);
            let kind = if condition.is_none() { ScopeKind::Claim } else { kind };
            let claims = [Some(kind), condition].into_iter().flatten();
            let claims = claims.filter(|kind| *kind == ScopeKind::Claim).zip(places);
            let claims = claims.map(|(_, pointer)| ClaimLocation {
                issuer: ScopeId(issuer),
                pointer,
            });
            Revocation {
                key: RevocationKey {
                    scope: revocation.key.scope,
                    condition: condition.map_or(revocation.key.condition, |_| Condition::Only(ScopeId(second))),
                },
                kind,
                extension: Some(Arc::new(Extension {
                    claims: claims.collect(),
                    condition,
                })),
                ..revocation
            }
        },
    )
}

/// Any revocation.
pub fn any_revocation() -> impl Strategy<Value = Revocation> {
    prop_oneof![plain(), extended()]
}

proptest! {
    #[test]
    fn revocations_are_packed_in_the_lowest_version_that_can_express_them(old in plain(), new in extended()) {
        prop_assert_eq!((old.version(), new.version()), (1, 2));
        for revocation in [old, new] {
            let bytes = revocation.pack();
            prop_assert_eq!(Revocation::unpack(revocation.version(), &bytes), Ok(revocation.clone()));
            prop_assert!(Revocation::unpack(3 - revocation.version(), &bytes).is_err());
            prop_assert_eq!(Revocation::unpack(3, &bytes), Err(WireError::Version(3)));
        }
    }

    #[test]
    fn snapshots_and_gossip_carry_revocations_of_both_versions(revocations in vec(any_revocation(), 0..5), next in option::of(any_revocation())) {
        let newest = revocations.iter().map(Revocation::version).max().unwrap_or(1);
        let part = Part { last: true, revocations: revocations.clone() };
        let sealed = part.seal(&sealer(), &[7; 16], 3, [9; 24]);
        prop_assert_eq!(sealed[4], newest, "an older node must refuse it");
        prop_assert_eq!(Part::open(&sealer(), &[7; 16], 3, &sealed[4..]), Ok(part));

        let after = next.map(|revocation| revocation.key);
        let behind = match after {
            Some(RevocationKey { condition: Condition::Only(_), .. }) => 2,
            _ => 1,
        };
        let response = Response::Buckets { revocations, next: Some((1, after)) };
        let bytes = response.encode();
        prop_assert_eq!(bytes[0], newest.max(behind));
        prop_assert_eq!(Response::decode(&bytes), Ok(response));
        let request = Request::Buckets { buckets: Vec::new(), after };
        let bytes = request.encode();
        prop_assert_eq!(bytes[0], behind);
        prop_assert_eq!(Request::decode(&bytes), Ok(request));
    }

    #[test]
    fn version_1_expresses_nothing_of_version_2(revocation in extended()) {
        // The fields that both versions have.
        prop_assert!(wire::decode::<Revocation>(&wire::encode(&revocation)).is_err());
    }
}
