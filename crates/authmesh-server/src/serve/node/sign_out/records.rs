//! Revokes the token records that a revocation covers. The revocation expires after about a day, so the records have to
//! be revoked in the database too.

use std::time::Duration;

use authmesh_core::API_KEYS_SUFFIX;
use authmesh_tokens::{Elsewhere, Error, Refusal, RevocationTarget};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::SignOutService;

/// How long a response waits for the database. After that, the nodes revoke the records in the background.
pub(super) const RECORDS_TIMEOUT: Duration = Duration::from_secs(2);

/// The token records that one revocation covers.
#[derive(Debug)]
pub(crate) struct RecordSet {
    /// `None` if the request has the full token instead of an issuer and an ID.
    pub(crate) issuer: Option<String>,
    /// One for each spelling of the ID (as given, percent-decoded, trimmed).
    pub(crate) selectors: Vec<RecordSelector>,
}

#[derive(Debug)]
pub(crate) enum RecordSelector {
    FullToken(String),
    Jti(String),
    Session(String),
    Subject(String),
    WholeIssuer,
    /// The revocation has a condition on a claim or, with `by_client`, on the client. `within` selects the candidates.
    /// The condition is not needed here, because `scan_revoked` checks each candidate against the active revocations.
    Filtered {
        within: Box<RecordSelector>,
        by_client: bool,
    },
}

impl RecordSelector {
    fn to_target(&self) -> RevocationTarget<'_> {
        match self {
            Self::FullToken(value) => RevocationTarget::Value(value),
            Self::Jti(id) | Self::Session(id) => RevocationTarget::Id(id),
            Self::Subject(owner) => RevocationTarget::Owner(owner),
            Self::WholeIssuer => RevocationTarget::All,
            Self::Filtered { within, .. } => within.to_target(),
        }
    }
}

enum RecordsState {
    Revoked,
    /// A node with the database will revoke the records. Holds the error of this node's attempt, if there was one.
    Pending(Option<String>),
    /// No node will revoke them. `command` is the CLI command that does, if there is one.
    StillValid {
        reason: String,
        command: Option<String>,
    },
}

impl RecordsState {
    /// The state that needs the operator's attention most.
    fn worst(states: Vec<Self>) -> Option<Self> {
        states.into_iter().max_by_key(|state| match state {
            Self::Revoked => 0,
            Self::Pending(_) => 1,
            Self::StillValid { .. } => 2,
        })
    }

    /// `arguments` are those of `authmesh tokens end`, and empty if that command cannot select the records.
    fn still_valid(reason: impl Into<String>, arguments: &[impl AsRef<str>]) -> Self {
        let arguments: Vec<_> = arguments.iter().map(|text| shell_quote(text.as_ref())).collect();
        Self::StillValid {
            reason: reason.into(),
            command: (!arguments.is_empty()).then(|| format!("authmesh tokens end {}", arguments.join(" "))),
        }
    }
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct RecordsOutcome {
    /// Whether the matching token records were revoked too. Present only for issuers with token records. `pending`: a
    /// node with access to the token table will revoke them shortly. `not ended`: some records stay valid, and
    /// `records_reason` says why.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["ended", "pending", "not ended"]))]
    pub(super) records: Option<String>,
    /// The command that revokes the token records. Present if no node will revoke them, and a command can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) records_command: Option<String>,
    /// Why the token records are not revoked yet, such as the database's error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) records_reason: Option<String>,
}

impl SignOutService {
    /// Reports "ended" (revoked) only if the records of every selector were revoked.
    pub(super) async fn revoke_records(&self, records: &RecordSet, deadline: Instant) -> RecordsOutcome {
        let mut states = Vec::new();
        for selector in &records.selectors {
            let issuer = records.issuer.as_deref();
            states.extend(self.revoke_selected(issuer, selector, deadline).await);
        }
        let (records, records_reason, records_command) = match RecordsState::worst(states) {
            None => return RecordsOutcome::default(),
            Some(RecordsState::Revoked) => ("ended", None, None),
            Some(RecordsState::Pending(error)) => ("pending", error, None),
            Some(RecordsState::StillValid { reason, command }) => ("not ended", Some(reason), command),
        };
        RecordsOutcome {
            records: Some(records.to_owned()),
            records_command,
            records_reason,
        }
    }

    /// Returns `None` if the selector refers to no token records.
    async fn revoke_selected(
        &self,
        issuer: Option<&str>,
        selector: &RecordSelector,
        deadline: Instant,
    ) -> Option<RecordsState> {
        let target = selector.to_target();
        let is_api_key = issuer.is_some_and(|issuer| issuer.ends_with(API_KEYS_SUFFIX));
        if is_api_key && matches!(selector, RecordSelector::Filtered { by_client: true, .. }) {
            let reason = "API keys have no client, so this revocation matches none of them";
            return Some(RecordsState::still_valid(reason, &cli_arguments(target, "api-key")));
        }
        let Some(tokens) = &self.tokens else {
            // Only an API key's `jti` identifies a record.
            if matches!(selector, RecordSelector::Jti(_)) && !is_api_key {
                return None;
            }
            let now = self.mesh.verifier().unix_time();
            // This node has no database. `Ends`: another node will revoke the records. `Lacks`: no node can.
            return Some(match Elsewhere::of(&self.mesh, issuer, target, now).await? {
                Elsewhere::Ends => RecordsState::Pending(None),
                Elsewhere::Lacks(arguments) => RecordsState::still_valid(
                    "no node of this cluster has the token table, so the tokens become valid again when this revocation \
                     expires. Repeat it on a node that has the table",
                    &arguments,
                ),
            });
        };
        let has_records = match selector {
            RecordSelector::FullToken(_) => true,
            RecordSelector::Jti(_) => issuer == Some(tokens.issuer_of_api_keys()),
            RecordSelector::Session(_) => issuer == Some(tokens.issuer()),
            _ => issuer.is_some_and(|issuer| self.is_own_issuer(issuer)),
        };
        if !has_records {
            return None;
        }
        let filters_sessions = !is_api_key && matches!(selector, RecordSelector::Filtered { .. });
        // `scan_revoked` revokes the records that an active revocation covers. `unknown_sessions` counts the sessions
        // that no condition can match, because their claims and client are not recorded.
        match timeout_at(deadline, tokens.scan_revoked(target)).await {
            Ok(Ok(report)) if filters_sessions && report.unknown_sessions > 0 => {
                let reason = format!(
                    "the Rust SDK or an older version created sessions whose claims and client are not recorded, so \
                     these sessions stay valid (count: {}). Revoke their users by subject",
                    report.unknown_sessions
                );
                Some(RecordsState::still_valid(reason, &cli_arguments(target, "session")))
            }
            Ok(Ok(_)) => Some(RecordsState::Revoked),
            // An access token, or a token of another issuer.
            Ok(Err(Error::Refused(Refusal::Unknown))) => None,
            Ok(Err(error)) => Some(RecordsState::Pending(Some(error.to_string()))),
            Err(_) => Some(RecordsState::Pending(Some(
                "the database has not finished in time".to_owned(),
            ))),
        }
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

fn shell_quote(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.@:/+".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_stay_valid_are_not_reported_as_pending() {
        let still_valid = RecordsState::still_valid("no table", &["id"]);
        let worst = RecordsState::worst(vec![still_valid, RecordsState::Pending(None), RecordsState::Revoked]);
        assert!(matches!(worst, Some(RecordsState::StillValid { .. })));
    }

    #[test]
    fn quoted_argument_survives_the_shell() {
        for (text, written) in [
            ("alice@example.com", "alice@example.com"),
            ("", "''"),
            ("a b", "'a b'"),
            ("o'neil; $(x)", r"'o'\''neil; $(x)'"),
        ] {
            assert_eq!(shell_quote(text), written);
        }
    }
}
