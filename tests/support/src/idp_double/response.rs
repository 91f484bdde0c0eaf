//! Responses of the mock to requests for the JWKS, for introspection and for userinfo.

use std::time::{Duration, SystemTime};

use aws_lc_rs::digest::{SHA256, digest};

use super::{MockServer, RecordedRequest};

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
    /// Respond with the JWKS and this `Content-Type`.
    ContentType(&'static str),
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

pub(super) struct MockResponse {
    pub(super) status: u16,
    /// The status line, the headers and the empty line after them.
    pub(super) head: String,
    pub(super) body: String,
    /// The pause after each byte of the body.
    pub(super) pause: Option<Duration>,
}

impl MockResponse {
    pub(super) fn new(status: u16, headers: &str, body: String) -> Self {
        let length = body.len();
        Self {
            status,
            head: format!("HTTP/1.1 {status} -\r\n{headers}Content-Length: {length}\r\n\r\n"),
            body,
            pause: None,
        }
    }

    pub(super) fn json(extra_headers: &str, body: String) -> Self {
        Self::new(200, &format!("Content-Type: application/json\r\n{extra_headers}"), body)
    }
}

/// Waits as the current behavior requires, and returns the response for the JWKS. `None` means never to respond.
pub(super) async fn jwks_response(server: &MockServer, request: &RecordedRequest) -> Option<MockResponse> {
    let mut changes = server.behavior.subscribe();
    let released = changes.wait_for(|behavior| *behavior != MockBehavior::Paused).await;
    let behavior = *released.ok()?;
    match behavior {
        MockBehavior::Silent => None,
        MockBehavior::Failing(status) => Some(MockResponse::new(status, "", String::new())),
        MockBehavior::Body(body) => Some(MockResponse::json("", body.to_owned())),
        MockBehavior::Oversized(bytes) => Some(MockResponse::json("", format!("{{\"keys\":[\"{}", "A".repeat(bytes)))),
        MockBehavior::NotModified => Some(MockResponse::new(304, "", String::new())),
        MockBehavior::RateLimited { retry_after } => {
            let headers = format!("Retry-After: {retry_after}\r\n");
            Some(MockResponse::new(429, &headers, String::new()))
        }
        MockBehavior::Delayed(delay) => {
            tokio::time::sleep(delay).await;
            Some(current_jwks(server, request, "application/json"))
        }
        MockBehavior::Dripping(pause) => {
            let mut reply = current_jwks(server, request, "application/json");
            reply.pause = Some(pause);
            Some(reply)
        }
        MockBehavior::ContentType(content_type) => Some(current_jwks(server, request, content_type)),
        MockBehavior::Normal | MockBehavior::Paused => Some(current_jwks(server, request, "application/json")),
    }
}

/// Returns the response to an introspection request (RFC 7662 section 2.2). The token must need no percent-encoding.
pub(super) fn introspection(server: &MockServer, form: &str) -> MockResponse {
    let token = form.split('&').find_map(|field| field.strip_prefix("token="));
    let state = server.state.lock();
    let claims = token.and_then(|token| state.active_tokens.get(token));
    let claims = claims.filter(|claims| !state.disabled_subjects.contains(&claims["sub"]));
    MockResponse::json(
        "",
        claims.map_or_else(|| r#"{"active":false}"#.to_owned(), ToString::to_string),
    )
}

/// Returns the response to a userinfo request, with the errors of Keycloak 26. Does not check the token's signature.
pub(super) fn userinfo(server: &MockServer, authorization: &str) -> MockResponse {
    let challenge = |status, error| {
        let header = format!("WWW-Authenticate: Bearer realm=\"acme\", error=\"{error}\"\r\n");
        MockResponse::new(status, &header, String::new())
    };
    let token = authorization.strip_prefix("Bearer ");
    let claims = token
        .filter(|token| token.split('.').count() == 3)
        .map(crate::forge::claims);
    let has_openid = |scope: &str| scope.split(' ').any(|scope| scope == "openid");
    match claims.filter(|claims| !server.state.lock().disabled_subjects.contains(&claims["sub"])) {
        None => challenge(401, "invalid_token"),
        Some(claims) if !claims["scope"].as_str().is_some_and(has_openid) => challenge(403, "insufficient_scope"),
        Some(claims) => MockResponse::json("", serde_json::json!({"sub": claims["sub"]}).to_string()),
    }
}

/// Returns the JWKS at the time of the response, not of the request.
fn current_jwks(server: &MockServer, request: &RecordedRequest, content_type: &str) -> MockResponse {
    let state = server.state.lock();
    let stale = !request.no_cache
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
    if request.if_none_match.as_deref() == Some(&format!("\"{tag}\"")) {
        return MockResponse::new(304, &headers, String::new());
    }
    MockResponse::new(200, &format!("Content-Type: {content_type}\r\n{headers}"), body)
}
