//! Faults of the network between the nodes. Each node has its own network namespace, in which the kernel drops packets.

use std::time::{Duration, Instant};

use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::runner::{LEASE, RunningScenario, Scenario, evidence_if};

pub(super) fn scenarios() -> Vec<Scenario> {
    let in_namespaces = || ClusterSpec::with_network(Network::Kernel);
    vec![
        scenario!(
            "14",
            "gossip-loss",
            "no Redis, and 30 % of the packets are lost",
            "all nodes learn every revocation",
            in_namespaces,
            lose_packets
        ),
        scenario!(
            "15",
            "gossip-partition",
            "no Redis, and a partition for 30 s",
            "the nodes recover completely",
            in_namespaces,
            partition
        ),
        scenario!(
            "16",
            "one-way",
            "packets from one node to another are lost",
            "no node is declared dead",
            in_namespaces,
            cut_one_direction
        ),
        scenario!(
            "17",
            "one-node-cut",
            "one node is cut off from everything",
            "it reports that it is blind",
            in_namespaces,
            isolate_node
        ),
    ]
}

pub(super) fn node_pairs(scenario: &RunningScenario) -> Vec<(usize, usize)> {
    let nodes = scenario.deployment.spec.nodes;
    let pairs_from = |from| (0..nodes).filter(move |to| *to != from).map(move |to| (from, to));
    (0..nodes).flat_map(pairs_from).collect()
}

fn lost_packets(scenario: &RunningScenario) -> u64 {
    node_pairs(scenario)
        .into_iter()
        .map(|(from, to)| scenario.deployment.namespaces().affected_packets(from, to))
        .sum()
}

async fn lose_packets(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("Redis refuses connections, and 30 % of the packets between nodes are lost");
    let began = Instant::now();
    scenario.deployment.refuse_redis();
    for (from, to) in node_pairs(scenario) {
        scenario.deployment.namespaces().lose(from, to, 0.3);
    }
    scenario.wait(Duration::from_secs(12)).await;
    let findings = scenario.findings_since(began);
    let lost = lost_packets(scenario);
    let refused = scenario.deployment.refused_by_redis();
    let evidence = format!("{lost} packets lost, {refused} refused");
    scenario.end_fault(fault, evidence_if(lost > 0 && refused > 0, evidence));
    let worst = findings.propagation_at(1.0).unwrap_or_default();
    let limit = Duration::from_secs(5);
    scenario.record_duration("from the request to the last node, worst", worst, Some(limit));
}

async fn partition(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("Redis refuses connections, and a partition splits the nodes into halves");
    scenario.deployment.refuse_redis();
    let nodes: Vec<usize> = (0..scenario.deployment.spec.nodes).collect();
    let (left, right) = nodes.split_at(nodes.len() / 2);
    scenario.deployment.namespaces().partition(left, right);
    scenario.wait(Duration::from_secs(30)).await;
    let lost = lost_packets(scenario);
    let refused = scenario.deployment.refused_by_redis();
    scenario.deployment.namespaces().heal();
    // `heal` has also restored Redis. Cut it off again, so that the nodes must find each other by gossip.
    scenario.deployment.refuse_redis();
    let recovery_time = scenario.deployment.until_healthy().await;
    let evidence = format!("{lost} packets lost, {refused} refused");
    scenario.end_fault(fault, evidence_if(lost > 0 && refused > 0, evidence));
    scenario.record_duration("until all were coherent, still without Redis", recovery_time, None);
}

async fn cut_one_direction(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("packets from node 0 to node 1 are lost");
    scenario.deployment.namespaces().cut_one_way(0, 1);
    let began = Instant::now();
    let mut declared_dead = 0;
    while began.elapsed() < Duration::from_secs(15) {
        declared_dead += scenario.count_declared_dead().await;
        scenario.wait(Duration::from_millis(250)).await;
    }
    let lost = scenario.deployment.namespaces().affected_packets(0, 1);
    scenario.deployment.namespaces().heal();
    let recovery_time = scenario.deployment.until_healthy().await;
    scenario.end_fault(fault, evidence_if(lost > 0, format!("{lost} packets were lost")));
    scenario.record_count("times that a node declared a living one dead", declared_dead, 0);
    let limit = Duration::from_secs(10);
    scenario.record_duration("until all views agreed", recovery_time, Some(limit));
}

async fn isolate_node(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let node = scenario.deployment.spec.nodes - 1;
    let fault = scenario.begin_fault("one node is cut off");
    let began = Instant::now();
    scenario.deployment.isolate(node);
    // The links were cut one by one, so the node is isolated only from now on.
    let isolated_at = Instant::now();
    scenario.wait(Duration::from_secs(10)).await;
    let lost = scenario.deployment.namespaces().affected_packets(node, 0);
    let coherent_for = scenario.coherent_for(node, began).saturating_sub(isolated_at - began);
    scenario.deployment.namespaces().heal();
    let recovery_time = scenario.deployment.until_healthy().await;
    scenario.end_fault(
        fault,
        evidence_if(lost > 0, format!("{lost} packets to node 0 were lost")),
    );
    let limit = LEASE + Duration::from_secs(1);
    scenario.check(coherent_for <= limit, "lease", || {
        format!("it claimed to be coherent {coherent_for:?} after it was cut off")
    });
    scenario.record_duration("time that it still served sensitive routes", coherent_for, Some(limit));
    scenario.record_duration("until all were coherent", recovery_time, None);
}
