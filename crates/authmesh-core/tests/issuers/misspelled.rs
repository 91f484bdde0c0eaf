//! An issuer that is configured with a trailing slash that its tokens lack is a problem, which no forgery can cause.

use std::time::Duration;

use authmesh_core::{AuthMesh, Status, VerifyError};
use authmesh_testkit::forge::with_broken_signature;
use serde_json::json;

use crate::support::{accepted, es256, refused};

#[tokio::test(start_paused = true)]
async fn only_a_genuine_token_shows_that_the_issuer_is_misspelled() {
    let issuer = es256();
    let configured = format!("{}/", issuer.url());
    let builder = AuthMesh::builder().issuer(&configured, issuer.source(), issuer.rules());
    let mesh = builder.start().await.unwrap();
    assert!(mesh.wait_for_keys(Duration::from_secs(5)).await);
    for token in [
        with_broken_signature(&issuer.token("alice")),
        issuer.token_with(json!({ "aud": "another-api" })),
        issuer.token_with(json!({ "iat": 1, "exp": 2 })),
        issuer.token_with(json!({ "iss": "https://another-tenant.test" })),
    ] {
        assert_eq!(refused(&mesh, token).await, VerifyError::WrongIssuer);
    }
    assert_eq!(mesh.health().problems, []);

    assert_eq!(refused(&mesh, issuer.token("alice")).await, VerifyError::WrongIssuer);
    let health = mesh.health();
    assert_eq!(
        (health.status, health.problems[0].kind),
        (Status::Degraded, "issuer_mismatch")
    );
    assert_eq!(health.problems[0].subject.as_ref(), Some(&configured));

    accepted(&mesh, issuer.token_with(json!({ "iss": configured }))).await;
    refused(&mesh, issuer.token("alice")).await;
    assert_eq!(mesh.health().problems, [], "the provider uses both spellings");
}
