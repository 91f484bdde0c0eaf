//! Issues and revokes the refresh tokens of the development issuer.

use std::collections::VecDeque;

use authmesh_core::jose::json::deserialize;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use parking_lot::Mutex;
use serde::Deserialize;

use super::{DevAlg, DevClaims, DevIssuer, DevIssuerError, random_id};

/// Beyond this limit, the oldest token is dropped.
const MAX_REFRESH_TOKENS: usize = 1000;

#[derive(Default)]
pub(super) struct RefreshTokens(Mutex<VecDeque<(String, DevClaims, DevAlg)>>);

impl RefreshTokens {
    pub(super) fn issue(&self, claims: &DevClaims, alg: DevAlg) -> Result<String, DevIssuerError> {
        let token = random_id()?;
        let mut tokens = self.0.lock();
        if tokens.len() >= MAX_REFRESH_TOKENS {
            tokens.pop_front();
        }
        tokens.push_back((token.clone(), claims.clone(), alg));
        Ok(token)
    }

    /// The claims and algorithm of the access tokens for a refresh token. `None` if that token is unknown or revoked.
    pub(super) fn find(&self, token: &str) -> Option<(DevClaims, DevAlg)> {
        let tokens = self.0.lock();
        let (_, claims, alg) = tokens.iter().find(|(candidate, ..)| candidate == token)?;
        Some((claims.clone(), *alg))
    }

    fn revoke(&self, subject: &str) {
        let mut tokens = self.0.lock();
        tokens.retain(|(_, claims, _)| claims.sub != subject);
    }
}

/// See the IETF draft "Global Token Revocation".
#[derive(Deserialize)]
struct GlobalRevocationRequest {
    sub_id: SubjectId,
}

#[derive(Deserialize)]
struct SubjectId {
    id: String,
}

pub(super) async fn revoke(State(issuer): State<DevIssuer>, body: String) -> Response {
    let Ok(GlobalRevocationRequest { sub_id }) = deserialize(body.as_bytes()) else {
        let message = "send {\"sub_id\": {\"format\": \"opaque\", \"id\": \"alice\"}}\n";
        return (StatusCode::BAD_REQUEST, message).into_response();
    };
    // Succeeds even if the user had no refresh token, because the result is the same.
    issuer.inner.refresh_tokens.revoke(&sub_id.id);
    StatusCode::NO_CONTENT.into_response()
}
