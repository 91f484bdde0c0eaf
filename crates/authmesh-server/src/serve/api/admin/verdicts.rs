//! Explains whether a token would be accepted, and evicts its cached verdict.

use std::sync::Arc;

use authmesh_core::Explanation;
use axum::extract::State;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;

use super::AdminState;
use crate::serve::api::forward::{ForwardState, RequestLine};
use crate::serve::api::rest::handler_types::JsonBody;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::api::rest::responses::ChangeResult;
use crate::serve::api::revocation_request::parse_token;

/// A request about one token.
///
/// This type has no `Debug`, because tokens must not be logged.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct TokenRequest {
    /// The token.
    token: String,
}

/// A token to explain, and optionally the request that it is sent with.
///
/// This type has no `Debug`, because tokens must not be logged.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct ExplainRequest {
    /// The token.
    token: String,
    /// The path of a request. With this field, the node also applies the routes for that request.
    path: Option<String>,
    /// The request's method. Requires `path`. Default: `GET`.
    method: Option<String>,
    /// The request's host. Requires `path`. Needed only if the routes depend on the host.
    host: Option<String>,
}

pub(super) async fn invalidate(
    State(app): State<AdminState>,
    JsonBody(body): JsonBody<TokenRequest>,
) -> Result<Json<ChangeResult>, Problem> {
    let token = parse_token("token", &body.token)?;
    let is_committed = app.mesh.verifier().invalidate(&token).await?;
    Ok(Json(ChangeResult::new(is_committed)))
}

/// `forward` is the state of the forward-auth listener, which has the routes.
pub(super) async fn explain(
    State(app): State<AdminState>,
    forward: Option<Extension<Arc<ForwardState>>>,
    JsonBody(body): JsonBody<ExplainRequest>,
) -> Result<Json<Explanation>, Problem> {
    let token = parse_token("token", &body.token)?;
    let explanation = match (&body.path, forward) {
        (None, _) if body.method.is_some() || body.host.is_some() => Err("`method` and `host` require `path`"),
        (None, _) => Ok(app.mesh.verifier().explain(&token).await),
        (Some(_), None) => Err("this node has no routes"),
        (Some(path), Some(Extension(forward))) => {
            let request = RequestLine {
                method: body.method.as_deref().unwrap_or("GET"),
                host: body.host.as_deref(),
                path,
            };
            forward.explain(&token, request).await
        }
    };
    explanation
        .map(Json)
        .map_err(|reason| Problem::new(problem::BODY, reason))
}
