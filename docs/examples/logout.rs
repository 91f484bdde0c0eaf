//! Sign out this device, all other devices, or a session that the identity provider ends (back-channel logout).
//!
//! `cargo run -p authmesh-examples --example logout`. The guide is `docs/sign-out/revoke.md`.

use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::{AuthMesh, CommitState, Fault, LogoutRules, Receipt, Subject};
use authmesh_examples::{Error, Login, listen, stop, try_this};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Form, Router};
use serde::Deserialize;
use tokio::net::TcpListener;

/// Our client ID at the provider, which is the audience of its logout tokens.
pub const CLIENT_ID: &str = "example-client";

async fn hello(auth: Auth) -> String {
    format!("hello, {}", auth.subject().unwrap_or("anonymous"))
}

/// Until the revocation is committed, other nodes may still accept the tokens, so the caller should retry.
fn status(receipt: &Receipt) -> StatusCode {
    match receipt.state {
        CommitState::Committed => StatusCode::NO_CONTENT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Signs out this device: the session of the token, with all its tokens.
async fn sign_out(State(mesh): State<AuthMesh>, auth: Auth) -> StatusCode {
    match mesh.sign_out_session(&auth).why("signed out").await {
        Ok(_) => StatusCode::NO_CONTENT,
        // The token may be revoked, so the client cannot retry. `service.rs` shows a retry in the handler.
        Err(error) if error.is_retryable() => StatusCode::SERVICE_UNAVAILABLE,
        // If your issuer does not name sessions, call `sign_out_token` instead.
        Err(_) => StatusCode::CONFLICT,
    }
}

/// "I lost my phone": revokes all sessions of the user except the current one. Unlike a sign-out, `revoke` calls no
/// provider and reports no wrong clock.
async fn sign_out_others(State(mesh): State<AuthMesh>, auth: Auth) -> Result<StatusCode, StatusCode> {
    let subject = auth.subject().ok_or(StatusCode::CONFLICT)?;
    let mut revocation = mesh
        .revoke(Subject::exact(auth.issuer(), subject))
        .why("signed out elsewhere");
    if let Some(session) = auth.session() {
        revocation = revocation.except_session(session);
    }
    revocation
        .await
        .as_ref()
        .map(status)
        .map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
}

#[derive(Deserialize)]
struct Logout {
    logout_token: String,
}

/// OpenID Connect Back-Channel Logout 1.0: the provider posts a token that names the ended session. That token is the
/// credential, so the layer does not protect this route. A repeated token changes nothing.
async fn back_channel(State(mesh): State<AuthMesh>, Form(form): Form<Logout>) -> StatusCode {
    match mesh.back_channel_logout(&form.logout_token).await {
        // Not confirmed yet, so the provider should retry.
        Ok(receipt) if receipt.state != CommitState::Committed => StatusCode::SERVICE_UNAVAILABLE,
        Ok(_) => StatusCode::OK,
        Err(error) if error.fault() == Fault::Token => StatusCode::BAD_REQUEST,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Serves until the process receives a stop signal.
pub async fn run(login: Login, listener: TcpListener) -> Result<(), Error> {
    let mesh = login
        .add_to(AuthMesh::builder())
        // The issuer whose logout tokens are accepted, and the client IDs that they may name.
        .logout(login.issuer(), LogoutRules::for_clients([CLIENT_ID]))
        .start()
        .await?;
    let app = Router::new()
        .route("/", get(hello))
        .route("/sign-out", post(sign_out))
        .route("/sign-out/others", post(sign_out_others))
        .layer(mesh.layer())
        .route("/back-channel-logout", post(back_channel))
        .with_state(mesh.clone());
    axum::serve(listener, app).with_graceful_shutdown(stop()).await?;
    mesh.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let login = Login::from_env();
    let listener = listen().await?;
    let laptop = login.token("alice", "orders:read", "laptop");
    let phone = login.token("alice", "orders:read", "phone");
    try_this(&listener, "200", "", &phone, "/");
    try_this(
        &listener,
        "204: alice lost her phone",
        "-X POST",
        &laptop,
        "/sign-out/others",
    );
    try_this(&listener, "401 from now on", "", &phone, "/");
    try_this(&listener, "200: the laptop stays signed in", "", &laptop, "/");
    try_this(&listener, "204: until it signs out", "-X POST", &laptop, "/sign-out");
    run(login, listener).await
}
