//! Tests that need private access to the observer or a node. `tests/observer` has the others.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_proto::crypto::{KeyRing, Namer, ScopeKind};
use authmesh_proto::observe::{CheckRequest, CheckResponse};
use authmesh_proto::statement::{Note, Revocation, RevocationKey};
use authmesh_testkit::{ISSUER, TestClock, TestIssuer, eventually};
use tokio::sync::oneshot;

use super::{ConsistencyReport, Inconsistency, LoggedKinds, ObserveError, ObserveOptions, ObserverResponder};
use crate::Namespace;
use crate::cluster::node::{Extension as _, Node};
use crate::memory::{Cluster, Hub, Limits};
use crate::mesh::handle::AuthMesh;
use crate::ports::{Clock, Gossip, GossipPeer, GossipRequest, MAX_PULL_BYTES};
use crate::verify::policy::Rules;

const START: u64 = 1_800_000_000;
const FAR: u64 = START + 40 * 3600;

/// A cluster and a gossip hub in virtual time. The test kit's cannot be used: it links another build of this crate.
struct ObservedCluster {
    cluster: Cluster,
    hub: Hub,
    clock: Arc<dyn Clock>,
    issuer: TestIssuer,
    addresses: Mutex<Vec<SocketAddr>>,
}

impl ObservedCluster {
    fn new() -> Self {
        let clock: Arc<dyn Clock> = Arc::new(TestClock::at(START));
        Self {
            issuer: TestIssuer::at(Arc::clone(&clock)),
            cluster: Cluster::with(Limits::default(), Arc::clone(&clock)),
            hub: Hub::new(),
            clock,
            addresses: Mutex::default(),
        }
    }

    async fn node(&self, name: &str) -> AuthMesh {
        let gossip = Arc::new(self.hub.node());
        let node = AuthMesh::builder()
            .name(name)
            .key_ring(ring())
            .clock(Arc::clone(&self.clock))
            .issuer(ISSUER, self.issuer.source(), Rules::for_audiences(["api"]))
            .join(Arc::new(self.cluster.clone()))
            .gossip(Arc::clone(&gossip) as _)
            .start()
            .await
            .unwrap();
        self.addresses.lock().unwrap().push(gossip.address().unwrap());
        eventually("it is coherent", || async { node.health().coherent }).await;
        node
    }

    async fn pair(&self) -> [AuthMesh; 2] {
        let nodes = [self.node("a").await, self.node("b").await];
        eventually("they are members for each other", || async {
            let mut gossip = nodes.iter().map(|node| node.health().gossip.unwrap());
            gossip.all(|gossip| gossip.members == 1 && gossip.coherent_by_gossip)
        })
        .await;
        nodes
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        self.addresses.lock().unwrap().clone()
    }
}

fn ring() -> KeyRing {
    KeyRing::new([1; 32], [[2; 32]]).unwrap()
}

fn namer() -> Namer {
    Namer::new(&ring(), "authmesh")
}

async fn load(mesh: &AuthMesh, key: &str, value: &str) {
    let cache = mesh.cache::<String>(Namespace::new("users")).unwrap();
    let value = value.to_owned();
    cache
        .get_or_load(key, move || async { Ok::<_, ()>(value) })
        .await
        .unwrap();
}

/// A complete comparison.
fn full_observation() -> ObserveOptions {
    ObserveOptions::default().sample(1000).peers(16).channels(64)
}

async fn observe(mesh: &AuthMesh) -> ConsistencyReport {
    mesh.observe(full_observation()).await.unwrap()
}

fn is_consistent(report: &ConsistencyReport) -> bool {
    report.inconsistent == 0 && report.found.is_empty() && report.oldest_seconds.is_none()
}

/// Exactly one inconsistency, of this kind.
fn only_finding(report: &ConsistencyReport, kind: Inconsistency) -> super::InconsistencyDetail {
    let [found] = &*report.found else {
        panic!("{report:#?}");
    };
    let found_once = (found.kind, found.count, report.inconsistent);
    assert_eq!(found_once, (kind, 1, 1), "{report:#?}");
    found.first.clone()
}

/// The test adds a revocation without changing the counter that makes hits check the revocations again.
#[tokio::test(start_paused = true)]
async fn a_served_verdict_that_is_revoked_is_found() {
    let setup = ObservedCluster::new();
    let site = setup.node("a").await;
    let token = setup.issuer.token("alice");
    site.verifier().verify(&token).await.unwrap();
    assert!(is_consistent(&observe(&site).await));

    let node = site.node();
    let now = node.now();
    let revocation = Revocation {
        key: RevocationKey::from(namer().scope(ScopeKind::Subject, ISSUER, b"alice")),
        kind: ScopeKind::Subject,
        not_before: now.wall,
        expires: FAR,
        note: Note {
            at: now.wall - 30,
            by: "somebody".into(),
            why: "something".into(),
        },
        extension: None,
    };
    node.revocations_mut().apply(now, revocation, None, &node.codec.namer);
    assert!(
        site.verifier().verify(&token).await.is_ok(),
        "it is served, but revoked"
    );

    let report = site.observe(full_observation().channels(0)).await.unwrap();
    let first = only_finding(&report, Inconsistency::RevokedVerdict);
    assert_eq!(report.checked.verdicts, 1);
    assert!(first.age_seconds >= 30);
    assert!(first.what.contains("subject"));
    assert_eq!(first.name.len(), 32);
    let json = serde_json::to_string(&report).unwrap();
    for secret in ["alice", "somebody", "something", token.as_str()] {
        assert!(!json.contains(secret), "{json}");
    }
    assert_eq!(site.stats().counts.inconsistent_verdicts, 1);
    assert_eq!(site.0.observer.oldest_seconds(), report.oldest_seconds.unwrap());

    // The next revocation makes hits check them again.
    node.validity.revocation_counter.bump();
    assert!(is_consistent(
        &site.observe(full_observation().channels(0)).await.unwrap()
    ));
}

/// A request as a member sends it, and the receiver of the response.
fn incoming_request(from: &Node, request: &CheckRequest) -> (GossipRequest, oneshot::Receiver<Vec<u8>>) {
    let (sender, receiver) = oneshot::channel();
    let from = GossipPeer {
        origin: from.origin,
        address: ([10, 0, 0, 9], 7946).into(),
        name: "a".into(),
    };
    let incoming = GossipRequest {
        from,
        request: request.encode(),
        limit: MAX_PULL_BYTES,
        answer: sender,
    };
    (incoming, receiver)
}

#[tokio::test(start_paused = true)]
async fn rounds_and_responses_run_one_at_a_time() {
    let setup = ObservedCluster::new();
    let [a, _b] = setup.pair().await;
    let permit = a.0.observer.rounds.clone().try_acquire_owned().unwrap();
    assert_eq!(a.observe(full_observation()).await, Err(ObserveError::Busy));
    drop(permit);
    assert!(is_consistent(&observe(&a).await));

    let node = a.node();
    let responder = ObserverResponder::new(&a.0.shared.caches);
    let permit = responder.permits.clone().try_acquire_owned().unwrap();
    let (incoming, receiver) = incoming_request(node, &CheckRequest::default());
    responder.respond(node, incoming);
    assert!(receiver.await.is_err(), "the question is dropped");
    drop(permit);
}

#[tokio::test(start_paused = true)]
async fn the_settings_of_a_round_are_limited() {
    let setup = ObservedCluster::new();
    let a = setup.node("a").await;
    let node = a.node();
    let greedy = ObserveOptions::default()
        .sample(usize::MAX)
        .peers(usize::MAX)
        .channels(usize::MAX)
        .settle(Duration::ZERO)
        .bounded(node);
    assert_eq!((greedy.sample, greedy.peers, greedy.channels), (1000, 16, 64));
    assert!(greedy.settle >= node.machine().config().log_reader.lease);
    for key in 0..50 {
        load(&a, &format!("k{key}"), "value").await;
    }
    let report = a.observe(ObserveOptions::default().sample(10)).await.unwrap();
    assert_eq!((report.checked.entries, report.checked.channels), (10, 8));
}

#[test]
fn only_the_first_of_each_kind_is_logged() {
    let logged = LoggedKinds::default();
    for kind in Inconsistency::ALL {
        assert!(logged.is_first(kind));
        assert!(!logged.is_first(kind));
    }
}

#[tokio::test(start_paused = true)]
async fn a_blind_node_responds_that_it_is_blind() {
    let setup = ObservedCluster::new();
    let [a, b] = setup.pair().await;
    let request = CheckRequest {
        entries: vec![namer().entry("users", b"alice")],
        ..Default::default()
    };
    for is_blind in [false, true] {
        if is_blind {
            setup.cluster.set_available(false);
            setup.hub.cut(setup.addresses()[0], setup.addresses()[1], true);
            eventually("b is blind", || async { !b.health().coherent }).await;
        }
        let (incoming, receiver) = incoming_request(a.node(), &request);
        ObserverResponder::new(&b.0.shared.caches).respond(b.node(), incoming);
        let reply = CheckResponse::decode(&receiver.await.unwrap(), &request).unwrap();
        assert_eq!(reply.coherent, !is_blind);
    }
}
