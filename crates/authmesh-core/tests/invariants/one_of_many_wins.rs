//! Operations that only the shared store can decide: of all nodes that try at once, one wins.

use authmesh_testkit::Op;

use crate::support::{cache, node, node_through, node_with_faulty_wire, with_deadline};

/// Each of them has seen that the key is absent before the first one writes.
#[tokio::test]
async fn one_of_many_concurrent_inserts_wins() {
    const TRIES: usize = 6;
    let (cluster, issuer, wire, a) = node_with_faulty_wire().await;
    let b = node_through("b", &wire, &issuer).await;
    let inserts = wire.faults().on(Op::InsertIfAbsent).hang();
    let mut tries = Vec::new();
    for n in 0..TRIES {
        let cache = cache(if n % 2 == 0 { &a } else { &b });
        tries.push(tokio::spawn(async move {
            cache.insert_if_absent("key", n.to_string()).await.unwrap()
        }));
    }
    inserts.wait_for_held(TRIES).await;
    inserts.lift();
    let mut winners = Vec::new();
    for (n, attempt) in tries.into_iter().enumerate() {
        if with_deadline("an attempt", attempt).await.unwrap() {
            winners.push(n.to_string());
        }
    }
    assert_eq!(winners.len(), 1, "{winners:?} have won");
    for mesh in [&a, &b, &node("c", &cluster, &issuer).await] {
        assert_eq!(*cache(mesh).get("key").await.unwrap(), winners[0]);
    }
}
