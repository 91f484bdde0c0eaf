//! The builder's `swim` methods.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::memory::FixedKeys;
use authmesh_core::proto::gossip::GossipConfig;
use authmesh_core::{AuthMesh, Builder, KeyRing, Rules};
use authmesh_gossip::WithSwim as _;

use crate::{address, config};

fn builder() -> Builder {
    let keys = Arc::new(FixedKeys::new(br#"{"keys":[]}"#.to_vec()));
    AuthMesh::builder()
        .issuer("https://issuer.test", keys, Rules::for_audiences(["api"]))
        .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
}

#[tokio::test]
async fn an_invalid_address_or_seed_fails_the_start() {
    for (bind, seed, part) in [
        ("localhost", "a:1", "\"localhost\" is not a listen address"),
        ("127.0.0.1:0", "a", "\"a\" is not host:port"),
    ] {
        let refused = builder().swim(bind, [seed]).start().await.unwrap_err();
        assert_eq!(refused.setting, "swim", "{refused}");
        assert!(refused.problem.contains(part), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs the loopback addresses of Linux")]
async fn two_nodes_that_seed_each_other_are_coherent_without_redis() {
    let first = address();
    let second = address();
    let two = GossipConfig {
        expect: 2,
        ..GossipConfig::default()
    };
    let a = builder()
        .name("a")
        .gossip_config(two.clone())
        .swim(first.to_string(), [second.to_string()]);
    let b = builder()
        .name("b")
        .gossip_config(two)
        .swim_with(config(second, &[first]));
    let (a, b) = tokio::join!(a.start(), b.start());
    let a = a.unwrap();
    let b = b.unwrap();
    let both = async {
        while !(a.health().coherent && b.health().coherent) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), both)
        .await
        .expect("both are coherent");
    assert_eq!(a.members().await.unwrap().len(), 2);
    a.shutdown().await;
    b.shutdown().await;
}
