//! Which members a receipt names, and how many have to confirm a revocation.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::Cluster;
use authmesh_core::{Builder, Claim, CommitState, Confirm, Confirmer, Receipt, Subject};
use tokio::time::Instant;

use crate::support::{Site, TestIssuer, Testbed, Wire, builder, eventually, faulty_wire, node_through, pass, until};

fn names(confirmers: &[Confirmer]) -> Vec<&str> {
    confirmers.iter().map(|confirmer| confirmer.node.as_str()).collect()
}

async fn revoke(testbed: &Testbed, site: &Site, confirm: Confirm) -> Receipt {
    site.mesh
        .revoke(Subject::new(testbed.issuer.url(), "alice"))
        .confirm(confirm)
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_receipt_names_the_members_that_confirmed() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    let receipt = revoke(&testbed, &a, Confirm::AllLive).await;
    assert_eq!(receipt.state, CommitState::Committed);
    assert!(!receipt.single_copy);
    assert_eq!(names(&receipt.confirmed_by), ["b", "c"]);
    assert!(receipt.missing.is_empty());
    let confirmer = &receipt.confirmed_by[0];
    assert_eq!(confirmer.incarnation, a.sees("b").await.unwrap().incarnation);
    assert_eq!(confirmer.address, a.sees("b").await.unwrap().gossip);

    testbed.isolate(&c, &[&a]);
    let began = Instant::now();
    let second = Duration::from_secs(1);
    let revocation = a.mesh.revoke(Subject::new(testbed.issuer.url(), "bob"));
    let revocation = revocation.confirm(Confirm::AllLive).deadline(second);
    let receipt = revocation.await.unwrap();
    assert_eq!(began.elapsed(), second, "it waited for the missing member");
    assert_eq!(receipt.state, CommitState::Committed, "by Redis");
    assert_eq!(names(&receipt.confirmed_by), ["b"]);
    assert_eq!(names(&receipt.missing), ["c"]);

    let began = Instant::now();
    let receipt = revoke(&testbed, &b, Confirm::Committed).await;
    assert_eq!(receipt.state, CommitState::Committed);
    assert!(began.elapsed() < second, "it waited for no other member");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_list_the_members_says_so() {
    let issuer = TestIssuer::new();
    let wire = faulty_wire(&Cluster::new());
    let a = node_through("a", &wire, &issuer).await;
    wire.faults().cut();

    let sign_out = a.sign_out_subject_at(issuer.url(), "alice");
    let error = sign_out.await.unwrap_err();
    let receipt = serde_json::to_value(error.receipt().unwrap()).unwrap();
    assert_eq!(receipt["members_unknown"], true, "{receipt}");
    assert_eq!(receipt["missing"][0]["node"], "a");
}

/// A majority is not enough: the missing member may renew its lease by Redis for ever.
#[tokio::test(start_paused = true)]
async fn without_redis_every_member_has_to_confirm() {
    let (testbed, [a, b, c]) = Testbed::with_sites().await;
    a.wire.faults().cut();
    b.wire.faults().cut();
    testbed.split(&[&a, &b], &[&c]);
    let receipt = revoke(&testbed, &a, Confirm::Committed).await;
    assert_eq!(receipt.state, CommitState::Unconfirmed, "a majority is not enough");
    assert!(!receipt.single_copy);
    assert_eq!(names(&receipt.confirmed_by), ["b"]);
    assert_eq!(names(&receipt.missing), ["c"]);

    testbed.heal(&[&a, &b], &[&c]);
    let batch = a.mesh.revoke_all([Subject::new(testbed.issuer.url(), "bob")]);
    let receipt = batch.await.unwrap().remove(0);
    assert_eq!(receipt.state, CommitState::Committed, "every member has it");
    assert_eq!(names(&receipt.confirmed_by), ["b", "c"]);
}

/// When its registration has lapsed, the others may have dropped the node, and need not learn what it writes to its
/// Redis.
#[tokio::test(start_paused = true)]
async fn an_unregistered_node_cannot_confirm_by_redis_alone() {
    let testbed = Testbed::new();
    let cluster = Arc::new(testbed.cluster.clone());
    let only_members_fail = |builder: Builder, wire: &Arc<Wire>| {
        let log = Arc::clone(&cluster);
        let bus = Arc::clone(&cluster);
        builder.join_with_adapters(log, bus, cluster, Arc::clone(wire) as _)
    };
    let a = testbed.site_with("a", only_members_fail).await;
    let b = testbed.site("b").await;
    Testbed::settled(&[&a, &b]).await;
    testbed.cut(&a, &b);
    // The other node cannot confirm through Redis either.
    b.wire.faults().cut();
    // Only its registration fails.
    a.wire.faults().cut();
    let state = async || revoke(&testbed, &a, Confirm::Committed).await.state;
    assert_eq!(state().await, CommitState::Committed);
    pass(Duration::from_secs(31)).await;
    assert!(!a.is_coherent());
    assert_eq!(state().await, CommitState::Unconfirmed);

    a.wire.faults().clear();
    b.wire.faults().clear();
    testbed.reconnect(&a, &b);
    until("the others vouch for it again", || {
        a.mesh.health().gossip.unwrap().is_known_to_all_members()
    })
    .await;
    assert_eq!(state().await, CommitState::Committed);
}

#[tokio::test(start_paused = true)]
async fn an_outdated_member_is_named_while_it_is_registered_and_blocks_no_sign_out() {
    let (testbed, [a, _b]) = Testbed::with_sites().await;
    let outdated_members = || -> Vec<_> {
        let problems = a.mesh.health().problems.into_iter();
        let problems = problems.filter(|problem| problem.kind == "member_outdated");
        problems.filter_map(|problem| problem.subject).collect()
    };
    assert_eq!(outdated_members(), [""; 0]);

    testbed.announce_outdated_member(&a).await;
    assert_eq!(outdated_members(), ["old"]);
    a.mesh
        .revoke(Claim::new(testbed.issuer.url(), "/org", "acme"))
        .await
        .unwrap();

    pass(Duration::from_secs(40)).await;
    assert_eq!(outdated_members(), [""; 0]);
}

/// Receipts without gossip wait for registered members. That of a former start goes early, and if the start still runs,
/// it registers again.
#[tokio::test(start_paused = true)]
async fn receipts_soon_stop_waiting_for_a_former_run() {
    let testbed = Testbed::new();
    let start = async |name: &str| {
        let wire = faulty_wire(&testbed.cluster);
        let builder = builder(name, &testbed.issuer)
            .unique_names(true)
            .join(Arc::clone(&wire));
        (builder.start().await.unwrap(), wire)
    };
    let (a, _) = start("a").await;
    let (former, cut_off) = start("c").await;
    let registered = async || a.members().await.unwrap().len();
    assert_eq!(registered().await, 2);
    cut_off.faults().cut();
    let (_c, _) = start("c").await;
    assert_eq!(registered().await, 3);

    let began = Instant::now();
    eventually("the former registration is removed", || async {
        registered().await == 2
    })
    .await;
    assert!(began.elapsed() < Duration::from_secs(25), "{:?}", began.elapsed());

    cut_off.faults().clear();
    until("the former start goes on", || former.health().coherent).await;
    assert_eq!(registered().await, 3);
}
