//! When a node has time for more writes.

use authmesh_core::internal::{await_turn, try_take_turn};
use authmesh_testkit::Op;

use super::pair::{Transport, pair};
use super::*;

/// Waits until the node reclaims its turns. Returns how long that took.
async fn await_spare_time(mesh: &AuthMesh) -> Duration {
    let _turns = Vec::from_iter(std::iter::from_fn(|| try_take_turn(mesh)));
    timed(await_turn(mesh)).await.1
}

#[tokio::test(start_paused = true)]
async fn the_pause_follows_the_queue_of_redis_and_hardly_its_distance() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    let pause = async || {
        let pause = await_spare_time(&a.mesh).await;
        // The next round finds that no write waits.
        pass(pause).await;
        pause
    };
    let pause_after = async |round_trip: u32| {
        let delay = a.wire.faults().on(Op::Commit).delay(round_trip * MS);
        assert!(a.cache.remove(KEY).await.unwrap().is_committed());
        delay.lift();
        pause().await
    };
    for (round_trip, expected) in [(128, 2), (900, 4), (0, 1)] {
        assert_eq!(pause_after(round_trip).await, expected * MS, "idle, {round_trip} ms");
    }

    for key in 0..400 {
        assert!(a.cache.remove(key.to_string()).await.unwrap().is_committed());
    }
    for (round_trip, expected) in [(80, 10), (0, 1), (400, 25)] {
        assert_eq!(pause_after(round_trip).await, expected * MS, "loaded, {round_trip} ms");
    }

    pass(300 * MS).await;
    assert_eq!(pause().await, MS, "an old response shows no queue");
    pass(2 * SECOND).await;
    assert_eq!(pause_after(128).await, 2 * MS, "the load is forgotten");
}

#[tokio::test(start_paused = true)]
async fn a_node_has_no_spare_time_while_events_wait() {
    const WRITES: u64 = 400;

    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    let applied = || b.mesh.stats().counts.statements_applied;
    let applied_before = applied();
    let backlog = b.wire.faults().on(Op::Bell).hang();
    for key in 0..WRITES {
        assert!(a.cache.remove(key.to_string()).await.unwrap().is_committed());
    }

    // The notifications arrive just as the pause ends.
    let deliver = async {
        pass(MS).await;
        backlog.lift();
    };
    tokio::join!(biased; deliver, await_spare_time(&b.mesh));
    assert_eq!(applied() - applied_before, WRITES);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_stopped_keeps_no_one_waiting() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    a.mesh.shutdown().await;
    assert!(tokio::time::timeout(SECOND, await_spare_time(&a.mesh)).await.is_ok());
}
