//! Stale-serve and refreshes.

use authmesh_core::ObserveOptions;
use authmesh_core::ports::Store as _;
use authmesh_core::proto::ident::Nonce;
use authmesh_testkit::Op;

use super::*;
use crate::support::entry;

const AT_ONCE: Duration = Duration::ZERO;

#[tokio::test(start_paused = true)]
async fn a_failing_source_gets_one_try_a_second_until_stale_for_ends() {
    let setup = Setup::new();
    let nodes = [
        setup.warm_node().await,
        setup.warm_node().await,
        setup.warm_node().await,
    ];
    setup.respond(AT_ONCE, Err(DOWN));
    pass(LIFETIME).await;
    assert_eq!(nodes[0].read().await.unwrap().age, LIFETIME);

    for _ in 0..200 {
        for node in &nodes {
            assert_eq!(node.text().await, "stale old");
        }
        pass(100 * MS).await;
    }
    assert!((15..=22).contains(&setup.calls()), "{} calls in 20 s", setup.calls());

    pass(11 * SECOND).await;
    assert_eq!(nodes[0].mesh.cleanup().await.entries, 1);
    for node in &nodes {
        assert_eq!(node.text().await, DOWN);
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_first_readers_wait_for_a_slow_source() {
    let setup = Setup::new();
    let a = setup.warm_node().await;
    pass(LIFETIME).await;
    assert_eq!(a.mesh.cleanup().await.entries, 0);
    setup.respond(3 * SECOND, Ok(value("new")));
    a.expect("stale old", 250 * MS).await;
    a.expect("stale old", AT_ONCE).await;

    // The refresh does not hide the record from a new node.
    let b = setup.node(with_stale()).await;
    b.expect("stale old", 250 * MS).await;
    b.expect("stale old", AT_ONCE).await;

    pass(4 * SECOND).await;
    a.expect("new", AT_ONCE).await;
    b.expect("new", AT_ONCE).await;
    assert_eq!(setup.calls(), 1);

    pass(LIFETIME).await;
    setup.respond(100 * MS, Ok(value("quick")));
    a.expect("quick", 100 * MS).await;
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_is_refreshed_once_for_the_cluster_before_it_expires() {
    for stale_for in [Duration::ZERO, STALE_FOR] {
        let setup = Setup::new();
        let mut nodes = Vec::new();
        for _ in 0..3 {
            nodes.push(setup.node(plain().stale_for(stale_for)).await);
        }
        nodes[0].text().await;
        setup.respond(600 * MS, Ok(value("old")));

        for _ in 0..600 {
            pass(100 * MS).await;
            for node in &nodes {
                node.expect("old", AT_ONCE).await;
            }
        }
        assert_eq!(setup.calls(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_is_invalidated_during_the_wait_is_neither_served_nor_refreshed() {
    for how in ["key", "tag", "namespace", "write"] {
        let setup = Setup::new();
        let a = setup.warm_node().await;
        let b = setup.warm_node().await;
        pass(LIFETIME).await;
        setup.respond(SECOND, Ok(value("overtaken")));
        let early = a.spawn_read();
        pass(100 * MS).await;

        assert!(match how {
            "key" => b.cache.remove(KEY).await.unwrap().is_committed(),
            "tag" => b.cache.invalidate_tag(TAG).await.unwrap().is_committed(),
            "namespace" => b.cache.clear().await.unwrap().is_committed(),
            _ => b.cache.write([KEY], no_change).await.unwrap().committed,
        });
        assert_eq!(early.await.unwrap(), "overtaken", "{how}");

        setup.respond(AT_ONCE, Err(DOWN));
        for node in [setup.node(with_stale()).await, a, b] {
            assert_eq!(node.text().await, DOWN, "{how}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_held_key_nor_a_blind_node_is_served_stale() {
    let setup = Setup::new();
    let a = setup.warm_node().await;
    let b = setup.warm_node().await;
    setup.respond(AT_ONCE, Err(DOWN));
    pass(LIFETIME).await;
    assert_eq!(b.text().await, "stale old");

    setup
        .cluster
        .hold(entry(SPACE, KEY), Nonce([1; 16]), SECOND)
        .await
        .unwrap();
    assert_eq!(a.text().await, DOWN);

    setup.cluster.set_available(false);
    pass(4 * SECOND).await;
    assert_eq!(b.text().await, DOWN);
}

#[tokio::test(start_paused = true)]
async fn a_stale_value_is_absent_to_all_other_calls() {
    let setup = Setup::new();
    let a = setup.warm_node().await;
    setup.respond(AT_ONCE, Err(DOWN));
    pass(LIFETIME).await;

    assert_eq!((a.cache.try_hit(KEY), a.cache.get(KEY).await), (None, None));
    assert!(!a.cache.exists(KEY).await);
    let failing = || async { Err::<String, _>(DOWN) };
    assert_eq!(*a.cache.get_or_load(KEY, failing).await.unwrap(), "old");

    // The record does not show when exactly its value has expired.
    pass(2 * SECOND).await;
    assert!(a.cache.insert_if_absent(KEY, value("new")).await.unwrap());
    assert_eq!(a.text().await, "new");
}

#[tokio::test(start_paused = true)]
async fn the_ttl_of_a_record_does_not_decide_for_how_long_it_is_served() {
    let cases = [
        (value("old"), with_stale(), "stale old"),
        (value("old").lifetime(LIFETIME), with_stale(), DOWN),
        (value("old"), plain().stale_for(SECOND), DOWN),
        (value("old"), plain().lifetime(SECOND).stale_for(10 * SECOND), DOWN),
        (value("old"), plain(), DOWN),
    ];
    for (loaded, reader, expected) in cases {
        let setup = Setup::new();
        setup.respond(AT_ONCE, Ok(loaded));
        let _writer = setup.warm_node().await;
        pass(SECOND).await;
        let name = entry(SPACE, KEY);
        let record = setup.cluster.read(name).await.unwrap().value.unwrap();
        assert!(
            setup
                .cluster
                .replace(name, record.clone(), record, FOREVER)
                .await
                .unwrap()
        );

        setup.respond(AT_ONCE, Err(DOWN));
        pass(LIFETIME).await;
        assert_eq!(setup.node(reader.clone()).await.text().await, expected, "{reader:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_value_ends_the_stale_one_even_if_it_is_not_cached() {
    let overtagged = (0..16).map(|n| n.to_string()).fold(value("new"), CacheValue::tag);
    for newer in [value("new").lifetime(500 * MS), overtagged] {
        let setup = Setup::new();
        let a = setup.warm_node().await;
        pass(LIFETIME).await;
        setup.respond(AT_ONCE, Ok(newer));
        assert_eq!(a.text().await, "new");

        setup.respond(AT_ONCE, Err(DOWN));
        pass(SECOND).await;
        assert_eq!(a.text().await, DOWN);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refresh_is_no_inconsistency() {
    let setup = Setup::new();
    let a = setup.node(with_stale().lifetime(200 * SECOND)).await;
    let b = setup.node(plain().lifetime(200 * SECOND)).await;
    a.text().await;
    b.text().await;
    setup.respond(AT_ONCE, Ok(value("new")));
    pass(180 * SECOND).await;
    a.text().await;
    pass(MS).await;
    assert_eq!(a.text().await, "new");

    let _report = b.mesh.observe(ObserveOptions::default()).await;
    let counts = b.mesh.stats().counts;
    assert_eq!((counts.observations, counts.inconsistent_level2), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn impossible_times_are_refused() {
    let day = 86_400 * SECOND;
    let node = Setup::new().node(plain().stale_for(day - LIFETIME)).await;
    for (namespace, setting) in [
        (plain().stale_for(day - LIFETIME + MS), "stale_for"),
        (plain().stale_for(Duration::MAX), "stale_for"),
        (plain().load_timeout(Duration::ZERO), "load_timeout"),
    ] {
        let error = node.mesh.cache::<String>(namespace).unwrap_err().to_string();
        assert!(error.contains(setting), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_failure_does_not_hide_a_healthy_source() {
    let setup = Setup::new();
    let node = setup.warm_node().await;
    pass(LIFETIME).await;
    setup.respond(AT_ONCE, Err(DOWN));
    node.expect("stale old", AT_ONCE).await;

    pass(12 * SECOND).await;
    setup.respond(100 * MS, Ok(value("new")));
    node.expect("new", 100 * MS).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_finds_a_record_that_its_first_reads_have_missed() {
    for delay in [AT_ONCE, FOREVER] {
        let setup = Setup::new();
        let _writer = setup.warm_node().await;
        pass(LIFETIME).await;
        setup.respond(delay, Err(DOWN));

        let node = setup.node(with_stale()).await;
        node.wire.faults().on(Op::ReadValue).times(3).fail();
        let began = Instant::now();
        assert_eq!(node.text().await, "stale old");
        assert!(began.elapsed() < SECOND);
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_fallback_is_judged_by_the_time_of_its_own_read() {
    let setup = Setup::new();
    let writer = setup.warm_node().await;
    pass(LIFETIME).await;
    setup.respond(FOREVER, Err(DOWN));

    let node = setup.node(with_stale()).await;
    node.wire.faults().on(Op::ReadValue).times(2).fail();
    let read = node.spawn_read();
    pass(MS).await;
    writer.cache.insert(KEY, value("new")).await.unwrap();
    assert_eq!(read.await.unwrap(), "new");
}
