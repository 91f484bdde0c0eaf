//! What a follower needs to check its cached tokens against the stream. See `docs/reference/follower-api.md`.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::ScopeId;
use authmesh_proto::time::Unix;
use serde::Serialize;
use serde_json::Value;

use super::{encode_key, encode_scope, row};
use crate::cluster::node::Node;
use crate::verify::verdict::Answer;
use crate::verify::verifier::Verifier;

/// Bounds how long a follower misses what the stream does not carry, such as invalidations and JWKS changes.
const MAX_TTL: Duration = Duration::from_secs(60);

/// Tells a follower how to cache a valid token.
#[derive(Debug, Serialize)]
pub struct CacheTerms {
    names: Vec<String>,
    iat: Option<Unix>,
    key: String,
    ttl_ms: u64,
    expires_in_ms: u64,
    stale: bool,
}

impl Verifier {
    /// The terms for `answer`, which this verifier has just given for `token`. `claim_pointers` locate the claims that
    /// the follower has revocations for. For authmesh's own crates.
    #[doc(hidden)]
    #[must_use]
    pub fn cache_terms(&self, token: &[u8], answer: &Answer, claim_pointers: &[&str]) -> CacheTerms {
        let (node, verdict) = (&self.shared.node, &answer.verdict);
        let mut scopes: Vec<ScopeId> = verdict.revocable_by.iter().map(|(_, scope)| scope).collect();
        if !claim_pointers.is_empty() {
            scopes.extend(verdict.revocable().claim_scopes(&node.codec.namer, claim_pointers));
        }
        // The current second may be almost over.
        let expires_in = Duration::from_secs(verdict.expires_at.saturating_sub(node.now().wall).saturating_sub(1));
        let ttl = self.time_until_refresh(token, answer).min(expires_in).min(MAX_TTL);
        // Numbers stay exact in JavaScript.
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).min(1 << 53);
        CacheTerms {
            names: scopes.into_iter().map(encode_scope).collect(),
            iat: verdict.issued_at(),
            key: encode_key(node),
            ttl_ms: millis(ttl),
            expires_in_ms: millis(expires_in),
            stale: answer.outcome.is_stale_or_blind(),
        }
    }
}

/// The scopes under which a sign-out will be stored.
#[derive(Debug)]
pub struct SignOutScopes {
    pub(crate) node: Arc<Node>,
    pub(crate) scopes: Vec<ScopeId>,
}

impl SignOutScopes {
    /// The current revocations of these scopes, as on the stream.
    #[must_use]
    pub fn revocations(&self) -> Vec<Value> {
        let table = self.node.revocations();
        let revocations = self.scopes.iter().flat_map(|scope| table.of_scope(*scope));
        revocations
            .map(|revocation| row(&revocation, revocation.key.scope))
            .collect()
    }
}
