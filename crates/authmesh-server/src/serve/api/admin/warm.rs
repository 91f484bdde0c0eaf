//! Fetches JWKS and verifies tokens before requests need them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_core::internal::text;
use authmesh_core::{AuthMesh, Fault, RevokeError, VerifyError};
use axum::extract::State;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::AdminState;
use crate::serve::api::rest::handler_types::JsonBody;
use crate::serve::api::rest::lists::capped;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::AuditSubject;

/// Added to the timeout of requests that may fetch a JWKS, which takes up to a minute.
pub(super) const EXTRA_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_TOKENS: usize = 1000;
const CONCURRENCY: usize = 32;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct RefreshKeysRequest {
    /// The issuer's URL. Default: all issuers.
    issuer: Option<String>,
}

/// The result for each issuer.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct RefreshKeysResponse {
    issuers: Vec<IssuerRefreshResult>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
struct IssuerRefreshResult {
    issuer: String,
    refreshed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
}

/// The tokens to verify.
///
/// This type has no `Debug`, because tokens must not be logged.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct WarmRequest {
    /// The access tokens to verify, at most 1,000.
    #[serde(deserialize_with = "capped::<MAX_TOKENS, _, _>")]
    #[schemars(length(max = MAX_TOKENS))]
    tokens: Vec<String>,
}

/// The number of tokens that were accepted, were rejected, or could not be verified.
#[derive(Default, Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct WarmResponse {
    accepted: u64,
    /// Number of rejected tokens, by problem name.
    refused: BTreeMap<&'static str, u64>,
    /// Number of tokens that could not be verified because the provider is unavailable or the node is blind, by problem
    /// name.
    unanswered: BTreeMap<&'static str, u64>,
}

impl WarmResponse {
    fn add(&mut self, result: Result<(), VerifyError>) {
        match result {
            // A token that is bound to a key or certificate fails here for lack of a proof of possession. Its verdict
            // is cached anyway, which is all that warming needs.
            Ok(()) | Err(VerifyError::Bound | VerifyError::CertificateMismatch(_)) => self.accepted += 1,
            Err(error) if error.fault() == Fault::Service => *self.unanswered.entry(error.code()).or_default() += 1,
            Err(error) => *self.refused.entry(error.code()).or_default() += 1,
        }
    }
}

/// Fetches JWKS immediately. Issuers are called concurrently, so that a slow one does not delay the others.
pub(super) async fn refresh(
    State(app): State<AdminState>,
    JsonBody(body): JsonBody<RefreshKeysRequest>,
) -> Result<(Extension<AuditSubject>, Json<RefreshKeysResponse>), Problem> {
    // `refresh_keys` returns `None` for an issuer without a JWKS. That is an error only if the request names it.
    let is_single_issuer = body.issuer.is_some();
    let audit_subject = AuditSubject(body.issuer.clone().unwrap_or_else(|| "all issuers".to_owned()));
    let issuers: Vec<String> = match body.issuer {
        Some(issuer) => vec![issuer],
        None => app.mesh.issuers().map(str::to_owned).collect(),
    };
    let results = map_concurrently(issuers, app.mesh, |mesh, issuer| async move {
        let result = mesh.refresh_keys(&issuer).await;
        (issuer, result)
    });
    let mut issuers = Vec::new();
    for (issuer, result) in results.await {
        match result {
            None if is_single_issuer => return Err(Problem::from(RevokeError::UnknownIssuer)),
            // The node has no JWKS for this issuer, because it has local keys or checks tokens by introspection.
            None => {}
            Some(result) => issuers.push(IssuerRefreshResult {
                issuer,
                refreshed: result.is_ok(),
                problem: result.err().map(|error| error.to_string()),
            }),
        }
    }
    Ok((Extension(audit_subject), Json(RefreshKeysResponse { issuers })))
}

/// Verifies tokens, so that their verdicts are cached.
pub(super) async fn warm(
    State(app): State<AdminState>,
    JsonBody(body): JsonBody<WarmRequest>,
) -> Result<Json<WarmResponse>, Problem> {
    if body.tokens.len() > MAX_TOKENS {
        let detail = format!("a request may contain at most {MAX_TOKENS} tokens: split the list into several requests");
        return Err(Problem::new(problem::BODY, detail));
    }
    // Strips what was pasted with each token, such as `Bearer`. If that fails, the verifier rejects the whole string.
    let tokens = body
        .tokens
        .into_iter()
        .map(|token| text::token(&token).unwrap_or(token));
    let outcomes = map_concurrently(tokens.collect(), app.mesh, |mesh, token| async move {
        mesh.verifier().verify(token.as_str()).await.map(drop)
    });
    let mut results = WarmResponse::default();
    for outcome in outcomes.await {
        results.add(outcome);
    }
    Ok(Json(results))
}

/// Maps a list concurrently and keeps its order. The tasks are aborted if the request is dropped.
async fn map_concurrently<I, O, F>(list: Vec<I>, mesh: AuthMesh, work: fn(AuthMesh, I) -> F) -> Vec<O>
where
    I: Clone + Send + Sync + 'static,
    O: Send + 'static,
    F: Future<Output = O> + Send + 'static,
{
    let list = Arc::new(list);
    let next_index = Arc::new(AtomicUsize::new(0));
    let mut workers = JoinSet::new();
    for _ in 0..CONCURRENCY.min(list.len()) {
        let list = Arc::clone(&list);
        let next_index = Arc::clone(&next_index);
        let mesh = mesh.clone();
        workers.spawn(async move {
            let mut results = Vec::new();
            loop {
                let index = next_index.fetch_add(1, Ordering::Relaxed);
                let Some(item) = list.get(index) else { return results };
                results.push((index, work(mesh.clone(), item.clone()).await));
            }
        });
    }
    let mut results: Vec<(usize, O)> = workers.join_all().await.into_iter().flatten().collect();
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outages_and_rejections_are_counted_separately() {
        let mut results = WarmResponse::default();
        results.add(Ok(()));
        results.add(Err(VerifyError::Inactive));
        results.add(Err(VerifyError::CouldNotAsk {
            what: "it is unavailable".into(),
            retry_after: Duration::ZERO,
        }));
        assert_eq!(results.accepted, 1);
        assert_eq!(results.refused, BTreeMap::from([(VerifyError::Inactive.code(), 1)]));
        assert_eq!(results.unanswered, BTreeMap::from([("could_not_ask", 1)]));
    }
}
