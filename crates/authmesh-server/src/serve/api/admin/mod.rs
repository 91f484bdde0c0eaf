//! The admin API: JSON with problem details (RFC 9457) for errors, protected by a bearer credential.

pub(crate) mod auth;
mod cache;
mod forward_auth;
mod keys;
mod members;
mod observations;
pub(crate) mod page;
mod reports;
mod revocations;
mod table;
mod verdicts;
mod warm;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::AuthMesh;
use axum::extract::{FromRef, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Router};
use http::Method;
use serde_json::json;
use tokio::time::{Instant, timeout};

use self::auth::access::AdminCaller;
use self::auth::audit::{self, AuditedAction};
use self::page::history::History;
use super::rest::endpoint::{Endpoint, EndpointRules};
use super::rest::problem::{self, Problem};
use super::rest::responses::timed_out;
use super::tokens::{Caller, TokensState};
use crate::config::Role;
use crate::serve::Limits;
use crate::serve::base::credential::bearer;
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::reload::WatchedFiles;
use crate::serve::base::replies::{no_store, with_challenge};
use crate::serve::node::sign_out::SignOutService;
use crate::serve::observe::telemetry::requests::traced_until;
use crate::serve::observe::trail;

pub(crate) use self::auth::access::AdminAccess;
#[cfg(test)]
pub(crate) use self::table::DOCUMENT;

#[derive(Debug, Clone)]
struct AdminState {
    mesh: AuthMesh,
    access: Arc<AdminAccess>,
    /// The last hour of statistics, for the status page.
    history: History,
    sign_outs: SignOutService,
    /// The files that the node reloads when they change, such as secrets.
    files: WatchedFiles,
    limits: Limits,
    /// The cached list of the cluster's nodes.
    member_cache: members::MemberCache,
    /// The role that each endpoint requires, and its extra timeout.
    rules: EndpointRules,
}

impl FromRef<AdminState> for TokensState {
    fn from_ref(app: &AdminState) -> Self {
        Self(app.sign_outs.tokens.clone())
    }
}

pub(crate) fn router(
    sign_outs: SignOutService,
    access: Arc<AdminAccess>,
    history: History,
    files: WatchedFiles,
    limits: Limits,
) -> Router {
    let endpoints = table::endpoints();
    let app = AdminState {
        mesh: sign_outs.mesh.clone(),
        access,
        history,
        sign_outs,
        files,
        limits,
        member_cache: members::MemberCache::default(),
        rules: EndpointRules::from_table(&endpoints),
    };
    let (guarded_routes, open_routes): (Vec<_>, Vec<_>) = endpoints.into_iter().partition(Endpoint::needs_role);
    // The endpoints that a browser needs before it has signed in.
    let open_routes = Endpoint::routes(open_routes).layer(middleware::from_fn_with_state(app.clone(), enforce_timeout));
    let guarded_routes = Endpoint::all_routes(guarded_routes)
        // Tells the token endpoints, which also serve services, that the caller is an operator.
        .layer(Extension(Caller::Operator))
        // The guard covers everything, including unknown paths, so nothing is revealed without the credential. Requests
        // that it rejects create no trace.
        .layer(middleware::from_fn_with_state(app.clone(), guard));
    guarded_routes.merge(open_routes).merge(page::router()).with_state(app)
}

async fn enforce_timeout(State(app): State<AdminState>, request: Request, next: Next) -> Response {
    let response = timeout(app.limits.request_timeout, next.run(request)).await;
    response.unwrap_or_else(|_| timed_out())
}

/// Checks the credential, and forbids caching.
async fn guard(State(app): State<AdminState>, request: Request, next: Next) -> Response {
    if let Some(caller) = app.access.caller(&request) {
        return no_store(authorize_and_run(&app, caller, request, next).await);
    }
    if !app.access.is_sign_in_check(&request) {
        audit::log_rejected_request(&app.mesh, &request);
    }
    let is_from_package = request.uri().path().split('/').nth(1) == Some("follow");
    let detail = match bearer(request.headers()) {
        _ if is_from_package => "this is the admin API: give the package the address in the node's server.listen",
        Some(_) => "the credential is neither this node's admin token nor an operator's credential",
        None => "the admin API requires an admin credential: send `Authorization: Bearer <admin token>`",
    };
    let response = Problem::new(problem::ADMIN_CREDENTIAL, detail).into_response();
    no_store(with_challenge(response, "Bearer realm=\"authmesh admin\""))
}

/// Runs a request with a timeout, if the role of the caller allows it.
async fn authorize_and_run(app: &AdminState, caller: AdminCaller, mut request: Request, next: Next) -> Response {
    let action = AuditedAction::new(&request, &caller);
    let (role, extra_time) = match app.rules.find(&request) {
        Some(rule) => (rule.permission.role, rule.extra_timeout),
        // An unknown method or path needs `Read` for reads, and `Admin` otherwise.
        None if matches!(*request.method(), Method::GET | Method::HEAD) => (Some(Role::Read), Duration::ZERO),
        None => (None, Duration::ZERO),
    };
    let role = role.unwrap_or(Role::Admin);
    let response = if caller.has_role(role) {
        request.extensions_mut().insert(caller);
        let peer = PeerAddr::for_audit(&request);
        let deadline = Instant::now() + app.limits.request_timeout + extra_time;
        // Adds the client's address to the audit events of this request.
        trail::with_client_address(peer, traced_until(deadline, "admin", request, next, timed_out)).await
    } else {
        Problem::new(problem::ROLE, "the role of your credential does not allow this request")
            .with("needed", json!(role))
            .into_response()
    };
    action.log(&response);
    response
}
