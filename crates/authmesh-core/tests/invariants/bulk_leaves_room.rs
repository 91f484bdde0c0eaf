//! Revocations in bulk: however many there are, memory stays small and a single revocation is accepted meanwhile.

use std::cell::Cell;

use authmesh_core::memory::Cluster;
use authmesh_core::ports::PortError;
use authmesh_core::{AuthMesh, RevocationRequest, RevokeError, Subject};
use authmesh_testkit::{Call, Op};
use tokio::time::Instant;

use crate::support::{
    TestIssuer, Testbed, builder, is_revoked, join, node_with_faulty_wire, one_node, poll_once, subject, until,
};

fn users(issuer: &TestIssuer, count: usize) -> impl Iterator<Item = Subject> + Send + 'static {
    let url = issuer.url().to_owned();
    (0..count).map(move |n| Subject::new(url.as_str(), format!("user-{n}")))
}

/// Each target costs one commit, and none is held before or after its turn.
#[tokio::test(start_paused = true)]
async fn memory_and_work_do_not_grow_with_the_number() {
    const ALL: usize = 3_000;
    let (_, issuer, wire, mesh) = node_with_faulty_wire().await;
    let before = wire.faults().calls(Op::Commit);
    let taken = Cell::new(0);
    let orders = users(&issuer, ALL).inspect(|_| taken.set(taken.get() + 1));
    let mut bulk = mesh.revoke_bulk(orders).why("database leaked");
    while let Some(progress) = bulk.next().await.unwrap() {
        assert_eq!(progress.committed, taken.get(), "nothing is taken before it is needed");
        assert_eq!(mesh.stats().outbox, 0, "the next portion waits for this one");
    }
    let done = bulk.finish().await;
    assert_eq!((done.committed, done.everywhere), (ALL as u64, ALL as u64));
    assert_eq!(done.missing, []);
    assert_eq!(mesh.stats().revocations(), ALL);
    assert_eq!(wire.faults().calls(Op::Commit) - before, ALL as u64);
    assert!(is_revoked(&mesh, &issuer.token("user-2999")).await);
}

/// While the log takes no commits, bulk fills only its share of the room.
#[tokio::test(start_paused = true)]
async fn a_single_revocation_is_accepted_while_bulk_waits() {
    let (_, issuer, wire, mesh) = node_with_faulty_wire().await;
    let commits = wire.faults().on(Op::Commit).hang();
    assert!(poll_once(mesh.revoke_all(users(&issuer, 950))).await.is_none());
    for waiting in [1014, 1014] {
        let refused = mesh.revoke_bulk(users(&issuer, 100_000)).await.unwrap_err();
        assert_eq!((refused.at, refused.error), (None, RevokeError::Busy));
        assert_eq!(mesh.stats().outbox, waiting, "one portion fits, and no second one");
    }
    let single = mesh.revoke(Subject::new(issuer.url(), "alice"));
    assert!(
        poll_once(single).await.is_none(),
        "it is accepted, and waits for its commit"
    );
    assert!(is_revoked(&mesh, &issuer.token("alice")).await);

    commits.lift();
    until("all are committed", || mesh.stats().outbox == 0).await;
    assert_eq!(mesh.revoke_bulk(users(&issuer, 1000)).await.unwrap().committed, 1000);
}

#[tokio::test(start_paused = true)]
async fn bulk_keeps_to_the_requested_rate() {
    let (_, issuer, mesh) = one_node().await;
    let began = Instant::now();
    mesh.revoke_bulk(users(&issuer, 100)).rate(10).await.unwrap();
    let took = began.elapsed().as_secs();
    assert!((9..=11).contains(&took), "100 at 10 a second took {took} s");
}

#[tokio::test]
async fn refused_targets_are_named_and_the_others_go_on() {
    let (_, issuer, mesh) = one_node().await;
    let elsewhere = Subject::new("https://elsewhere.test", "bob");
    let orders: Vec<RevocationRequest> = users(&issuer, 70)
        .chain([elsewhere])
        .chain(users(&issuer, 80).skip(70))
        .map(RevocationRequest::from)
        .collect();
    let mut bulk = mesh.revoke_bulk(orders);
    let mut refused = Vec::new();
    loop {
        match bulk.next().await {
            Ok(Some(_)) => {}
            Ok(None) => break,
            Err(error) => refused.push((error.at, error.error)),
        }
    }
    assert_eq!(refused, [(Some(70), RevokeError::UnknownIssuer)]);
    assert_eq!(bulk.finish().await.committed, 80);
    assert_eq!(mesh.stats().revocations(), 80);
}

#[tokio::test]
async fn a_full_table_stops_bulk_and_keeps_what_was_done() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let mesh: AuthMesh = join(builder("a", &issuer).max_revocations(100), &cluster).await;
    assert_eq!(mesh.stats().max_revocations(), 100);
    let full = mesh.revoke_bulk(users(&issuer, 1000)).await.unwrap_err();
    assert_eq!(full.error, RevokeError::Full { cap: 100 });
    assert_eq!(mesh.stats().revocations(), 64, "the first portion");
}

#[tokio::test(start_paused = true)]
async fn members_that_did_not_confirm_are_named_once() {
    let (testbed, [a, _b, c]) = Testbed::with_sites().await;
    testbed.isolate(&c, &[&a]);
    let done = a.mesh.revoke_bulk(users(&testbed.issuer, 200)).await.unwrap();
    assert_eq!((done.committed, done.everywhere), (200, 0));
    let missing: Vec<&str> = done.missing.iter().map(|member| &*member.node).collect();
    assert_eq!(missing, ["c"]);
}

#[tokio::test(start_paused = true)]
async fn an_open_slot_does_not_stop_the_rest_of_a_list() {
    let (_, issuer, wire, mesh) = node_with_faulty_wire().await;
    let open = subject(&issuer, "user-0").slot().channel;
    let is_in_slot = move |call: &Call| matches!(call, Call::Commit(commit) if commit.channel == open);
    let log_only = PortError::Partly("hash slot 7 is open".into());
    let open_slot = wire.faults().when(is_in_slot).fail_with(log_only);
    let mut bulk = mesh.revoke_bulk(users(&issuer, 200));
    let error = loop {
        match bulk.next().await {
            Ok(progress) => assert!(progress.is_some(), "the list is not committed"),
            Err(error) => break error.error,
        }
    };
    let progress = bulk.progress();
    assert_eq!(
        (error, progress.committed, progress.pending),
        (RevokeError::Busy, 0, 200)
    );
    assert!(format!("{:?}", mesh.health().problems).contains("hash slot 7"));

    open_slot.lift();
    let done = bulk.await.unwrap();
    assert_eq!((done.committed, done.pending), (200, 0));
}
