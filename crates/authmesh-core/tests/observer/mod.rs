//! The observer finds each kind of inconsistency when it is there, and none in a healthy mesh under load.

mod healthy;
mod tampering;

use std::time::Duration;

use authmesh_core::ports::Store as _;
use authmesh_core::proto::ident::{Digest, EntryName};
use authmesh_core::proto::observe::Element;
use authmesh_core::{
    AuthMesh, CommitState, ConsistencyReport, Inconsistency, InconsistencyDetail, ObserveError, ObserveOptions, Subject,
};
use authmesh_testkit::{Faulty, Op};

use crate::support::{
    START, Site, Testbed, builder, cache, entry, eventually, join, load, pass, subject, until, until_invalidated,
};
use tampering::Tampering;

const KEY: &str = "alice";
const FAR: u64 = START + 40 * 3600;

/// The only node of its cluster.
async fn single_node(testbed: &Testbed) -> Site {
    let site = testbed.site("a").await;
    until("it is coherent", || site.is_coherent()).await;
    site
}

fn full_observation() -> ObserveOptions {
    ObserveOptions::default().sample(1000).peers(16).channels(64)
}

async fn observe(mesh: &AuthMesh) -> ConsistencyReport {
    mesh.observe(full_observation()).await.unwrap()
}

/// Exactly one inconsistency, of this kind.
fn only_finding(report: &ConsistencyReport, kind: Inconsistency) -> InconsistencyDetail {
    let [found] = &*report.found else {
        panic!("{report:#?}");
    };
    assert_eq!(found.kind, kind, "{report:#?}");
    assert_eq!(found.count, 1, "{report:#?}");
    assert_eq!(report.inconsistent, 1, "{report:#?}");
    assert!(found.first.age_seconds <= found.oldest_seconds);
    assert_eq!(report.oldest_seconds, Some(found.oldest_seconds));
    found.first.clone()
}

fn is_consistent(report: &ConsistencyReport) -> bool {
    report.inconsistent == 0 && report.found.is_empty() && report.oldest_seconds.is_none()
}

async fn value_of(testbed: &Testbed, name: EntryName) -> Option<Vec<u8>> {
    testbed.cluster.read(name).await.unwrap().value
}

/// Waits until L2 holds a value under `name` other than `but`.
async fn stored(testbed: &Testbed, name: EntryName, but: Option<&[u8]>) -> Vec<u8> {
    // A fill lease is shorter than any record.
    let is_it = |value: &Vec<u8>| value.len() > 64 && but != Some(&**value);
    eventually("L2 has the value", async || {
        value_of(testbed, name).await.as_ref().is_some_and(is_it)
    })
    .await;
    value_of(testbed, name).await.filter(is_it).unwrap()
}

/// Puts an old value of L2 back, as a Redis that was restored from a backup would.
async fn put_back(testbed: &Testbed, name: EntryName, old: &[u8], over: &[u8]) {
    let life = Duration::from_secs(300);
    let over = Some(over.to_vec());
    let put = testbed.cluster.insert_if_absent(name, old.to_vec(), over, life);
    assert!(put.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_old_value_that_came_back_in_l2_is_found() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    let name = entry("users", KEY);
    load(&a.mesh, KEY, "old").await;
    let old = stored(&testbed, name, None).await;
    cache(&a.mesh).remove(KEY).await.unwrap();
    eventually("it is gone", async || value_of(&testbed, name).await.is_none()).await;
    load(&a.mesh, KEY, "new").await;
    let new = stored(&testbed, name, Some(&old)).await;
    assert!(is_consistent(&observe(&a.mesh).await));

    put_back(&testbed, name, &old, &new).await;
    let report = observe(&a.mesh).await;
    let first = only_finding(&report, Inconsistency::Level2);
    assert_eq!((report.checked.entries, report.checked.in_l2), (1, 1));
    assert_eq!(first.name.len(), 64);
    assert!(first.age_seconds >= 3, "it has lasted for the bound");
    assert!(report.took_ms >= 3000);
    assert!(report.settle_ms >= 3000);
    let json = serde_json::to_string(&report).unwrap();
    assert!(!json.contains(KEY), "{json}");
    assert!(!json.contains("new"), "{json}");
    assert_eq!(a.mesh.stats().counts.inconsistent_level2, 1);

    // A node that reads the old value from L2 serves it, and sees that its members disagree.
    assert_eq!(*cache(&b.mesh).get(KEY).await.unwrap(), "old");
    let report = observe(&b.mesh).await;
    let first = only_finding(&report, Inconsistency::PeerValue);
    assert_eq!(first.peer.as_deref(), Some("a"));
    assert_eq!((report.checked.peers, report.checked.at_peers), (1, 1));
}

/// The loser must not keep its own value in memory, since L2 has the winner's.
#[tokio::test(start_paused = true)]
async fn two_inserts_at_once_leave_one_value() {
    let (_place, [a, b]) = Testbed::with_sites().await;
    let of_a = cache(&a.mesh);
    let of_b = cache(&b.mesh);
    for round in 0..20 {
        let key = format!("k{round}");
        let one = "one".to_owned();
        let other = "other".to_owned();
        let (one, other) = tokio::join!(of_a.insert(&key, one), of_b.insert(&key, other));
        assert!(one.is_ok());
        assert!(other.is_ok());
    }
    for site in [&a, &b] {
        let report = observe(&site.mesh).await;
        assert!(is_consistent(&report), "{report:#?}");
    }
}

/// A change that is on its way is gone within the bound.
#[tokio::test(start_paused = true)]
async fn a_difference_that_ends_within_the_bound_is_not_counted() {
    let testbed = Testbed::new();
    let a = single_node(&testbed).await;
    let name = entry("users", KEY);
    load(&a.mesh, KEY, "old").await;
    let old = stored(&testbed, name, None).await;
    cache(&a.mesh).remove(KEY).await.unwrap();
    load(&a.mesh, KEY, "new").await;
    let new = stored(&testbed, name, Some(&old)).await;
    put_back(&testbed, name, &old, &new).await;

    let observing = tokio::spawn({
        let mesh = a.mesh.clone();
        async move { observe(&mesh).await }
    });
    pass(Duration::from_millis(2500)).await;
    assert!(!observing.is_finished(), "it waits for the bound");
    // The invalidation comes late, but it comes.
    cache(&a.mesh).remove(KEY).await.unwrap();
    let report = observing.await.unwrap();
    assert!(is_consistent(&report), "{report:#?}");
    assert_eq!((report.in_flight, report.checked.in_l2), (1, 1));
    assert_eq!(a.mesh.stats().counts.observed_in_flight, 1);
    assert_eq!(a.mesh.stats().counts.inconsistent_level2, 0);
}

/// It counts only after the other nodes have had the time to commit it.
#[tokio::test(start_paused = true)]
async fn a_revocation_that_the_table_lacks_is_found() {
    let testbed = Testbed::new();
    let a = single_node(&testbed).await;
    a.mesh.revoke(Subject::new(testbed.issuer.url(), "bob")).await.unwrap();
    let report = observe(&a.mesh).await;
    assert!(is_consistent(&report), "{report:#?}");
    assert_eq!(report.checked.channels, 64, "{report:#?}");

    let refused = a.wire.faults().on(Op::Commit).fail();
    let receipt = a
        .mesh
        .revoke(Subject::new(testbed.issuer.url(), "alice"))
        .await
        .unwrap();
    assert_eq!(receipt.state, CommitState::Unconfirmed);
    let report = observe(&a.mesh).await;
    let first = only_finding(&report, Inconsistency::Table);
    assert!(
        first.what.contains("lacks a revocation that this node has"),
        "{first:?}"
    );
    let scope = subject(&testbed.issuer, "alice");
    assert_eq!(first.channel, scope.slot().channel.number());
    assert!(first.age_seconds >= 8, "the others have had the time to commit it");

    refused.lift();
    until("it is committed", || a.mesh.stats().outbox == 0).await;
    assert!(is_consistent(&observe(&a.mesh).await));
}

/// A node whose observer gets altered answers from its member.
async fn with_tampering(testbed: &Testbed, tampering: Tampering) -> (Site, AuthMesh) {
    let honest = testbed.site("honest").await;
    let gossip = Faulty::new(std::sync::Arc::new(testbed.hub.node()));
    gossip.faults().on(Op::Pull).alter(tampering.alteration());
    let deceived = join(builder("lied-to", &testbed.issuer).gossip(gossip), &testbed.cluster).await;
    eventually("they see each other as members", async || {
        let both = [honest.mesh.health(), deceived.health()];
        both.iter()
            .all(|health| health.coherent && health.gossip.as_ref().is_some_and(|gossip| gossip.members == 1))
    })
    .await;
    let revocation = honest.mesh.revoke(Subject::new(testbed.issuer.url(), "alice"));
    revocation.await.unwrap();
    (honest, deceived)
}

#[tokio::test(start_paused = true)]
async fn a_revocation_that_a_member_lacks_is_found() {
    let testbed = Testbed::new();
    let (honest, deceived) = with_tampering(&testbed, Tampering::HideAll).await;
    let report = observe(&deceived).await;
    let first = only_finding(&report, Inconsistency::PeerRevocations);
    assert_eq!(first.peer.as_deref(), Some("honest"));
    assert!(first.what.contains("a member lacks"), "{first:?}");
    // The report names the scope.
    let scope = subject(&testbed.issuer, "alice");
    assert_eq!(first.name, hex::encode(scope.as_bytes()));
    assert!(
        is_consistent(&observe(&honest.mesh).await),
        "this node gets honest answers"
    );
}

/// One that is about to expire does not count: each node removes revocations by its own clocks.
#[tokio::test(start_paused = true)]
async fn a_revocation_that_only_a_member_holds_is_found() {
    let testbed = Testbed::new();
    let element = Element {
        digest: Digest([9; 16]),
        expires: FAR,
    };
    let (_honest, deceived) = with_tampering(&testbed, Tampering::Add(element)).await;
    let report = observe(&deceived).await;
    let first = only_finding(&report, Inconsistency::PeerRevocations);
    assert!(first.what.contains("this node lacks"), "{first:?}");

    let past = Element {
        digest: Digest([9; 16]),
        expires: testbed.issuer.now() + 10,
    };
    let other = Testbed::new();
    let (_honest, deceived) = with_tampering(&other, Tampering::Add(past)).await;
    assert!(is_consistent(&observe(&deceived).await), "it is about to expire");
}

/// While revocations come and go, each look finds one on its way in the same bucket, but never the same one.
#[tokio::test(start_paused = true)]
async fn revocations_in_flight_are_never_counted() {
    let testbed = Testbed::new();
    let (_honest, deceived) = with_tampering(&testbed, Tampering::AddNewEachTime(FAR)).await;
    let report = observe(&deceived).await;
    assert!(is_consistent(&report), "{report:#?}");
    assert_eq!((report.in_flight, report.checked.peers), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_member_that_serves_another_value_is_found() {
    let testbed = Testbed::new();
    let a = testbed.without_redis("a", 2).await;
    let b = testbed.without_redis("b", 2).await;
    Testbed::settled(&[&a, &b]).await;
    // The nodes share only statements, so each loads the value for itself.
    load(&a.mesh, "bob", "same").await;
    load(&b.mesh, "bob", "same").await;
    let report = observe(&a.mesh).await;
    assert!(is_consistent(&report), "{report:#?}");
    assert_eq!(report.checked.at_peers, 1, "{report:#?}");
    assert_eq!(report.checked.channels, 0, "there is no table");

    load(&a.mesh, KEY, "one").await;
    pass(Duration::from_secs(5)).await;
    load(&b.mesh, KEY, "two").await;
    let report = observe(&a.mesh).await;
    let first = only_finding(&report, Inconsistency::PeerValue);
    assert_eq!(first.peer.as_deref(), Some("b"));
    assert_eq!(first.name, hex::encode(entry("users", KEY).as_bytes()));

    cache(&a.mesh).remove(KEY).await.unwrap();
    until_invalidated(&b.mesh, KEY).await;
    assert!(is_consistent(&observe(&a.mesh).await));
}

#[tokio::test(start_paused = true)]
async fn a_node_observes_by_itself_only_when_configured() {
    let testbed = Testbed::new();
    let quiet = single_node(&testbed).await;
    let watching = testbed.builder("watching").observe_every(Duration::from_secs(10));
    let watching = join(watching, &testbed.cluster).await;
    pass(Duration::from_secs(100)).await;
    let rounds = watching.stats().counts.observations;
    assert!((8..=13).contains(&rounds), "{rounds}");
    assert_eq!(quiet.mesh.stats().counts.observations, 0);
    watching.shutdown().await;
    assert_eq!(watching.observe(full_observation()).await, Err(ObserveError::ShutDown));
}

#[tokio::test(start_paused = true)]
async fn a_blind_node_is_not_compared() {
    let (testbed, [a, b]) = Testbed::with_sites().await;
    load(&a.mesh, KEY, "one").await;
    // `b` has lost Redis and `a`, and loads another value meanwhile.
    b.wire.faults().cut();
    testbed.cut(&a, &b);
    until("b is blind", || !b.is_coherent()).await;
    load(&b.mesh, KEY, "two").await;
    let report = observe(&b.mesh).await;
    assert!(!report.coherent, "{report:#?}");
    assert!(is_consistent(&report), "{report:#?}");
    assert_eq!((report.checked.peers, report.checked.channels), (0, 0));
}
