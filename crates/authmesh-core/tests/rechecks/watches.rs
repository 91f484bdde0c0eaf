//! When a watch ends a stream.

use std::time::Duration;

use authmesh_core::internal::TokenWatch;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{AuthMesh, EndReason, Subject};
use serde_json::json;
use tokio::task::JoinHandle;

use super::setup::{Condition, LIFETIME, RecheckSetup, SECOND};
use crate::support::pass;

const GRACE: Duration = Duration::from_secs(100);

async fn watch(mesh: &AuthMesh, token: &str, grace: Duration) -> JoinHandle<EndReason> {
    let verifier = mesh.verifier();
    let kept = verifier.keep(token, verifier.verify_detailed(token).await.unwrap());
    tokio::spawn(
        TokenWatch::new(&verifier, token.as_bytes(), &kept)
            .unwrap()
            .ended(grace),
    )
}

async fn within(time: Duration, watch: &mut JoinHandle<EndReason>) -> Option<EndReason> {
    tokio::time::timeout(time, watch).await.ok().map(Result::unwrap)
}

#[tokio::test(start_paused = true)]
async fn a_failed_recheck_ends_a_watch_but_an_outage_does_not() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let [alice, bob] = ["alice", "bob"].map(|user| setup.old_token(user));
    let mut of_alice = watch(&mesh, &alice, GRACE).await;
    let mut of_bob = watch(&mesh, &bob, GRACE).await;
    setup.provider.disable(&alice);
    assert_eq!(
        within(LIFETIME + 2 * SECOND, &mut of_alice).await,
        Some(EndReason::Inactive)
    );

    setup.provider.set(Condition::Down);
    setup.cluster.set_available(false);
    setup.provider.disable(&bob);
    assert_eq!(within(10 * LIFETIME, &mut of_bob).await, None);
    assert!(setup.provider.calls() < 30, "{}", setup.provider.calls());
    setup.provider.set(Condition::UP);
    setup.cluster.set_available(true);
    assert_eq!(within(4 * LIFETIME, &mut of_bob).await, Some(EndReason::Inactive));
}

#[tokio::test(start_paused = true)]
async fn the_grace_follows_the_leeway_and_a_sign_out_ends_it() {
    let setup = RecheckSetup::new();
    let issuer = &setup.issuer;
    let mesh = setup.node("a").await;
    let [alice, bob] = ["alice", "bob"].map(|user| issuer.token_with(json!({ "sub": user, "exp": issuer.now() + 10 })));
    let mut subscription = watch(&mesh, &alice, Duration::ZERO).await;
    let mut answer = watch(&mesh, &alice, GRACE).await;
    let mut of_bob = watch(&mesh, &bob, GRACE).await;
    pass(10 * SECOND).await;
    // A provider reports an expired token as inactive.
    setup.provider.disable(&alice);
    assert_eq!(within(28 * SECOND, &mut subscription).await, None);
    assert_eq!(within(4 * SECOND, &mut subscription).await, Some(EndReason::Expired));

    assert_eq!(within(GRACE - 10 * SECOND, &mut answer).await, None);
    mesh.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    assert_eq!(
        within(SECOND, &mut of_bob).await,
        Some(EndReason::Revoked(ScopeKind::Subject))
    );
    assert_eq!(within(12 * SECOND, &mut answer).await, Some(EndReason::Expired));
}

#[tokio::test(start_paused = true)]
async fn a_removed_key_or_a_stopped_node_ends_the_grace() {
    let setup = RecheckSetup::new();
    let issuer = &setup.issuer;
    let mesh = setup.node("a").await;
    let mut old = watch(&mesh, &issuer.token("alice"), GRACE).await;
    issuer.rotate();
    let mut new = watch(&mesh, &issuer.token("alice"), GRACE).await;
    mesh.begin_shutdown();
    issuer.retire_old_keys();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    assert_eq!(within(SECOND, &mut old).await, Some(EndReason::KeyGone));
    assert_eq!(within(SECOND, &mut new).await, None);
    mesh.shutdown().await;
    assert_eq!(within(SECOND, &mut new).await, Some(EndReason::ShutDown));
}
