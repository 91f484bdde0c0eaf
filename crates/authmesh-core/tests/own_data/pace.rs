//! When a node has time for more writes.

use authmesh_core::internal::await_spare_time;
use authmesh_testkit::Op;

use super::pair::{Transport, pair};
use super::*;

#[tokio::test(start_paused = true)]
async fn the_pause_follows_the_round_trip_within_bounds() {
    let (_testbed, [a, _b]) = pair(Transport::Redis).await;
    for (round_trip, pause) in [(0, 1), (80, 10), (1000, 25), (0, 1)] {
        let distance = a.wire.faults().on(Op::Commit).delay(round_trip * MS);
        assert!(a.cache.remove(KEY).await.unwrap());
        assert_eq!(timed(await_spare_time(&a.mesh)).await.1, pause * MS);
        distance.lift();
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_has_no_spare_time_while_events_wait() {
    const WRITES: u64 = 400;

    let (_testbed, [a, b]) = pair(Transport::Redis).await;
    let applied = || b.mesh.stats().counts.statements_applied;
    let applied_before = applied();
    let backlog = b.wire.faults().on(Op::Bell).hang();
    for key in 0..WRITES {
        assert!(a.cache.remove(key.to_string()).await.unwrap());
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
