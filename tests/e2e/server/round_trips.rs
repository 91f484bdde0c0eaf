//! Counts the round trips to Redis that a receipt takes.

use std::time::{Duration, Instant};

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::relay::{Chunk, Direction, Relay};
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
}

/// A busy machine can only add rounds, so one receipt in two rounds shows that the protocol needs no more.
#[tokio::test(flavor = "multi_thread")]
async fn a_complete_receipt_takes_two_round_trips() {
    let cluster = Cluster::start().await;
    let rounds = Rounds(Instant::now());
    // Replies wait for the next round, so each round trip takes at least one.
    let hold_replies = move |chunk: &mut Chunk| {
        if chunk.direction == Direction::Response {
            chunk.delay = rounds.time_until_next();
        }
    };
    let relay = Relay::filtered(cluster.redis.address(), hold_replies).await;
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
