//! Scenarios in which Redis loses nodes, writes, or all data.

use std::time::{Duration, Instant};

use authmesh_test_support::redis_cluster::{NODES, RedisCluster};

use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::runner::{RunningScenario, Scenario, evidence_if};

/// On an idle machine, a failover takes at most 2.6 s.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn scenarios() -> Vec<Scenario> {
    let in_namespaces = || ClusterSpec::with_network(Network::Kernel);
    vec![
        scenario!(
            "1",
            "control",
            "no fault",
            "revocations reach all nodes quickly",
            || ClusterSpec {
                real_issuer: true,
                ..ClusterSpec::default()
            },
            control
        ),
        scenario!(
            "2",
            "primary-killed",
            "a primary is killed",
            "requests succeed, and nodes subscribe again",
            ClusterSpec::default,
            kill_primary
        ),
        scenario!(
            "3",
            "graceful-failover",
            "replicas are promoted",
            "nothing is lost",
            ClusterSpec::default,
            promote_replicas
        ),
        scenario!(
            "4",
            "slot-migration",
            "slots move under traffic",
            "nothing is lost",
            ClusterSpec::default,
            move_slots
        ),
        scenario!(
            "5",
            "primary-stopped",
            "a primary is frozen for 6 s",
            "nodes notice",
            ClusterSpec::default,
            freeze_primary
        ),
        scenario!(
            "6",
            "one-redis-black-holed",
            "nodes cannot reach one primary",
            "gossip keeps the nodes coherent",
            in_namespaces,
            black_hole_primary
        ),
        scenario!(
            "8",
            "redis-wiped",
            "all of Redis restarts empty",
            "nodes restore all revocations",
            ClusterSpec::default,
            wipe_redis
        ),
        scenario!(
            "9",
            "lost-writes",
            "acknowledged writes are lost in a failover",
            "revocations survive",
            in_namespaces,
            lost_writes
        ),
        scenario!(
            "10",
            "minority-primary",
            "a primary in a minority keeps accepting writes",
            "nothing is lost after the partition",
            in_namespaces,
            isolate_primary
        ),
        scenario!(
            "33",
            "value-connections-cut",
            "connections for cached values are cut while 16 nodes read and write",
            "no node is blind, and L2 is used again",
            || ClusterSpec {
                // The additional node is a server for the workers.
                nodes: 17,
                embedded: 16,
                issuers: 1,
                ..ClusterSpec::default()
            },
            cut_l2_connections
        ),
    ]
}

/// The baseline without a fault. Measures how long revocations take to reach all nodes.
async fn control(scenario: &mut RunningScenario) {
    scenario.wait(Duration::from_secs(10)).await;
    let findings = scenario.findings();
    for (name, fraction, limit) in [("median", 0.5, None), ("p99", 0.99, Some(50))] {
        let time = findings.propagation_at(fraction).unwrap_or_default();
        let limit = limit.map(Duration::from_millis);
        scenario.record_duration(&format!("from the request to the last node, {name}"), time, limit);
    }
    scenario.check(findings.revocations > 20, "load", || {
        format!("only {} revocations", findings.revocations)
    });
    scenario.check(findings.worker_sign_outs > 4, "load", || {
        format!("only {} sign-outs by workers", findings.worker_sign_outs)
    });
}

/// Waits until another Redis node becomes the primary of a hash slot, and returns it. After a timeout, the scenario is
/// not staged.
pub(crate) async fn await_failover(scenario: &mut RunningScenario, slot: u16, old_primary: usize) -> Option<usize> {
    let began = Instant::now();
    while began.elapsed() < FAILOVER_TIMEOUT {
        let primary = scenario.deployment.redis().primary_of(slot).await;
        if primary != old_primary {
            return Some(primary);
        }
        scenario.wait(Duration::from_millis(20)).await;
    }
    scenario.set_not_staged(format!("no replica took over within {FAILOVER_TIMEOUT:?}"));
    None
}

async fn replication_offset(redis: &RedisCluster, node: usize) -> u64 {
    let info = redis.cli(node, &["INFO", "replication"]).await.unwrap();
    let offset = info.lines().find_map(|line| line.strip_prefix("master_repl_offset:"));
    offset.unwrap().trim().parse().unwrap()
}

async fn kill_primary(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("a primary is killed");
    let redis = scenario.deployment.redis();
    let slot = 0;
    let began = Instant::now();
    let primary = redis.primary_of(slot).await;
    redis.kill(primary);
    let Some(new_primary) = await_failover(scenario, slot, primary).await else {
        return;
    };
    let promoted_at = Instant::now();
    scenario.wait(Duration::from_secs(6)).await;
    let failover_ms = (promoted_at - began).as_millis();
    let evidence = format!("node {new_primary} took over from node {primary} after {failover_ms} ms");
    scenario.end_fault(fault, evidence);
    let limit = Duration::from_millis(100);
    scenario.record_duration("blind after the failover", scenario.blind_for(promoted_at), Some(limit));
}

async fn promote_replicas(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("every primary fails over to its replica");
    let redis = scenario.deployment.redis();
    let before = redis.primaries().await;
    for primary in &before {
        let replica = redis.replica_of(*primary).await;
        redis.failover(replica, /* takeover */ false).await;
        scenario.wait(Duration::from_secs(2)).await;
    }
    let after = redis.primaries().await;
    let changed = after.iter().filter(|node| !before.contains(node)).count();
    let evidence = format!("the primaries changed from {before:?} to {after:?}");
    scenario.end_fault(fault, evidence_if(changed == before.len(), evidence));
}

async fn move_slots(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("slots that hold revocations move to another primary");
    let redis = scenario.deployment.redis();
    let primaries = redis.primaries().await;
    let mut slots = 0;
    let mut keys = 0;
    for (turn, from) in primaries.iter().copied().enumerate() {
        let to = primaries[(turn + 1) % primaries.len()];
        for _ in 0..2 {
            let key = redis.cli(from, &["RANDOMKEY"]).await.unwrap();
            let slot = redis.slot_of(key.trim()).await;
            if redis.primary_of(slot).await != from {
                continue;
            }
            let count = redis
                .cli(from, &["CLUSTER", "COUNTKEYSINSLOT", &slot.to_string()])
                .await
                .unwrap();
            keys += count.trim().parse::<usize>().unwrap();
            redis.begin_move(slot, from, to).await;
            scenario.wait(Duration::from_millis(700)).await;
            redis.end_move(slot, from, to).await;
            slots += 1;
        }
    }
    scenario.wait(Duration::from_secs(2)).await;
    let evidence = format!("{slots} slots with {keys} keys moved");
    scenario.end_fault(fault, evidence_if(keys > 0, evidence));
}

async fn freeze_primary(scenario: &mut RunningScenario) {
    // An authmesh node logs this when it loses its subscription.
    let log_line = "the pub/sub connection was lost";
    let lines_before = scenario.count_in_logs(log_line);
    let fault = scenario.begin_fault("a primary is frozen with open connections");
    let primary = scenario.deployment.redis().primary_of(0).await;
    scenario.deployment.redis().pause(primary);
    let began = Instant::now();
    while scenario.count_in_logs(log_line) == lines_before && began.elapsed() < Duration::from_secs(6) {
        scenario.wait(Duration::from_millis(20)).await;
    }
    let detection_time = began.elapsed();
    scenario
        .wait(Duration::from_secs(6).saturating_sub(detection_time))
        .await;
    let was_noticed = scenario.count_in_logs(log_line) > lines_before;
    scenario.check(was_noticed, "noticed", || "no node noticed within 6 s".to_owned());
    scenario.deployment.redis().resume(primary);
    scenario.wait(Duration::from_secs(2)).await;
    scenario.end_fault(fault, format!("Redis node {primary} was frozen for 6 s"));
    let limit = Duration::from_millis(600);
    scenario.record_duration("until the first node noticed", detection_time, Some(limit));
}

async fn black_hole_primary(scenario: &mut RunningScenario) {
    let baseline_start = Instant::now();
    scenario.wait(Duration::from_secs(4)).await;
    let baseline = scenario.latency(baseline_start, 0.99);
    let fault = scenario.begin_fault("packets from the nodes to one primary vanish");
    let began = Instant::now();
    let primary = scenario.deployment.redis().primary_of(0).await;
    let redis_namespace = scenario.deployment.redis_namespace(primary);
    for node in 0..scenario.deployment.spec.nodes {
        scenario.deployment.namespaces().cut(node, redis_namespace);
    }
    scenario.wait(Duration::from_secs(10)).await;
    let lost: u64 = (0..scenario.deployment.spec.nodes)
        .map(|node| scenario.deployment.namespaces().affected_packets(node, redis_namespace))
        .sum();
    let fault_latency = scenario.latency(began, 0.99);
    scenario.end_fault(fault, evidence_if(lost > 0, format!("{lost} packets vanished")));
    scenario.record_duration(
        "blind during the fault",
        scenario.blind_for(began),
        Some(Duration::ZERO),
    );
    scenario.record_duration("response time before, p99", baseline, None);
    scenario.record_duration("response time during the fault, p99", fault_latency, Some(baseline * 2));
}

async fn wipe_redis(scenario: &mut RunningScenario) {
    scenario.load.set_revocation_rate(20);
    scenario.wait(Duration::from_secs(3)).await;
    scenario.load.set_revocation_rate(2);
    let fault = scenario.begin_fault("all six Redis nodes are killed and restart without data");
    let redis = scenario.deployment.redis();
    for n in 0..NODES {
        redis.kill(n);
    }
    scenario.wait(Duration::from_secs(1)).await;
    redis.revive().await;
    let revived_at = Instant::now();
    scenario.deployment.until_healthy().await;
    let recovery_time = revived_at.elapsed();
    scenario.record_duration(
        "until all nodes were coherent after Redis returned",
        recovery_time,
        None,
    );
    scenario.end_fault(fault, "all six were killed and keep nothing on disk");
    check_restored(scenario).await;
}

/// Stops revoking, and waits until Redis has all revocations. One that only gossip has committed dies with the last node.
pub(super) async fn flush_revocations(scenario: &mut RunningScenario) {
    scenario.load.set_revocation_rate(0);
    // Nodes commit lost revocations again after a random delay. Wait until a node confirms that Redis has all of them.
    let began = Instant::now();
    let mut difference = String::new();
    // `authmesh observe` compares a node with Redis. It skips channels under repair, so require that it checked all 64.
    let arguments = ["observe", "--channels", "64", "--sample", "1", "--json"];
    while began.elapsed() < Duration::from_secs(90) {
        let (code, out, error) = scenario.deployment.fleet.node(1).command(&arguments);
        let report: serde_json::Value = serde_json::from_str(&out).unwrap_or_default();
        difference = out + &error;
        if code == 0 && report["checked"]["channels"] == 64 {
            difference.clear();
            break;
        }
        scenario.wait(Duration::from_millis(100)).await;
    }
    scenario.check(difference.is_empty(), "merged", || {
        format!("Redis lacks revocations after 90 s: {difference}")
    });
    scenario.record_duration("until Redis had every revocation", began.elapsed(), None);
}

/// Checks that Redis has all revocations again. Then restarts all nodes at once, so that they can only learn the
/// revocations from Redis.
pub(super) async fn check_restored(scenario: &mut RunningScenario) {
    flush_revocations(scenario).await;
    let fault = scenario.begin_fault("all nodes are killed and restart with the data in Redis");
    for node in 0..scenario.deployment.spec.nodes {
        scenario.deployment.kill(node);
    }
    for node in 0..scenario.deployment.spec.nodes {
        scenario.deployment.restart_unready(node).await;
    }
    scenario.deployment.until_healthy().await;
    scenario.end_fault(fault, "all nodes were killed");
    // Tolerates 503s, because nodes are still blind right after the restart.
    scenario.tolerate_errors();
}

async fn lost_writes(scenario: &mut RunningScenario) {
    scenario.load.set_revocation_rate(1).set_verification_rate(10);
    let redis = scenario.deployment.redis();
    let primary = redis.primary_of(0).await;
    let replica = redis.replica_of(primary).await;
    // By default, a replica does not take over once it has been cut off for about 20 times `cluster-node-timeout`. On a
    // slow machine, the revocations below take that long.
    let any_data_age = ["CONFIG", "SET", "cluster-replica-validity-factor", "0"];
    redis.cli(replica, &any_data_age).await.unwrap();
    let fault = scenario.begin_fault("a primary dies before its replica has received all writes");
    let primary_namespace = scenario.deployment.redis_namespace(primary);
    let replica_namespace = scenario.deployment.redis_namespace(replica);
    scenario
        .deployment
        .namespaces()
        .cut(primary_namespace, replica_namespace);
    let acknowledged = scenario.load.revoke_many(0, 15_000, Duration::from_secs(10)).await;
    let written = replication_offset(redis, primary).await;
    let lost_bytes = written.saturating_sub(replication_offset(redis, replica).await);
    redis.kill(primary);
    if await_failover(scenario, 0, primary).await.is_none() {
        return;
    }
    scenario.deployment.namespaces().heal();
    scenario.wait(Duration::from_secs(5)).await;
    let evidence = format!("the replica took over without {lost_bytes} bytes of writes");
    scenario.end_fault(fault, evidence_if(lost_bytes > 0, evidence));
    if acknowledged < 5_000 {
        scenario.set_not_staged(format!("only {acknowledged} revocations were committed"));
    } else if lost_bytes > 0 {
        // The first node that detects the loss starts a new epoch. The other nodes may only adopt it.
        let detections = scenario.stats("/counts/lost_writes").await + scenario.stats("/counts/adoptions").await;
        scenario.check(detections > 0, "noticed", || {
            "no node noticed the lost writes".to_owned()
        });
    }
    scenario.record_value(
        "revocations committed while the replica was cut off",
        to_f64(acknowledged),
        "",
        None,
    );
    check_restored(scenario).await;
}

async fn isolate_primary(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let fault = scenario.begin_fault("one primary and one authmesh node are cut off from all others");
    let primary = scenario.deployment.redis().primary_of(0).await;
    let namespaces = scenario.deployment.namespaces();
    let minority = [0, scenario.deployment.redis_namespace(primary)];
    let majority: Vec<usize> = (0..namespaces.count()).filter(|n| !minority.contains(n)).collect();
    namespaces.partition(&minority, &majority);
    let mut rng = scenario.rng.clone();
    let mut accepted = 0;
    for _ in 0..10 {
        let (_, receipt) = scenario.load.revoke_at(0, &mut rng).await;
        accepted += usize::from(receipt != crate::history::ReceiptState::Refused);
    }
    scenario.wait(Duration::from_secs(5)).await;
    let drops = namespaces.affected_packets(0, 1);
    namespaces.heal();
    scenario.wait(Duration::from_secs(2)).await;
    let evidence = format!("the minority accepted {accepted} revocations");
    scenario.end_fault(fault, evidence_if(drops > 0, evidence));
}

async fn cut_l2_connections(scenario: &mut RunningScenario) {
    scenario.load.set_verification_rate(10).set_change_rate(16);
    let fault = scenario.begin_fault("connections of the cluster client are cut one after the other");
    let began = Instant::now();
    let mut cuts = 0;
    let mut rng = scenario.rng.clone();
    let redis = scenario.deployment.redis();
    let primaries = redis.primaries().await;
    while cuts < 50 && began.elapsed() < Duration::from_secs(20) {
        let node = *rng.choose(&primaries);
        let clients = redis.cli(node, &["CLIENT", "LIST"]).await.unwrap();
        let clients = clients
            .lines()
            .filter(|client| client.contains(" name=authmesh-values "));
        let ids: Vec<&str> = clients.filter_map(|client| client.split(['=', ' ']).nth(1)).collect();
        if !ids.is_empty() {
            let id: &str = ids[rng.below(ids.len())];
            let reply = redis.cli(node, &["CLIENT", "KILL", "ID", id]).await;
            cuts += usize::from(reply.is_ok_and(|count| count.trim() == "1"));
        }
        scenario.wait(Duration::from_millis(50)).await;
    }
    scenario.end_fault(fault, evidence_if(cuts > 0, format!("{cuts} connections were cut")));
    scenario.record_duration(
        "blind during the fault",
        scenario.blind_for(began),
        Some(Duration::ZERO),
    );
    let hits_before = scenario.stats("/counts/cache_l2").await;
    scenario
        .until("nodes find records in L2 again", Duration::from_secs(30), async || {
            scenario.stats("/counts/cache_l2").await > hits_before
        })
        .await;
}

#[allow(clippy::cast_precision_loss)]
fn to_f64(count: usize) -> f64 {
    count as f64
}
