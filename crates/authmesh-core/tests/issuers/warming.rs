//! Warming: a node reads entries from L2 into memory by name, and learns the names from a member.

use std::time::Duration;

use authmesh_core::{AuthMesh, Cache, Namespace};

use crate::support::{Site, Testbed, builder, node, pass, until};

fn cache(mesh: &AuthMesh) -> Cache<String> {
    mesh.cache(Namespace::new("records").lifetime(Duration::from_secs(3600)))
        .unwrap()
}

/// A node with Redis and gossip that asks a member for so many names.
async fn joiner(testbed: &Testbed, names: usize) -> Site {
    testbed
        .site_with("b", |builder, _| builder.warm_from_peers(names))
        .await
}

/// Two nodes that share an L2 and nothing else.
async fn pair(testbed: &Testbed) -> (AuthMesh, AuthMesh) {
    let a = node("a", &testbed.cluster, &testbed.issuer).await;
    (a, node("b", &testbed.cluster, &testbed.issuer).await)
}

async fn fill(cache: &Cache<String>, entries: usize) {
    for n in 0..entries {
        let load = move || async move { Ok::<_, ()>(format!("v{n}")) };
        cache.get_or_load(format!("k{n}"), load).await.unwrap();
    }
    // L2 is written in the background.
    pass(Duration::from_millis(100)).await;
}

#[tokio::test(start_paused = true)]
async fn warm_reads_entries_from_l2_and_loads_nothing() {
    let testbed = Testbed::new();
    let (a, b) = pair(&testbed).await;
    fill(&cache(&a), 100).await;
    pass(Duration::from_secs(1)).await;
    let keys = (0..150).map(|n| format!("k{n}"));
    assert_eq!(cache(&b).warm(keys.clone()).await, 100);
    assert_eq!(b.stats().counts.cache_l2, 100);
    assert_eq!(b.stats().counts.cache_loads, 0);
    // The second time all of it is in memory.
    assert_eq!(cache(&b).warm(keys).await, 100);
    assert_eq!(b.stats().counts.cache_l2, 100);
    testbed.cluster.set_available(false);
    for n in 0..100 {
        assert_eq!(*cache(&b).get(format!("k{n}")).await.unwrap(), format!("v{n}"));
    }
    assert_eq!(cache(&b).warm(["k100"]).await, 0, "an unavailable L2 is no error");
}

#[tokio::test(start_paused = true)]
async fn invalidated_entries_are_not_warmed() {
    let testbed = Testbed::new();
    let (a, b) = pair(&testbed).await;
    fill(&cache(&a), 3).await;
    cache(&a).remove("k1").await.unwrap();
    pass(Duration::from_secs(1)).await;
    assert_eq!(cache(&b).warm(["k0", "k1", "k2"]).await, 2);
    assert!(cache(&b).get("k1").await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_joiner_warms_only_the_hottest_entries_of_a_member() {
    let testbed = Testbed::new();
    let a = testbed.site("a").await;
    // What a node fills before it follows the log does not go to L2.
    pass(Duration::from_secs(5)).await;
    let of_a = cache(&a.mesh);
    let other = a.mesh.cache::<String>(Namespace::new("other")).unwrap();
    fill(&of_a, 50).await;
    fill(&other, 5).await;
    for _ in 0..3 {
        for n in (0..50).step_by(5) {
            of_a.get(format!("k{n}")).await.unwrap();
        }
    }
    for n in 0..5 {
        for _ in 0..9 {
            other.get(format!("k{n}")).await.unwrap();
        }
    }
    let b = joiner(&testbed, 10).await;
    let of_b = cache(&b.mesh);
    let warm = || b.mesh.stats().counts.cache_l2;
    until("the hot ones are there", || warm() >= 10).await;
    // A second declaration of the namespace asks no member again.
    let _again = cache(&b.mesh);
    pass(Duration::from_secs(40)).await;
    assert_eq!((warm(), b.mesh.stats().counts.cache_loads), (10, 0));
    for n in 0..50 {
        let hits = b.mesh.stats().counts.cache_hits;
        of_b.get(format!("k{n}")).await.unwrap();
        let in_memory = b.mesh.stats().counts.cache_hits > hits;
        assert_eq!(in_memory, n % 5 == 0, "k{n}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_member_is_queried_unless_warming_is_enabled() {
    let testbed = Testbed::new();
    let a = testbed.site("a").await;
    fill(&cache(&a.mesh), 20).await;
    let b = joiner(&testbed, 0).await;
    let _declared = cache(&b.mesh);
    pass(Duration::from_secs(60)).await;
    assert_eq!(b.mesh.stats().counts.cache_l2, 0);
    let refused = builder("c", &testbed.issuer).warm_from_peers(1001).start().await;
    assert_eq!(refused.unwrap_err().setting, "warm_from_peers");
}

#[tokio::test(start_paused = true)]
async fn a_silent_member_delays_no_caller() {
    let testbed = Testbed::new();
    let a = testbed.site("a").await;
    let b = joiner(&testbed, 10).await;
    Testbed::settled(&[&a, &b]).await;
    testbed.cut(&a, &b);
    let before = tokio::time::Instant::now();
    let of_b = cache(&b.mesh);
    of_b.insert("k", "v".to_owned()).await.unwrap();
    assert!(of_b.get("k").await.is_some());
    assert!(before.elapsed() < Duration::from_secs(1));
    b.mesh.shutdown().await;
}

/// `serde_json` would parse the member's string as another document, without a limit on its depth.
#[tokio::test(start_paused = true)]
async fn a_value_with_a_reserved_member_name_is_not_read_from_l2() {
    let testbed = Testbed::new();
    let (a, b) = pair(&testbed).await;
    let [writer, reader] = [&a, &b].map(|mesh| mesh.cache::<serde_json::Value>(Namespace::new("json")).unwrap());
    for (name, is_read) in [("$ref", true), ("$serde_json::private::RawValue", false)] {
        writer.insert(name, serde_json::json!({ name: "1" })).await.unwrap();
        pass(Duration::from_secs(1)).await;
        assert_eq!(reader.get(name).await.is_some(), is_read, "{name}");
    }
}
