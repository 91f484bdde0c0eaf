//! Sets `ended_at` in the records of revoked tokens, because the revocation itself expires after about a day.
//!
//! A record has every value that a revocation can match. So each node with the token table scans for rows that a
//! revocation covers, and needs no message from the node that revoked them.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{RevocationRequest, WriteOptions};
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use serde_json::Value as Json;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::Tokens;
use super::background::POLL_INTERVAL;
use crate::access::Access;
use crate::cache::MAX_ROWS;
use crate::error::{Error, Refusal};
use crate::record::{API_KEY, RowData, SESSION, Secret};
use crate::signing::Claims;
use crate::source::{imported_id, key_claims};
use crate::store::Row;
use crate::value::{TokenId, api_key_id, digest};

const MIN_SCAN_PAUSE: Duration = Duration::from_secs(2);
/// The longest time between two scans of the table. A revocation lasts hours longer, so no scan misses it.
const MAX_SCAN_PAUSE: Duration = Duration::from_secs(1800);
/// The pause between scans, as a multiple of the scan's duration.
const SCAN_PAUSE_FACTOR: u32 = 20;

/// The target of a revocation, for [`Tokens::apply_revocations`].
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
#[doc(alias = "Revoked")]
pub enum RevocationTarget<'a> {
    /// An API key, by its value.
    Value(&'a str),
    /// An API key by its `jti`, or a session by its `sid`.
    Id(&'a str),
    /// All API keys or sessions of a user.
    Owner(&'a str),
    /// The API keys and sessions of all users, after a revocation by claim, by client or of a whole issuer. This scans
    /// the table.
    All,
}

/// The result of [`Tokens::scan_revoked`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ScanReport {
    /// Number of records that the scan ended.
    pub ended: u64,
    /// Number of live sessions that a revocation by claim or client cannot match, because their rows lack those values.
    pub unknown_sessions: u64,
}

/// What a scan waits for before it ends a page of rows.
#[derive(Clone, Copy)]
pub(super) struct ScanWaits {
    pub(super) for_cache: WriteOptions,
    /// Whether to wait until the page's API keys are revoked by their IDs. Otherwise a task of its own does that.
    pub(super) for_key_revocations: bool,
}

/// One page of the rows that a revocation can cover.
pub(super) struct Candidates {
    pub(super) rows: Vec<Row>,
    /// `None` on the last page.
    pub(super) next: Option<TokenId>,
}

impl fmt::Debug for RevocationTarget<'_> {
    // Token values and user IDs must not be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Value(_) => "Value(..)",
            Self::Id(_) => "Id(..)",
            Self::Owner(_) => "Owner(..)",
            Self::All => "All",
        })
    }
}

/// The claims of a session's access tokens, as far as the table knows them.
pub(super) fn session_claims(row: &Row, access: Option<&Access>) -> Claims {
    let audience = access.and_then(|access| access.audience.as_deref());
    let claims = Claims::new(&row.owner, audience.unwrap_or_default())
        .scopes(RowData::from_row(row).scopes)
        .for_session(row.id);
    match access {
        Some(access) => access.apply(claims),
        None => claims,
    }
}

impl Tokens {
    /// Ends the records that active revocations cover, and returns how many. Nodes with the table do this automatically
    /// within seconds of a revocation. Call this to be sure that it is done.
    ///
    /// # Errors
    /// [`Refusal::Unknown`] if the table has no API key with this value. [`Error::Unavailable`] if the database or the
    /// cluster is unavailable; the nodes keep retrying in the background.
    #[doc(alias = "end_revoked")]
    pub async fn apply_revocations(&self, target: RevocationTarget<'_>) -> Result<u64, Error> {
        Ok(self.scan_revoked(target).await?.ended)
    }

    /// Like [`Tokens::apply_revocations`], but also counts the sessions that a revocation by claim or by client cannot
    /// match.
    ///
    /// # Errors
    /// As [`Tokens::apply_revocations`].
    #[doc(hidden)]
    pub async fn scan_revoked(&self, target: RevocationTarget<'_>) -> Result<ScanReport, Error> {
        let waits = ScanWaits {
            for_cache: WriteOptions::default(),
            for_key_revocations: true,
        };
        self.scan_revoked_with(waits, target).await
    }

    /// [`Tokens::scan_revoked`] with other waits.
    pub(super) async fn scan_revoked_with(
        &self,
        waits: ScanWaits,
        target: RevocationTarget<'_>,
    ) -> Result<ScanReport, Error> {
        let mut total = ScanReport::default();
        let mut after = None;
        loop {
            let started_at = Instant::now();
            let page = self.read_candidates(target, after).await?;
            let report = self.revoke_covered(waits, page.rows).await?;
            total.ended += report.ended;
            total.unknown_sessions += report.unknown_sessions;

            after = page.next;
            if after.is_none() {
                return Ok(total);
            }
            // Leave the database idle for as long as this page took.
            sleep(started_at.elapsed()).await;
        }
    }

    /// Reads the rows that a revocation of `target` can cover, even if they have ended. `after` is the previous page's
    /// [`Candidates::next`].
    pub(super) async fn read_candidates(
        &self,
        target: RevocationTarget<'_>,
        after: Option<TokenId>,
    ) -> Result<Candidates, Error> {
        let store = self.store();
        let mut next = None;
        let rows = match target {
            RevocationTarget::Value(value) => {
                let value = value.trim();
                let row = match api_key_id(value) {
                    Some(id) => store.get(id).await?,
                    None => None,
                };
                // An API key that was imported from another system contains no ID, so its ID is derived from its hash.
                let row = match row {
                    None => store.get(imported_id(&digest(value))).await?,
                    row => row,
                };
                let row = row.filter(|row| row.kind == API_KEY);
                vec![row.ok_or(Error::Refused(Refusal::Unknown))?]
            }
            RevocationTarget::Id(id) => match id.parse() {
                Ok(id) => store.get(id).await?.into_iter().collect(),
                Err(_) => Vec::new(),
            },
            RevocationTarget::Owner(owner) => {
                let mut rows = self.list_all(owner, Some(API_KEY)).await?;
                rows.extend(self.list_all(owner, Some(SESSION)).await?);
                rows
            }
            // A revocation has only a keyed hash of its target, which cannot be looked up.
            RevocationTarget::All => {
                // An ID starts with its row's deletion time, so this skips the rows that are due for deletion.
                let after = after.unwrap_or_else(|| TokenId::lower_bound(self.now()));
                let rows = store.page(after, MAX_ROWS as u32).await?;
                next = rows.last().filter(|_| rows.len() >= MAX_ROWS).map(|row| row.id);
                rows
            }
        };
        Ok(Candidates { rows, next })
    }

    /// Returns the session ID of a refresh token from this table, even if the session has ended.
    #[must_use]
    pub fn session_of(&self, refresh_token: &str) -> Option<TokenId> {
        self.read_refresh_token(refresh_token).ok().map(|(id, ..)| id)
    }

    /// If an active revocation covers this row, returns the kind of ID that was revoked. `None` if the row is not live.
    pub(crate) fn covering_revocation(&self, row: &Row) -> Option<ScopeKind> {
        row.is_live(self.now()).then(|| self.record_revocation(row))?
    }

    /// Like [`Tokens::covering_revocation`], even if the row is not live.
    pub(super) fn record_revocation(&self, row: &Row) -> Option<ScopeKind> {
        match &*row.kind {
            API_KEY => self.key_revocation(row, row.created_at),
            SESSION => self.session_revocation(row, RowData::from_row(row).access.as_ref()),
            _ => None,
        }
    }

    pub(super) fn key_revocation(&self, row: &Row, created_at: Unix) -> Option<ScopeKind> {
        let Some(Secret::Digest(digest)) = Secret::from_row(row) else {
            return None;
        };

        let inner = &self.0;
        let id = row.id.to_string();
        let values = [
            (ScopeKind::Token, &digest[..]),
            (ScopeKind::JwtId, id.as_bytes()),
            (ScopeKind::Subject, row.owner.as_bytes()),
        ];

        let audiences = inner.table.audiences.get().map_or(&[][..], Vec::as_slice);
        inner
            .mesh
            .revoked_by_claims(&inner.api_key_issuer, created_at, &values, &|| {
                Vec::from(key_claims(row, &RowData::from_row(row), audiences).to_string())
            })
    }

    /// If a revocation covers the session, returns its kind. The test uses the claims of an imaginary access token,
    /// issued when the session was created. `access` has the session's settings for access tokens, if its row has them.
    pub(super) fn session_revocation(&self, row: &Row, access: Option<&Access>) -> Option<ScopeKind> {
        let issuer = self.issuer();
        let id = row.id.to_string();
        let claims = Json::from(session_claims(row, access).constant_claims(issuer));
        let mut values = vec![
            (ScopeKind::Session, id.as_bytes()),
            (ScopeKind::Subject, row.owner.as_bytes()),
        ];
        let client = access.and(claims["client_id"].as_str());
        values.extend(client.map(|client| (ScopeKind::Client, client.as_bytes())));

        self.0
            .mesh
            .revoked_by_claims(issuer, row.created_at, &values, &|| claims.to_string().into_bytes())
    }

    /// Ends those of `rows` that an active revocation covers.
    async fn revoke_covered(&self, waits: ScanWaits, rows: Vec<Row>) -> Result<ScanReport, Error> {
        let now = self.now();
        let mut report = ScanReport::default();
        let mut covered_rows = Vec::new();
        for row in rows {
            match self.covering_revocation(&row) {
                Some(kind) => covered_rows.push((kind, row)),
                None if row.kind == SESSION && row.is_live(now) && RowData::from_row(&row).access.is_none() => {
                    report.unknown_sessions += 1;
                }
                None => {}
            }
        }

        // The `iat` of a cached API key is the time of its database query. A node that received the revocation late may
        // have cached the key after the revocation's cutoff, so also revoke the key by its ID, which ignores `iat`.
        // `compares_time` is true for the kinds of revocation that have a cutoff.
        let key_revocations: Vec<_> = covered_rows
            .iter()
            .filter(|(kind, row)| row.kind == API_KEY && kind.compares_time())
            .flat_map(|(_, row)| self.revocations_by_id(row.id, Some(API_KEY)))
            .collect();
        if waits.for_key_revocations {
            self.clone().revoke_keys_by_id(key_revocations).await;
        } else if !key_revocations.is_empty() {
            tokio::spawn(self.clone().revoke_keys_by_id(key_revocations));
        }

        let kinds: Arc<HashMap<_, _>> = Arc::new(covered_rows.iter().map(|(kind, row)| (row.id, *kind)).collect());
        let rows = covered_rows.into_iter().map(|(_, row)| row).collect();
        report.ended = self
            .end_rows(waits.for_cache, rows, move |rows| audit_ended(rows, &kinds))
            .await?;
        Ok(report)
    }

    async fn revoke_keys_by_id(self, revocations: Vec<RevocationRequest>) {
        if let Err(error) = self.0.mesh.sign_outs().revoke_in_spare_room(&revocations).await {
            tracing::warn!(target: "authmesh::tokens", %error, "could not revoke API keys by their IDs; their records are terminated anyway");
        }
    }

    /// Ends the rows that new revocations cover, until the node shuts down.
    pub(super) async fn follow_revocations(&self) {
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut scanned_revision = 0;
        let mut pause = MIN_SCAN_PAUSE;
        loop {
            ticks.tick().await;
            // The revision counts changes of the revocations. Read it first, so that a change during the scan triggers
            // another scan. `claim_urgent_job` lets only one node of the cluster scan in each `pause`.
            let revision = self.0.mesh.revocations_revision();
            if revision == scanned_revision || !self.0.cache.claim_urgent_job("revoked", pause).await {
                continue;
            }
            let started_at = Instant::now();
            match self.scan_revoked(RevocationTarget::All).await {
                Ok(_) => scanned_revision = revision,
                Err(error) => {
                    tracing::debug!(target: "authmesh::tokens", %error, "could not update the records of revoked tokens; retrying later");
                }
            }
            pause = (started_at.elapsed() * SCAN_PAUSE_FACTOR).clamp(MIN_SCAN_PAUSE, MAX_SCAN_PAUSE);
        }
    }
}

/// `kinds` has the kind of revocation that covers each row.
fn audit_ended(rows: &[&Row], kinds: &HashMap<TokenId, ScopeKind>) {
    let mut sessions = 0;
    for row in rows {
        match kinds.get(&row.id) {
            // Revoking a whole issuer can end millions of sessions, so they share log lines.
            Some(ScopeKind::Issuer) if row.kind == SESSION => sessions += 1,
            kind => tracing::info!(
                target: "authmesh::audit",
                id = %row.id, of = row.kind, by = kind.map(|kind| kind.as_str()),
                "terminated the record of a revoked token"
            ),
        }
    }
    if sessions > 0 {
        tracing::info!(target: "authmesh::audit", sessions, "terminated all sessions of a revoked issuer");
    }
}
