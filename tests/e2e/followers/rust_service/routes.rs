//! What the routes of both frameworks have in common.

use std::convert::Infallible;
use std::time::Duration;

use authmesh::tower::RoutePolicy;
use authmesh::{AuthMesh, CommitState, EndReason, Session, Subject, Target, Token, Verdict};
use axum::body::Bytes;
use serde_json::{Value, json};
use tokio_stream::{Stream, StreamExt as _};

/// The body of a 200 or of a 502.
pub(crate) type Reply = Result<Value, Value>;
type Chunk = Result<Bytes, Infallible>;

/// The routes that respond with the claims.
pub(crate) fn policies() -> [(&'static str, RoutePolicy); 6] {
    let policy = RoutePolicy::authenticated;
    [
        ("/orders", policy()),
        ("/refunds", policy().scopes_all(["refunds"])),
        ("/deny", policy().sensitive()),
        ("/fresh", policy().sensitive().max_age(Duration::ZERO)),
        ("/role", policy().roles_at_claim("/roles").roles_any(["admin"])),
        ("/tenant", policy().claims(["tenant=acme"])),
    ]
}

pub(crate) fn claims(caller: &Verdict) -> Value {
    json!({ "sub": caller.subject(), "username": caller.named_claim("username") })
}

pub(crate) fn status(mesh: &AuthMesh) -> Value {
    let stats = mesh.stats();
    let counts = stats.counts;
    json!({
        "ready": mesh.is_ready(),
        "coherent": mesh.health().coherent,
        "cached": stats.verdicts,
        "hits": counts.hits,
        "misses": counts.verified + counts.l2,
        "stale": counts.stale + counts.blind_hits + counts.blind_verified,
    })
}

/// One event, and then silence.
pub(crate) fn events() -> impl Stream<Item = Chunk> {
    tokio_stream::once(Ok(": open\n\n".into())).chain(tokio_stream::pending())
}

pub(crate) fn open_until(ended: impl Future<Output = EndReason>) -> impl Stream<Item = Chunk> {
    let closed = tokio_stream::once(ended)
        .then(|ended| ended)
        .map(|_| Ok("closed\n".into()));
    tokio_stream::once(Ok("open\n".into())).chain(closed)
}

pub(crate) async fn revoke(mesh: &AuthMesh, request: &Value) -> Reply {
    let target: Target = match ["token", "issuer", "subject", "session"].map(|field| request[field].as_str()) {
        [Some(token), ..] => Token::new(token).into(),
        [_, Some(issuer), Some(subject), _] => Subject::exact(issuer, subject).into(),
        [_, Some(issuer), _, Some(session)] => Session::exact(issuer, session).into(),
        _ => return Err(json!({ "error": "no target" })),
    };
    let mut revocation = mesh.revoke(target);
    if let Some(session) = request["except_session"].as_str() {
        revocation = revocation.except_session(session);
    }
    match revocation.await {
        Ok(receipt) if receipt.state == CommitState::Committed => Ok(json!({ "state": "committed" })),
        other => Err(json!({ "error": format!("{other:?}") })),
    }
}

pub(crate) async fn sign_out(mesh: &AuthMesh, kind: &str, caller: &Verdict) -> Reply {
    let result = match kind {
        "user" => mesh.sign_out_user(caller).await,
        _ => mesh.sign_out_session(caller).await,
    };
    match result {
        Ok(receipt) => Ok(json!({ "succeeded": receipt.succeeded() })),
        Err(error) => Err(json!({
            "error": error.to_string(),
            "retryable": error.is_retryable(),
            "succeeded": error.receipt().map(|receipt| receipt.succeeded()),
        })),
    }
}
