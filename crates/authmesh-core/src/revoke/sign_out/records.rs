//! Revokes the token records that a revocation covers. The revocation expires after about a day, so the records have to
//! be revoked in the database too.

use std::time::Duration;

use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{SignOutRequest, SignOuts};
use crate::ports::BoxFuture;
use crate::revoke::revoker::RevocationRequest;

/// How long a response waits for the records of one chunk. After that, the nodes revoke them in the background.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(2);
/// How many requests share their queries. One write to the cache of records takes as many users.
pub(super) const REQUESTS_PER_CHUNK: usize = 64;

/// Gives each chunk its own time, until one runs out of it. A database that hangs thus delays a list only once.
pub(super) struct ChunkDeadline(Instant);

impl ChunkDeadline {
    pub(super) fn start() -> Self {
        Self(Instant::now() + RECORDS_TIMEOUT)
    }

    pub(super) fn renew(&mut self) -> Instant {
        if Instant::now() < self.0 {
            *self = Self::start();
        }
        self.0
    }
}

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

/// Selects token records of one issuer.
#[derive(Debug, Clone, Copy)]
pub struct RecordQuery<'a> {
    /// `None` for a token whose issuer is unknown.
    pub issuer: Option<&'a str>,
    /// Selects the records.
    pub selector: &'a RecordSelector,
}

/// The result of [`TokenRecords::revoke`].
#[derive(Debug, Default)]
pub struct RevokedRecords {
    /// One for each query. `None` if the query refers to no records.
    pub responses: Vec<Option<RecordsResponse>>,
    /// The revocations by ID of the API keys whose records may have ended. The caller has to make them.
    pub key_revocations: Vec<RevocationRequest>,
}

/// The table of token records, as a sign-out uses it. `authmesh-tokens` implements it.
pub trait TokenRecords: std::fmt::Debug + Send + Sync {
    /// Whether this issuer's tokens come from the table. Such an issuer has no provider.
    fn is_issuer(&self, issuer: &str) -> bool;

    /// Revokes the selected records, as far as an active revocation covers them.
    fn revoke<'a>(&'a self, queries: &'a [RecordQuery<'a>], deadline: Instant) -> BoxFuture<'a, RevokedRecords>;

    /// For each query and its cutoff, the revocations by ID of those selected records that are revoked, but may have a
    /// newer token. The default has none. An error is a reason for the receipts.
    fn revocations_of_late_tokens<'a>(
        &'a self,
        queries: &'a [(RecordQuery<'a>, Unix)],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<Vec<RevocationRequest>>, String>> {
        Box::pin(std::future::ready(Ok(vec![Vec::new(); queries.len()])))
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

impl RecordsOutcome {
    /// Reports "ended" (revoked) only if the records of every selector were revoked.
    fn from_responses(responses: Vec<RecordsResponse>) -> Self {
        let (records, records_reason, records_command) = match RecordsResponse::worst(responses) {
            None => return Self::default(),
            Some(RecordsResponse::Revoked) => (RecordsState::Ended, None, None),
            Some(RecordsResponse::Pending(error)) => (RecordsState::Pending, error, None),
            Some(RecordsResponse::StillValid { reason, command }) => (RecordsState::NotEnded, Some(reason), command),
        };
        Self {
            records: Some(records),
            records_command,
            records_reason,
        }
    }
}

/// What became of the records of several requests.
#[derive(Default)]
pub(super) struct RecordsReport {
    /// One for each request.
    pub(super) outcomes: Vec<RecordsOutcome>,
    /// See [`RevokedRecords::key_revocations`].
    pub(super) key_revocations: Vec<RevocationRequest>,
}

impl SignOutRequest {
    pub(super) fn record_queries(&self) -> impl Iterator<Item = RecordQuery<'_>> {
        let issuer = self.records.as_ref().and_then(|records| records.issuer.as_deref());
        let selectors = self.records.as_ref().map_or(&[][..], |records| &records.selectors);
        selectors.iter().map(move |selector| RecordQuery { issuer, selector })
    }
}

impl SignOuts {
    /// Revokes the token records of the requests. Pass the report to [`Self::revoke_late_tokens`].
    pub(super) async fn revoke_all_records(&self, requests: &[SignOutRequest]) -> RecordsReport {
        let (tables, chunk_size): (Vec<_>, _) = match self.remote_records.clone() {
            Some(remote) => (vec![remote], usize::MAX),
            None => (self.records.lock().values().cloned().collect(), REQUESTS_PER_CHUNK),
        };

        let mut report = RecordsReport::default();
        let mut deadline = ChunkDeadline::start();
        for chunk in requests.chunks(chunk_size) {
            let (mut indexes, mut queries) = (Vec::new(), Vec::new());
            for (index, request) in chunk.iter().enumerate() {
                queries.extend(request.record_queries());
                indexes.resize(queries.len(), index);
            }

            let deadline = deadline.renew();
            let mut responses: Vec<_> = chunk.iter().map(|_| Vec::new()).collect();
            for table in &tables {
                let revoked = table.revoke(&queries, deadline).await;
                for (index, response) in indexes.iter().zip(revoked.responses) {
                    responses[*index].extend(response);
                }
                report.key_revocations.extend(revoked.key_revocations);
            }
            let outcomes = responses.into_iter().map(RecordsOutcome::from_responses);
            report.outcomes.extend(outcomes);
        }
        report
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
