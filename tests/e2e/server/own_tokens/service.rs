//! A service that signs with jsonwebtoken, and embeds a node.

use std::path::Path;

use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::{AuthMesh, Builder, OwnTokens, Rules, Token};
use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::now;
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use serde_json::json;
use tokio::net::TcpListener;

use super::SECRETS;

fn sign(kind: &str, user: &str, device: &str) -> String {
    let claims = json!({"token_type": kind, "user_id": user, "sid": device, "iat": now(), "exp": now() + 600});
    super::sign_claims(SECRETS[0], &claims)
}

fn adopt(builder: Builder, secret_file: &Path) -> Builder {
    let tokens = OwnTokens::secret_files([secret_file]).omits_issuer().omits_audience();
    let rules = Rules::for_audiences(["orders-api"]).named_claim("subject", "/user_id");
    builder.own_tokens(
        "orders",
        tokens.refresh_rule("/token_type=refresh"),
        rules.claim_rule("/token_type=access"),
    )
}

async fn refresh(State(mesh): State<AuthMesh>, token: String) -> Result<String, StatusCode> {
    let caller = mesh.verifier().verify_refresh_token(token).await;
    let caller = caller.map_err(|_| StatusCode::UNAUTHORIZED)?;
    Ok(sign("access", caller.subject().unwrap(), caller.session().unwrap()))
}

async fn sign_out_user(State(mesh): State<AuthMesh>, auth: Auth) {
    mesh.sign_out_user(&auth).await.unwrap();
}

async fn sign_out_session(State(mesh): State<AuthMesh>, auth: Auth) {
    mesh.sign_out_session(&auth).await.unwrap();
}

async fn sign_out_token(State(mesh): State<AuthMesh>, token: String) {
    mesh.revoke(Token::new(token)).await.unwrap();
}

/// Returns the instance's URL.
async fn start_instance(cluster: &Cluster) -> String {
    let builder = AuthMesh::builder()
        .key_ring_file(cluster.key_ring())
        .redis(cluster.redis.url());
    let mesh = adopt(builder, &cluster.write("secret", SECRETS[0]))
        .start()
        .await
        .unwrap();
    mesh.wait_for_revocations(std::time::Duration::from_secs(60)).await;
    let app = Router::new()
        .route("/orders", get(async || ()))
        .route("/sign-out/user", post(sign_out_user))
        .route("/sign-out/session", post(sign_out_session))
        .route("/sign-out/token", post(sign_out_token))
        .layer(mesh.layer())
        .route("/refresh", post(refresh))
        .with_state(mesh);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, app).await });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_at_one_instance_holds_at_the_other() {
    let cluster = Cluster::start().await;
    let [here, there] = [start_instance(&cluster).await, start_instance(&cluster).await];
    let sign_in = |device| ["access", "refresh"].map(|kind| sign(kind, "41", device));
    let statuses = async |[access, refresh]: &[String; 2]| {
        [
            send(http().get(format!("{there}/orders")).bearer_auth(access))
                .await
                .status,
            send(http().post(format!("{there}/refresh")).body(refresh.clone()))
                .await
                .status,
        ]
    };
    let devices = ["phone", "laptop", "tablet"].map(sign_in);
    for (device, (scope, expected)) in devices.iter().zip([
        ("token", [[200, 401], [200, 200], [200, 200]]),
        ("session", [[200, 401], [401, 401], [200, 200]]),
        ("user", [[401, 401]; 3]),
    ]) {
        let request = http().post(format!("{here}/sign-out/{scope}")).bearer_auth(&device[0]);
        send(request.body(device[1].clone())).await.expect(200, scope);
        if scope == "user" {
            assert_eq!(statuses(&sign_in("phone")).await, [200, 200], "a new sign-in");
        }
        for (device, expected) in devices.iter().zip(expected) {
            authmesh_test_support::eventually(scope, async || statuses(device).await == expected).await;
        }
    }
}
