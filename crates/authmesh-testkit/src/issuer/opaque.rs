//! Opaque tokens and their introspection.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::clock::SystemEntropy;
use authmesh_core::ports::{ActiveToken, BoxFuture, Clock, Entropy as _, TokenSource, TokenState, UpstreamError};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use serde_json::Value;

/// The opaque tokens of a [`TestIssuer`](super::TestIssuer). Responds like an introspection endpoint (RFC 7662).
pub struct OpaqueTokens {
    identity: String,
    clock: Arc<dyn Clock>,
    state: Mutex<OpaqueState>,
}

#[derive(Default)]
struct OpaqueState {
    /// The claims of each token.
    tokens: HashMap<String, Value>,
    max_age: Option<Duration>,
}

impl OpaqueTokens {
    pub(super) fn new(issuer: &str, clock: Arc<dyn Clock>) -> Self {
        Self {
            identity: format!("introspection of {issuer}"),
            clock,
            state: Mutex::default(),
        }
    }

    pub(super) fn issue(&self, claims: Value) -> String {
        let mut random = [0; 24];
        SystemEntropy.fill(&mut random);
        let token = URL_SAFE_NO_PAD.encode(random);
        self.state.lock().tokens.insert(token.clone(), claims);
        token
    }

    /// Makes a token inactive. Nodes do not notice until their cached responses expire.
    pub fn revoke(&self, token: &str) {
        self.state.lock().tokens.remove(token);
    }

    /// Sets how long a response may be cached (`Cache-Control: max-age`). Default: not specified.
    pub fn max_age(&self, max_age: Option<Duration>) {
        self.state.lock().max_age = max_age;
    }
}

impl fmt::Debug for OpaqueTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OpaqueTokens(..)")
    }
}

impl TokenSource for OpaqueTokens {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        let now = self.clock.exactly().wall;
        let state = self.state.lock();
        let response = state
            .tokens
            .get(token)
            .map(|claims| active_token(claims, state.max_age))
            .filter(|token| token.expires_at.is_none_or(|expires| now < expires));
        let response = response.map_or(TokenState::Inactive, |token| TokenState::Active(Box::new(token)));
        Box::pin(std::future::ready(Ok(response)))
    }

    fn identity(&self) -> String {
        self.identity.clone()
    }
}

fn active_token(claims: &Value, max_age: Option<Duration>) -> ActiveToken {
    let text = |name: &str| claims[name].as_str().map(str::to_owned);
    let time = |name: &str| claims[name].as_u64();
    let audiences = match &claims["aud"] {
        Value::String(audience) => Some(vec![audience.clone()]),
        Value::Array(list) => Some(list.iter().filter_map(Value::as_str).map(str::to_owned).collect()),
        _ => None,
    };
    let scopes = claims["scope"].as_str().unwrap_or_default();
    ActiveToken {
        issuer: text("iss"),
        subject: text("sub"),
        audiences,
        client: text("client_id").or_else(|| text("azp")),
        session: text("sid"),
        jwt_id: text("jti"),
        scopes: scopes.split_ascii_whitespace().map(str::to_owned).collect(),
        issued_at: time("iat"),
        not_before: time("nbf"),
        expires_at: time("exp"),
        max_age,
        claims: claims.to_string().into_bytes(),
    }
}
