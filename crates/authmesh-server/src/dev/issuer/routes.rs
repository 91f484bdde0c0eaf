//! The HTTP routes of the development issuer.

use axum::Json;
use axum::Router;
use axum::body::HttpBody;
use axum::extract::{DefaultBodyLimit, Form, FromRequest, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use http::StatusCode;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderMap, IF_NONE_MATCH};
use serde_json::json;

use super::{DevAlg, DevIssuer, DevIssuerError, form, refresh};

const MAX_BODY_BYTES: usize = 16 * 1024;

/// Short enough to notice rotations soon, and long enough to observe caching.
const JWKS_CACHE_CONTROL: &str = "public, max-age=10";

impl DevIssuer {
    /// The issuer's routes, to serve at the root of its URL. Bodies over 16 KiB are rejected with 413.
    pub fn router(&self) -> Router {
        Router::new()
            .route("/", get(help))
            .route("/.well-known/openid-configuration", get(discovery))
            .route("/jwks", get(jwks))
            .route("/token", post(token))
            .route("/global-token-revocation", post(refresh::revoke))
            .route("/rotate", post(rotate))
            .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
            .with_state(self.clone())
    }
}

async fn help(State(issuer): State<DevIssuer>) -> String {
    let base = issuer.issuer();
    format!(
        "authmesh development issuer. It uses temporary keys and issues tokens to anyone. Not for production.\n\
         \n\
         GET  {base}/.well-known/openid-configuration\n\
         GET  {base}/jwks\n\
         POST {base}/token    issues a token; form fields, all optional:\n\
         \x20                   sub=alice aud=dev-api alg=RS256|ES256|EdDSA ttl=3600 scope=read\n\
         \x20                   client_id=dev-client sid= jti= email= roles= tenant=\n\
         \x20                   With Accept: application/json, the response includes a refresh token. To use it, send:\n\
         \x20                   refresh_token=...\n\
         POST {base}/global-token-revocation   revokes a user's refresh tokens: {{\"sub_id\": {{\"id\": \"alice\"}}}}\n\
         POST {base}/rotate   replaces the keys\n\
         \n\
         T=$(curl -s -d sub=alice {base}/token)\n"
    )
}

async fn discovery(State(issuer): State<DevIssuer>) -> Response {
    let base = issuer.issuer();
    Json(json!({
        "issuer": base,
        "jwks_uri": format!("{base}/jwks"),
        "token_endpoint": format!("{base}/token"),
        "response_types_supported": ["token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": DevAlg::ALL.map(DevAlg::name),
    }))
    .into_response()
}

async fn jwks(State(issuer): State<DevIssuer>, headers: HeaderMap) -> Response {
    let keys = issuer.keys();
    let cache_headers = [(CACHE_CONTROL, JWKS_CACHE_CONTROL), (ETAG, keys.etag.as_str())];
    if headers.get(IF_NONE_MATCH).is_some_and(|tag| tag == keys.etag.as_str()) {
        return (StatusCode::NOT_MODIFIED, cache_headers).into_response();
    }
    let content_type = [(CONTENT_TYPE, "application/jwk-set+json")];
    (cache_headers, content_type, keys.jwks.clone()).into_response()
}

async fn token(State(issuer): State<DevIssuer>, request: Request) -> Response {
    let wants_json = wants_json(request.headers());
    // `curl -X POST` sends neither a body nor a content type, which counts as an empty form.
    let fields: Vec<(String, String)> = if request.body().is_end_stream() {
        Vec::new()
    } else {
        match Form::from_request(request, &()).await {
            Ok(Form(fields)) => fields,
            Err(rejection) => return rejection.into_response(),
        }
    };

    let refresh_token = fields
        .iter()
        .find(|(name, _)| name == "refresh_token")
        .map(|(_, token)| token.clone());
    let parsed = match &refresh_token {
        Some(refresh_token) => match issuer.inner.refresh_tokens.find(refresh_token) {
            Some(claims) => Ok(claims),
            // RFC 6749 section 5.2.
            None => return (StatusCode::BAD_REQUEST, Json(json!({ "error": "invalid_grant" }))).into_response(),
        },
        None => form::read(fields),
    };
    let (claims, alg) = match parsed {
        Ok(parsed) => parsed,
        Err(message) => return (StatusCode::BAD_REQUEST, format!("{message}\n")).into_response(),
    };

    let token = match issuer.issue(&claims, alg) {
        Ok(token) => token,
        Err(error) => return internal_error(error),
    };

    // Required by RFC 6749 section 5.1 for all responses with tokens.
    let no_store = [(CACHE_CONTROL, "no-store")];
    if wants_json {
        let refresh_token = match refresh_token {
            Some(refresh_token) => refresh_token,
            None => match issuer.inner.refresh_tokens.issue(&claims, alg) {
                Ok(refresh_token) => refresh_token,
                Err(error) => return internal_error(error),
            },
        };
        let body = json!({
            "refresh_token": refresh_token,
            "access_token": token,
            "token_type": "Bearer",
            "expires_in": claims.ttl.as_secs(),
        });
        return (no_store, Json(body)).into_response();
    }
    (no_store, token).into_response()
}

async fn rotate(State(issuer): State<DevIssuer>) -> Response {
    // A separate task, so that the rotation and its lock do not depend on the client's connection.
    let rotation = tokio::spawn(async move {
        let _one_at_a_time = issuer.inner.rotation_lock.lock().await;
        let blocking = issuer.clone();
        tokio::task::spawn_blocking(move || blocking.rotate()).await
    });
    match rotation.await {
        Ok(Ok(Ok(kids))) => {
            let lines: String = kids.iter().map(|kid| format!("{kid}\n")).collect();
            lines.into_response()
        }
        Ok(Ok(Err(error))) => internal_error(error),
        // Only when the runtime is shutting down.
        Ok(Err(_)) | Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

fn wants_json(headers: &HeaderMap) -> bool {
    headers
        .get_all(ACCEPT)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|range| range.split(';').next())
        .any(|media_type| media_type.trim().eq_ignore_ascii_case("application/json"))
}

fn internal_error(error: DevIssuerError) -> Response {
    (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response()
}
