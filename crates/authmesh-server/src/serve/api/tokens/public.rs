//! Publishes the JWKS and the discovery document for the tokens that authmesh itself signs.

use authmesh_tokens::Tokens;
use axum::extract::State;
use axum::response::IntoResponse;
use axum::routing::get;
use axum::{Json, Router};
use http::HeaderValue;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use serde_json::json;

const JWKS_PATH: &str = "/.well-known/jwks.json";
/// Short, so that other services fetch a new key before it starts to sign, and soon drop a compromised one.
const CACHE_POLICY: HeaderValue = HeaderValue::from_static("public, max-age=300");

pub(crate) fn router(tokens: Tokens) -> Router {
    Router::new()
        .route(JWKS_PATH, get(keys))
        .route("/.well-known/openid-configuration", get(discovery))
        .with_state(tokens)
}

async fn keys(State(tokens): State<Tokens>) -> impl IntoResponse {
    let headers = [
        (CONTENT_TYPE, HeaderValue::from_static("application/json")),
        (CACHE_CONTROL, CACHE_POLICY),
    ];
    (headers, tokens.jwks().to_string())
}

/// The subset of OpenID Connect Discovery 1.0 that is needed to verify tokens.
async fn discovery(State(tokens): State<Tokens>) -> impl IntoResponse {
    let issuer = tokens.issuer();
    let document = json!({
        "issuer": issuer,
        "jwks_uri": format!("{}{JWKS_PATH}", issuer.trim_end_matches('/')),
        "response_types_supported": [],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256", "RS256", "EdDSA"],
    });
    ([(CACHE_CONTROL, CACHE_POLICY)], Json(document))
}
