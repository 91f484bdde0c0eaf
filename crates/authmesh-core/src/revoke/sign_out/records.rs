//! Revokes the token records that a revocation covers. The revocation expires after about a day, so the records have to
//! be revoked in the database too.

use std::time::Duration;

use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::SignOuts;
use crate::ports::BoxFuture;
use crate::revoke::revoker::RevocationRequest;

/// How long a response waits for the database. After that, the nodes revoke the records in the background.
pub(super) const RECORDS_TIMEOUT: Duration = Duration::from_secs(2);

/// The token records that one revocation covers.
#[derive(Debug)]
pub struct RecordSet {
    /// `None` if the request has the full token instead of an issuer and an ID.
    pub issuer: Option<String>,
    /// One for each spelling of the ID (as given, percent-decoded, trimmed).
    pub selectors: Vec<RecordSelector>,
}

/// Selects token records.
#[derive(Debug)]
pub enum RecordSelector {
    /// A token, by its value.
    FullToken(String),
    /// An API key, by its ID.
    Jti(String),
    /// A session, by its ID.
    Session(String),
    /// The records of a user.
    Subject(String),
    /// All records.
    WholeIssuer,
    /// The revocation has a condition on a claim or on the client.
    /// The condition is not needed here, because `scan_revoked` checks each candidate against the active revocations.
    Filtered {
        /// Selects the candidates.
        within: Box<RecordSelector>,
        /// Whether the condition is on the client.
        by_client: bool,
    },
}

/// The table of token records, as a sign-out uses it. `authmesh-tokens` implements it.
pub trait TokenRecords: std::fmt::Debug + Send + Sync {
    /// Whether this issuer's tokens come from the table. Such an issuer has no provider.
    fn is_issuer(&self, issuer: &str) -> bool;

    /// Revokes the selected records, as far as an active revocation covers them. `None` if the selector refers to no
    /// records. `issuer` is `None` for a token whose issuer is unknown.
    fn revoke<'a>(
        &'a self,
        issuer: Option<&'a str>,
        selector: &'a RecordSelector,
        deadline: Instant,
    ) -> BoxFuture<'a, Option<RecordsResponse>>;

    /// The revocations by ID of those selected records that are revoked, but may have a token that is newer than
    /// `cutoff`. The default has none. An error is a reason for the receipt.
    fn revocations_of_late_tokens<'a>(
        &'a self,
        _issuer: &'a str,
        _selector: &'a RecordSelector,
        _cutoff: Unix,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<RevocationRequest>, String>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// What became of the selected records.
#[derive(Debug)]
pub enum RecordsResponse {
    /// The records are revoked.
    Revoked,
    /// A node with the database will revoke the records. Holds the error of this node's attempt, if there was one.
    Pending(Option<String>),
    /// No node will revoke them.
    StillValid {
        /// Why they stay valid.
        reason: String,
        /// The CLI command that revokes them, if there is one.
        command: Option<String>,
    },
}

impl RecordsResponse {
    /// The state that needs the operator's attention most.
    fn worst(states: Vec<Self>) -> Option<Self> {
        states.into_iter().max_by_key(|state| match state {
            Self::Revoked => 0,
            Self::Pending(_) => 1,
            Self::StillValid { .. } => 2,
        })
    }

    /// `arguments` are those of `authmesh tokens end`, and empty if that command cannot select the records.
    pub fn still_valid(reason: impl Into<String>, arguments: &[impl AsRef<str>]) -> Self {
        let arguments: Vec<_> = arguments.iter().map(|text| shell_quote(text.as_ref())).collect();
        Self::StillValid {
            reason: reason.into(),
            command: (!arguments.is_empty()).then(|| format!("authmesh tokens end {}", arguments.join(" "))),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum RecordsState {
    Ended,
    Pending,
    /// Also stands for the states of later releases.
    #[serde(rename = "not ended", other)]
    NotEnded,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub(super) struct RecordsOutcome {
    /// Whether the matching token records were revoked too. Present only for issuers with token records. `pending`: a
    /// node with access to the token table will revoke them shortly. `not ended`: some records stay valid, and
    /// `records_reason` says why.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schemars", schemars(with = "Option<String>"))]
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = ["ended", "pending", "not ended"])))]
    pub(super) records: Option<RecordsState>,
    /// The command that revokes the token records. Present if no node will revoke them, and a command can.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) records_command: Option<String>,
    /// Why the token records are not revoked yet, such as the database's error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) records_reason: Option<String>,
}

impl SignOuts {
    /// Reports "ended" (revoked) only if the records of every selector were revoked.
    pub(super) async fn revoke_records(&self, records: &RecordSet, deadline: Instant) -> RecordsOutcome {
        let mut states = Vec::new();
        let tables: Vec<_> = match self.remote_records.clone() {
            Some(remote) => vec![remote],
            None => self.records.lock().values().cloned().collect(),
        };
        for table in tables {
            for selector in &records.selectors {
                states.extend(table.revoke(records.issuer.as_deref(), selector, deadline).await);
            }
        }
        let (records, records_reason, records_command) = match RecordsResponse::worst(states) {
            None => return RecordsOutcome::default(),
            Some(RecordsResponse::Revoked) => (RecordsState::Ended, None, None),
            Some(RecordsResponse::Pending(error)) => (RecordsState::Pending, error, None),
            Some(RecordsResponse::StillValid { reason, command }) => (RecordsState::NotEnded, Some(reason), command),
        };
        RecordsOutcome {
            records: Some(records),
            records_command,
            records_reason,
        }
    }
}

fn shell_quote(text: &str) -> String {
    let is_plain = !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.@:/+".contains(&byte));
    if is_plain {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_stay_valid_are_not_reported_as_pending() {
        let still_valid = RecordsResponse::still_valid("no table", &["id"]);
        let worst = RecordsResponse::worst(vec![
            still_valid,
            RecordsResponse::Pending(None),
            RecordsResponse::Revoked,
        ]);
        assert!(matches!(worst, Some(RecordsResponse::StillValid { .. })));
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
