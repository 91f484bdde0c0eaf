//! The step of a sign-out that revokes the token records.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_core::internal::API_KEYS_SUFFIX;
use authmesh_core::internal::sign_out::{RecordQuery, RecordSelector, RecordsResponse, RevokedRecords, TokenRecords};
use authmesh_core::ports::BoxFuture;
use authmesh_core::{AuthMesh, RevocationRequest, WriteOptions};
use authmesh_proto::time::Unix;
use tokio::time::{Instant, timeout_at};

use super::late_tokens::LateTokenSearch;
use super::revoked::{Findings, Scan};
use super::{Inner, RevocationTarget, Tokens};
use crate::elsewhere::Elsewhere;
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

    fn revoke<'a>(&'a self, queries: &'a [RecordQuery<'a>], deadline: Instant) -> BoxFuture<'a, RevokedRecords> {
        Box::pin(async move {
            let mut revoked = RevokedRecords {
                responses: queries.iter().map(reject_client_of_api_keys).collect(),
                key_revocations: Vec::new(),
            };
            // A scan of the whole table may run out of time, which must not fail the other queries.
            let (whole_table, others): (Vec<_>, Vec<_>) = (0..queries.len())
                .filter(|index| revoked.responses[*index].is_none() && self.has_records(&queries[*index]))
                .partition(|index| to_target(queries[*index].selector) == RevocationTarget::All);

            for indexes in [others, whole_table] {
                let mut scan = Scan::new(indexes.iter().map(|index| to_target(queries[*index].selector)));
                let result = self.run_scan(&mut scan, deadline).await;
                revoked.key_revocations.extend(scan.key_revocations.unwrap_or_default());
                for (index, findings) in indexes.into_iter().zip(scan.findings) {
                    revoked.responses[index] = match &result {
                        Ok(()) => to_response(&queries[index], findings),
                        Err(reason) => Some(RecordsResponse::Pending(Some(reason.clone()))),
                    };
                }
            }
            revoked
        })
    }

    fn revocations_of_late_tokens<'a>(
        &'a self,
        queries: &'a [(RecordQuery<'a>, Unix)],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<Vec<RevocationRequest>>, String>> {
        let is_own = |query: &RecordQuery<'_>| query.issuer.is_some_and(|issuer| self.is_issuer(issuer));
        let (indexes, searches): (Vec<_>, Vec<_>) = queries
            .iter()
            .enumerate()
            .filter(|(_, (query, _))| is_own(query))
            .map(|(index, (query, cutoff))| {
                let search = LateTokenSearch {
                    target: to_target(query.selector),
                    kind: if is_api_key(query.issuer) { API_KEY } else { SESSION },
                    cutoff: *cutoff,
                };
                (index, search)
            })
            .unzip();

        Box::pin(async move {
            let tokens = self.tokens.upgrade().map(Tokens).ok_or(SHUTTING_DOWN)?;
            let search = tokens.revocations_of_late_tokens(&searches);
            let result = timeout_at(deadline, search).await.map_err(|_| DATABASE_TOO_SLOW)?;
            let mut lists = vec![Vec::new(); queries.len()];
            for (index, list) in indexes.into_iter().zip(result.map_err(|error| error.to_string())?) {
                lists[index] = list;
            }
            Ok(lists)
        })
    }
}

impl LocalRecords {
    fn has_records(&self, query: &RecordQuery<'_>) -> bool {
        match query.selector {
            RecordSelector::FullToken(_) => true,
            RecordSelector::Jti(_) => query.issuer == Some(self.api_key_issuer.as_str()),
            RecordSelector::Session(_) => query.issuer == Some(self.issuer.as_str()),
            _ => query.issuer.is_some_and(|issuer| self.is_issuer(issuer)),
        }
    }

    /// An error is a reason for the receipts.
    async fn run_scan(&self, scan: &mut Scan<'_>, deadline: Instant) -> Result<(), String> {
        let tokens = self.tokens.upgrade().map(Tokens).ok_or(SHUTTING_DOWN)?;
        scan.write_options = WriteOptions::default().start_by(deadline - TIME_RESERVED_FOR_DATABASE);
        // The sign-out's next step revokes the keys by their IDs, at its own pace.
        scan.key_revocations = Some(Vec::new());
        let result = timeout_at(deadline, tokens.run_scan(scan)).await;
        result
            .map_err(|_| DATABASE_TOO_SLOW)?
            .map_err(|error| error.to_string())
    }
}

/// `None` for an access token, or a token of another issuer.
fn to_response(query: &RecordQuery<'_>, findings: Findings) -> Option<RecordsResponse> {
    let filters_sessions = !is_api_key(query.issuer) && matches!(query.selector, RecordSelector::Filtered { .. });
    if filters_sessions && findings.unknown_sessions > 0 {
        let reason = format!(
            "the Rust SDK or an older version created sessions whose claims and client are not recorded, so these \
             sessions stay valid (count: {}). Revoke their users by subject",
            findings.unknown_sessions
        );
        let arguments = cli_arguments(to_target(query.selector), "session");
        return Some(RecordsResponse::still_valid(reason, &arguments));
    }
    (!findings.is_unknown).then_some(RecordsResponse::Revoked)
}

/// The token records as a node without the database sees them. It only finds out whether another node revokes them.
#[derive(Debug)]
pub struct RemoteRecords(pub AuthMesh);

impl TokenRecords for RemoteRecords {
    fn is_issuer(&self, _: &str) -> bool {
        false
    }

    fn revoke<'a>(&'a self, queries: &'a [RecordQuery<'a>], _: Instant) -> BoxFuture<'a, RevokedRecords> {
        Box::pin(async move {
            let mut revoked = RevokedRecords::default();
            let mut by_issuer = HashMap::new();
            for query in queries {
                let response = match reject_client_of_api_keys(query) {
                    None => self.locate(query, &mut by_issuer).await.map(|place| match place {
                        Elsewhere::REVOKES => RecordsResponse::Pending(None),
                        Elsewhere::Lacks(arguments) => RecordsResponse::still_valid(NO_TABLE, &arguments),
                    }),
                    rejection => rejection,
                };
                revoked.responses.push(response);
            }
            revoked
        })
    }
}

impl RemoteRecords {
    /// This can take a call to Redis, so `by_issuer` caches the results that hold for all users of an issuer.
    async fn locate<'a>(
        &self,
        query: &RecordQuery<'a>,
        by_issuer: &mut HashMap<&'a str, Option<Elsewhere>>,
    ) -> Option<Elsewhere> {
        // Only an API key's `jti` identifies a record.
        if matches!(query.selector, RecordSelector::Jti(_)) && !is_api_key(query.issuer) {
            return None;
        }
        let cache_key = query
            .issuer
            .filter(|_| matches!(query.selector, RecordSelector::Subject(_)));
        if let Some(place) = cache_key.and_then(|issuer| by_issuer.get(issuer)) {
            return place.clone();
        }

        let now = self.0.verifier().unix_time();
        let place = Elsewhere::of(&self.0, query.issuer, to_target(query.selector), now).await;
        if let (Some(issuer), None | Some(Elsewhere::Ends)) = (cache_key, &place) {
            by_issuer.insert(issuer, place.clone());
        }
        place
    }
}

fn is_api_key(issuer: Option<&str>) -> bool {
    issuer.is_some_and(|issuer| issuer.ends_with(API_KEYS_SUFFIX))
}

fn reject_client_of_api_keys(query: &RecordQuery<'_>) -> Option<RecordsResponse> {
    let RecordQuery { issuer, selector } = *query;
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
