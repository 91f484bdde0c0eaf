//! What operators see of each namespace.

use authmesh_core::NamespaceStats;
use serde_json::json;

use super::*;

fn failing_namespaces(mesh: &AuthMesh) -> Vec<String> {
    let problems = mesh.health().problems.into_iter();
    problems
        .filter(|problem| problem.kind == "cache_source_failing")
        .filter_map(|problem| problem.subject)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn each_event_is_counted() {
    let setup = Setup::new();
    let node = setup.warm_node().await;
    node.text().await;
    pass(LIFETIME).await;
    for delay in [Duration::ZERO, FOREVER] {
        setup.respond(delay, Err(DOWN));
        node.text().await;
        pass(11 * SECOND).await;
    }
    node.cache.insert("large", "x".repeat(300_000)).await.unwrap();
    node.cache.get("unknown").await;

    let expected = json!([{
        "name": SPACE, "hits": 1, "l2": 0, "loads": 1, "failures": 1, "timeouts": 1, "stale": 2, "uncacheable": 1,
        "misses": 1, "unshared": 0, "writes": 1, "refusals": 0, "failing": false,
    }]);
    assert_eq!(json!(node.mesh.stats().namespaces), expected);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_write_counts_once() {
    let Reader { mesh, cache, .. } = Setup::new().warm_node().await;
    let writes = || mesh.stats().namespaces[0].writes;

    cache.increment(KEY, 1, SECOND).await.unwrap();
    assert_eq!(writes(), 0);
    cache.insert_if_absent("new", value("new")).await.unwrap();
    assert_eq!(writes(), 1);
    cache.insert(KEY, value("new")).await.unwrap();
    assert_eq!(writes(), 2);
    cache.remove(KEY).await.unwrap();
    assert_eq!(writes(), 3);
    cache.invalidate_tag(TAG).await.unwrap();
    assert_eq!(writes(), 4);
    cache.clear().await.unwrap();
    assert_eq!(writes(), 5);
    assert!(cache.write([KEY, "new"], no_change).await.unwrap().committed);
    assert_eq!(writes(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_failing_source_is_a_problem_until_it_recovers_or_is_not_used() {
    let setup = Setup::new();
    let node = setup.node(plain()).await;
    setup.respond(3 * SECOND, Err(DOWN));
    let fail_three_times = async || {
        for _ in 0..3 {
            assert!(failing_namespaces(&node.mesh).is_empty());
            node.text().await;
        }
        assert_eq!(failing_namespaces(&node.mesh), [SPACE]);
    };
    fail_three_times().await;
    pass(60 * SECOND).await;
    fail_three_times().await;

    setup.respond(Duration::ZERO, Ok(value("new")));
    node.text().await;
    assert!(failing_namespaces(&node.mesh).is_empty());
}

#[tokio::test(start_paused = true)]
async fn namespaces_beyond_the_limit_share_their_counters() {
    let mesh = Setup::new().warm_node().await.mesh;
    for n in 1..40 {
        let cache = mesh.cache::<u8>(Namespace::new(format!("tenant-{n}"))).unwrap();
        cache.get_or_load(KEY, || async { Ok::<u8, ()>(1) }).await.unwrap();
    }

    let stats = mesh.stats();
    assert_eq!((stats.namespaces.len(), stats.counts.cache_loads), (33, 40));
    assert_eq!((&*stats.namespaces[0].name, stats.namespaces[0].loads), ("(other)", 8));
}

#[test]
fn the_counters_of_an_older_node_lack_the_newer_fields() {
    let stats = NamespaceStats::default();
    let mut older = json!(stats);
    for field in ["misses", "unshared", "writes", "refusals"] {
        older.as_object_mut().unwrap().remove(field).unwrap();
    }
    assert_eq!(serde_json::from_value::<NamespaceStats>(older).unwrap(), stats);
}
