//! Redis is unavailable for a long time.

use std::time::{Duration, Instant};

use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::history::Decision;
use crate::runner::{RunningScenario, Scenario, evidence_if};

/// A starting node that cannot load the revocations rejects all requests for at least this long.
const MIN_STARTUP_WAIT: Duration = Duration::from_secs(9);

pub(super) fn scenarios() -> Vec<Scenario> {
    let in_namespaces = || ClusterSpec::with_network(Network::Kernel);
    let with_snapshots = || ClusterSpec {
        network: Network::Kernel,
        snapshot: true,
        ..ClusterSpec::default()
    };
    vec![
        scenario!(
            "7",
            "redis-down",
            "Redis is unavailable for 60 s",
            "verifications and revocations continue",
            in_namespaces,
            redis_down
        ),
        scenario!(
            "7b",
            "redis-down-member-dead",
            "a node dies while Redis is unavailable",
            "nodes report that they are blind until it is forgotten",
            in_namespaces,
            member_dead
        ),
        scenario!(
            "7c",
            "redis-down-all-restarted",
            "all nodes restart while Redis is unavailable",
            "after 10 s, nodes answer and report that they are blind",
            with_snapshots,
            all_restarted
        ),
    ]
}

async fn redis_down(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("Redis refuses every connection");
    scenario.deployment.refuse_redis();
    let began = Instant::now();
    scenario.wait(Duration::from_secs(60)).await;
    let findings = scenario.findings_since(began);
    let refused = scenario.deployment.refused_by_redis();
    scenario.end_fault(
        fault,
        evidence_if(refused > 0, format!("{refused} packets were refused")),
    );
    scenario.record_duration(
        "blind during the fault",
        scenario.blind_for(began),
        Some(Duration::ZERO),
    );
    let p99 = findings.propagation_at(0.99).unwrap_or_default();
    let limit = Duration::from_secs(1);
    scenario.record_duration("from the request to the last node, p99", p99, Some(limit));
    scenario.check(findings.propagation.len() > 50, "load", || {
        format!("only {} revocations", findings.propagation.len())
    });
}

async fn member_dead(scenario: &mut RunningScenario) {
    let victim = scenario.deployment.spec.nodes - 1;
    let valid_token = scenario.load.tokens().issue_outside_load();
    scenario.load.verify_at(0, valid_token).await;
    let fault = scenario.begin_fault("Redis refuses connections, and a node is killed");
    scenario.deployment.refuse_redis();
    scenario.deployment.kill(victim);
    let goal = "the other nodes are blind";
    let wait = scenario.until(goal, Duration::from_secs(20), async || {
        // A blind node returns 503 on a sensitive route.
        let encoded = scenario.load.tokens().encoded(valid_token);
        let is_sensitive = true;
        scenario
            .load
            .client(0)
            .verify(valid_token, &encoded, is_sensitive)
            .await
            == Decision::Unavailable
    });
    let time_to_blind = wait.await;
    let decision = scenario.load.verify_at(0, valid_token).await;
    scenario.check(decision == Decision::AcceptedBlind, "serve", || {
        format!("a blind node answered {decision:?} on an ordinary route")
    });
    let goal = "the other nodes report that it is gone";
    let wait = scenario.until(goal, Duration::from_secs(30), async || {
        scenario.members(0).await.iter().any(|member| !member.live)
    });
    wait.await;
    let refused = scenario.deployment.refused_by_redis();
    let name = format!("n{victim}");
    let arguments = ["members", "forget", name.as_str(), "--yes"];
    let (code, stdout, stderr) = scenario.deployment.fleet.node(0).command(&arguments);
    scenario.check(code == 0, "forget", || {
        format!("`members forget {name}` exited with {code}: {stdout}{stderr}")
    });
    let recovery_time = scenario.deployment.until_healthy().await;
    scenario.end_fault(
        fault,
        evidence_if(refused > 0, format!("{refused} packets were refused")),
    );
    scenario.record_duration("until the other nodes were blind", time_to_blind, None);
    scenario.record_duration("until they were coherent after it was forgotten", recovery_time, None);
}

async fn all_restarted(scenario: &mut RunningScenario) {
    let nodes = scenario.deployment.spec.nodes;
    scenario.wait(Duration::from_secs(3)).await;
    // Revocations of the last second may not be on disk yet, so stop revoking first.
    scenario.load.set_revocation_rate(0);
    scenario.wait(Duration::from_secs(2)).await;
    let fault = scenario.begin_fault("Redis refuses connections, and all nodes are killed and restarted");
    // 503s and missing responses are expected while all nodes are down.
    scenario.tolerate_errors();
    scenario.deployment.refuse_redis();
    (0..nodes).for_each(|node| scenario.deployment.kill(node));
    // `MIN_STARTUP_WAIT` counts from the first start, because the first node may serve before the last one runs.
    let started = Instant::now();
    for node in 0..nodes {
        scenario.deployment.restart_unready(node).await;
    }
    scenario.wait(Duration::from_secs(16)).await;
    let accepted = scenario.accepted_between(started, started + MIN_STARTUP_WAIT);
    let serving_since = Instant::now();
    scenario.wait(Duration::from_secs(5)).await;
    let served = scenario.accepted_since(serving_since);
    let refused = scenario.deployment.refused_by_redis();
    scenario.end_fault(
        fault,
        evidence_if(refused > 0, format!("{refused} packets were refused")),
    );
    scenario.record_count("tokens accepted within 9 s of the first start", accepted, 0);
    scenario.check(served > 0, "serve", || {
        "no node accepted a token during the outage".into()
    });
    // Removes the network faults, so that Redis is reachable again.
    scenario.deployment.namespaces().heal();
    let recovery_time = scenario.deployment.until_healthy().await;
    scenario.record_duration("until all were coherent after Redis returned", recovery_time, None);
}
