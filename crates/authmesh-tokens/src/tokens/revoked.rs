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
use super::candidates::Selection;
use super::end::Certainty;
use crate::access::Access;
use crate::error::{Error, Refusal};
use crate::record::{API_KEY, RowData, SESSION, SIGNING_KEY, Secret};
use crate::signing::Claims;
use crate::source::key_claims;
use crate::store::Row;
use crate::value::TokenId;

const MIN_SCAN_PAUSE: Duration = Duration::from_secs(2);
/// The longest time between two scans of the table. A revocation lasts hours longer, so no scan misses it.
const MAX_SCAN_PAUSE: Duration = Duration::from_secs(1800);
/// The pause between scans, as a multiple of the scan's duration.
const SCAN_PAUSE_FACTOR: u32 = 20;

/// The target of a revocation, for [`Tokens::apply_revocations`].
#[derive(Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RevocationTarget<'a> {
    /// An API key, by its value.
    Value(&'a str),
    /// An API key by its `jti`, or a session by its `sid`.
    Id(&'a str),
    /// All records of a user.
    Owner(&'a str),
    /// The records of all users, after a revocation by claim, by client or of a whole issuer. This scans the table.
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

/// A scan for the revoked records of several targets. It keeps its results if it fails or is cancelled.
pub(super) struct Scan<'a> {
    selections: Vec<Selection<'a>>,
    /// One for each target.
    pub(super) findings: Vec<Findings>,
    pub(super) write_options: WriteOptions,
    /// If set, this collects the revocations of API keys by their IDs, and the caller has to make them.
    pub(super) key_revocations: Option<Vec<RevocationRequest>>,
    ended: u64,
}

/// What a scan has found for one target.
#[derive(Clone, Copy)]
pub(super) struct Findings {
    /// Whether the target is a value that belongs to no API key.
    pub(super) is_unknown: bool,
    /// See [`ScanReport::unknown_sessions`].
    pub(super) unknown_sessions: u64,
}

impl<'a> Scan<'a> {
    pub(super) fn new(targets: impl IntoIterator<Item = RevocationTarget<'a>>) -> Self {
        let selections: Vec<_> = targets.into_iter().map(Selection::from).collect();
        let findings = selections.iter().map(|selection| Findings {
            is_unknown: matches!(selection, Selection::Key(_)),
            unknown_sessions: 0,
        });
        Self {
            findings: findings.collect(),
            selections,
            write_options: WriteOptions::default(),
            key_revocations: None,
            ended: 0,
        }
    }

    fn count(&mut self, row: &Row, is_unknown_session: bool) {
        for (selection, findings) in self.selections.iter().zip(&mut self.findings) {
            if selection.contains(row) {
                findings.is_unknown = false;
                findings.unknown_sessions += u64::from(is_unknown_session);
            }
        }
    }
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
        let mut scan = Scan::new([target]);
        self.run_scan(&mut scan).await?;
        let findings = scan.findings[0];
        if findings.is_unknown {
            return Err(Error::Refused(Refusal::Unknown));
        }
        Ok(ScanReport {
            ended: scan.ended,
            unknown_sessions: findings.unknown_sessions,
        })
    }

    pub(super) async fn run_scan(&self, scan: &mut Scan<'_>) -> Result<(), Error> {
        let mut after = None;
        loop {
            let started_at = Instant::now();
            let page = self.read_candidates(&scan.selections, after).await?;
            self.revoke_covered(scan, page.rows).await?;

            after = page.next;
            if after.is_none() {
                return Ok(());
            }
            // Leave the database idle for as long as this page took.
            sleep(started_at.elapsed()).await;
        }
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
            SIGNING_KEY => None,
            _ => self.link_revocation(&row.owner, row.created_at),
        }
    }

    /// Links and codes have no issuer of their own. They are revoked if their owner is revoked at both issuers, because
    /// a mere sign-out of the sessions must not cancel a link that confirms an address.
    pub(super) fn link_revocation(&self, owner: &str, created_at: Unix) -> Option<ScopeKind> {
        let values = [(ScopeKind::Subject, owner.as_bytes())];
        let no_claims = || b"{}".to_vec();
        let revocation = |issuer| self.0.mesh.revoked_by_claims(issuer, created_at, &values, &no_claims);
        revocation(self.issuer_of_api_keys()).and_then(|_| revocation(self.issuer()))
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
    async fn revoke_covered(&self, scan: &mut Scan<'_>, rows: Vec<Row>) -> Result<(), Error> {
        let now = self.now();
        let mut covered_rows = Vec::new();
        for row in rows {
            let kind = self.covering_revocation(&row);
            let is_live_session = kind.is_none() && row.kind == SESSION && row.is_live(now);
            scan.count(&row, is_live_session && RowData::from_row(&row).access.is_none());
            covered_rows.extend(kind.map(|kind| (kind, row)));
        }

        // The `iat` of a cached API key is the time of its database query. A node that received the revocation late may
        // have cached the key after the revocation's cutoff, so also revoke the key by its ID, which ignores `iat`.
        // `compares_time` is true for the kinds of revocation that have a cutoff.
        let key_revocations: Vec<_> = covered_rows
            .iter()
            .filter(|(kind, row)| row.kind == API_KEY && kind.compares_time())
            .flat_map(|(_, row)| self.revocations_by_id(row.id, Some(API_KEY)))
            .collect();
        if let Some(collected) = &mut scan.key_revocations {
            collected.extend(key_revocations);
        } else if let Err(error) = self.0.mesh.sign_outs().revoke_in_spare_room(&key_revocations).await {
            tracing::warn!(target: "authmesh::tokens", %error, "could not revoke API keys by their IDs; their records are terminated anyway");
        }

        let kinds: Arc<HashMap<_, _>> = Arc::new(covered_rows.iter().map(|(kind, row)| (row.id, *kind)).collect());
        let rows = covered_rows.into_iter().map(|(_, row)| row).collect();
        let audit = move |rows: &[&Row], certainty| audit_ended(rows, &kinds, certainty);
        scan.ended += self.end_rows(scan.write_options, rows, audit).await?;
        Ok(())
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
fn audit_ended(rows: &[&Row], kinds: &HashMap<TokenId, ScopeKind>, certainty: Certainty) {
    let verb = match certainty {
        Certainty::Confirmed => "terminated",
        Certainty::Unknown => "may have terminated",
    };
    let mut sessions = 0;
    for row in rows {
        match kinds.get(&row.id) {
            // Revoking a whole issuer can end millions of sessions, so they share log lines.
            Some(ScopeKind::Issuer) if row.kind == SESSION => sessions += 1,
            kind => tracing::info!(
                target: "authmesh::audit",
                id = %row.id, of = row.kind, by = kind.map(|kind| kind.as_str()),
                "{verb} the record of a revoked token"
            ),
        }
    }
    if sessions > 0 {
        tracing::info!(target: "authmesh::audit", sessions, "{verb} all sessions of a revoked issuer");
    }
}
