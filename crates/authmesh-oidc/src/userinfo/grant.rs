//! Reads the claims of a JWT by which a userinfo endpoint may deny a valid token.

use std::collections::BTreeSet;

use authmesh_core::jose::{CompactJws, json};
use serde_json::Value;

/// What a token was issued for. An endpoint is assumed to treat all valid tokens with the same grant alike.
#[derive(Default, Hash)]
pub(super) struct Grant {
    /// `None` if the token does not list its scopes. Some providers then know them from the session.
    pub(super) scopes: Option<BTreeSet<String>>,
    pub(super) client: Option<String>,
    /// A client's token for itself has no `sub`, or the client's ID as its `sub` (RFC 9068 section 2.2).
    pub(super) has_user: bool,
}

impl Grant {
    /// `None` for an opaque token. Does not verify the token.
    pub(super) fn read(token: &str) -> Option<Self> {
        let jws = CompactJws::parse(token.as_bytes()).ok()?;
        let claims = json::parse_object(jws.payload()).unwrap_or_default();
        let text = |name: &str| claims.get(name).and_then(Value::as_str);

        let scopes = ["scope", "scp"].into_iter().find_map(|name| match claims.get(name)? {
            Value::String(scopes) => Some(scopes.split(' ').map(str::to_owned).collect()),
            Value::Array(scopes) => Some(scopes.iter().filter_map(Value::as_str).map(str::to_owned).collect()),
            _ => None,
        });
        // Okta uses `cid`, and version 1 of Entra ID uses `appid`.
        let client = ["client_id", "azp", "cid", "appid"].into_iter().find_map(text);
        Some(Self {
            scopes,
            client: client.map(str::to_owned),
            has_user: text("sub").is_some_and(|subject| Some(subject) != client),
        })
    }

    /// `None` if the token does not list its scopes.
    pub(super) fn has_openid_scope(&self) -> Option<bool> {
        self.scopes.as_ref().map(|scopes| scopes.contains("openid"))
    }
}
