//! While Redis works, a dead member delays a start by a few seconds, and only the first sign-outs.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::Gossip as _;
use authmesh_core::{AuthMesh, CommitState, Confirm, Receipt, Subject};
use tokio::time::Instant;

use crate::support::{Site, Testbed, accepted_token, faulty_wire, is_revoked, pass, until};

const SHORT_WAIT: Duration = Duration::from_millis(100);
const FULL_WAIT: Duration = Duration::from_secs(2);
const LEASE: Duration = Duration::from_secs(3);
const READY_WITHIN: Duration = Duration::from_secs(6);

fn user(testbed: &Testbed, name: &str) -> Subject {
    Subject::new(testbed.issuer.url(), name)
}

async fn timed_revoke(testbed: &Testbed, mesh: &AuthMesh, name: &str) -> (Duration, Receipt) {
    let began = Instant::now();
    let receipt = mesh.revoke(user(testbed, name)).await.unwrap();
    (began.elapsed(), receipt)
}

fn missing(receipt: &Receipt) -> Vec<&str> {
    receipt.missing.iter().map(|member| member.node.as_str()).collect()
}

/// Node `c` looks crashed, and one revocation at `a` has waited for it.
async fn with_overdue_member() -> (Testbed, [Site; 3]) {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    testbed.isolate(&c, &[&a, &b]);
    assert_eq!(timed_revoke(&testbed, &a.mesh, "first").await.0, FULL_WAIT);
    (testbed, [a, b, c])
}

#[tokio::test(start_paused = true)]
async fn a_node_starts_beside_a_dead_member() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    testbed.isolate(&b, &[&a]);
    let next_address = SocketAddr::from(([10, 0, 0, 3], 7946));
    testbed.hub.cut(next_address, b.gossip.address().unwrap(), true);

    let began = Instant::now();
    let new = testbed.site("new").await;
    until("it is ready", || new.mesh.is_ready()).await;
    assert!(
        (LEASE..READY_WITHIN).contains(&began.elapsed()),
        "{:?}",
        began.elapsed()
    );

    let (_, receipt) = timed_revoke(&testbed, &new.mesh, "alice").await;
    assert_eq!(receipt.state, CommitState::Committed);
    assert_eq!(missing(&receipt), ["b"]);
}

#[tokio::test(start_paused = true)]
async fn members_confirm_through_redis_while_gossip_is_blocked() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    let token = accepted_token(&c.mesh, &testbed.issuer).await;
    testbed.split(&[&a], &[&b, &c]);
    pass(LEASE).await;

    let (took, receipt) = timed_revoke(&testbed, &a.mesh, "alice").await;
    assert!(took < SHORT_WAIT, "{took:?}");
    assert_eq!(receipt.missing, []);
    assert!(is_revoked(&c.mesh, &token).await);
}

#[tokio::test(start_paused = true)]
async fn an_overdue_member_gets_a_short_wait_and_stays_missing() {
    let (testbed, [a, _b, _c]) = with_overdue_member().await;
    let (took, receipt) = timed_revoke(&testbed, &a.mesh, "alice").await;
    assert_eq!(took, SHORT_WAIT);
    assert_eq!(receipt.state, CommitState::Committed);
    assert_eq!(missing(&receipt), ["c"]);
}

#[tokio::test(start_paused = true)]
async fn without_gossip_a_member_is_overdue_until_it_confirms_again() {
    let testbed = Testbed::new();
    let wire = faulty_wire(&testbed.cluster);
    let a = testbed
        .builder("a")
        .join(faulty_wire(&testbed.cluster))
        .start()
        .await
        .unwrap();
    let _b = testbed.builder("b").join(Arc::clone(&wire)).start().await.unwrap();

    for _ in 0..2 {
        pass(2 * LEASE).await;
        wire.faults().cut();
        assert_eq!(timed_revoke(&testbed, &a, "first").await.0, FULL_WAIT);

        let (took, receipt) = timed_revoke(&testbed, &a, "second").await;
        assert_eq!(took, SHORT_WAIT);
        assert_eq!(missing(&receipt), ["b"]);
        wire.faults().clear();
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_gossips_again_gets_the_full_wait() {
    let (testbed, [a, _b, c]) = with_overdue_member().await;
    testbed.reconnect(&a, &c);
    pass(LEASE).await;

    testbed.cut(&a, &c);
    assert_eq!(timed_revoke(&testbed, &a.mesh, "alice").await.0, FULL_WAIT);
}

#[tokio::test(start_paused = true)]
async fn another_missing_member_gets_the_full_wait_once() {
    let (testbed, [a, b, _c]) = with_overdue_member().await;
    testbed.isolate(&b, &[&a]);

    let later = async {
        pass(FULL_WAIT / 2).await;
        timed_revoke(&testbed, &a.mesh, "bob").await
    };
    let (first, second) = tokio::join!(timed_revoke(&testbed, &a.mesh, "alice"), later);
    assert_eq!(first.0, FULL_WAIT);
    assert_eq!(second.0, FULL_WAIT / 2);
}

#[tokio::test(start_paused = true)]
async fn without_redis_an_overdue_member_still_prevents_the_commit() {
    let (testbed, [a, _b, _c]) = with_overdue_member().await;
    testbed.cluster.set_available(false);

    let (took, receipt) = timed_revoke(&testbed, &a.mesh, "alice").await;
    assert_eq!(took, FULL_WAIT);
    assert_eq!(receipt.state, CommitState::Unconfirmed);
}

#[tokio::test(start_paused = true)]
async fn all_live_outwaits_the_lease_of_an_overdue_member() {
    let (testbed, [a, _b, _c]) = with_overdue_member().await;
    let began = Instant::now();
    a.mesh
        .revoke(user(&testbed, "alice"))
        .confirm(Confirm::AllLive)
        .await
        .unwrap();
    assert!(began.elapsed() >= LEASE, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn the_revocations_of_a_list_share_one_short_wait() {
    let (testbed, [a, _b, _c]) = with_overdue_member().await;
    let users: Vec<Subject> = (0..20)
        .map(|number| user(&testbed, &format!("user-{number}")))
        .collect();

    let began = Instant::now();
    a.mesh.revoke_all(users.clone()).await.unwrap();
    assert_eq!(began.elapsed(), SHORT_WAIT);

    let began = Instant::now();
    let done = a.mesh.revoke_bulk(users).await.unwrap();
    assert!(began.elapsed() < FULL_WAIT / 2, "{:?}", began.elapsed());
    assert_eq!((done.committed, done.everywhere), (20, 0));
}
