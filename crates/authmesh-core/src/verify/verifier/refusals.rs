//! Logs rejected requests, with what helps to find the cause. Never logs the token.

use serde_json::{Map, Value};

use super::Verifier;
use super::hints::find_hint;
use crate::base::reports::without_tokens;
use crate::jose::{self, CompactJws};

const MAX_VALUE_CHARS: usize = 200;
/// Longer path segments are not logged, because they may be secrets.
const MAX_SEGMENT_BYTES: usize = 24;

/// A rejected request, for authmesh's own crates. See [`Builder::log_refusals`](crate::Builder::log_refusals).
#[derive(Clone, Copy)]
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "it holds a token")]
pub struct Refusal<'a> {
    /// The error code.
    pub reason: &'static str,
    /// The error message, without data from the token.
    pub what: &'a str,
    /// The token, if there was one.
    pub token: Option<&'a [u8]>,
    /// The request's method, if known.
    pub method: Option<&'a str>,
    /// The request's host, if known.
    pub host: Option<&'a str>,
    /// The request's path, if known. The query is not logged.
    pub path: Option<&'a str>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct UnverifiedClaims {
    issuer: Option<String>,
    audience: Option<String>,
    client: Option<String>,
    kid: Option<String>,
    alg: Option<&'static str>,
    /// A probable cause of the rejection.
    hint: Option<&'static str>,
}

impl UnverifiedClaims {
    fn parse(token: &[u8], reason: &str) -> Self {
        let Ok(jws) = CompactJws::parse_with_hmac(token) else {
            return Self::default();
        };
        let claims = jose::json::parse_object(jws.payload()).unwrap_or_default();
        let text = |name: &str| claims.get(name).and_then(Value::as_str).map(redact);
        Self {
            issuer: text("iss"),
            audience: audience(&claims),
            client: text("client_id").or_else(|| text("azp")),
            kid: jws.header().kid().map(|kid| redact(kid.as_ref())),
            alg: Some(jws.header().algorithm().name()),
            hint: find_hint(reason, &claims),
        }
    }
}

fn audience(claims: &Map<String, Value>) -> Option<String> {
    match claims.get("aud")? {
        Value::String(audience) => Some(redact(audience)),
        Value::Array(audiences) => {
            let audiences: Vec<&str> = audiences.iter().filter_map(Value::as_str).collect();
            Some(redact(&audiences.join(" ")))
        }
        _ => None,
    }
}

/// The path without its query and possible secrets.
fn redact_path(path: &str) -> String {
    let path = path.split(['?', '#']).next().unwrap_or_default();
    let segments = path.split('/').map(|segment| {
        if segment.len() <= MAX_SEGMENT_BYTES {
            segment
        } else {
            "(long)"
        }
    });
    redact(&segments.collect::<Vec<_>>().join("/"))
}

/// Removes tokens from an untrusted string, and truncates it.
fn redact(text: &str) -> String {
    let redacted = without_tokens(text);
    match redacted.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}...", redacted.get(..end).unwrap_or_default()),
        None => redacted.into_owned(),
    }
}

impl Verifier {
    /// Logs a rejection, unless the rate limit for such log lines is reached.
    #[doc(hidden)]
    pub fn log_refusal(&self, refusal: &Refusal<'_>) {
        let node = &self.shared.node;
        if !node.reports.admits_refusal(node.monotonic_now(), refusal.reason) {
            return;
        }
        let claims = refusal
            .token
            .map(|token| UnverifiedClaims::parse(token, refusal.reason))
            .unwrap_or_default();
        // The issuer is either configured, or matches a URL pattern (an issuer template).
        let rules = claims.issuer.as_deref().and_then(|issuer| {
            if self.shared.is_configured(issuer) {
                return self.policy().issuers.get(issuer);
            }
            self.rules_for(issuer, &self.shared.find_issuer(issuer)?)
        });
        let audiences = rules.and_then(|rules| rules.audiences()).map(|list| list.join(" "));
        let hint = claims
            .hint
            .or_else(|| self.find_lifetime_hint(refusal.reason, refusal.token?));
        let method = refusal.method.map(redact);
        let host = refusal.host.map(redact);
        let path = refusal.path.map(redact_path);
        tracing::info!(
            target: "authmesh::refused",
            reason = refusal.reason, method, host, path,
            issuer = claims.issuer, issuer_known = claims.issuer.as_ref().map(|_| rules.is_some()),
            audience = claims.audience, accepted_audiences = audiences,
            client = claims.client, kid = claims.kid, alg = claims.alg, hint,
            "a request was rejected: {}", refusal.what
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_claims_but_never_the_token() {
        let part = |json: &str| jose::base64url::encode(json.as_bytes());
        let head = part(r#"{"alg":"ES256","kid":"k1"}"#);
        let claims = part(r#"{"iss":"https://a.example","aud":["x","y"],"azp":"app","sub":"alice"}"#);
        let token = format!("{head}.{claims}.{}", part("signature"));
        let parsed = UnverifiedClaims::parse(token.as_bytes(), "expired");
        let texts = [parsed.issuer, parsed.audience, parsed.client, parsed.kid].map(Option::unwrap);
        assert_eq!(texts, ["https://a.example", "x y", "app", "k1"]);
        assert_eq!(parsed.alg, Some("ES256"));
        assert_eq!(
            UnverifiedClaims::parse(b"opaque", "malformed"),
            UnverifiedClaims::default()
        );
        assert_eq!(redact(&token), "(token)");
        let path = "/reset/0123456789abcdef0123456789abcdef/new?key=secret";
        assert_eq!(redact_path(path), "/reset/(long)/new");
        assert_eq!(redact(&"é".repeat(300)).chars().count(), MAX_VALUE_CHARS + 3);
    }
}
