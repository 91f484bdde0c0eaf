//! Checks the API key and scopes of a service that calls the API for token records.
//! Also limits the duration of each call, and writes changes to the audit log.

use authmesh_core::internal::{Topic, without_tokens};
use authmesh_core::{AuthMesh, Fault, VerifyError};
use authmesh_tokens::Tokens;
use authmesh_tokens::internal::SERVICE_SCOPE_PREFIX;
use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use tokio::time::{Instant, timeout_at};

use crate::serve::Limits;
use crate::serve::api::rest::endpoint::EndpointRules;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::{AuditSubject, timed_out};
use crate::serve::base::credential::bearer;
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::{no_store, with_challenge};
use crate::serve::observe::telemetry::requests::traced_until;

/// Limits the logging of rejected credentials, for each reason.
const MAX_LOGS_PER_MINUTE: u32 = 10;

/// The authenticated caller, as a request extension.
#[derive(Debug, Clone)]
pub(crate) enum Caller {
    /// A user of the admin API, which has already checked the user's role.
    Operator,
    Service {
        /// The key's scopes for this API, without [`SERVICE_SCOPE_PREFIX`].
        scopes: Vec<String>,
        owner: String,
    },
}

impl Caller {
    /// The `client_id` of the tokens that are signed for this caller: the owner of its API key.
    pub(super) fn client(&self) -> Option<&str> {
        match self {
            Self::Operator => None,
            Self::Service { owner, .. } => Some(owner),
        }
    }

    /// Requires one of these scopes, given without [`SERVICE_SCOPE_PREFIX`]. An empty list allows every caller.
    pub(super) fn require_scope(&self, any_of: &[&str]) -> Result<(), Problem> {
        match self {
            Self::Service { scopes, .. } if !any_of.is_empty() && !scopes.iter().any(|s| any_of.contains(&&**s)) => {
                let any_of: Vec<_> = any_of
                    .iter()
                    .map(|scope| format!("{SERVICE_SCOPE_PREFIX}{scope}"))
                    .collect();
                let detail = format!(
                    "this call requires an API key with the scope {}. Create one with `authmesh tokens create`",
                    any_of.join(" or ")
                );
                Err(Problem::new(problem::TOKEN_SCOPE, detail))
            }
            _ => Ok(()),
        }
    }
}

#[derive(Debug, Clone)]
struct ServiceGuard {
    rules: EndpointRules,
    mesh: AuthMesh,
    tokens: Tokens,
    limits: Limits,
}

/// Requires an API key with a scope that `rules` allow for the route. Also applies the request timeout, marks responses
/// as `no-store`, traces admitted requests, and writes their changes to the audit log.
pub(super) fn require_api_key(
    routes: Router,
    rules: EndpointRules,
    mesh: AuthMesh,
    tokens: Tokens,
    limits: Limits,
) -> Router {
    let guard = ServiceGuard {
        rules,
        mesh,
        tokens,
        limits,
    };
    routes.layer(middleware::from_fn_with_state(guard, admit))
}

async fn admit(State(guard): State<ServiceGuard>, request: Request, next: Next) -> Response {
    no_store(guard.handle(request, next).await)
}

impl ServiceGuard {
    async fn handle(&self, mut request: Request, next: Next) -> Response {
        let deadline = Instant::now() + self.limits.request_timeout;
        let (caller, key_id) = match timeout_at(deadline, self.caller(request.headers())).await {
            Ok(Ok(caller_and_key)) => caller_and_key,
            Ok(Err(error)) => return error.into_rejection(&self.mesh, &request),
            Err(_) => return timed_out(),
        };
        let scopes = self.rules.find(&request).map_or(&[][..], |rule| rule.permission.scopes);
        if let Err(problem) = caller.require_scope(scopes) {
            return problem.into_response();
        }

        let path = request
            .extensions()
            .get::<MatchedPath>()
            .map_or_else(String::new, |path| path.as_str().to_owned());
        let action = format!("{} {path}", request.method());
        request.extensions_mut().insert(caller);
        let response = traced_until(deadline, "tokens", request, next, timed_out).await;

        // A handler sets `AuditSubject` to what it changed. Refreshing and signing set none, because they are frequent.
        if let Some(AuditSubject(subject)) = response.extensions().get() {
            let subject = &*without_tokens(subject);
            tracing::info!(target: "authmesh::audit", action, about = subject, by = key_id, "a service changed token records");
        }
        response
    }

    /// Returns the service and the ID of its API key.
    async fn caller(&self, headers: &HeaderMap) -> Result<(Caller, String), CallerError> {
        let key = bearer(headers).ok_or(CallerError::Credential("no API key"))?;
        let verdict = self
            .mesh
            .verifier()
            .verify(key)
            .await
            .map_err(|error| match error.fault() {
                Fault::Token => CallerError::Credential("an API key that was rejected"),
                _ => CallerError::Unavailable(error),
            })?;
        // Only API keys count, because a user's access token could carry a `tokens:` scope too.
        if verdict.issuer() != self.tokens.issuer_of_api_keys() {
            return Err(CallerError::Credential("a token that is not an API key"));
        }
        let scopes = verdict
            .scopes()
            .filter_map(|scope| scope.strip_prefix(SERVICE_SCOPE_PREFIX));
        let caller = Caller::Service {
            scopes: scopes.map(str::to_owned).collect(),
            owner: verdict.subject().unwrap_or_default().to_owned(),
        };
        Ok((caller, verdict.jwt_id().unwrap_or_default().to_owned()))
    }
}

enum CallerError {
    /// Says what the caller sent instead of a valid API key.
    Credential(&'static str),
    Unavailable(VerifyError),
}

impl CallerError {
    fn into_rejection(self, mesh: &AuthMesh, request: &Request) -> Response {
        let reason = match self {
            Self::Credential(reason) => reason,
            Self::Unavailable(error) => {
                let seconds = error.retry_after().map_or(1, |delay| delay.as_secs().max(1));
                let problem = Problem::new(problem::CANNOT_VERIFY, "your API key cannot be verified at the moment");
                return problem.with("retry_after_seconds", seconds).into_response();
            }
        };
        if mesh.may_log(Topic::ClientCredential, reason, MAX_LOGS_PER_MINUTE) {
            let address = PeerAddr::for_audit(request);
            tracing::warn!(target: "authmesh::audit", reason, from = address, "rejected a request to the token records API");
        }
        let detail = match bearer(request.headers()) {
            Some(_) => "the credential is not a valid API key of a service. Create a key with `authmesh tokens create`",
            None => {
                "this API requires a service's API key: send `Authorization: Bearer <key>`. Create a key with \
                 `authmesh tokens create`"
            }
        };
        let response = Problem::new(problem::TOKEN_CREDENTIAL, detail).into_response();
        with_challenge(response, "Bearer realm=\"authmesh tokens\"")
    }
}
