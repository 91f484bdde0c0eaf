//! The settings of a session's access tokens, which are stored in the session's row in the database.
//!
//! They let a revocation by claim or by client match the session even after its last access token has expired.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use crate::signing::Claims;

/// The JSON field of [`Access`] in the `data` column.
pub(crate) const ACCESS_FIELD: &str = "access";

/// The settings of a session's access tokens. This type is public only for the server's token API.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Access {
    /// The `aud` claim. If it is `None`, the session gets no signed access token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<String>,
    /// The service that requested the token, for the `client_id` claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// How long each access token is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_seconds: Option<u64>,
    /// Custom claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<Map<String, Json>>,
}

impl std::fmt::Debug for Access {
    // Claims must not be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Access(..)")
    }
}

impl Access {
    /// Takes the settings that are missing here from `earlier`.
    pub(crate) fn or(self, earlier: Self) -> Self {
        Self {
            audience: self.audience.or(earlier.audience),
            client: self.client.or(earlier.client),
            lifetime_seconds: self.lifetime_seconds.or(earlier.lifetime_seconds),
            claims: self.claims.or(earlier.claims),
        }
    }

    /// Adds the client, the lifetime and the custom claims to the claims of a token.
    pub fn apply(&self, mut claims: Claims) -> Claims {
        if let Some(client) = &self.client {
            claims = claims.client(client);
        }
        if let Some(seconds) = self.lifetime_seconds {
            claims = claims.lifetime(Duration::from_secs(seconds));
        }
        for (name, value) in self.claims.iter().flatten() {
            claims = claims.with(name, value.clone());
        }
        claims
    }
}
