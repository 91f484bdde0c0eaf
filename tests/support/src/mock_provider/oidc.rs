//! The mock's responses as an OpenID provider: discovery, the JWKS, introspection and userinfo.

use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};
use serde_json::json;

use super::reply::{Reply, answer, json, status};
use super::{Endpoint, MockServer, Request};

/// How the mock responds to requests for the JWKS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MockBehavior {
    /// Respond immediately.
    #[default]
    Normal,
    /// Respond after a delay.
    Delayed(Duration),
    /// Wait until the behavior changes, then respond accordingly.
    Paused,
    /// Never respond, but keep the connection open.
    Silent,
    /// Send the head immediately, and the body with a pause after each byte.
    Dripping(Duration),
    /// Respond with this body instead of the JWKS.
    Body(&'static str),
    /// Respond with the start of a JWKS, followed by this number of filler bytes.
    Oversized(usize),
    /// Always respond with 304.
    NotModified,
    /// Respond with this status and without a JWKS.
    Failing(u16),
    /// Respond with 429 and `Retry-After`.
    RateLimited {
        /// Value of `Retry-After` in seconds.
        retry_after: u32,
    },
}

/// An edge cache (CDN) in front of the provider's JWKS. `Cache-Control: no-cache` bypasses it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Edge {
    /// No cache.
    #[default]
    None,
    /// Always returns the JWKS from the time when the cache was added.
    Stale,
    /// Alternates between a stale and a current JWKS.
    Flapping,
}

pub(super) async fn respond(server: &MockServer, request: &Request) -> Reply {
    match request.endpoint() {
        Endpoint::Introspection if unpaused(server).await == MockBehavior::Normal => introspection(server, request),
        Endpoint::Jwks | Endpoint::Introspection => jwks_response(server, request).await,
        Endpoint::Discovery => json(&discovery(
            &server.base_url,
            server.state.lock().issuer_override.as_deref(),
        )),
        Endpoint::UserInfo => userinfo(server, request),
        Endpoint::Other => status("404 Not Found", ""),
    }
}

/// Waits while the mock is paused, and returns its behavior.
async fn unpaused(server: &MockServer) -> MockBehavior {
    let mut changes = server.behavior.subscribe();
    let released = changes.wait_for(|behavior| *behavior != MockBehavior::Paused).await;
    released.map_or(MockBehavior::Silent, |behavior| *behavior)
}

/// Waits as the current behavior requires, and returns the response for the JWKS.
async fn jwks_response(server: &MockServer, request: &Request) -> Reply {
    let behavior = unpaused(server).await;
    let jwks = || current_jwks(server, request);
    match behavior {
        MockBehavior::Silent => Reply::Silence,
        MockBehavior::Failing(code) => status(&format!("{code} -"), ""),
        MockBehavior::Body(body) => json(body),
        MockBehavior::Oversized(bytes) => json(&format!("{{\"keys\":[\"{}", "A".repeat(bytes))),
        MockBehavior::NotModified => status("304 Not Modified", ""),
        MockBehavior::RateLimited { retry_after } => {
            status("429 Too Many Requests", &format!("Retry-After: {retry_after}\r\n"))
        }
        MockBehavior::Delayed(delay) => {
            tokio::time::sleep(delay).await;
            jwks()
        }
        MockBehavior::Dripping(pause) => match jwks() {
            Reply::Whole(response) => Reply::Slow(response, pause),
            other => other,
        },
        MockBehavior::Normal | MockBehavior::Paused => jwks(),
    }
}

/// Returns the response to an introspection request (RFC 7662 section 2.2).
fn introspection(server: &MockServer, request: &Request) -> Reply {
    let state = server.state.lock();
    let claims = request.field("token").and_then(|token| state.active_tokens.get(&token));
    let claims = claims.filter(|claims| !state.disabled_subjects.contains(&claims["sub"]));
    json(&claims.map_or_else(|| r#"{"active":false}"#.to_owned(), ToString::to_string))
}

/// Returns the response to a userinfo request, with the errors of Keycloak 26. Does not check the token's signature.
fn userinfo(server: &MockServer, request: &Request) -> Reply {
    let challenge = |line, error| {
        status(
            line,
            &format!("WWW-Authenticate: Bearer realm=\"acme\", error=\"{error}\"\r\n"),
        )
    };
    let token = request
        .header("authorization")
        .and_then(|value| value.strip_prefix("Bearer "));
    let claims = token
        .filter(|token| token.split('.').count() == 3)
        .map(crate::forge::claims);
    let has_openid = |scope: &str| scope.split(' ').any(|scope| scope == "openid");
    match claims.filter(|claims| !server.state.lock().disabled_subjects.contains(&claims["sub"])) {
        None => challenge("401 Unauthorized", "invalid_token"),
        Some(claims) if !claims["scope"].as_str().is_some_and(has_openid) => {
            challenge("403 Forbidden", "insufficient_scope")
        }
        Some(claims) => json(&json!({"sub": claims["sub"]}).to_string()),
    }
}

/// Returns the JWKS at the time of the response, not of the request.
fn current_jwks(server: &MockServer, request: &Request) -> Reply {
    let state = server.state.lock();
    let stale = !request.has_no_cache()
        && match state.edge {
            Edge::None => false,
            Edge::Stale => true,
            Edge::Flapping => state.jwks_requests.is_multiple_of(2),
        };
    let body = if stale {
        state.cached_jwks.clone()
    } else {
        let jwks_override = state.jwks_override.clone();
        jwks_override.unwrap_or_else(|| state.keys.document())
    };
    let tag = hex::encode(&digest(&SHA256, body.as_bytes()).as_ref()[..8]);
    // RFC 9110 section 6.6.1 requires `Date` of every server that has a clock.
    let date = httpdate::fmt_http_date(SystemTime::now());
    let headers = format!("Date: {date}\r\nETag: \"{tag}\"\r\n{}", state.jwks_headers);
    if request.header("if-none-match") == Some(&format!("\"{tag}\"")) {
        return status("304 Not Modified", &headers);
    }
    answer("200 OK", "application/json", &headers, &body)
}

fn discovery(base_url: &str, issuer_override: Option<&str>) -> String {
    json!({
        "issuer": issuer_override.unwrap_or(base_url),
        "jwks_uri": format!("{base_url}/jwks"),
        "authorization_endpoint": format!("{base_url}/authorize"),
        "introspection_endpoint": format!("{base_url}/introspect"),
        "token_endpoint": format!("{base_url}/token"),
        "userinfo_endpoint": format!("{base_url}/userinfo"),
        "response_types_supported": ["code"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["EdDSA"],
    })
    .to_string()
}
