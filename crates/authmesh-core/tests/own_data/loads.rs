//! Loads that are slow or hang.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_timeout_drops_the_loader_and_frees_the_key() {
    for (namespace, timeout) in [
        (plain().load_timeout(5 * SECOND), 5 * SECOND),
        (with_stale(), 10 * SECOND),
    ] {
        let setup = Setup::new();
        let a = setup.node(namespace.clone()).await;
        let b = setup.node(namespace).await;
        setup.respond(FOREVER, Err(DOWN));
        let hung = a.spawn_read();
        pass(SECOND).await;

        setup.respond(Duration::ZERO, Ok(value("new")));
        b.expect("new", timeout - SECOND).await;
        assert_eq!(hung.await.unwrap(), format!("Timeout({timeout:?})"));
        assert_eq!(Arc::strong_count(&setup.source), 3, "no loader is left");
        assert_eq!(a.text().await, "new");
        assert_eq!(setup.calls(), 1, "the second node got the lock");
    }
}

#[tokio::test(start_paused = true)]
async fn new_callers_add_loads_and_the_first_value_serves_all() {
    let setup = Setup::new();
    let node = setup.node(plain()).await;
    setup.respond(FOREVER, Err(DOWN));
    let mut callers = Vec::new();
    for second in 0..70 {
        callers.push(node.spawn_read());
        pass(SECOND).await;
        assert_eq!(setup.calls(), 1 + u64::from(second >= 10) + u64::from(second >= 30));
    }

    setup.respond(Duration::ZERO, Ok(value("new")));
    node.expect("new", Duration::ZERO).await;
    for caller in callers {
        assert_eq!(caller.await.unwrap(), "new");
    }
    pass(MS).await;
    assert_eq!(Arc::strong_count(&setup.source), 2, "no loader is left");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_an_added_load_does_not_fail_a_slow_one() {
    let setup = Setup::new();
    let node = setup.node(plain()).await;
    setup.respond(60 * SECOND, Ok(value("slow")));
    let first = node.spawn_read();
    pass(15 * SECOND).await;

    setup.respond(Duration::ZERO, Err(DOWN));
    node.expect(DOWN, Duration::ZERO).await;
    assert_eq!(first.await.unwrap(), "slow");
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_adds_a_load_gets_no_value_from_before_an_invalidation() {
    let setup = Setup::new();
    let node = setup.node(plain()).await;
    setup.respond(12 * SECOND, Ok(value("old")));
    let first = node.spawn_read();
    pass(11 * SECOND).await;

    assert!(node.cache.invalidate_tag(TAG).await.unwrap().is_committed());
    setup.respond(5 * SECOND, Ok(value("new")));
    node.expect("new", 5 * SECOND).await;
    assert_eq!(first.await.unwrap(), "old");
}

#[tokio::test(start_paused = true)]
async fn other_nodes_wait_10_s_for_a_slow_load() {
    for (load_time, loads) in [(9 * SECOND, 1), (11 * SECOND, 2)] {
        let setup = Setup::new();
        let a = setup.node(plain()).await;
        let b = setup.node(plain()).await;
        setup.respond(load_time, Ok(value("slow")));
        tokio::join!(a.text(), b.text());
        assert_eq!(setup.calls(), loads, "{load_time:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_nodes_wait_only_2_s_for_token_records() {
    let setup = Setup::new();
    let mut nodes = [setup.node(plain()).await, setup.node(plain()).await];
    for node in &mut nodes {
        node.cache = node.mesh.own_cache(Namespace::new("authmesh-tokens/owners")).unwrap();
    }
    setup.respond(FOREVER, Err(DOWN));
    nodes[0].spawn_read();
    pass(MS).await;

    setup.respond(Duration::ZERO, Ok(value("new")));
    nodes[1].expect("new", 2 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn no_node_waits_longer_than_the_lock_lasts_for_a_dead_loader() {
    let setup = Setup::new();
    let a = setup.node(plain()).await;
    let b = setup.node(plain()).await;
    setup.respond(FOREVER, Err(DOWN));
    a.spawn_read();
    pass(MS).await;
    a.wire.faults().cut();

    setup.respond(Duration::ZERO, Ok(value("new")));
    let (text, took) = timed(b.text()).await;
    assert_eq!(text, "new");
    assert!(took < SECOND + 100 * MS, "{took:?}");
}
