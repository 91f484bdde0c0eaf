//! A revocation that is to be repeated later is repeated, even if the node that accepted it is gone by then.

use std::time::Duration;

use authmesh_core::clock::ManualClock;
use authmesh_core::{RevocationQuery, RevocationRequest, Subject};
use serde_json::json;

use crate::support::{TestIssuer, accepted, manual_clock_cluster, manual_clock_node, node, until_revoked};

const DELAY: Duration = Duration::from_secs(60);

fn order(issuer: &TestIssuer) -> RevocationRequest {
    let order = RevocationRequest::new(Subject::new(issuer.url(), "alice"));
    order.why("laptop stolen").repeat_after(DELAY)
}

/// Lets time pass, and issues a token for a session of `alice`.
fn token_after(seconds: u64, session: &str, clock: &ManualClock, issuer: &TestIssuer) -> String {
    clock.advance(Duration::from_secs(seconds));
    issuer.sign(json!({}), issuer.claims(json!({ "sub": "alice", "sid": session })))
}

#[tokio::test(start_paused = true)]
async fn another_node_repeats_the_revocation_with_its_exception() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let a = node("a", &cluster, &issuer).await;
    let b = node("b", &cluster, &issuer).await;
    a.revoke_all([order(&issuer).except_session("kept")]).await.unwrap();
    a.shutdown().await;

    let refreshed = token_after(10, "stolen", &clock, &issuer);
    let kept = token_after(0, "kept", &clock, &issuer);
    tokio::time::sleep(Duration::from_secs(5)).await;
    accepted(&b, &refreshed).await;

    clock.advance(DELAY);
    until_revoked(&b, &refreshed).await;
    accepted(&b, &kept).await;
    for revocations in [
        b.revocations(RevocationQuery::default()).revocations().to_vec(),
        b.newest_revocations(10),
    ] {
        let reasons: Vec<_> = revocations.iter().map(|revocation| &*revocation.why).collect();
        assert_eq!(reasons, ["laptop stolen"], "reminders are not listed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_follow_up_spares_newer_tokens_and_is_made_once() {
    let (clock, cluster, issuer, a) = manual_clock_node().await;
    a.revoke_all([order(&issuer)]).await.unwrap();
    a.shutdown().await;

    let refreshed = token_after(10, "stolen", &clock, &issuer);
    let signed_in_again = token_after(120, "new", &clock, &issuer);
    let b = node("b", &cluster, &issuer).await;
    until_revoked(&b, &refreshed).await;
    accepted(&b, &signed_in_again).await;

    let made = b.stats().counts.statements_made;
    b.revoke(Subject::new(issuer.url(), "bob")).await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(b.stats().counts.statements_made, made + 1);
}

#[tokio::test(start_paused = true)]
async fn a_second_sign_out_does_not_postpone_the_first_follow_up() {
    let (clock, _, issuer, a) = manual_clock_node().await;
    a.revoke_all([order(&issuer)]).await.unwrap();
    clock.advance(Duration::from_secs(50));
    a.revoke_all([order(&issuer)]).await.unwrap();
    let first = token_after(5, "s1", &clock, &issuer);
    let second = token_after(10, "s2", &clock, &issuer);
    until_revoked(&a, &first).await;
    accepted(&a, &second).await;
    clock.advance(DELAY);
    until_revoked(&a, &second).await;
}
