//! A Rust service that starts thousands of cache writes at once disturbs nothing else.

use std::time::{Duration, Instant};

use authmesh::prelude::*;
use authmesh::{AuthMesh, Cache, Namespace, Subject};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::fleet::lock_test_cluster;
use authmesh_test_support::ports::Port;
use authmesh_testkit::TestIssuer;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::nodes::DEADLINE;

const WRITES: u32 = 10_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Signs users out at each node in turn while `load` runs. Fails if a sign-out does, or a node turns blind.
async fn beside_sign_outs(nodes: &[AuthMesh], issuer: &TestIssuer, what: &str, load: impl Future<Output = ()>) {
    let sign_outs = async {
        for (user, node) in nodes.iter().cycle().enumerate() {
            let receipt = node.revoke(Subject::new(issuer.url(), format!("{what}-{user}"))).await;
            assert!(receipt.unwrap().state.is_committed(), "{what}: sign-out {user}");
            sleep(POLL_INTERVAL).await;
        }
    };
    let coherence = async {
        loop {
            assert!(nodes.iter().all(|node| node.health().coherent), "{what}");
            sleep(POLL_INTERVAL).await;
        }
    };

    let began = Instant::now();
    tokio::select! {
        () = load => println!("{what} took {:?}", began.elapsed()),
        () = sign_outs => {}
        () = coherence => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_writes_at_once_fail_no_sign_out_and_blind_no_node() {
    let _lock = lock_test_cluster().await;
    let cluster = Cluster::start().await;
    let issuer = TestIssuer::new();
    let ports = [(); 3].map(|()| Port::reserve());
    let mut nodes = Vec::new();
    for port in &ports {
        let builder = issuer.add_to(AuthMesh::builder()).name(format!("n{}", port.number()));
        let builder = builder.key_ring_file(cluster.key_ring()).redis(cluster.redis.url());
        let builder = builder.swim(port.address().to_string(), [ports[0].address().to_string()]);
        nodes.push(builder.start().await.unwrap());
    }
    let is_settled = |node: &AuthMesh| {
        let gossip = node.health().gossip;
        gossip.is_some_and(|gossip| gossip.members == 2 && gossip.coherent_by_gossip && gossip.coherent_by_redis)
    };
    let began = Instant::now();
    while !nodes.iter().all(is_settled) {
        assert!(began.elapsed() < DEADLINE, "the nodes have not found each other");
        sleep(POLL_INTERVAL).await;
    }

    let caches: Vec<Cache<u32>> = nodes
        .iter()
        .map(|node| node.cache(Namespace::new("rows")).unwrap())
        .collect();
    caches[0].insert("untouched", 1).await.unwrap();
    let flood = async {
        let mut writes = JoinSet::new();
        for (key, cache) in (0..WRITES).zip(caches.iter().cloned().cycle()) {
            writes.spawn(async move {
                cache.insert(key.to_string(), key).await.unwrap();
                cache.remove(format!("other-{key}")).await.unwrap().is_committed()
            });
        }
        assert!(!writes.join_all().await.contains(&false));
    };
    beside_sign_outs(&nodes, &issuer, "the flood", flood).await;
    assert_eq!(caches[1].get("0").await.as_deref(), Some(&0));

    let large_write = async {
        let keys = (0..WRITES).map(|key| key.to_string());
        let written = caches[0].write(keys, || async { Ok::<_, ()>(()) }).await.unwrap();
        assert!(written.held && written.committed, "{written:?}");
    };
    beside_sign_outs(&nodes, &issuer, "the large write", large_write).await;
    assert_eq!(caches[1].get("0").await, None);
    assert_eq!(
        caches[2].get("untouched").await.as_deref(),
        Some(&1),
        "L2 was not flushed"
    );
}
