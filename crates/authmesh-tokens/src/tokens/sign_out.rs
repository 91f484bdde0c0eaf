//! The step of a sign-out that revokes the token records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_core::ports::BoxFuture;
use authmesh_core::sign_out::{RecordSelector, RecordsResponse, TokenRecords};
use authmesh_core::{API_KEYS_SUFFIX, AuthMesh, RevocationRequest, WriteOptions};
use authmesh_proto::time::Unix;
use tokio::time::{Instant, timeout_at};

use super::revoked::ScanWaits;
use super::{Inner, RevocationTarget, Tokens};
use crate::elsewhere::Elsewhere;
use crate::error::{Error, Refusal};
use crate::record::{API_KEY, SESSION};

/// In this last part of a sign-out's time, writes no longer wait for Redis. A slow Redis must not fail the sign-out.
const TIME_RESERVED_FOR_DATABASE: Duration = Duration::from_secs(1);

const SHUTTING_DOWN: &str = "the node is shutting down";
const DATABASE_TOO_SLOW: &str = "the database has not finished in time";
const NO_TABLE: &str = "no node of this cluster has the token table, so the tokens become valid again when this \
    revocation expires. Repeat it on a node that has the table";

#[derive(Debug)]
struct LocalRecords {
    issuer: String,
    api_key_issuer: String,
    /// Weak, because [`Tokens`] owns the node.
    tokens: Weak<Inner>,
}

impl Tokens {
    pub(super) fn join_sign_outs(&self) {
        let records = LocalRecords {
            issuer: self.issuer().to_owned(),
            api_key_issuer: self.issuer_of_api_keys().to_owned(),
            tokens: Arc::downgrade(&self.0),
        };
        self.0.mesh.sign_outs().add_records(self.issuer(), Arc::new(records));
    }
}

impl TokenRecords for LocalRecords {
    fn is_issuer(&self, issuer: &str) -> bool {
        issuer == self.issuer || issuer == self.api_key_issuer
    }

    fn revoke<'a>(
        &'a self,
        issuer: Option<&'a str>,
        selector: &'a RecordSelector,
        deadline: Instant,
    ) -> BoxFuture<'a, Option<RecordsResponse>> {
        Box::pin(async move {
            if let Some(response) = reject_client_of_api_keys(issuer, selector) {
                return Some(response);
            }
            self.scan(issuer, selector, deadline).await
        })
    }

    fn revocations_of_late_tokens<'a>(
        &'a self,
        issuer: &'a str,
        selector: &'a RecordSelector,
        cutoff: Unix,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<RevocationRequest>, String>> {
        Box::pin(async move {
            let tokens = self.tokens.upgrade().map(Tokens).ok_or(SHUTTING_DOWN)?;
            let kind = if is_api_key(Some(issuer)) { API_KEY } else { SESSION };
            let search = tokens.revocations_of_late_tokens(to_target(selector), kind, cutoff);
            let result = timeout_at(deadline, search).await.map_err(|_| DATABASE_TOO_SLOW)?;
            result.map_err(|error| error.to_string())
        })
    }
}

impl LocalRecords {
    async fn scan(
        &self,
        issuer: Option<&str>,
        selector: &RecordSelector,
        deadline: Instant,
    ) -> Option<RecordsResponse> {
        let has_records = match selector {
            RecordSelector::FullToken(_) => true,
            RecordSelector::Jti(_) => issuer == Some(self.api_key_issuer.as_str()),
            RecordSelector::Session(_) => issuer == Some(self.issuer.as_str()),
            _ => issuer.is_some_and(|issuer| self.is_issuer(issuer)),
        };
        if !has_records {
            return None;
        }

        let Some(tokens) = self.tokens.upgrade().map(Tokens) else {
            return Some(RecordsResponse::Pending(Some(SHUTTING_DOWN.to_owned())));
        };

        let target = to_target(selector);
        let filters_sessions = !is_api_key(issuer) && matches!(selector, RecordSelector::Filtered { .. });
        let waits = ScanWaits {
            for_cache: WriteOptions::default().start_by(deadline - TIME_RESERVED_FOR_DATABASE),
            // The sign-out's next step covers late tokens, and waits for the cluster.
            for_key_revocations: false,
        };
        // The scan revokes the records that an active revocation covers. `unknown_sessions` counts the sessions
        // that no condition can match, because their claims and client are not recorded.
        match timeout_at(deadline, tokens.scan_revoked_with(waits, target)).await {
            Ok(Ok(report)) if filters_sessions && report.unknown_sessions > 0 => {
                let reason = format!(
                    "the Rust SDK or an older version created sessions whose claims and client are not recorded, so \
                     these sessions stay valid (count: {}). Revoke their users by subject",
                    report.unknown_sessions
                );
                Some(RecordsResponse::still_valid(reason, &cli_arguments(target, "session")))
            }
            Ok(Ok(_)) => Some(RecordsResponse::Revoked),
            // An access token, or a token of another issuer.
            Ok(Err(Error::Refused(Refusal::Unknown))) => None,
            Ok(Err(error)) => Some(RecordsResponse::Pending(Some(error.to_string()))),
            Err(_) => Some(RecordsResponse::Pending(Some(DATABASE_TOO_SLOW.to_owned()))),
        }
    }
}

/// The token records as a node without the database sees them. It only finds out whether another node revokes them.
#[derive(Debug)]
pub struct RemoteRecords(pub AuthMesh);

impl TokenRecords for RemoteRecords {
    fn is_issuer(&self, _: &str) -> bool {
        false
    }

    fn revoke<'a>(
        &'a self,
        issuer: Option<&'a str>,
        selector: &'a RecordSelector,
        _: Instant,
    ) -> BoxFuture<'a, Option<RecordsResponse>> {
        Box::pin(async move {
            if let Some(response) = reject_client_of_api_keys(issuer, selector) {
                return Some(response);
            }
            // Only an API key's `jti` identifies a record.
            if matches!(selector, RecordSelector::Jti(_)) && !is_api_key(issuer) {
                return None;
            }
            let now = self.0.verifier().unix_time();
            Some(match Elsewhere::of(&self.0, issuer, to_target(selector), now).await? {
                Elsewhere::REVOKES => RecordsResponse::Pending(None),
                Elsewhere::Lacks(arguments) => RecordsResponse::still_valid(NO_TABLE, &arguments),
            })
        })
    }
}

fn is_api_key(issuer: Option<&str>) -> bool {
    issuer.is_some_and(|issuer| issuer.ends_with(API_KEYS_SUFFIX))
}

fn reject_client_of_api_keys(issuer: Option<&str>, selector: &RecordSelector) -> Option<RecordsResponse> {
    let reason = "API keys have no client, so this revocation matches none of them";
    let by_client = matches!(selector, RecordSelector::Filtered { by_client: true, .. });
    (by_client && is_api_key(issuer))
        .then(|| RecordsResponse::still_valid(reason, &cli_arguments(to_target(selector), "api-key")))
}

fn to_target(selector: &RecordSelector) -> RevocationTarget<'_> {
    match selector {
        RecordSelector::FullToken(value) => RevocationTarget::Value(value),
        RecordSelector::Jti(id) | RecordSelector::Session(id) => RevocationTarget::Id(id),
        RecordSelector::Subject(owner) => RevocationTarget::Owner(owner),
        RecordSelector::WholeIssuer => RevocationTarget::All,
        RecordSelector::Filtered { within, .. } => to_target(within),
    }
}

/// The arguments of `authmesh tokens end` for all records of `target` that have this kind.
fn cli_arguments<'a>(target: RevocationTarget<'a>, kind: &'a str) -> Vec<&'a str> {
    match target {
        RevocationTarget::Id(id) => vec![id],
        RevocationTarget::Owner(owner) => vec!["--owner", owner, "--kind", kind],
        _ => Vec::new(),
    }
}
