//! Revocations in the stream's JSON, encoded once for all followers.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::statement::{Condition, Revocation};
use serde_json::{Value, json};

use super::{encode_event, encode_scope};

/// The maximum number of revocations in one message.
pub(super) const MAX_ROWS: usize = 500;

#[derive(Debug, Default)]
pub(super) struct Batch {
    /// JSON arrays, each followed by a comma.
    rows: String,
    count: usize,
    claim_pointers: BTreeSet<String>,
    /// The revocations of signing keys, which each stream compares with the JWKS.
    pub(super) signing_keys: Vec<Revocation>,
    event: OnceLock<Arc<str>>,
}

impl Batch {
    /// Omits the entries of the table that revoke no tokens.
    pub(super) fn encode(revocations: &[Revocation]) -> Self {
        let mut batch = Self::default();
        for revocation in revocations.iter().filter(|entry| entry.kind.is_about_tokens()) {
            batch.rows.push_str(&row(revocation, revocation.key.scope).to_string());
            batch.rows.push(',');
            batch.count += 1;
            let claims = revocation.extension.iter().flat_map(|extension| &extension.claims);
            batch.claim_pointers.extend(claims.map(|claim| claim.pointer.clone()));
            if revocation.kind == ScopeKind::SigningKey {
                batch.signing_keys.push(revocation.clone());
            }
        }
        batch.rows.shrink_to_fit();
        batch
    }

    /// Returns `false`, and appends nothing, if the two batches do not fit into one message.
    pub(super) fn try_append(&mut self, other: &Self) -> bool {
        if self.count + other.count > MAX_ROWS {
            return false;
        }
        self.event.take();
        self.rows.push_str(&other.rows);
        self.count += other.count;
        self.claim_pointers.extend(other.claim_pointers.iter().cloned());
        self.signing_keys.extend_from_slice(&other.signing_keys);
        true
    }

    /// `None` if the batch is empty.
    pub(super) fn event(&self) -> Option<Arc<str>> {
        let rows = self.rows.strip_suffix(',')?;
        let event = self.event.get_or_init(|| {
            let claims = if self.claim_pointers.is_empty() {
                String::new()
            } else {
                format!(r#""claims":{},"#, json!(self.claim_pointers))
            };
            encode_event(&["{", &claims, r#""marks":["#, rows, "]}"])
        });
        Some(Arc::clone(event))
    }
}

/// A revocation as the JSON array that followers get, under the keyed hash `scope`. A condition narrows it to the
/// tokens that are outside (`-`) or inside (`+`) a second scope.
pub(super) fn row(revocation: &Revocation, scope: ScopeId) -> Value {
    // `None` if the revocation covers its tokens regardless of when they were issued.
    let issued_up_to = revocation.cutoff();
    let condition = match revocation.key.condition {
        Condition::None => return json!([encode_scope(scope), issued_up_to, revocation.expires]),
        Condition::Except(other) => format!("-{}", encode_scope(other)),
        Condition::Only(other) => format!("+{}", encode_scope(other)),
    };
    json!([encode_scope(scope), issued_up_to, revocation.expires, condition])
}
