//! The SDK's sign-outs fail unless every step has succeeded.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, RevokeError, SignOutError};
use authmesh_testkit::{SignOutStep, TestClock, TestMesh, key_ring};
use serde_json::json;

use crate::support::{START, TestIssuer, Testbed, accepted, is_revoked, pass};

#[tokio::test(start_paused = true)]
async fn a_caller_is_signed_out_of_one_session_or_of_all() {
    let mesh = TestMesh::of(2).await;
    let token = |user: &str, session: &str| mesh.issuer().token_with(json!({"sub": user, "sid": session}));
    let [laptop, phone, other] = [token("%61nn", "s1"), token("%61nn", "s2"), token("ann", "s3")];
    let caller = mesh.verify(0, &laptop).await.unwrap();
    mesh[0].sign_out_session(&caller).await.unwrap();
    mesh.wait_until_revoked(1, &laptop).await;
    accepted(&mesh[0], &phone).await;
    mesh[0].sign_out_user(&caller).await.unwrap();
    mesh.wait_until_revoked(1, &phone).await;
    accepted(&mesh[0], &other).await;

    let caller = mesh
        .verify(0, &mesh.issuer().token_with(json!({"sid": null})))
        .await
        .unwrap();
    let error = mesh[0].sign_out_session(&caller).await.unwrap_err();
    assert!(matches!(error, SignOutError::Rejected(RevokeError::BadValue(_))));
    assert!(!error.is_retryable());
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_the_named_subject_is_signed_out_by_sub() {
    let issuer = TestIssuer::builder().build();
    let rules = issuer.rules().named_claim("subject", "/uid");
    let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), rules);
    let mesh = builder.start().await.unwrap();
    let token = issuer.token("ann");
    let caller = mesh.verifier().verify(&token).await.unwrap();
    mesh.sign_out_user(&caller).await.unwrap();
    assert!(is_revoked(&mesh, &token).await);
}

#[tokio::test(start_paused = true)]
async fn each_failed_step_fails_the_sign_out_and_only_the_provider_can_be_skipped() {
    use SignOutStep::{Commit, Provider, Records};
    for (nodes, step, name) in [
        (1, Commit, "state: "),
        (2, Commit, "state: "),
        (1, Provider, "provider: "),
        (1, Records, "records: "),
    ] {
        let mesh = TestMesh::builder().nodes(nodes).gossip(nodes > 1).start().await;
        let token = mesh.issuer().token("ann");
        let caller = mesh.verify(0, &token).await.unwrap();
        mesh.fail_sign_outs(step);
        let error = mesh[0].sign_out_user(&caller).await.unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
        assert!(error.is_retryable(), "{error}");
        assert!(is_revoked(&mesh[0], &token).await);
        assert_eq!(
            mesh[0].sign_out_user(&caller).tokens_only().await.is_ok(),
            step == Provider
        );
        mesh.heal();
        mesh.wait_until_coherent().await;
        mesh[0].sign_out_user(&caller).await.unwrap();
        mesh.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_fails_on_a_slow_clock() {
    let testbed = Testbed::new();
    let slow = Arc::new(TestClock::at(START - 600));
    let site = testbed.site_with("a", |builder, _| builder.clock(slow.clone())).await;
    let token = testbed.issuer.token_with(json!({"iat": START - 900}));
    let caller = site.mesh.verifier().verify(token).await.unwrap();
    let error = site.mesh.sign_out_user(&caller).await.unwrap_err();
    assert!(error.receipt().unwrap().is_committed(), "{error}");
    assert!(error.to_string().contains("clock: "), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_receipt_warns_that_a_user_without_iat_is_locked_out() {
    let issuer = TestIssuer::builder().build();
    let builder = AuthMesh::builder().issuer(issuer.url(), issuer.source(), issuer.rules().danger_without_issued_at());
    let mesh = builder.start().await.unwrap();
    for (claims, warns) in [
        (json!({"sub": "ann", "iat": null}), true),
        (json!({"sub": "ben"}), false),
    ] {
        let caller = mesh.verifier().verify(issuer.token_with(claims)).await.unwrap();
        let effects = mesh.sign_out_user(&caller).await.unwrap().list_effects();
        assert_eq!(
            effects.iter().any(|effect| effect.text.contains("`iat`")),
            warns,
            "{effects:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_signs_out_lists_a_provider_that_only_another_node_calls() {
    let mut others = TestMesh::builder().nodes(1).gossip(false).start().await;
    let builder = AuthMesh::builder()
        .key_ring(key_ring())
        .clock(Arc::new(TestClock::at(others.clock().unix())));
    let builder = others.issuer().add_to(builder).join(Arc::new(others.cluster().clone()));
    let mesh = builder.start().await.unwrap();
    let is_listed_after = async |seconds| {
        pass(Duration::from_secs(seconds)).await;
        mesh.health()
            .problems
            .iter()
            .any(|problem| problem.kind == "sign_out_differs")
    };
    assert!(!is_listed_after(11).await, "so far, it only verifies");
    let caller = mesh.verifier().verify(others.issuer().token("ann")).await.unwrap();
    mesh.sign_out_user(&caller).await.unwrap();
    assert!(is_listed_after(11).await);
    others.stop(0).await;
    assert!(!is_listed_after(45).await);
}
