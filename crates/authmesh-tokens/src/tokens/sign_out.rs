//! The step of a sign-out that revokes the token records.

use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_core::ports::BoxFuture;
use authmesh_core::sign_out::{RecordSelector, RecordsResponse, TokenRecords};
use authmesh_core::{API_KEYS_SUFFIX, AuthMesh, WriteOptions};
use tokio::time::{Instant, timeout_at};

use super::{Inner, RevocationTarget, Tokens};
use crate::elsewhere::Elsewhere;
use crate::error::{Error, Refusal};

/// In this last part of a sign-out's time, writes no longer wait for Redis. A slow Redis must not fail the sign-out.
const TIME_RESERVED_FOR_DATABASE: Duration = Duration::from_secs(1);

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
            return Some(RecordsResponse::Pending(Some("the node is shutting down".to_owned())));
        };

        let target = to_target(selector);
        let filters_sessions = !is_api_key(issuer) && matches!(selector, RecordSelector::Filtered { .. });
        let rules = WriteOptions::default().start_by(deadline - TIME_RESERVED_FOR_DATABASE);
        // The scan revokes the records that an active revocation covers. `unknown_sessions` counts the sessions
        // that no condition can match, because their claims and client are not recorded.
        match timeout_at(deadline, tokens.scan_revoked_with(rules, target)).await {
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
            Err(_) => Some(RecordsResponse::Pending(Some(
                "the database has not finished in time".to_owned(),
            ))),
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
