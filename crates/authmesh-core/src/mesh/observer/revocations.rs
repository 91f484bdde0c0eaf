//! Compares the verdicts in L1 with this node's revocations, for the consistency check. A mismatch only counts once a
//! later check finds it again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::revocations::RevocationMatch;

use super::report::{ComparisonCounts, Inconsistency, InconsistencyDetail, LastingDifference};
use crate::cluster::l1::Row as _;
use crate::cluster::node::Node;
use crate::verify::verifier::{VerdictEntry, VerifierState};

/// A verdict that L1 would serve although a revocation covers it.
pub(super) struct MissedRevocation {
    entry: Arc<VerdictEntry>,
    /// The revocation that covers the verdict.
    revocation: RevocationMatch,
}

/// Returns the verdicts of `sample` that L1 would serve despite a revocation. `checked` counts the comparisons.
pub(super) fn compare(
    shared: &VerifierState,
    sample: &[Arc<VerdictEntry>],
    checked: &mut ComparisonCounts,
) -> Vec<MissedRevocation> {
    let node = &shared.node;
    let mut mismatches = Vec::new();
    for entry in sample {
        if !is_served_unchecked(shared, entry) {
            continue;
        }
        checked.verdicts += 1;
        if let Some(revocation) = node.find_revocation(&entry.verdict.revocable()) {
            mismatches.push(MissedRevocation {
                entry: Arc::clone(entry),
                revocation,
            });
        }
    }
    mismatches
}

/// Whether a hit would serve the verdict without reading the revocation table: the token is within its lifetime, the
/// entry was not invalidated, its JWKS or provider response is current, and no revocation was applied since its check.
fn is_served_unchecked(shared: &VerifierState, entry: &VerdictEntry) -> bool {
    let node = &shared.node;
    let now = node.issuer_now(entry.verdict.issuer());
    let jwks_change_count = entry.jwks_version.load(Ordering::Acquire);
    (entry.valid_from..entry.verdict.valid_until).contains(&now.wall)
        && entry.is_current(shared)
        && entry.source.is_valid(jwks_change_count, now.boot)
        && entry.revocation_counter.load(Ordering::Acquire) == node.validity.revocation_counter.load()
}

impl MissedRevocation {
    pub(super) fn is_still_served(&self, shared: &VerifierState) -> bool {
        let node = &shared.node;
        let current = shared.verdicts.get(self.entry.state().key());
        current.is_some_and(|current| Arc::ptr_eq(&current, &self.entry))
            && is_served_unchecked(shared, &self.entry)
            && node.find_revocation(&self.entry.verdict.revocable()).is_some()
    }

    /// Describes a mismatch that has lasted for `seconds_tracked`. The report identifies it by the revoked scope, or
    /// else by that of the token.
    pub(super) fn explain(self, node: &Node, seconds_tracked: u64) -> LastingDifference {
        let scopes = || self.entry.verdict.revocable_by.iter();
        let revoked_scope = scopes().find(|(kind, _)| *kind == self.revocation.kind);
        let token_scope = scopes().find(|(kind, _)| *kind == ScopeKind::Token);
        let scope = revoked_scope.or(token_scope).map(|(_, scope)| scope);
        LastingDifference {
            kind: Inconsistency::RevokedVerdict,
            explained: InconsistencyDetail {
                what: format!(
                    "L1 would serve a verdict although a revocation on this node ({}) covers it",
                    self.revocation.kind
                ),
                name: scope.map(|scope| hex::encode(scope.as_bytes())).unwrap_or_default(),
                channel: scope.map_or(0, |scope| scope.slot().channel.number()),
                peer: None,
                age_seconds: seconds_tracked.max(node.now().wall.saturating_sub(self.revocation.note.at)),
            },
        }
    }
}
