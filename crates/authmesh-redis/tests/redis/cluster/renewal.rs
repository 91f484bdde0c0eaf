//! Addresses that lead to other servers over time, and the renewals that notice it.

use std::time::Duration;

use authmesh_core::ports::{Log, PortError, Store};
use authmesh_redis::survey::survey;
use authmesh_redis::{RedisAdapter, RedisConfig, Secret};
use authmesh_test_support::ports::Port;
use authmesh_test_support::redis_cluster::RedisCluster;
use authmesh_test_support::relay::Relay;

use super::{adapter, config, shared};
use crate::fixture::{
    LONG_TTL, SLOT, channel, commit_ok, entry, eventually, head, invalidation, patient, subscribe, wait_until_notified,
};
use crate::proxy::Proxy;
use crate::server::{Server, new_cluster};
use crate::tracking::count_calls;

const MAX_AGE: Duration = Duration::from_secs(1);

/// A Redis Cluster of one server, and the port of its bus.
async fn small_cluster() -> (Server, Port) {
    let bus = Port::reserve();
    let server = Server::with(&["--cluster-enabled", "yes", "--cluster-port", &bus.number().to_string()]).await;
    server.cli(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    eventually("the cluster serves", async || {
        server.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
    })
    .await;
    (server, bus)
}

async fn wait_until_refused(adapter: &RedisAdapter, reason: &str) {
    eventually(
        reason,
        async || matches!(adapter.heads().await, Err(PortError::Refused(text)) if text.contains(reason)),
    )
    .await;
}

/// Each former Redis keeps working.
#[tokio::test]
#[ignore = "needs Redis"]
async fn the_address_is_followed_between_clusters_and_a_single_server() {
    let ((first, _first_bus), (second, _second_bus)) = tokio::join!(small_cluster(), small_cluster());
    let single = Server::start().await;
    let proxy = Proxy::to(&first).await;
    let follower = adapter(proxy.config().reconnect_after(MAX_AGE)).await;
    let mut notifications = subscribe(&follower).await;
    for (n, server) in (1..).zip([&first, &second, &single, &first]) {
        let direct = adapter(server.config()).await;
        let there = commit_ok(&direct, invalidation(1)).await;
        proxy.route_to(server);
        eventually("the adapter has followed", async || {
            let heads = follower.heads().await;
            heads.is_ok_and(|heads| heads.heads[channel().index()] == Some(there.head))
        })
        .await;
        wait_until_notified(&direct, &mut notifications).await;
        direct.increment(entry(n).into(), 1, LONG_TTL).await.unwrap();
        assert_eq!(follower.increment(entry(n).into(), 1, LONG_TTL).await, Ok(2));
    }
}

/// As in a process that was suspended.
#[tokio::test]
#[ignore = "needs Redis"]
async fn the_first_read_after_a_pause_follows_the_address() {
    let (old, _bus) = small_cluster().await;
    let new = Server::start().await;
    let there = commit_ok(&*adapter(new.config()).await, invalidation(1)).await;
    let proxy = Proxy::to(&old).await;
    let follower = adapter(proxy.config().reconnect_after(MAX_AGE)).await;
    proxy.route_to(&new);
    tokio::time::sleep(MAX_AGE).await;
    assert_eq!(head(&follower).await, Some(there.head));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn an_address_that_rejects_the_node_only_warns_while_the_known_cluster_runs() {
    let (old, _bus) = small_cluster().await;
    for (setting, reason) in [("requirepass", "redis.password"), ("maxclients", "maxclients")] {
        let new = Server::start().await;
        let mut admin = new.raw().await;
        let mut set = redis::cmd("CONFIG");
        set.arg(&["SET", setting, "1"]).exec_async(&mut admin).await.unwrap();
        let proxy = Proxy::to(&old).await;
        let follower = adapter(proxy.config().reconnect_after(MAX_AGE)).await;

        proxy.route_to(&new);
        for _ in 0..2 {
            tokio::time::sleep(MAX_AGE).await;
            follower.heads().await.unwrap();
        }
        let warning = follower.address_warning().unwrap();
        assert!(warning.contains(reason), "{warning}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn one_stale_record_moves_no_node() {
    let (own, (foreign, _bus)) = tokio::join!(shared(), small_cluster());
    let name = Relay::to(own.address(0)).await;
    let config = RedisConfig::new(&name.url("redis")).unwrap().cluster(new_cluster());
    let config = patient(config).reconnect_after(MAX_AGE);
    let running = adapter(config.clone()).await;
    let newest = commit_ok(&running, invalidation(1)).await;

    let mut stale_first = vec![foreign.address()];
    stale_first.extend(own.primaries().await.into_iter().map(|n| own.address(n)));
    name.route_to(&stale_first);
    tokio::time::sleep(MAX_AGE).await;
    assert_eq!(head(&running).await, Some(newest.head));

    name.route_to(&stale_first);
    assert_eq!(head(&*adapter(config.clone()).await).await, Some(newest.head));

    name.route_to(&stale_first);
    let report = survey(&config).await.unwrap();
    assert_eq!(
        (report.servers.len(), report.failed_servers().len()),
        (3, 1),
        "{report:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn one_stale_address_holds_no_node_back() {
    let (new, (old, _bus)) = tokio::join!(shared(), small_cluster());
    let names = [Relay::to(old.address()).await, Relay::to(old.address()).await];
    let cluster_name = new_cluster();
    let there = commit_ok(&*adapter(config(&new).cluster(&cluster_name)).await, invalidation(1)).await;
    let config = old.config().seeds(names.iter().map(|name| name.url("redis"))).unwrap();
    let follower = adapter(config.cluster(cluster_name).reconnect_after(MAX_AGE)).await;

    for (n, name) in names.iter().enumerate() {
        name.route_to(&[new.address(n)]);
    }
    eventually("the adapter has followed", async || {
        let heads = follower.heads().await;
        heads.is_ok_and(|heads| heads.heads[channel().index()] == Some(there.head))
    })
    .await;
}

/// Commits and reads for two maximum ages, and returns the warning about renewals.
async fn outlast_renewals(adapter: &RedisAdapter) -> String {
    for n in 0..2 {
        tokio::time::sleep(MAX_AGE).await;
        let newest = commit_ok(adapter, invalidation(n)).await;
        assert_eq!(head(adapter).await, Some(newest.head));
    }
    adapter.renewal_warning().unwrap()
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_outlives_an_outdated_password() {
    let (server, _bus) = small_cluster().await;
    let set_password = |password| {
        let user = [
            "ACL",
            "SETUSER",
            "node",
            "on",
            "allcommands",
            "~*",
            "&*",
            "resetpass",
            password,
        ];
        assert_eq!(server.cli(&user), "OK");
    };
    set_password(">old");
    let config = server.config().username("node").password(Secret::new("old"));
    let adapter = adapter(config.reconnect_after(MAX_AGE)).await;
    set_password(">new");
    assert!(outlast_renewals(&adapter).await.contains("redis.password"));
    set_password(">old");
    eventually("a renewal succeeds", async || {
        adapter.heads().await.unwrap();
        adapter.renewal_warning().is_none()
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_that_new_connections_cannot_reach_stays_in_use() {
    let (server, _bus) = small_cluster().await;
    let adapter = adapter(server.config().reconnect_after(MAX_AGE)).await;
    assert_eq!(server.cli(&["CONFIG", "SET", "bind", "127.0.0.2"]), "OK");
    assert!(outlast_renewals(&adapter).await.contains("cannot be reached"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_known_cluster_is_kept_while_any_address_may_lead_to_it() {
    let ((own, _own_bus), (foreign, _foreign_bus)) = tokio::join!(small_cluster(), small_cluster());
    let closed = Port::reserve();
    let second = Proxy::to(&own).await;
    for other_url in [second.url(), format!("redis://{}", closed.address())] {
        let retired = Proxy::to(&own).await;
        let config = retired.config().seeds([other_url]).unwrap();
        let follower = adapter(patient(config).reconnect_after(MAX_AGE)).await;
        let newest = commit_ok(&follower, invalidation(1)).await;
        retired.route_to(&foreign);
        eventually("the other cluster is reported", async || {
            let warning = follower.address_warning();
            assert_eq!(head(&follower).await, Some(newest.head));
            warning.is_some_and(|text| text.contains(&foreign.address().to_string()))
        })
        .await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_server_without_slots_rules_out_an_outage() {
    let bus = Port::reserve();
    let server = Server::with(&["--cluster-enabled", "yes", "--cluster-port", &bus.number().to_string()]).await;
    let adapter = RedisAdapter::lazy(server.config()).unwrap();
    assert!(!adapter.has_replied());
    adapter.heads().await.unwrap_err();
    assert!(adapter.has_replied());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_that_begins_to_evict_is_rejected() {
    let (server, _bus) = small_cluster().await;
    let adapter = adapter(server.config().reconnect_after(MAX_AGE)).await;
    server.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    wait_until_refused(&adapter, "allkeys-lru").await;
    server.cli(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    eventually("the cluster is used again", async || adapter.heads().await.is_ok()).await;
}

/// A node is blind only if its reads of the heads fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn renewals_fail_no_request_and_keep_the_connections() {
    let cluster = shared().await;
    let config = patient(config(&cluster));
    let adapter = adapter(config.reconnect_after(MAX_AGE)).await;
    let primary = cluster.primary_of(SLOT).await;
    let connections = async || count_calls(&cluster.cli(primary, &["INFO", "commandstats"]).await.unwrap(), "hello");
    let values_connection = async || {
        Store::read(&*adapter, entry(1)).await.unwrap();
        let clients = cluster.cli(primary, &["CLIENT", "LIST"]).await.unwrap();
        let newest = clients
            .lines()
            .rfind(|client| client.contains(" name=authmesh-values "));
        newest.unwrap().split(' ').next().unwrap().to_owned()
    };
    let first_connection = values_connection().await;
    let before = connections().await;
    // Two of the connections are for commits and for tracking.
    eventually("three renewals", async || {
        let newest = commit_ok(&adapter, invalidation(1)).await;
        assert_eq!(head(&adapter).await, Some(newest.head));
        connections().await >= before + 5
    })
    .await;
    assert_eq!(values_connection().await, first_connection);
}

/// The old server stays as a replica, and redirects to the address under which it was reached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn a_server_that_is_replaced_under_its_name_is_left_at_once() {
    // Not shared, because the announced ports change.
    let cluster = RedisCluster::start().await;
    let old = cluster.primary_of(SLOT).await;
    let new = cluster.replica_of(old).await;
    let name = Relay::to(cluster.address(old)).await;
    cluster.announce_port(&[old, new], name.address().port()).await;
    let adapter = adapter(config(&cluster)).await;
    let mut notifications = subscribe(&adapter).await;
    name.route_to(&[cluster.address(new)]);
    cluster.failover(new, /* takeover */ true).await;
    eventually("the old server is a replica", async || {
        !cluster.primaries().await.contains(&old)
    })
    .await;
    // Counts attempts instead of time. They end long before the routine renewal after 25 s.
    let mut attempts = 0;
    while adapter.heads().await.is_err() {
        attempts += 1;
        assert!(attempts < 100, "the adapter stays with the old server");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    wait_until_notified(&adapter, &mut notifications).await;
}
