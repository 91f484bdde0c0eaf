//! Revokes the tokens of an owner: those of one kind, or all of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use authmesh_core::{CommitState, RevocationRequest, Subject, WriteOptions};
use authmesh_proto::time::Unix;

use super::revoke::{CONFIRM_TIMEOUT, RevokeOutcome, audit_key_revocation};
use super::{DELETE_BATCH_ROWS, Tokens};
use crate::cache::{CachedRecord, MAX_ROWS};
use crate::error::Error;
use crate::new::{DAY, check_kind, check_owner};
use crate::record::{API_KEY, CODE, LINK, Record, SESSION, SIGNING_KEY};
use crate::store::{Row, Sweep};
use crate::value::TokenId;

/// The name of these changes in the audit log.
const CHANGE: &str = "revocation of an owner's token records";

impl Tokens {
    /// Revokes an owner's tokens of one kind: `session`, `api-key`, `link`, `code`, or the purpose of links and codes,
    /// such as `reset`.
    ///
    /// `session` also revokes all access tokens of the owner, including those without a session. The call then waits
    /// for the next second, so that [`Tokens::sign`] works at once.
    ///
    /// Cancel safety: the revocation runs to its end.
    ///
    /// # Errors
    /// As [`Tokens::revoke`].
    pub async fn revoke_all(&self, owner: &str, kind: &str) -> Result<RevokeOutcome, Error> {
        let revocation = self.run_to_end(CHANGE, Some(owner), |tokens| {
            let owner = owner.to_owned();
            let kind = kind.to_owned();
            async move { tokens.revoke_all_inner(&owner, &kind).await }
        });
        let outcome = revocation.await?;

        if kind == SESSION {
            self.wait_for_sign(owner).await;
        }
        Ok(outcome)
    }

    async fn revoke_all_inner(&self, owner: &str, kind: &str) -> Result<RevokeOutcome, Error> {
        let result = match kind {
            SESSION => self.with_access_tokens(owner, self.revoke_kind(owner, kind)).await,
            _ => self.revoke_kind(owner, kind).await,
        };
        self.count_call("end", "all", result)
    }

    /// The part of [`Tokens::revoke_all`] that concerns records.
    async fn revoke_kind(&self, owner: &str, kind: &str) -> Result<RevokeOutcome, Error> {
        check_owner(owner)?;
        check_kind(kind)?;
        if [LINK, CODE].contains(&kind) {
            return self.revoke_each(owner, Some(kind)).await;
        }

        let now = self.now();
        // Access tokens and cached verdicts can outlive the end of their record by a day.
        let may_still_be_accepted = |record: &&Record| {
            let is_recent = |at: Unix| now < at.saturating_add(DAY.as_secs());
            record.ended_at.is_none_or(is_recent)
        };
        let all_records = match self.records_of_kind(owner, kind).await {
            Ok(records) => records,
            Err(error) if kind == SESSION => {
                // The session IDs cannot be read, so revoke the access tokens by their subject, which is the owner.
                let subject = Subject::exact(self.0.signing.issuer(), owner);
                let revocation = self.0.mesh.revoke(subject).why("the sessions were ended");
                revocation.deadline(CONFIRM_TIMEOUT).await?;
                return Err(error.with_revocation_in_effect());
            }
            Err(error) => return Err(error),
        };

        let records = || all_records.iter().filter(may_still_be_accepted);
        let revoked_ids: BTreeSet<TokenId> = records().map(|record| record.id).collect();
        let mut confirmed = self
            .revoke_in_mesh(revoked_ids.iter().map(|id| (*id, Some(kind))))
            .await?;
        let audit = |id: &TokenId| {
            if kind == API_KEY {
                audit_key_revocation(*id, "all keys of its owner were revoked");
            }
        };
        // Before the write, whose response may be lost.
        revoked_ids.iter().for_each(audit);

        let store = Arc::clone(self.store());
        let owner_id = owner.to_owned();
        let kind_name = kind.to_owned();
        // `end` takes two kinds. Only one is needed here, so it is passed twice.
        let end = async move { store.end(&owner_id, [&kind_name, &kind_name], now).await };
        let ended_ids = self
            .0
            .cache
            .write_and_invalidate(owner, end)
            .await
            .map_err(Error::with_revocation_in_effect)?;

        // Tokens that were created meanwhile.
        let missed_ids = ended_ids.iter().filter(|id| !revoked_ids.contains(id));
        missed_ids.clone().for_each(audit);
        confirmed &= self.revoke_in_mesh(missed_ids.map(|id| (*id, Some(kind)))).await?;

        // Another node may have seen the revocation and updated the rows first.
        let ended_elsewhere = records().filter(|record| record.is_live(now) && !ended_ids.contains(&record.id));
        Ok(RevokeOutcome {
            rows: (ended_ids.len() + ended_elsewhere.count()) as u64,
            confirmed,
            spared: None,
        })
    }

    /// Deletes all records of an owner, for a user who was deleted. The tokens are rejected immediately, including
    /// those from [`Tokens::sign`]. If their revocation is not confirmed, the records stay: repeat the call.
    ///
    /// Cancel safety: the deletion runs to its end.
    ///
    /// # Errors
    /// As [`Tokens::revoke`].
    pub async fn delete_owner(&self, owner: &str) -> Result<RevokeOutcome, Error> {
        self.check_deletable(owner)?;
        self.run_to_end(CHANGE, Some(owner), |tokens| {
            let owner = owner.to_owned();
            async move { tokens.with_access_tokens(&owner, tokens.delete_records(&owner)).await }
        })
        .await
    }

    fn check_deletable(&self, owner: &str) -> Result<(), Error> {
        if owner == self.issuer() {
            return Err(Error::Invalid(
                "the issuer owns the signing keys, so it cannot be deleted".into(),
            ));
        }
        Ok(())
    }

    async fn delete_records(&self, owner: &str) -> Result<RevokeOutcome, Error> {
        // If the database is down, both calls fail, but each still revokes what it can.
        let (api_keys, sessions) = tokio::join!(self.revoke_kind(owner, API_KEY), self.revoke_kind(owner, SESSION));
        let confirmed = api_keys?.confirmed & sessions?.confirmed;
        if !confirmed {
            // Without the records, a repetition at another node would confirm the deletion and revoke nothing.
            return Ok(RevokeOutcome {
                confirmed,
                ..self.revoke_each(owner, None).await?
            });
        }

        // Imported keys leave anonymous rows (tombstones) behind, so that a repeated import does not revive them.
        let tombstones = self
            .import_tombstones(owner)
            .await
            .map_err(Error::with_revocation_in_effect)?;

        let store = Arc::clone(self.store());
        let owner_id = owner.to_owned();
        let delete = async move {
            let mut rows = 0;
            loop {
                let deleted = store.sweep(Sweep::Owner(&owner_id), DELETE_BATCH_ROWS).await?;
                rows += deleted;
                if deleted < DELETE_BATCH_ROWS.into() {
                    break;
                }
            }
            for chunk in tombstones.chunks(MAX_ROWS) {
                store.insert_each(chunk).await?;
            }
            Ok(rows)
        };

        let rows = self
            .0
            .cache
            .write_and_invalidate(owner, delete)
            .await
            .map_err(Error::with_revocation_in_effect)?;
        Ok(RevokeOutcome {
            rows,
            confirmed,
            spared: None,
        })
    }

    /// [`Tokens::revoke_all`] or, without a kind, [`Tokens::delete_owner`], except that the keys of services stay
    /// valid. A user may have registered under the name of a service. For the server's token API.
    ///
    /// # Errors
    /// As [`Tokens::revoke`].
    #[doc(hidden)]
    pub async fn end_for_service(&self, owner: &str, kind: Option<&str>) -> Result<RevokeOutcome, Error> {
        check_owner(owner)?;
        self.run_to_end(CHANGE, Some(owner), |tokens| {
            let owner = owner.to_owned();
            let kind = kind.map(str::to_owned);
            async move { tokens.revoke_except_service_keys(&owner, kind.as_deref()).await }
        })
        .await
    }

    async fn revoke_except_service_keys(&self, owner: &str, kind: Option<&str>) -> Result<RevokeOutcome, Error> {
        let records = async {
            match (self.count_service_keys(owner).await?, kind) {
                (0, Some(kind)) => self.revoke_all_inner(owner, kind).await,
                (0, None) => self.delete_records(owner).await,
                (count, _) => Ok(RevokeOutcome {
                    spared: Some(count),
                    ..self.revoke_each(owner, kind).await?
                }),
            }
        };
        match kind {
            None => {
                self.check_deletable(owner)?;
                self.with_access_tokens(owner, records).await
            }
            Some(API_KEY) => records.await,
            Some(kind) => self.revoke_all_inner(owner, kind).await,
        }
    }

    /// Lists every API key of an owner, even if it is revoked. For the server's follower API.
    ///
    /// # Errors
    /// When the records are not cached and the database is unavailable.
    #[doc(hidden)]
    pub async fn api_keys(&self, owner: &str) -> Result<Vec<Record>, Error> {
        // No owner has a NUL, but a provider's user may, and an error would block that user's sign-out.
        if owner.contains('\0') {
            return Ok(Vec::new());
        }
        self.records_of_kind(owner, API_KEY).await
    }

    /// Reads the table only if the cached list was cut off.
    async fn records_of_kind(&self, owner: &str, kind: &str) -> Result<Vec<Record>, Error> {
        let mut records = self.list(owner).await?;
        if records.len() >= MAX_ROWS {
            records = self
                .list_all(owner, Some(kind))
                .await?
                .into_iter()
                .map(Record::from)
                .collect();
        }
        records.retain(|record| record.kind == kind);
        Ok(records)
    }

    pub(super) async fn count_service_keys(&self, owner: &str) -> Result<u64, Error> {
        let keys = self.api_keys(owner).await?;
        Ok(keys
            .iter()
            .filter(|key| key.is_service_key() && key.is_live(self.now()))
            .count() as u64)
    }

    /// Revokes an owner's tokens of one kind or of all kinds, except the keys of services. It lists the rows first,
    /// because the store can select only by the `kind` column.
    pub(super) async fn revoke_each(&self, owner: &str, kind: Option<&str>) -> Result<RevokeOutcome, Error> {
        let mut rows = self.list_all(owner, None).await?;
        rows.retain(|row: &Row| {
            let cached = CachedRecord::from(row.clone());
            row.kind != SIGNING_KEY && !cached.record.is_service_key() && kind.is_none_or(|kind| cached.has_kind(kind))
        });

        // A repeated call must confirm the rows that have already ended, too.
        let confirmed = self
            .revoke_in_mesh(Vec::from_iter(rows.iter().map(|row| (row.id, Some(&*row.kind)))))
            .await?;

        rows.retain(|row| row.is_live(self.now()));
        for key in rows.iter().filter(|row| row.kind == API_KEY) {
            audit_key_revocation(key.id, "all keys of its owner were revoked");
        }
        let outcome = RevokeOutcome {
            rows: rows.len() as u64,
            confirmed,
            spared: None,
        };
        self.end_rows(WriteOptions::default(), rows, |_, _| {}).await?;
        Ok(outcome)
    }

    /// Revokes an owner's access tokens while `records` runs, so that a database that hangs cannot keep them valid.
    async fn with_access_tokens(
        &self,
        owner: &str,
        records: impl Future<Output = Result<RevokeOutcome, Error>>,
    ) -> Result<RevokeOutcome, Error> {
        check_owner(owner)?;
        let (is_confirmed, ended) = tokio::join!(self.revoke_access_tokens(owner), records);
        let is_confirmed = is_confirmed?;
        ended.map(|ended| RevokeOutcome {
            confirmed: ended.confirmed && is_confirmed,
            ..ended
        })
    }

    /// Revokes an owner's access tokens, including those that belong to no session. Returns whether the cluster
    /// confirmed.
    pub(super) async fn revoke_access_tokens(&self, owner: &str) -> Result<bool, Error> {
        let order = RevocationRequest::new(Subject::exact(self.issuer(), owner));
        let batch = self.0.mesh.revoke_all([order.sparing_records().covering(self.now())]);
        let receipts = batch
            .why("the sessions were ended")
            .deadline(CONFIRM_TIMEOUT)
            .await
            .map_err(|batch| batch.error)?;

        Ok(receipts.iter().all(|receipt| receipt.state == CommitState::Committed))
    }
}
