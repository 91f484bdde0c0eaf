//! Reports revoked signing keys to a follower, which sees only a token's `kid`, and not the node's JWKS. A key is
//! revoked by its `kid` or by its thumbprint.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::statement::{Revocation, RevocationKey};
use serde_json::{Value, json};

use super::batch::row;
use super::encode_scope;
use crate::verify::verifier::Verifier;

/// The revocations of signing keys that were sent to one follower.
#[derive(Default)]
pub(super) struct KeyRevocations {
    revocations: BTreeMap<RevocationKey, Revocation>,
    /// The sum of all issuers' JWKS versions at the last update. `None`: an update is due.
    jwks_changes: Option<u64>,
}

impl KeyRevocations {
    pub(super) fn add(&mut self, revocation: &Revocation) {
        self.revocations.insert(revocation.key, revocation.clone());
        self.jwks_changes = None;
    }

    /// A message for the follower, at the start of a stream and whenever the revocations or a JWKS have changed. In it,
    /// `marks` has additional revocations by `kid`, and `withdrawn` the scopes of revoked keys that no JWKS has.
    pub(super) fn update(&mut self, verifier: &Verifier) -> Option<Value> {
        if self.revocations.is_empty() {
            let is_first = self.jwks_changes.replace(0).is_none();
            return is_first.then(|| json!({ "withdrawn": [] }));
        }

        let shared = &verifier.shared;
        let jwks_versions = shared.all_issuers().map(|issuer| issuer.jwks_version());
        let changes = jwks_versions.fold(0, u64::wrapping_add);
        if self.jwks_changes.replace(changes) == Some(changes) {
            return None;
        }

        let mut rows = Vec::new();
        let mut published = BTreeSet::<ScopeId>::new();
        let mut has_every_jwks = true;
        for issuer in shared.all_issuers() {
            let Some(keys) = issuer.current_keys() else {
                has_every_jwks = false;
                continue;
            };
            let scope = |value: &[u8]| shared.node.codec.namer.scope(ScopeKind::SigningKey, &issuer.url, value);
            for key in keys.jwks.iter() {
                let by_thumbprint = scope(key.thumbprint().as_slice());
                published.insert(by_thumbprint);
                let Some(by_kid) = key.kid().map(|kid| scope(kid.as_bytes())) else {
                    continue;
                };
                published.insert(by_kid);
                // A follower can match only a `kid`, so each revocation by thumbprint is also sent as one by `kid`.
                let revocations = self
                    .revocations
                    .values()
                    .filter(|revocation| revocation.key.scope == by_thumbprint);
                rows.extend(revocations.map(|revocation| row(revocation, by_kid)));
            }
        }

        // Once no JWKS has a revoked key, followers reject its tokens whatever their `iat`. While a JWKS is missing, no
        // key counts as withdrawn.
        let withdrawn: BTreeSet<String> = self
            .revocations
            .keys()
            .map(|key| key.scope)
            .filter(|scope| has_every_jwks && !published.contains(scope))
            .map(encode_scope)
            .collect();
        Some(json!({ "marks": rows, "withdrawn": withdrawn }))
    }
}
