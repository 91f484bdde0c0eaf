//! The audit trail of the admin API: every change, and requests without a valid credential.

use authmesh_core::AuthMesh;
use authmesh_core::internal::{Topic, without_tokens};
use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use http::Method;
use http::header::AUTHORIZATION;

use super::access::AdminCaller;
use crate::serve::api::rest::problem::ProblemName;
use crate::serve::api::rest::responses::AuditSubject;
use crate::serve::base::peer::PeerAddr;

/// Limits the log lines about rejected requests, separately for wrong and for missing credentials.
const MAX_LOGS_PER_MINUTE: u32 = 10;

/// The client address and the action of a request, without anything secret.
#[derive(Debug)]
struct RequestSummary {
    address: Option<String>,
    action: String,
}

impl RequestSummary {
    fn new(request: &Request) -> Self {
        let path = request.extensions().get::<MatchedPath>();
        // Unknown methods and paths are not logged, because clients can put anything there.
        let method = match *request.method() {
            Method::GET | Method::POST | Method::PUT | Method::DELETE | Method::HEAD | Method::PATCH => {
                request.method().as_str()
            }
            _ => "(other method)",
        };
        Self {
            address: PeerAddr::for_audit(request),
            action: format!("{method} {}", path.map_or("(unknown path)", MatchedPath::as_str)),
        }
    }
}

/// A requested action. It is logged once, even if the client disconnects before the response.
#[derive(Debug)]
pub(crate) struct AuditedAction {
    /// `None` if the request only reads, or has been logged.
    summary: Option<RequestSummary>,
    /// The name of the operator whose personal credential was used. `None` for the shared admin token.
    operator: Option<String>,
}

impl AuditedAction {
    /// For an authenticated request. `GET` and `HEAD` requests are not logged.
    pub(crate) fn new(request: &Request, caller: &AdminCaller) -> Self {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        Self {
            summary: (!is_read).then(|| RequestSummary::new(request)),
            operator: caller.name().map(str::to_owned),
        }
    }

    pub(crate) fn log(mut self, response: &Response) {
        let Some(RequestSummary { address, action }) = self.summary.take() else {
            return;
        };
        let operator = self.operator.as_deref();
        let extensions = response.extensions();
        // The target of the action (not a JWT's `sub`), with anything that looks like a token removed.
        let subject = extensions
            .get::<AuditSubject>()
            .map(|AuditSubject(subject)| without_tokens(subject));
        let subject = subject.as_deref();
        let problem = extensions.get::<ProblemName>().map(|ProblemName(name)| *name);
        tracing::info!(
            target: "authmesh::audit",
            action, about = subject, by = operator, from = address, status = response.status().as_u16(), problem, "admin action"
        );
    }
}

impl Drop for AuditedAction {
    fn drop(&mut self) {
        if let Some(RequestSummary { address, action }) = self.summary.take() {
            let operator = self.operator.as_deref();
            tracing::info!(
                target: "authmesh::audit",
                action, by = operator, from = address, "admin action; the client disconnected before the response"
            );
        }
    }
}

pub(super) fn log_rejected_sign_in(mesh: &AuthMesh, address: Option<&str>) {
    let reason = "wrong credential";
    if mesh.may_log(Topic::AdminCredential, reason, MAX_LOGS_PER_MINUTE) {
        tracing::warn!(target: "authmesh::audit", reason, from = address, "rejected a sign-in to the status page");
    }
}

pub(crate) fn log_rejected_request(mesh: &AuthMesh, request: &Request) {
    let reason = if request.headers().contains_key(AUTHORIZATION) {
        "wrong credential"
    } else {
        "no credential"
    };
    if mesh.may_log(Topic::AdminCredential, reason, MAX_LOGS_PER_MINUTE) {
        let RequestSummary { address, action } = RequestSummary::new(request);
        tracing::warn!(
            target: "authmesh::audit",
            reason, action, from = address, "rejected a request to the admin API"
        );
    }
}
