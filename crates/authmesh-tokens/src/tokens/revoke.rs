//! Revokes tokens: first on all nodes, then in the token table.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{CommitState, JwtId, RevocationOrder, Session, Subject};
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;

use super::{DELETE_BATCH_ROWS, MAX_SWAP_ATTEMPTS, Tokens};
use crate::cache::MAX_ROWS;
use crate::error::{Error, Refusal};
use crate::new::{DAY, check_kind, check_owner};
use crate::record::{API_KEY, Record, SESSION, SIGNING_KEY};
use crate::store::{Row, StoreError, Sweep};
use crate::value::TokenId;

/// How long to wait for the cluster to confirm a revocation. On this node it takes effect immediately.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(250);

/// The result of revoking tokens.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Ended {
    /// Number of tokens that this call revoked. Tokens that were already revoked or used up are not counted.
    pub rows: u64,
    /// Whether the cluster confirmed the revocation in time. If not, the revocation is in effect on this node, which
    /// keeps sending it to the other nodes.
    pub confirmed: bool,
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
    /// Cancel safety: a cancelled call may have revoked the token in the mesh, but not in the table. The token then
    /// becomes valid again when that revocation expires after a day, so repeat the call.
    ///
    /// # Errors
    /// [`Refusal::Unknown`] if there is no such token. [`Error::Unavailable`] says whether the token is already
    /// rejected.
    pub async fn end(&self, id: TokenId) -> Result<Ended, Error> {
        self.count_call("end", "one", self.revoke_by_id(id).await)
    }

    /// [`Tokens::end`] without the metric.
    pub(super) async fn revoke_by_id(&self, id: TokenId) -> Result<Ended, Error> {
        let kind = self.0.cache.cached_by_id(id).map(|cached| cached.record.kind);
        let started_at = self.now();
        let unrevoked_kinds = self.kinds_unrevoked_in_mesh(id, started_at);
        // Revoke in the mesh first, so that a stolen token is rejected even while the database is down.
        let confirmed = self.revoke_in_mesh([(id, kind.as_deref())]).await?;
        let row = self.store().get(id).await;
        let row = row.map_err(|error| Error::from(error).with_revocation_in_effect())?;
        // The table also stores the keys that sign access tokens. Only `rotate` may revoke those.
        let row = row.filter(|row| row.kind != SIGNING_KEY);
        let row = row.ok_or(Error::Refused(Refusal::Unknown))?;
        // A node that sees a revocation in the mesh can end the row too. If one has done so since `started_at`, the
        // token still counts as revoked by this call.
        let is_new_revocation = unrevoked_kinds.contains(&&*row.kind);
        let is_ended_by_this_call = is_new_revocation && row.ended_at.is_none_or(|at| at >= started_at);
        if row.kind == API_KEY && (row.ended_at.is_none() || is_ended_by_this_call) {
            audit_key_revocation(id, "its ID was revoked");
        }
        let has_changed = self.set_ended_at(row).await.map_err(Error::with_revocation_in_effect)?;
        Ok(Ended {
            rows: (has_changed || is_ended_by_this_call).into(),
            confirmed,
        })
    }

    /// Checks the ID as an API key and as a session, both issued `now`. Returns the kinds that no revocation covers.
    fn kinds_unrevoked_in_mesh(&self, id: TokenId, now: Unix) -> Vec<&'static str> {
        let (inner, id) = (&self.0, id.to_string());
        // An API key is revoked as a JWT ID, and a session as a session ID, each under its own issuer.
        let kinds = [
            (API_KEY, &*inner.api_key_issuer, ScopeKind::JwtId),
            (SESSION, inner.signing.issuer(), ScopeKind::Session),
        ];
        let unless_revoked = |(kind, issuer, scope)| {
            let revocation = inner.mesh.revoked_by(issuer, now, &[(scope, id.as_bytes())]);
            revocation.is_none().then_some(kind)
        };
        kinds.into_iter().filter_map(unless_revoked).collect()
    }

    /// Sets `ended_at` in the table. Returns `false` if the row had already ended, or is gone.
    pub(super) async fn set_ended_at(&self, row: Row) -> Result<bool, Error> {
        let (store, now, owner) = (Arc::clone(self.store()), self.now(), row.owner.clone());
        let end_row = async move {
            let mut row = row;
            for _ in 0..MAX_SWAP_ATTEMPTS {
                if row.ended_at.is_some() {
                    return Ok(false);
                }
                row.version += 1;
                row.ended_at = Some(now);
                // A compare-and-swap on `version`.
                if store.swap(&row).await? {
                    return Ok(true);
                }
                // Another call, such as a refresh of the session, has changed the row.
                let Some(current_row) = store.get(row.id).await? else {
                    return Ok(false);
                };
                row = current_row;
            }
            Err(StoreError::Unavailable("too many concurrent changes to the row".into()))
        };
        self.0.cache.write_and_invalidate(&owner, end_row).await
    }

    /// Revokes an owner's tokens of one kind: `session`, `api-key`, or the purpose of single-use links and codes, such
    /// as `reset`. Also revokes the access tokens of sessions whose rows ended within the last day, for example
    /// because the user consumed a link that revokes sessions ([`New::ends`](crate::New::ends)).
    ///
    /// # Errors
    /// As [`Tokens::end`].
    pub async fn end_all(&self, owner: &str, kind: &str) -> Result<Ended, Error> {
        self.count_call("end", "all", self.revoke_kind(owner, kind).await)
    }

    /// [`Tokens::end_all`] without the metric.
    pub(super) async fn revoke_kind(&self, owner: &str, kind: &str) -> Result<Ended, Error> {
        check_owner(owner)?;
        check_kind(kind)?;
        let now = self.now();
        // Access tokens and cached verdicts can outlive the end of their record by a day.
        let may_still_be_accepted = |record: &&Record| {
            let is_recent = |at: Unix| now < at.saturating_add(DAY.as_secs());
            record.kind == kind && record.ended_at.is_none_or(is_recent)
        };
        let cached_records = match self.0.cache.by_owner(owner).await {
            Ok(cached_records) => cached_records,
            Err(error) if kind == SESSION => {
                // The session IDs cannot be read, so revoke the access tokens by their subject, which is the owner.
                let subject = Subject::exact(self.0.signing.issuer(), owner);
                let revocation = self.0.mesh.revoke(subject).why("the sessions were ended");
                revocation.deadline(CONFIRM_TIMEOUT).await?;
                return Err(error.with_revocation_in_effect());
            }
            Err(error) => return Err(error),
        };
        let records = || {
            cached_records
                .iter()
                .map(|cached| &cached.record)
                .filter(may_still_be_accepted)
        };
        let revoked_ids: Vec<TokenId> = records().map(|record| record.id).collect();
        let mut confirmed = self
            .revoke_in_mesh(revoked_ids.iter().map(|id| (*id, Some(kind))))
            .await?;
        let (store, owner_id, kind_name) = (Arc::clone(self.store()), owner.to_owned(), kind.to_owned());
        // `end` takes two kinds. Only one is needed here, so it is passed twice.
        let end = async move { store.end(&owner_id, [&kind_name, &kind_name], now).await };
        let ended_ids = self.0.cache.write_and_invalidate(owner, end).await;
        let ended_ids = ended_ids.map_err(Error::with_revocation_in_effect)?;
        // Tokens that were created meanwhile, or that were beyond the `MAX_ROWS` limit of the cached list.
        let missed_ids = ended_ids.iter().filter(|id| !revoked_ids.contains(id));
        if kind == API_KEY {
            for id in revoked_ids.iter().chain(missed_ids.clone()) {
                audit_key_revocation(*id, "all keys of its owner were revoked");
            }
        }
        confirmed &= self.revoke_in_mesh(missed_ids.map(|id| (*id, Some(kind)))).await?;
        // Another node may have seen the revocation and updated the rows first.
        let ended_elsewhere = records().filter(|record| record.is_live(now) && !ended_ids.contains(&record.id));
        Ok(Ended {
            rows: (ended_ids.len() + ended_elsewhere.count()) as u64,
            confirmed,
        })
    }

    /// Deletes all records of an owner, for a user who was deleted. The tokens are rejected immediately.
    ///
    /// # Errors
    /// As [`Tokens::end`].
    pub async fn delete_owner(&self, owner: &str) -> Result<Ended, Error> {
        if owner == self.issuer() {
            return Err(Error::Invalid(
                "the issuer owns the signing keys, so it cannot be deleted".into(),
            ));
        }
        let mut confirmed = true;
        for kind in [API_KEY, SESSION] {
            confirmed &= self.revoke_kind(owner, kind).await?.confirmed;
        }
        // Imported keys leave anonymous rows (tombstones) behind, so that a repeated import does not revive them.
        let tombstones = self
            .import_tombstones(owner)
            .await
            .map_err(Error::with_revocation_in_effect)?;
        let (store, owner_id) = (Arc::clone(self.store()), owner.to_owned());
        let delete = async move {
            let mut rows = 0;
            loop {
                let deleted = store.sweep(Sweep::Owner(&owner_id), DELETE_BATCH_ROWS).await?;
                rows += deleted;
                if deleted < DELETE_BATCH_ROWS.into() {
                    break;
                }
            }
            for row in &tombstones {
                store.insert(row).await?;
            }
            Ok(rows)
        };
        let rows = self.0.cache.write_and_invalidate(owner, delete).await;
        let rows = rows.map_err(Error::with_revocation_in_effect)?;
        Ok(Ended { rows, confirmed })
    }

    /// Revokes API keys and sessions in the mesh, and returns whether the cluster confirmed. Links and codes have no
    /// cached verdicts, and are skipped. A token of unknown kind (`None`) is revoked both as a key and as a session.
    pub(super) async fn revoke_in_mesh<'a>(
        &self,
        tokens: impl IntoIterator<Item = (TokenId, Option<&'a str>)>,
    ) -> Result<bool, Error> {
        let inner = &self.0;
        let cutoff = self.revocation_cutoff();
        let revocations = tokens.into_iter().flat_map(|(id, kind)| {
            let may_be = |candidate| kind.is_none_or(|kind| kind == candidate);
            let key = may_be(API_KEY).then(|| RevocationOrder::new(JwtId::new(&inner.api_key_issuer, id.to_string())));
            let session = may_be(SESSION).then(|| {
                let session = Session::new(inner.signing.issuer(), id.to_string());
                RevocationOrder::new(session).not_before(cutoff)
            });
            key.into_iter().chain(session)
        });
        let revocations: Vec<_> = revocations.collect();
        let mut confirmed = true;
        for batch in revocations.chunks(MAX_ROWS) {
            let batch = inner.mesh.revoke_all(batch.iter().cloned()).why("the token was ended");
            let receipts = batch.deadline(CONFIRM_TIMEOUT).await;
            let receipts = receipts.map_err(|error| Error::unavailable(error.to_string()))?;
            confirmed &= receipts.iter().all(|receipt| receipt.state == CommitState::Committed);
        }
        Ok(confirmed)
    }
}
