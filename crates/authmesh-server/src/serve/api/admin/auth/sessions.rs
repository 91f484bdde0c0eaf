//! `/v1/session`: signs the browser of an operator in and out.

use axum::extract::State;
use axum::response::NoContent;
use axum::{Extension, Json};
use http::header::{CACHE_CONTROL, SET_COOKIE};
use http::{HeaderMap, HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{AdminCaller, is_from_status_page};
use super::audit;
use crate::serve::api::admin::AdminState;
use crate::serve::api::rest::handler_types::JsonBody;
use crate::serve::api::rest::problem::{self, Problem};
use crate::serve::base::peer::{OverTls, PeerAddr};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(crate) struct SignInRequest {
    /// An admin credential, or a one-time code.
    credential: String,
}

/// The operator who is signed in.
#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct SessionResponse {
    #[serde(flatten)]
    caller: AdminCaller,
    /// The default issuer for requests that do not specify one. Null if requests must specify the issuer.
    issuer: Option<String>,
}

impl SessionResponse {
    fn new(app: &AdminState, caller: AdminCaller) -> Self {
        let issuer = app.sign_outs.default_issuer().map(str::to_owned);
        Self { caller, issuer }
    }
}

type CookieHeaders = [(HeaderName, String); 2];

fn cookie_headers(cookie: String) -> CookieHeaders {
    [(SET_COOKIE, cookie), (CACHE_CONTROL, "no-store".to_owned())]
}

pub(crate) async fn sign_in(
    State(app): State<AdminState>,
    peer: Option<Extension<PeerAddr>>,
    tls: Option<Extension<OverTls>>,
    headers: HeaderMap,
    JsonBody(SignInRequest { credential }): JsonBody<SignInRequest>,
) -> Result<(CookieHeaders, Json<SessionResponse>), Problem> {
    let address = peer.map(|Extension(PeerAddr(address))| address.to_string());
    let unauthorized = |detail: &str| Problem::new(problem::ADMIN_CREDENTIAL, detail);
    // Prevents cross-site requests.
    if !is_from_status_page(&headers) {
        return Err(unauthorized(
            "this endpoint only accepts sign-ins from this node's status page",
        ));
    }
    let is_https = tls.is_some() || headers.get("x-forwarded-proto").is_some_and(|proto| proto == "https");
    let Some((caller, set_cookie)) = app.access.sign_in(&credential, is_https) else {
        audit::log_rejected_sign_in(&app.mesh, address.as_deref());
        return Err(unauthorized("the credential is not an admin credential of this node"));
    };
    tracing::info!(target: "authmesh::audit", by = caller.name().unwrap_or("admin"), from = address,
        "signed in to the status page");
    Ok((cookie_headers(set_cookie), Json(SessionResponse::new(&app, caller))))
}

pub(crate) async fn show(
    State(app): State<AdminState>,
    Extension(caller): Extension<AdminCaller>,
) -> Json<SessionResponse> {
    Json(SessionResponse::new(&app, caller))
}

pub(crate) async fn sign_out(State(app): State<AdminState>, headers: HeaderMap) -> (CookieHeaders, NoContent) {
    (cookie_headers(app.access.sign_out(&headers)), NoContent)
}
