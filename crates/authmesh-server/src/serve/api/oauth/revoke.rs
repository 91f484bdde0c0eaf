//! `POST /revoke` (RFC 7009): revokes an access token on all nodes.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::sign_out::{SignOutReceipt, SignOutRequest, Wait};
use authmesh_core::{Fault, RevocationRequest, RevokeError, Verifier, VerifyError};
use axum::extract::{Request, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use tokio::time::timeout;

use super::clients::OAuthClient;
use super::{OAuthState, table_full, timed_out, verify_unavailable};
use crate::serve::base::peer::PeerAddr;
use crate::serve::base::replies::{oauth_error, unavailable};
use crate::serve::observe::trail::with_client_address;

const PATH: &str = "/revoke";

pub(super) async fn handle(State(app): State<Arc<OAuthState>>, request: Request) -> Response {
    let client_address = PeerAddr::for_audit(&request);
    let request = match app.read_request(PATH, request).await {
        Ok(request) => request,
        Err(response) => return response,
    };
    if !app.mesh.has_room_for_services() {
        return table_full();
    }

    let (target, records) = app.sign_outs.resolve_token(&request.token);
    let is_own_refresh_token = app.sign_outs.issuer_of_refresh_token(&request.token).is_some();
    // A refresh token of the token records has no audience to check.
    if !is_own_refresh_token {
        let check = app.is_for_other_service(&request.client, &request.token);
        match timeout(app.limits.request_timeout, check).await {
            Ok(false) => {}
            Ok(true) => {
                return oauth_error(
                    StatusCode::BAD_REQUEST,
                    "unauthorized_client",
                    "the token was issued for another service: add the token's audience to this client in \
                     server.clients",
                );
            }
            Err(_) => return timed_out(),
        }
    }

    let is_refresh = request.form.token_type_hint.as_deref() == Some("refresh_token");
    // During an outage, a provider's refresh token would be revoked unverified, and would still work at the provider.
    if is_refresh && !is_own_refresh_token {
        match app.verify(&request.client.verifier, request.token.as_bytes()).await {
            Ok(Err(error @ VerifyError::CouldNotAsk { .. })) => return verify_unavailable(&error),
            Err(response) => return response,
            Ok(_) => {}
        }
    }

    let order = RevocationRequest::new(target).by(format!("client {}", request.client.name));
    let sign_out = SignOutRequest {
        records: app.sign_outs.tokens.is_some().then_some(records),
        ..SignOutRequest::new(order.why("POST /revoke")).with_client_address(client_address.clone())
    };
    let revocation = async {
        app.sign_outs
            .steps
            .sign_out(vec![sign_out], Wait::default())
            .await
            .map_err(|batch| batch.error)
    };

    match timeout(
        app.limits.request_timeout,
        with_client_address(client_address, revocation),
    )
    .await
    {
        Ok(Ok(results)) if results.iter().all(SignOutReceipt::is_committed) => StatusCode::OK.into_response(),
        Ok(Ok(_)) => unavailable(
            Duration::from_secs(1),
            "the revocation is in effect on this node, but the cluster has not confirmed it yet",
        ),
        Ok(Err(RevokeError::Token(error))) if error.fault() == Fault::Token => {
            // An invalid token is not an error (RFC 7009 section 2.2). A provider's refresh token also looks invalid to
            // this node, but still works at the provider, so success must not be reported for it. A node with token
            // records assumes that refresh tokens are its own.
            if is_refresh && app.sign_outs.tokens.is_none() && !is_invalid_everywhere(&error) {
                return oauth_error(
                    StatusCode::BAD_REQUEST,
                    "unsupported_token_type",
                    "this endpoint revokes only access tokens: revoke refresh tokens at their issuer",
                );
            }
            StatusCode::OK.into_response()
        }
        Ok(Err(RevokeError::Token(error))) => verify_unavailable(&error),
        // The log and the metrics have the details.
        Ok(Err(_)) => unavailable(
            Duration::from_secs(1),
            "the token cannot be revoked at the moment: try again later",
        ),
        Err(_) => timed_out(),
    }
}

impl OAuthState {
    /// Whether a token is valid, but only for other clients' services (RFC 7009 section 2.1). Checks only JWTs, because
    /// opaque tokens and API keys may have no audience.
    async fn is_for_other_service(&self, client: &OAuthClient, token: &str) -> bool {
        let is_jwt = token.matches('.').count() == 2;
        is_jwt
            && check_token(&client.verifier, token)
                .await
                .is_err_and(|error| error.fault() == Fault::Token)
            && check_token(&self.mesh.verifier(), token).await.is_ok()
    }
}

/// Checks an access token, or one of the application's own refresh tokens, as far as a revocation requires.
async fn check_token(verifier: &Verifier, token: &str) -> Result<(), VerifyError> {
    let result = verifier.verify_detailed(token).await;
    match verifier.or_as_refresh_token(token.as_bytes(), result).await {
        // These errors are reported only after the signature and the claims have passed.
        Ok(_) | Err(VerifyError::Blind { .. } | VerifyError::Bound) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether no service accepts the token any more, so there is nothing left to revoke.
fn is_invalid_everywhere(error: &VerifyError) -> bool {
    matches!(
        error,
        VerifyError::Expired { .. }
            | VerifyError::Revoked(_)
            | VerifyError::Inactive
            | VerifyError::BadSignature
            | VerifyError::UnknownKey
    )
}
