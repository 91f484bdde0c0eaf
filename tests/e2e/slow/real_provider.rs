//! Tests repeated key rotations of `oidc-provider` under load.

use std::time::{Duration, Instant};

use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::redis_server::RedisServer;

use super::nodes::{Load, Nodes};

/// Number of nodes. Three are enough to share fetches, and leave time for the load.
const NODES: usize = 3;
/// Clients per node, and their pause after each response.
const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(5);
/// Number of tokens in use. Some of them are in the cache, and some are not.
const POOL: usize = 24;
/// Interval between two new tokens.
const TOKEN_INTERVAL: Duration = Duration::from_millis(60);
/// Number of rotations, which is limited by the keys of the provider.
const ROTATIONS: u32 = 3;
/// Duration of each phase of a rotation: tokens of both keys, then only of the new one, and then without the old key in
/// the key set.
const PHASE: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread")]
async fn rotations_under_load_cause_no_errors() {
    let redis = RedisServer::start(&[]).await;
    let setup = Nodes::start(NODES, |_| format!("[redis]\nurl = {:?}\n", redis.url())).await;
    let idp = &setup.cluster.idp;
    let load = setup.load(CLIENTS, PAUSE, "/", idp.token(Order::default()).await);
    add_tokens(idp, &load).await;
    for _ in 0..ROTATIONS {
        idp.rotate(true).await;
        // New tokens use the new key. They replace those of the old key during this phase.
        add_tokens(idp, &load).await;
        // There were enough new tokens to replace all old ones.
        assert!(PHASE > TOKEN_INTERVAL * u32::try_from(POOL).unwrap());
        idp.retire().await;
        add_tokens(idp, &load).await;
    }
    load.stop(500).await;
    // There is one request at the start and one per rotation. From the second rotation on, a further request confirms
    // that the previous key was removed.
    let fetches = idp.counters().await.jwks;
    assert_eq!(fetches, u64::from(1 + ROTATIONS + (ROTATIONS - 1)));
}

/// Adds new tokens during a phase.
async fn add_tokens(idp: &Idp, load: &Load) {
    let until = Instant::now() + PHASE;
    while Instant::now() < until {
        load.add(idp.token(Order::default()).await, POOL);
        tokio::time::sleep(TOKEN_INTERVAL).await;
    }
}
