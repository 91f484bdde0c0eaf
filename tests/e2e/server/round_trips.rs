//! Counts the round trips to Redis that a receipt and a cache write take.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::ports::Port;
use authmesh_test_support::relay::{Chunk, Direction, Relay};
use reqwest::RequestBuilder;
use serde_json::json;

const ROUND: Duration = Duration::from_millis(50);

/// Divides the time since an instant into rounds.
#[derive(Clone, Copy)]
struct Rounds(Instant);

impl Rounds {
    fn current(self) -> u32 {
        u32::try_from(self.0.elapsed().as_nanos() / ROUND.as_nanos()).unwrap()
    }

    fn time_until_next(self) -> Duration {
        (ROUND * (self.current() + 1)).saturating_sub(self.0.elapsed())
    }

    /// Replies wait for the next round, so each round trip takes at least one.
    async fn relay_to(self, server: SocketAddr) -> Relay {
        let hold_replies = move |chunk: &mut Chunk| {
            if chunk.direction == Direction::Response {
                chunk.delay = self.time_until_next();
            }
        };
        Relay::filtered(server, hold_replies).await
    }
}

/// A busy machine can only add rounds, so one receipt in two rounds shows that the protocol needs no more.
#[tokio::test(flavor = "multi_thread")]
async fn a_complete_receipt_takes_two_round_trips() {
    let cluster = Cluster::start().await;
    let rounds = Rounds(Instant::now());
    let relay = rounds.relay_to(cluster.redis.address()).await;
    let start = |name| cluster.node(name).redis(&[relay.url("redis")]).start();
    let (origin, _other) = tokio::join!(start("a"), start("b"));
    eventually("a complete receipt takes two rounds", async || {
        tokio::time::sleep(rounds.time_until_next()).await;
        let first = rounds.current();
        let receipt = origin.revoke(&json!({ "subject": "alice" })).await;
        let taken = rounds.current() - first;
        receipt["missing"] == json!([]) && receipt["confirmed_by"][0]["node"] == "b" && taken <= 2
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_takes_two_round_trips_and_resets_a_counter_only_if_it_succeeds() {
    let cluster = Cluster::start().await;
    let rounds = Rounds(Instant::now());
    let relay = rounds.relay_to(cluster.redis.address()).await;
    let (api, credential) = (Port::reserve(), "the-credential-of-the-cache-api");
    let (listen, token_file) = (api.address(), cluster.write("cache-token", credential));
    let section = format!("\n[cache_api]\nlisten = \"{listen}\"\ntoken_file = {token_file:?}\n");
    let _node = cluster
        .node("a")
        .redis(&[relay.url("redis")])
        .sections(&section)
        .start()
        .await;

    let url = api.url("/v1/cache/visits/alice");
    let call = async |request: RequestBuilder| send(request.bearer_auth(credential)).await.status;
    let put = async || call(http().put(&url).json(&"many")).await;
    eventually("a PUT takes two rounds", async || {
        tokio::time::sleep(rounds.time_until_next()).await;
        let first = rounds.current();
        put().await == 204 && rounds.current() - first <= 2
    })
    .await;

    let has_counter = || {
        let keys = cluster.redis.cli(&["KEYS", "*}:c:*"]);
        keys.lines()
            .any(|key| key.contains(":c:") && !key.contains(":c:clear:"))
    };
    call(http().delete(&url)).await;
    assert_eq!(call(http().post(format!("{url}/increment"))).await, 200);
    cluster.redis.cli(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(put().await, 503);
    assert!(has_counter());

    cluster.redis.cli(&["CONFIG", "SET", "maxmemory", "0"]);
    eventually("a PUT succeeds again", async || put().await == 204).await;
    assert!(!has_counter());
}
