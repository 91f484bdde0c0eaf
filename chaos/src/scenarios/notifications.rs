//! Messages are lost, duplicated, too many, or too large.

use std::time::{Duration, Instant};

use authmesh_test_support::gossip_proxy::Links;
use authmesh_test_support::redis_cluster::{NODES as REDIS_NODES, RedisCluster};
use serde_json::json;

use super::gossip::node_pairs;
use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::history::{Decision, ReceiptState};
use crate::load::StormCounts;
use crate::lossy_relay::LossyRelay;
use crate::runner::{RunningScenario, Scenario, evidence_if};
use crate::shift::TICK;

/// The longest `why` or `by` of a revocation that authmesh accepts.
const MAX_NOTE_BYTES: usize = 256;

pub(super) fn scenarios() -> Vec<Scenario> {
    let redis_only = || ClusterSpec {
        network: Network::Kernel,
        gossip: false,
        ..ClusterSpec::default()
    };
    let through_proxy = || ClusterSpec::with_network(Network::Proxy);
    let gossip_only = || ClusterSpec {
        redis: false,
        ..ClusterSpec::default()
    };
    // The service that embeds the SDK is a debug build and would distort the measurement.
    let servers_only = || ClusterSpec {
        embedded: 0,
        ..ClusterSpec::default()
    };
    vec![
        scenario!(
            "11",
            "bells-dropped",
            "Redis notifications vanish on open connections",
            "nodes notice and catch up",
            redis_only,
            drop_notifications
        ),
        scenario!(
            "12",
            "doubled-and-reordered",
            "datagrams are duplicated, delayed and replayed",
            "no effect",
            through_proxy,
            duplicate_datagrams
        ),
        scenario!(
            "13",
            "slow-subscriber",
            "Redis disconnects a subscriber that reads too slowly",
            "the node catches up",
            redis_only,
            slow_subscriber
        ),
        scenario!(
            "18",
            "near-limit-statements",
            "statements around the size limit",
            "all or nothing",
            gossip_only,
            large_statements
        ),
        scenario!(
            "19",
            "storm",
            "10,000 statements per second for 10 s",
            "queues stay bounded, and the cluster recovers",
            servers_only,
            storm
        ),
    ]
}

async fn drop_notifications(scenario: &mut RunningScenario) {
    let mut relays = Vec::new();
    let host = scenario.deployment.namespaces().host().into();
    for n in 0..REDIS_NODES {
        let redis = scenario.deployment.redis().address(n);
        let relay = LossyRelay::start(host, redis).await;
        for node in 0..scenario.deployment.spec.nodes {
            scenario.deployment.namespaces().redirect(node, redis, relay.address());
        }
        relays.push(relay);
    }
    // Nodes subscribe again, now through the relays.
    scenario.deployment.redis().client_kill_pubsub().await;
    scenario.wait(Duration::from_secs(2)).await;
    scenario.deployment.until_healthy().await;
    let fault = scenario.begin_fault("all log notifications are dropped");
    let began = Instant::now();
    relays.iter().for_each(|relay| relay.drop_notifications(true));
    scenario.wait(Duration::from_secs(8)).await;
    relays.iter().for_each(|relay| relay.drop_notifications(false));
    let findings = scenario.findings_since(began);
    let dropped: u64 = relays.iter().map(LossyRelay::dropped).sum();
    scenario.end_fault(
        fault,
        evidence_if(dropped > 0, format!("{dropped} messages were dropped")),
    );
    let worst = findings.propagation_at(1.0).unwrap_or_default();
    // Nodes poll the newest position of each log once per second, and then read the entries that they have missed.
    let limit = Duration::from_millis(1_500);
    scenario.record_duration("from the request to the last node, worst", worst, Some(limit));
    // Dropping the relays closes their connections. New ones go directly to Redis.
    scenario.deployment.namespaces().heal();
}

/// Revokes a user, lets the user log in again, and revokes the user again. Returns the datagrams of the first
/// revocation, which covers fewer tokens. When they are replayed, they must not undo the second revocation.
async fn revoke_twice(scenario: &RunningScenario) -> Vec<(Links, Vec<Vec<u8>>)> {
    let (user, scope, body) = scenario.load.tokens().user_to_revoke();
    scenario.load.revoke(0, scope, &body).await;
    scenario.wait(Duration::from_millis(300)).await;
    let gossip_proxy = scenario.deployment.gossip_proxy();
    let addresses = &scenario.deployment.proxy_addresses;
    let links = node_pairs(scenario).into_iter().map(|(from, to)| {
        let link = gossip_proxy.one_way(addresses[from], addresses[to]);
        let datagrams = link.captured();
        (link, datagrams)
    });
    let old_datagrams = links.collect();
    // The revocation also covers tokens issued in the same second.
    scenario.wait(Duration::from_secs(1)).await;
    let new_token = scenario.load.tokens().log_in_again(user);
    // A node's coarse clock may lag by one kernel tick, which would put the token in the future.
    scenario.wait(TICK).await;
    scenario.load.verify_at(0, new_token).await;
    scenario.load.revoke(0, scope, &body).await;
    for node in 0..scenario.deployment.spec.nodes {
        let goal = format!("node {node} refuses the user's new token");
        scenario
            .until(&goal, Duration::from_secs(20), async || {
                scenario.load.verify_at(node, new_token).await == Decision::Revoked
            })
            .await;
    }
    old_datagrams
}

async fn duplicate_datagrams(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("30 % of the datagrams are duplicated, 30 % reordered, and old ones replayed");
    let all_links = scenario.deployment.gossip_proxy().all_links();
    all_links.capture();
    let old_datagrams = revoke_twice(scenario).await;
    all_links.duplicate(0.3).reorder(0.3).jitter(Duration::from_millis(30));
    for _ in 0..10 {
        scenario.wait(Duration::from_secs(1)).await;
        for (link, datagrams) in &old_datagrams {
            for datagram in datagrams {
                link.inject(datagram);
            }
        }
        let captured = all_links.captured();
        for _ in 0..20 {
            let datagram = scenario.rng.choose(&captured).clone();
            let addresses = &scenario.deployment.proxy_addresses;
            let to = scenario.rng.below(addresses.len());
            let from = scenario.rng.below(addresses.len());
            if to != from {
                scenario
                    .deployment
                    .gossip_proxy()
                    .one_way(addresses[from], addresses[to])
                    .inject(&datagram);
            }
        }
    }
    let counts = all_links.counts();
    let refused = scenario.stats("/gossip/counts/replayed").await;
    scenario.end_fault(
        fault,
        format!(
            "{} duplicated, {} reordered, {} replayed; nodes refused {refused} as replays",
            counts.duplicated, counts.reordered, counts.injected
        ),
    );
    scenario.check(refused > 0, "fault", || "no replay was refused".to_owned());
}

/// Number of subscriber connections at all primaries.
async fn subscriptions(redis: &RedisCluster) -> usize {
    let mut count = 0;
    for n in redis.primaries().await {
        let list = redis
            .cli(n, &["CLIENT", "LIST", "TYPE", "pubsub"])
            .await
            .unwrap_or_default();
        count += list.lines().filter(|line| line.contains("addr=")).count();
    }
    count
}

async fn slow_subscriber(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let victim = scenario.deployment.spec.nodes - 1;
    let redis = scenario.deployment.redis();
    // Smallest possible kernel buffers, so that unread messages pile up in Redis.
    let namespaces = scenario.deployment.namespaces();
    for namespace in 0..namespaces.count() {
        for name in ["tcp_rmem", "tcp_wmem"] {
            let setting = format!("net.ipv4.{name}=4096 4096 8192");
            let status = namespaces
                .command(namespace, "sysctl")
                .args(["-q", "-w", &setting])
                .status()
                .expect("sysctl runs");
            assert!(status.success(), "{setting} was refused");
        }
    }
    for n in 0..REDIS_NODES {
        let command = ["CONFIG", "SET", "client-output-buffer-limit", "pubsub 64kb 32kb 1"];
        redis.cli(n, &command).await.unwrap();
    }
    redis.client_kill_pubsub().await;
    scenario.wait(Duration::from_secs(2)).await;
    let count_before = subscriptions(redis).await;
    let fault = scenario.begin_fault("a node does not read, and Redis disconnects it");
    scenario.deployment.freeze(victim);
    scenario.load.revoke_many(0, 6_000, Duration::from_secs(2)).await;
    let count_during = subscriptions(scenario.deployment.redis()).await;
    scenario.deployment.thaw(victim);
    let repair_time = scenario.deployment.until_healthy().await;
    let evidence = evidence_if(
        count_during < count_before,
        format!("the number of subscriptions fell from {count_before} to {count_during}"),
    );
    scenario.end_fault(fault, evidence);
    scenario.record_duration("until all were coherent again", repair_time, None);
}

async fn large_statements(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("notes of lengths around the limit, in lists of different sizes");
    let mut accepted = 0;
    let mut refused = 0;
    for length in [
        0,
        1,
        MAX_NOTE_BYTES - 1,
        MAX_NOTE_BYTES,
        MAX_NOTE_BYTES + 1,
        1_024,
        65_536,
    ] {
        for size in [1, 5, 200] {
            let note = "n".repeat(length);
            let extra_fields = json!({"why": note, "by": note});
            let (receipts, tokens) = scenario.load.revoke_list(1, size, &extra_fields).await;
            let are_all_equal = receipts.iter().all(|receipt| *receipt == receipts[0]);
            scenario.check(are_all_equal, "all-or-nothing", || {
                format!("{size} notes of {length} bytes: {receipts:?}")
            });
            // If the body is far too long, the server closes the connection without a response.
            if matches!(receipts[0], ReceiptState::Refused | ReceiptState::Unknown) {
                refused += size;
                continue;
            }
            accepted += size;
            for node in 0..scenario.deployment.spec.nodes {
                let token = *scenario.rng.choose(&tokens);
                let goal = format!("node {node} knows one of {size} statements with notes of {length} bytes");
                scenario
                    .until(&goal, Duration::from_secs(20), async || {
                        scenario.load.verify_at(node, token).await == Decision::Revoked
                    })
                    .await;
            }
        }
    }
    scenario.end_fault(
        fault,
        format!("{accepted} were accepted and reached every node, {refused} were refused"),
    );
    scenario.check(refused > 0, "fault", || {
        "no statement was refused as too large".to_owned()
    });
}

async fn storm(scenario: &mut RunningScenario) {
    scenario.load.set_verification_rate(10).set_revocation_rate(1);
    let fault = scenario.begin_fault("10,000 statements per second in total");
    let began = Instant::now();
    let time = Duration::from_secs(10);
    let storm = scenario.load.storm(10_000, time).await;
    let end = Instant::now();
    scenario.deployment.until_healthy().await;
    let StormCounts {
        offered,
        acknowledged,
        busy,
    } = storm;
    scenario.end_fault(
        fault,
        format!("{offered} statements in 10 s; {busy} of them were refused because too many were pending"),
    );
    for (name, count, time) in [
        ("statements sent per second", offered, time),
        ("statements committed per second", acknowledged, end - began),
    ] {
        #[allow(clippy::cast_precision_loss)]
        let rate = count as f64 / time.as_secs_f64();
        scenario.record_value(name, rate.round(), "", None);
    }
    let limit = Duration::from_secs(2);
    scenario.record_duration("until all were coherent after the storm", end.elapsed(), Some(limit));
}
