//! Finds the probable cause of a rejection whose error would mislead an operator.
//!
//! The claims are unverified, so a hint only explains a rejection and never causes one.

use serde_json::{Map, Value};

use super::Verifier;
use crate::base::error::VerifyError;
use crate::verify::claims;
use crate::verify::policy::Rules;

/// The values of `aud` in tokens for Microsoft Graph: its application ID, and its URL.
const GRAPH_AUDIENCES: [&str; 2] = ["00000003-0000-0000-c000-000000000000", "https://graph.microsoft.com"];

const GRAPH_HINT: &str = "the token is for Microsoft Graph, and only Microsoft can verify it, so a new one will not \
    help. The client must request a scope of your API, such as api://YOUR-API/.default";
const OKTA_HINT: &str = "the token is from Okta's org authorization server, which does not publish the key for its \
    access tokens, so a new one will not help. Use a custom authorization server (an issuer with /oauth2/), or \
    introspection";

pub(super) const WRONG_SECRET_HINT: &str = "if your application has signed this token, its secret differs from the \
    node's. Check whether the application decodes the secret as base64, and whether its copy ends with a line break";

const EARLIER_LIMIT_HINT: &str = "max_token_lifetime allows this lifetime, but the token was issued before the \
    cluster's limit was raised. The earlier limit applies to it, because revocations from that time may have expired. A \
    new token will pass";

impl Verifier {
    /// The [`lifetime_hint`] for a rejected JWT. Only the error's code is known, so this repeats the checks.
    pub(super) fn find_lifetime_hint(&self, code: &str, token: &[u8]) -> Option<&'static str> {
        if code.replace('-', "_") != "lifetime_too_long" {
            return None;
        }

        let payload = claims::parse(&self.parse_jws(token).ok()?).ok()?;
        let rules = self.rules_by_issuer(self.issuer_of(&payload).ok()?)?;
        let payload = claims::complete(rules, &payload).ok()?.unwrap_or(payload);

        let issued_at = claims::time(&payload, "iat").ok()??;
        let expires_at = claims::time(&payload, "exp").ok()??;
        let node = &self.shared.node;
        let now = node.now().wall;
        let result = claims::check_lifetime(rules, Some(issued_at), expires_at, now)
            .and_then(|()| node.check_lifetime(Some(issued_at), expires_at, now));
        lifetime_hint(&result.err()?, rules)
    }
}

/// A hint for a token that was rejected for a lifetime which its issuer's rules allow.
pub(super) fn lifetime_hint(error: &VerifyError, rules: &Rules) -> Option<&'static str> {
    matches!(error, VerifyError::LifetimeTooLong { limit } if *limit < rules.max_token_lifetime)
        .then_some(EARLIER_LIMIT_HINT)
}

/// A hint for a rejection, if the token is meant for its provider's own API. `code` is the error code, with `_` or `-`.
pub(super) fn find_hint(code: &str, payload: &Map<String, Value>) -> Option<&'static str> {
    if !matches!(
        &*code.replace('-', "_"),
        "unknown_key" | "bad_signature" | "wrong_issuer"
    ) {
        return None;
    }
    let issuer = claims::issuer(payload).ok()?;
    let audience = payload.get("aud")?.as_str()?;
    if GRAPH_AUDIENCES.contains(&audience.trim_end_matches('/')) {
        return Some(GRAPH_HINT);
    }
    // An Okta organization can have any domain, so recognize Okta by `cid`, its claim for the client ID.
    let is_org_server = payload.contains_key("cid") && audience == issuer && !issuer.contains("/oauth2/");
    is_org_server.then_some(OKTA_HINT)
}
