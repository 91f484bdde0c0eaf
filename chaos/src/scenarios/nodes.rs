//! Authmesh nodes are starved of CPU time, restarted, or replaced.

use std::fs;
use std::time::{Duration, Instant};

use authmesh_test_support::fleet::Program;
use authmesh_test_support::redis_cluster::NODES as REDIS_NODES;

use super::scenario;
use crate::deployment::ClusterSpec;
use crate::runner::{RunningScenario, Scenario, evidence_if};

/// Socket reads. Pipelined requests count once, and so does a script.
const READS: &str = "total_reads_processed:";
const CONNECTIONS: &str = "total_connections_received:";

const REDIS_SERVERS: u64 = REDIS_NODES as u64;
const REDIS_PRIMARIES: u64 = REDIS_SERVERS / 2;
/// A starting node queries the addresses of `redis.url` in turn, until one responds.
const FIRST_QUERIES_PER_SERVER: u64 = 1;
/// It then samples each address, four connections at a time, until eight agree. Three others are under way by then.
const SAMPLES_PER_SERVER: u64 = 8 + 3;
/// It keeps one connection each for commands, changes of the logs, values and pub/sub, and up to eight for commits.
const KEPT_PER_PRIMARY: u64 = 4 + 8;
/// A running node opens one connection to each primary at this interval, to see where its address leads.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(25);

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        scenario!(
            "20",
            "starved",
            "a node gets hardly any CPU time for 10 s",
            "no node is declared dead",
            ClusterSpec::default,
            starve_node
        ),
        scenario!(
            "29",
            "rolling-restart",
            "every node is replaced in turn",
            "no errors and no load spikes",
            || ClusterSpec {
                // Only the server exists in the previous release.
                embedded: 0,
                starts_on_previous_release: true,
                ..ClusterSpec::default()
            },
            rolling_restart
        ),
        scenario!(
            "29b",
            "rolling-restart-with-sdk",
            "every node is replaced in turn, and the services always have the current SDK",
            "no errors and no load spikes",
            || ClusterSpec {
                starts_on_previous_release: true,
                ..ClusterSpec::default()
            },
            rolling_restart
        ),
        scenario!(
            "30",
            "address-reused",
            "a new node takes the address of a dead one",
            "the dead node disappears",
            ClusterSpec::default,
            reuse_address
        ),
    ]
}

async fn starve_node(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let victim = scenario.deployment.spec.nodes - 1;
    let fault = scenario.begin_fault("a node repeatedly runs for 10 ms and stops for 190 ms");
    let began = Instant::now();
    let mut freezes = 0;
    let mut declared_dead = 0;
    while began.elapsed() < Duration::from_secs(10) {
        scenario.deployment.freeze(victim);
        let ((), count) = tokio::join!(
            scenario.wait(Duration::from_millis(190)),
            scenario.count_declared_dead()
        );
        declared_dead += count;
        scenario.deployment.thaw(victim);
        scenario.wait(Duration::from_millis(10)).await;
        freezes += 1;
    }
    declared_dead += scenario.count_declared_dead().await;
    scenario.end_fault(fault, format!("it was stopped {freezes} times"));
    scenario.record_count("times that a node declared a living one dead", declared_dead, 0);
}

async fn rolling_restart(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let began = Instant::now();
    let reads_before = redis_total(scenario, READS).await;
    scenario.wait(Duration::from_secs(5)).await;
    let base_rate = per_second(redis_total(scenario, READS).await - reads_before, began);

    let began = Instant::now();
    let reads_before = redis_total(scenario, READS).await;
    let connections_before = redis_total(scenario, CONNECTIONS).await;
    let calls_before = scenario.idp_calls();
    let nodes = scenario.deployment.spec.nodes;
    let fault = scenario.begin_fault("each node shuts down and is replaced");
    roll_out(scenario, &Program::authmesh()).await;
    let mut replaced = nodes as u64;

    // Reading the count opens one connection to each server.
    let connections = redis_total(scenario, CONNECTIONS).await - connections_before - REDIS_SERVERS;
    scenario.record_count(
        "connections to Redis for each start",
        connections.div_ceil(replaced),
        max_connections_per_start(began.elapsed()),
    );
    let extra_rate = per_second(redis_total(scenario, READS).await - reads_before, began) - base_rate;
    let extra_reads = (extra_rate * began.elapsed().div_f64(nodes as f64).as_secs_f64()).round();
    scenario.record_value("requests to Redis per second, before", base_rate, "", None);
    scenario.record_value("further requests to Redis for each start", extra_reads, "", None);

    let mut evidence = format!("{nodes} nodes were replaced by the same version");
    if let Some(previous) = Program::previous() {
        let versions_differ = fs::read(&previous.path).ok() != fs::read(Program::authmesh().path).ok();
        roll_out(scenario, &previous).await;
        replaced *= 2;
        let servers = scenario.deployment.spec.servers().len();
        let text = format!("all {servers} servers were upgraded from the previous version, and then rolled back");
        evidence = evidence_if(versions_differ, text);
    }
    scenario.end_fault(fault, evidence);
    // A new node loads both issuers' JWKS from L2, and the cluster revalidates it with one request to each issuer.
    let calls = scenario.idp_calls() - calls_before;
    scenario.record_count("requests to the providers during the fault", calls, 2 * replaced);
}

async fn roll_out(scenario: &mut RunningScenario, server: &Program) {
    for node in 0..scenario.deployment.spec.nodes {
        if scenario.deployment.spec.servers().contains(&node) {
            scenario.deployment.fleet.install(node, server.clone());
        }
        replace(scenario, node).await;
    }
}

/// What a node and its successor open by design, in a rollout of this length. `docs/design/protocol/rules.md` and the
/// documentation of `authmesh-redis` state the numbers.
fn max_connections_per_start(rollout: Duration) -> u64 {
    let renewals = rollout.as_secs() / RENEWAL_INTERVAL.as_secs() + 1;
    REDIS_SERVERS * (FIRST_QUERIES_PER_SERVER + SAMPLES_PER_SERVER) + REDIS_PRIMARIES * (KEPT_PER_PRIMARY + renewals)
}

/// The sum of a field of `INFO stats` over the Redis Cluster.
async fn redis_total(scenario: &RunningScenario, field: &str) -> u64 {
    let redis = scenario.deployment.redis();
    let mut sum = 0;
    for n in 0..REDIS_NODES {
        let stats = redis.cli(n, &["INFO", "stats"]).await.unwrap_or_default();
        let counts = stats.lines().filter_map(|line| line.strip_prefix(field));
        sum += counts.filter_map(|count| count.trim().parse::<u64>().ok()).sum::<u64>();
    }
    sum
}

#[allow(clippy::cast_precision_loss)]
fn per_second(count: u64, since: Instant) -> f64 {
    (count as f64 / since.elapsed().as_secs_f64()).round()
}

pub(super) async fn replace(scenario: &mut RunningScenario, node: usize) {
    scenario.deployment.leave(node).await;
    scenario.wait(Duration::from_secs(1)).await;
    scenario.deployment.restart(node).await;
    scenario.deployment.until_healthy().await;
}

async fn reuse_address(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let victim = scenario.deployment.spec.nodes - 1;
    let fault = scenario.begin_fault("a node is killed, and another starts at its address at once");
    let old_id = scenario.origin(victim).await;
    scenario.deployment.kill(victim);
    scenario.deployment.restart(victim).await;
    let restarted_at = Instant::now();
    scenario.deployment.until_healthy().await;
    let new_id = scenario.origin(victim).await;
    let nodes = scenario.deployment.spec.nodes;
    let goal = "every node knows the new one and not the old one";
    let wait = scenario.until(goal, Duration::from_secs(60), async || {
        for node in 0..nodes {
            let members = scenario.members(node).await;
            let live_members: Vec<_> = members
                .iter()
                .filter(|member| member.is_self || member.is_alive_in_swim)
                .collect();
            if live_members.len() != nodes || live_members.iter().any(|member| member.origin == old_id) {
                return false;
            }
        }
        true
    });
    wait.await;
    let is_new = old_id != new_id && !old_id.is_empty();
    scenario.end_fault(
        fault,
        evidence_if(is_new, "the address has a new incarnation".to_owned()),
    );
    // Each node renews its registration in Redis every 10 s.
    let limit = Duration::from_secs(10);
    scenario.record_duration("until no node knew the old one", restarted_at.elapsed(), Some(limit));
}
