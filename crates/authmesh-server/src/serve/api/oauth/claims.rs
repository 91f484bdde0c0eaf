//! The claims of an active token, as services get them (RFC 7662 section 2.2).

use std::time::Duration;

use authmesh_core::Verdict;
use authmesh_core::proto::time::Unix;
use serde_json::{Map, Value, json};

/// How long clients may use a response. They must not cache it beyond `exp` (RFC 7662 section 4), and many cache it
/// until then, so this is also how long a revocation can take to reach them.
pub(super) const MAX_RESPONSE_LIFETIME: Duration = Duration::from_secs(60);

/// The token's claims in standard spelling, with the issuer's named claims, such as `tenant`. Those do not replace a
/// claim of the same name. The second map has the named claims that are hidden in this way, because a follower must
/// not take the token's own `roles` for the roles that the operator has configured.
pub(super) fn normalize(verdict: &Verdict) -> (Map<String, Value>, Map<String, Value>) {
    let parsed = verdict.named_claims();
    let names = parsed.names().clone();
    let named: Vec<_> = names
        .iter()
        .map(|(name, _)| (name, parsed.get(name).cloned()))
        .collect();
    let mut claims = parsed.into_all();
    claims.retain(|_, value| !value.is_null());
    for (name, value) in &named {
        if let Some(value) = value {
            claims.entry(*name).or_insert_with(|| value.clone());
        }
    }
    // A scope from a list may contain a space, which would split it in two.
    let scopes: Vec<String> = verdict.scopes().map(|scope| scope.replace(' ', "%20")).collect();
    // RFC 7662 requires a string, but some issuers use a list or another claim.
    if scopes.is_empty() {
        claims.remove("scope");
    } else {
        claims.insert("scope".to_owned(), scopes.join(" ").into());
    }
    let standard_claims = [
        ("iss", Some(verdict.issuer())),
        ("sub", verdict.subject()),
        ("client_id", verdict.client()),
    ];
    for (name, value) in standard_claims {
        if let Some(value) = value {
            claims.entry(name).or_insert_with(|| value.into());
        }
    }
    claims.insert("exp".to_owned(), verdict.expires_at().into());
    let hidden = named
        .into_iter()
        .filter(|(name, value)| claims.get(*name) != value.as_ref())
        .map(|(name, value)| (name.to_owned(), value.unwrap_or_default()))
        .collect();
    (claims, hidden)
}

/// The introspection response. It has an earlier `exp` than the token, and the real one in `token_exp`.
pub(super) fn for_response(verdict: &Verdict, now: Unix) -> Map<String, Value> {
    let (mut claims, _) = normalize(verdict);
    let token_exp = verdict.expires_at();
    for (name, value) in [
        ("active", json!(true)),
        ("exp", json!(response_exp(now, verdict.issued_at(), token_exp))),
        ("token_exp", json!(token_exp)),
    ] {
        claims.insert(name.to_owned(), value);
    }
    claims
}

/// The response's `exp`. It is later than `iat`, which some clients require, but never later than the token's `exp`.
fn response_exp(now: Unix, issued_at: Option<Unix>, token_exp: Unix) -> Unix {
    let expiry = now.saturating_add(MAX_RESPONSE_LIFETIME.as_secs());
    let min_expiry = issued_at.map_or(0, |at| at.saturating_add(1));
    expiry.max(min_expiry).min(token_exp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_use_a_response_for_a_minute_at_most() {
        assert_eq!(response_exp(1000, Some(900), 5000), 1060);
        assert_eq!(response_exp(1000, None, 1030), 1030, "the token ends earlier");
        assert_eq!(
            response_exp(1000, Some(1100), 5000),
            1101,
            "the issuer's clock is ahead"
        );
    }
}
