//! Revokes tokens: first on all nodes, then in the token table.

use std::time::Duration;

use authmesh_core::{CommitState, JwtId, RevocationRequest, Session};
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;

use super::Tokens;
use crate::cache::MAX_ROWS;
use crate::error::{Error, Refusal};
use crate::record::{API_KEY, SESSION, SIGNING_KEY};
use crate::value::TokenId;

/// How long to wait for the cluster to confirm a revocation. On this node it takes effect immediately.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_millis(250);

/// The result of revoking tokens.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Ended"))]
pub struct RevokeOutcome {
    /// Number of tokens that this call revoked. Tokens that were already revoked or used up are not counted.
    pub rows: u64,
    /// Whether the cluster confirmed the revocation in time. If not, the revocation is in effect on this node, which
    /// keeps sending it to the other nodes.
    pub confirmed: bool,
    /// Number of the owner's API keys that stay valid, because they have `tokens:` scopes and a service made the
    /// request. The owner's other records are then revoked, but not deleted. Present only if there are such keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spared: Option<u64>,
}

/// Writes the revocation to the audit log. After the database is restored from a backup, `authmesh tokens restored`
/// repeats the logged revocations.
pub(super) fn audit_key_revocation(id: TokenId, cause: &'static str) {
    tracing::info!(target: "authmesh::audit", %id, of = API_KEY, cause, "revoked an API key");
}

impl Tokens {
    /// Revokes a token. From now on every node rejects the API key, or the access tokens of the session. The call is
    /// idempotent.
    ///
    /// Cancel safety: the revocation runs to its end.
    ///
    /// # Errors
    /// [`Refusal::Unknown`] if there is no such token. [`Error::Unavailable`] says whether the token is already
    /// rejected.
    pub async fn revoke(&self, id: TokenId) -> Result<RevokeOutcome, Error> {
        self.count_call("end", "one", self.revoke_by_id(id).await)
    }

    /// [`Tokens::revoke`] without the metric.
    pub(super) async fn revoke_by_id(&self, id: TokenId) -> Result<RevokeOutcome, Error> {
        self.run_to_end(
            "revocation of a token record",
            Some(&id.to_string()),
            |tokens| async move { tokens.revoke_in_mesh_and_table(id).await },
        )
        .await
    }

    async fn revoke_in_mesh_and_table(&self, id: TokenId) -> Result<RevokeOutcome, Error> {
        let kind = self.0.cache.cached_by_id(id).map(|cached| cached.record.kind);
        let started_at = self.now();
        let unrevoked_kinds = self.kinds_unrevoked_in_mesh(id, started_at);

        // Revoke in the mesh first, so that a stolen token is rejected even while the database is down.
        let confirmed = self.revoke_in_mesh([(id, kind.as_deref())]).await?;

        // The table also stores the keys that sign access tokens. Only `rotate` may revoke those.
        let row = self
            .store()
            .get(id)
            .await
            .map_err(|error| Error::from(error).with_revocation_in_effect())?
            .filter(|row| row.kind != SIGNING_KEY)
            .ok_or(Error::Refused(Refusal::Unknown))?;

        // A node that sees a revocation in the mesh can end the row too. If one has done so since `started_at`, the
        // token still counts as revoked by this call.
        let is_new_revocation = unrevoked_kinds.contains(&&*row.kind);
        let is_ended_by_this_call = is_new_revocation && row.ended_at.is_none_or(|at| at >= started_at);
        if row.kind == API_KEY && (row.ended_at.is_none() || is_ended_by_this_call) {
            audit_key_revocation(id, "its ID was revoked");
        }

        let has_changed = self.set_ended_at(row).await.map_err(Error::with_revocation_in_effect)?;
        Ok(RevokeOutcome {
            rows: (has_changed || is_ended_by_this_call).into(),
            confirmed,
            spared: None,
        })
    }

    /// Checks the ID as an API key and as a session, both issued `now`. Returns the kinds that no revocation covers.
    fn kinds_unrevoked_in_mesh(&self, id: TokenId, now: Unix) -> Vec<&'static str> {
        let inner = &self.0;
        let id = id.to_string();
        // An API key is revoked as a JWT ID, and a session as a session ID, each under its own issuer.
        let kinds = [
            (API_KEY, &*inner.api_key_issuer, ScopeKind::JwtId),
            (SESSION, inner.signing.issuer(), ScopeKind::Session),
        ];

        kinds
            .into_iter()
            .filter_map(|(kind, issuer, scope)| {
                let revocation = inner.mesh.revoked_by(issuer, now, &[(scope, id.as_bytes())]);
                revocation.is_none().then_some(kind)
            })
            .collect()
    }

    /// Covers an API key, or all access tokens of a session. Links and codes have no cached verdicts, and need no
    /// revocation. A token of unknown kind (`None`) is revoked both as a key and as a session.
    pub(super) fn revocations_by_id(
        &self,
        id: TokenId,
        kind: Option<&str>,
    ) -> impl Iterator<Item = RevocationRequest> + use<> {
        let may_be = |other| kind.is_none_or(|kind| kind == other);
        let key = may_be(API_KEY).then(|| RevocationRequest::new(JwtId::new(&self.0.api_key_issuer, id.to_string())));
        let session = may_be(SESSION).then(|| {
            RevocationRequest::new(Session::new(self.issuer(), id.to_string())).not_before(self.revocation_cutoff())
        });
        key.into_iter()
            .chain(session)
            .map(|order| order.why("the token was ended"))
    }

    /// Makes the [`Tokens::revocations_by_id`] of each token, and returns whether the cluster confirmed.
    pub(super) async fn revoke_in_mesh<'a>(
        &self,
        tokens: impl IntoIterator<Item = (TokenId, Option<&'a str>)>,
    ) -> Result<bool, Error> {
        let revocations: Vec<_> = tokens
            .into_iter()
            .flat_map(|(id, kind)| self.revocations_by_id(id, kind))
            .collect();

        let mut confirmed = true;
        for batch in revocations.chunks(MAX_ROWS) {
            let batch = self.0.mesh.revoke_all(batch.iter().cloned());
            let receipts = batch
                .deadline(CONFIRM_TIMEOUT)
                .await
                .map_err(|error| Error::unavailable(error.to_string()))?;
            confirmed &= receipts.iter().all(|receipt| receipt.state == CommitState::Committed);
        }
        Ok(confirmed)
    }
}
