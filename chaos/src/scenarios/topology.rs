//! What operators and managed services do to Redis. These scenarios run without gossip, which would hide a node that
//! has lost its Redis.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use authmesh_test_support::redis_cluster::{NODES, RedisCluster};
use authmesh_test_support::relay::{Chunk, Relay};
use serde_json::json;

use super::redis::{FAILOVER_TIMEOUT, await_failover, check_restored};
use super::scenario;
use crate::deployment::{ClusterSpec, Network, RedisAccess};
use crate::history::{Decision, ReceiptState, TokenId};
use crate::runner::{LEASE, RunningScenario, Scenario, evidence_if};
use crate::sentinels::SentinelGroup;

/// A node connects to each address again within this time.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(30);
/// Shorter than the wait for a routine renewal, and long enough for a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the 10 s after which a new node takes silence for an outage.
const START_WATCH: Duration = Duration::from_secs(13);
/// A server, and a service that embeds the SDK.
const RESTARTED: [usize; 2] = [1, 3];
/// The prefix of the first channel's keys, and their hash slot.
const CHANNEL: &str = "authmesh:1:authmesh:{14}";
const SLOT: u16 = 115;

fn spec(redis_access: RedisAccess) -> ClusterSpec {
    ClusterSpec {
        gossip: false,
        redis: !redis_access.uses_sentinel(),
        redis_access,
        ..ClusterSpec::with_network(Network::Loopback)
    }
}

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        scenario!(
            "38",
            "server-replaced",
            "a primary is replaced under its name",
            "nodes connect to that name again",
            || spec(RedisAccess::Direct),
            replace_server
        ),
        scenario!(
            "39",
            "address-moved",
            "the address moves to another Redis Cluster",
            "nodes follow it, and restore all revocations",
            || spec(RedisAccess::Relay),
            move_address
        ),
        scenario!(
            "40",
            "start-during-failover",
            "nodes start while a shard fails over",
            "they accept no revoked token",
            || spec(RedisAccess::Direct),
            start_during_failover
        ),
        scenario!(
            "41",
            "start-with-stuck-slot",
            "nodes start while a slot is half moved",
            "they accept no revoked token",
            || spec(RedisAccess::Direct),
            start_with_stuck_slot
        ),
        scenario!(
            "42",
            "sentinel-failover",
            "a primary and one of three Sentinels are killed",
            "nodes find the new primary",
            || spec(RedisAccess::Sentinel),
            sentinel_failover
        ),
        scenario!(
            "43",
            "stray-sentinel",
            "a primary is killed while a Sentinel returns with a primary of its own",
            "nodes follow the other two Sentinels",
            || spec(RedisAccess::SentinelService),
            stray_sentinel
        ),
    ]
}

/// Call after a failover. Waits for the old leases to end, and checks that all nodes have new ones.
async fn check_recovery(scenario: &mut RunningScenario) {
    let began = Instant::now();
    scenario.wait(LEASE).await;
    let time = LEASE + scenario.deployment.until_healthy().await;
    scenario.check(time < RECOVERY_TIMEOUT, "recovered", || {
        format!("a node was still blind {time:?} after the failover")
    });
    scenario.wait(Duration::from_secs(5)).await;
    scenario.record_duration("blind after the failover", scenario.blind_for(began), Some(LEASE));
}

async fn replace_server(scenario: &mut RunningScenario) {
    let redis = scenario.deployment.redis();
    let old = redis.primary_of(SLOT).await;
    let new = redis.replica_of(old).await;
    let has_redirected = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_redirected);
    let watch = move |chunk: &mut Chunk| {
        flag.fetch_or(chunk.bytes.starts_with(b"-MOVED"), Ordering::Relaxed);
    };
    let name = Relay::filtered(redis.address(old), watch).await;
    redis.announce_port(&[old, new], name.address().port()).await;
    // The nodes read the slot map again, and so learn the name.
    redis.client_kill_pubsub().await;
    scenario.wait(LEASE).await;

    let fault = scenario.begin_fault("a replica takes over the slots and the address of its primary");
    name.route_to(&[redis.address(new)]);
    redis.failover(new, /* takeover */ false).await;
    // The servers announce this address until the scenario ends.
    scenario.deployment.redis_relay = Some(name);
    check_recovery(scenario).await;
    let evidence = format!("node {old} redirected to its own address, which led to node {new}");
    scenario.end_fault(fault, evidence_if(has_redirected.load(Ordering::Relaxed), evidence));
}

async fn has_subscribers(redis: &RedisCluster) -> bool {
    for n in 0..NODES {
        if redis
            .cli(n, &["PUBSUB", "SHARDCHANNELS"])
            .await
            .unwrap()
            .contains(":bell")
        {
            return true;
        }
    }
    false
}

async fn move_address(scenario: &mut RunningScenario) {
    scenario.set_max_staleness(MAX_CONNECTION_AGE + LEASE);
    let new = RedisCluster::start().await;
    // This node now renews its connections at other times, so that both clusters are in use for a while.
    scenario.deployment.leave(3).await;
    scenario.deployment.restart(3).await;
    scenario.deployment.until_healthy().await;

    let fault = scenario.begin_fault("the address leads to an empty cluster, and the old one keeps running");
    let began = Instant::now();
    let relay = scenario.deployment.redis_relay.as_ref().unwrap();
    relay.route_to(&Vec::from_iter((0..NODES).map(|n| new.address(n))));
    let old = scenario.deployment.redis.replace(new).unwrap();
    let was_in_use = has_subscribers(&old).await;
    let has_left = async || !has_subscribers(&old).await;
    scenario
        .until("all nodes leave the old cluster", MAX_CONNECTION_AGE + LEASE, has_left)
        .await;
    scenario.record_duration(
        "until the last node had followed",
        began.elapsed(),
        Some(MAX_CONNECTION_AGE),
    );
    scenario.deployment.until_healthy().await;
    scenario.end_fault(
        fault,
        evidence_if(was_in_use, "the nodes were still at the old cluster".to_owned()),
    );
    check_restored(scenario).await;
}

/// Restarts nodes, and keeps sending them revoked tokens.
async fn watch_new_nodes(scenario: &mut RunningScenario, revoked: &[TokenId]) {
    // A node that waits for the revocations responds with 503.
    scenario.tolerate_errors();
    for node in RESTARTED {
        scenario.deployment.restart_unready(node).await;
    }
    let began = Instant::now();
    let mut accepted = 0;
    while began.elapsed() < START_WATCH {
        scenario.wait(Duration::from_millis(200)).await;
        for node in RESTARTED {
            for token in revoked {
                let decision = scenario.load.verify_at(node, *token).await;
                accepted += u64::from(matches!(decision, Decision::Accepted | Decision::AcceptedBlind));
            }
        }
    }
    scenario.record_count("revoked tokens that the new nodes accepted", accepted, 0);
}

async fn start_during_failover(scenario: &mut RunningScenario) {
    let (_, revoked) = scenario.load.revoke_list(0, 30, &json!({})).await;
    let redis = scenario.deployment.redis();
    let primary = redis.primary_of(SLOT).await;
    let replica = redis.replica_of(primary).await;
    // The failover waits for the scenario, however slowly the nodes start.
    let any_data_age = ["CONFIG", "SET", "cluster-replica-validity-factor", "0"];
    let [hold, release] = ["yes", "no"].map(|value| ["CONFIG", "SET", "cluster-replica-no-failover", value]);
    redis.cli(replica, &any_data_age).await.unwrap();
    redis.cli(replica, &hold).await.unwrap();
    let fault = scenario.begin_fault("a primary is killed, and two nodes start before its replica takes over");
    redis.kill(primary);
    watch_new_nodes(scenario, &revoked).await;
    let redis = scenario.deployment.redis();
    let was_down = redis.primary_of(SLOT).await == primary;
    redis.cli(replica, &release).await.unwrap();
    if await_failover(scenario, SLOT, primary).await.is_none() {
        return;
    }
    let time = scenario.deployment.until_healthy().await;
    scenario.record_duration("from the failover until all nodes were coherent", time, None);
    let evidence = format!("the shard was still down {START_WATCH:?} after the nodes had started");
    scenario.end_fault(fault, evidence_if(was_down, evidence));
}

async fn start_with_stuck_slot(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("a slot stays half moved, its log is trimmed, and two nodes start");
    let redis = scenario.deployment.redis();
    let from = redis.primary_of(SLOT).await;
    let to = redis.primaries().await.into_iter().find(|n| *n != from).unwrap();
    redis.begin_move(SLOT, from, to).await;
    let tables = redis.cli(from, &["KEYS", &format!("{CHANNEL}:marks:*")]).await.unwrap();
    for key in tables.split_whitespace() {
        redis.move_keys(SLOT, from, to, Some(key)).await;
    }
    // About one in 64 of these users belongs to the slot.
    let (receipts, tokens) = scenario.load.revoke_list(0, 500, &json!({"deadline_seconds": 3})).await;
    let is_stuck = |receipt: &ReceiptState| *receipt == ReceiptState::Unconfirmed;
    let stuck = receipts.iter().zip(tokens).filter(|(receipt, _)| is_stuck(receipt));
    let stuck: Vec<TokenId> = stuck.map(|(_, token)| token).collect();
    // A busy channel pushes its entries out of the log in the same way.
    redis
        .cli(from, &["XTRIM", &format!("{CHANNEL}:log"), "MAXLEN", "1"])
        .await
        .unwrap();
    watch_new_nodes(scenario, &stuck).await;
    scenario.deployment.redis().end_move(SLOT, from, to).await;
    let time = scenario.deployment.until_healthy().await;
    scenario.record_duration("from the end of the move until all nodes were coherent", time, None);
    let evidence = format!("{} revocations could not be committed", stuck.len());
    scenario.end_fault(fault, evidence_if(stuck.len() > 1, evidence));
}

/// Kills the primary, and returns the evidence of a failover. If none happens, this restarts the primary.
async fn kill_primary(group: &mut SentinelGroup) -> Option<String> {
    let old = group.primary();
    group.servers[old].kill();
    let began = Instant::now();
    while group.primary() == old && began.elapsed() < FAILOVER_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let new = group.primary();
    if new == old {
        group.servers[old].restart().await;
        return None;
    }
    Some(format!(
        "server {new} took over after {} ms",
        began.elapsed().as_millis()
    ))
}

async fn sentinel_failover(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("the first Sentinel and the primary are killed");
    let group = scenario.deployment.sentinels.as_mut().unwrap();
    group.sentinels[0].kill();
    let Some(evidence) = kill_primary(group).await else {
        return scenario.end_fault(fault, "");
    };
    check_recovery(scenario).await;
    scenario.end_fault(fault, evidence);
    check_restored(scenario).await;
}

async fn stray_sentinel(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("a stray Sentinel replaces the first one, and the primary is killed");
    let group = scenario.deployment.sentinels.as_mut().unwrap();
    let stray = group.add_stray().await;
    let Some(evidence) = kill_primary(group).await else {
        return scenario.end_fault(fault, "");
    };
    check_recovery(scenario).await;
    // Every node now connects to the Service again.
    scenario.wait(MAX_CONNECTION_AGE).await;
    scenario.end_fault(fault, evidence);
    check_restored(scenario).await;

    let group = scenario.deployment.sentinels.as_ref().unwrap();
    let keys = group.servers[stray].cli(&["DBSIZE"]).parse().unwrap();
    scenario.record_count("keys that nodes wrote to the stray primary", keys, 0);
}
