//! The test issuer with a real verifier.
use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_core::jose::Algorithm;
use authmesh_core::{AuthMesh, Rules, UpstreamRules, VerifyError};
use authmesh_testkit::{TestIssuer, TestMesh, forge, with_deadline};
use serde_json::json;

async fn one(issuer: &TestIssuer) -> TestMesh {
    let mesh = TestMesh::builder().nodes(1).issuer(issuer.clone());
    mesh.gossip(false).start().await
}

#[tokio::test]
async fn tokens_of_every_algorithm_are_accepted_unless_changed() {
    for algorithm in Algorithm::ALL {
        let issuer = TestIssuer::builder().algorithm(algorithm).build();
        let mesh = one(&issuer).await;
        let token = issuer.token("alice");
        assert_eq!(forge::header(&token)["alg"], algorithm.name());
        let verdict = mesh.verify(0, &token).await.unwrap();
        assert_eq!(verdict.subject(), Some("alice"), "{algorithm}");
        let forged = forge::with_claim(&token, "sub", "root");
        assert!(mesh.verify(0, &forged).await.is_err(), "{algorithm}");
        mesh.shutdown().await;
    }
}

#[tokio::test]
async fn a_token_has_the_requested_claims_and_header() {
    let issuer = TestIssuer::new();
    let mesh = one(&issuer).await;
    let mint = issuer.mint().subject("bob").scope("orders:read").scope("orders:write");
    let token = mint.client("web").session("s1").jwt_id("j1").claim("tenant", 7).sign();
    let verdict = mesh.verify(0, &token).await.unwrap();
    assert_eq!(verdict.subject(), Some("bob"));
    assert_eq!(verdict.scopes().collect::<Vec<_>>(), ["orders:read", "orders:write"]);
    assert_eq!((verdict.client(), verdict.session()), (Some("web"), Some("s1")));
    assert_eq!(verdict.jwt_id(), Some("j1"));
    assert_eq!(verdict.claims::<serde_json::Value>().unwrap()["tenant"], 7);

    let now = issuer.now();
    let mut codes = BTreeSet::new();
    for token in [
        issuer.mint().audience("billing"),
        issuer.mint().issued_at(now - 3600),
        issuer.mint().not_before(now + 3600),
        issuer.mint().lifetime(Duration::from_secs(86_401 * 2)),
        issuer.mint().without("exp"),
        issuer.mint().header("typ", "logout+jwt"),
        issuer.mint().header("kid", "unknown"),
    ] {
        let code = mesh.verify(0, &token.sign()).await.unwrap_err().code();
        assert!(codes.insert(code), "each has a different reason: {code}");
    }
    let without_kid = issuer.mint().header("kid", json!(null)).sign();
    mesh.verify(0, &without_kid).await.unwrap();
    mesh.shutdown().await;
}

#[tokio::test]
async fn tokens_of_retired_keys_are_refused() {
    let issuer = TestIssuer::new();
    let mesh = one(&issuer).await;
    let old = issuer.token("alice");
    mesh.verify(0, &old).await.unwrap();
    issuer.rotate_to(Algorithm::ES256);
    let new = issuer.token("alice");
    mesh.verify(0, &new).await.unwrap();
    mesh.verify(0, &old).await.unwrap();
    issuer.retire_old_keys();
    mesh[0].refresh_keys(issuer.url()).await.unwrap().unwrap();
    assert!(mesh.verify(0, &old).await.is_err());
    mesh.verify(0, &new).await.unwrap();
    mesh.shutdown().await;
}

#[tokio::test]
async fn an_outage_is_not_a_verdict() {
    let issuer = TestIssuer::new();
    issuer.fail();
    let mesh = one(&issuer).await;
    let token = issuer.token("alice");
    let refused = mesh.verify(0, &token).await;
    assert!(matches!(refused, Err(VerifyError::CouldNotAsk { .. })));
    let before = issuer.requests();
    assert!(before > 0);
    issuer.recover();
    mesh.wait_until_accepted(0, &token).await;
    assert!(issuer.requests() > before);
    mesh.shutdown().await;
}

#[tokio::test]
async fn verification_waits_for_a_hanging_issuer() {
    let issuer = TestIssuer::new();
    let hangs = issuer.hang();
    let node = issuer.add_to(AuthMesh::builder()).start().await.unwrap();
    with_deadline("a hanging key fetch", hangs.wait_for_held(1)).await;
    let token = issuer.token("alice");
    let verifier = node.verifier();
    let verifying = tokio::spawn(async move { verifier.verify(&token).await.is_ok() });
    issuer.recover();
    assert!(with_deadline("the verification", verifying).await.unwrap());
    node.shutdown().await;
}

#[tokio::test]
async fn opaque_tokens_are_introspected_and_can_be_revoked() {
    let issuer = TestIssuer::new();
    let rules = UpstreamRules::new(Rules::for_audiences([issuer.audience()]).opaque(true));
    let node = AuthMesh::builder().upstream(issuer.url(), issuer.introspection(), rules);
    let node = node.start().await.unwrap();
    let token = issuer.mint().subject("bob").scope("orders:read").opaque();
    let verdict = node.verifier().verify(&token).await.unwrap();
    assert_eq!(verdict.subject(), Some("bob"));
    assert!(verdict.has_scope("orders:read"));
    let ended = issuer.mint().opaque();
    issuer.opaque_tokens().revoke(&ended);
    let refused = node.verifier().verify(&ended).await.unwrap_err();
    assert_eq!(refused, VerifyError::Inactive);
    node.shutdown().await;
}

#[test]
fn es256_twin_changes_only_the_signature() {
    let issuer = TestIssuer::builder().algorithm(Algorithm::ES256).build();
    let token = issuer.token("alice");
    let twin = forge::es256_twin(&token);
    assert_ne!(twin, token);
    assert_eq!(forge::claims(&twin), forge::claims(&token));
    assert_eq!(forge::es256_twin(&twin), token);
}
