//! Returns the signing keys of issuers, for services that verify tokens themselves.

use authmesh_core::{Fault, RevokeError, VerifyError};
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use super::AdminState;
use crate::serve::api::rest::handler_types::{Jwks, Params};
use crate::serve::api::rest::problem::{self, Problem};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct KeysQuery {
    /// The issuer's URL. Required if several issuers are configured.
    issuer: Option<String>,
    /// Returns only the key with this key ID.
    kid: Option<String>,
}

/// Returns a JWK set: all keys of an issuer, or the one with this `kid`.
pub(super) async fn read(State(app): State<AdminState>, Params(query): Params<KeysQuery>) -> Result<Jwks, Problem> {
    let issuer = query
        .issuer
        .as_deref()
        .or_else(|| app.sign_outs.default_issuer())
        .ok_or_else(|| {
            Problem::new(
                problem::QUERY,
                "this node has several issuers or none: select one with `issuer`",
            )
        })?;
    let jwks = match query.kid {
        None => app.mesh.keys(issuer).await.map(|keys| keys.to_jwks()),
        Some(kid) => {
            let key = app.mesh.key(issuer, &kid).await;
            key.map(|key| format!("{{\"keys\":[{}]}}", key.to_jwk()))
        }
    };
    jwks.map(Jwks).map_err(|error| match error {
        // Nothing is revoked here: this only reuses the response for an issuer that is not configured.
        VerifyError::WrongIssuer => Problem::from(RevokeError::UnknownIssuer),
        // The issuer is unavailable, or its response is invalid.
        error if error.fault() == Fault::Service => Problem::new(problem::CANNOT_VERIFY, error.to_string()),
        _ => Problem::new(problem::KEY_NOT_FOUND, "the issuer's JWKS has no key with this `kid`"),
    })
}
