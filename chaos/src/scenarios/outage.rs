//! Redis is unavailable for a long time.

use std::time::{Duration, Instant};

use super::scenario;
use crate::drill::{Drill, Scenario, proof_if};
use crate::history::Verdict;
use crate::world::{Network, Shape};

/// A starting node that cannot load the revocations rejects all requests for at least this long.
const MIN_STARTUP_WAIT: Duration = Duration::from_secs(9);

pub(super) fn scenarios() -> Vec<Scenario> {
    let in_namespaces = || Shape::on(Network::Kernel);
    let with_snapshots = || Shape {
        network: Network::Kernel,
        snapshot: true,
        ..Shape::default()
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

async fn redis_down(drill: &mut Drill) {
    let fault = drill.begin_fault("Redis refuses every connection");
    drill.world.refuse_redis();
    let began = Instant::now();
    drill.wait(Duration::from_secs(60)).await;
    let (findings, refused) = (drill.findings_since(began), drill.world.refused_by_redis());
    drill.end_fault(fault, proof_if(refused > 0, format!("{refused} packets were refused")));
    drill.time("blind during the fault", drill.blind_for(began), Some(Duration::ZERO));
    let p99 = findings.propagation_at(0.99).unwrap_or_default();
    let limit = Duration::from_secs(1);
    drill.time("from the request to the last node, p99", p99, Some(limit));
    drill.check(findings.propagation.len() > 50, "load", || {
        format!("only {} revocations", findings.propagation.len())
    });
}

async fn member_dead(drill: &mut Drill) {
    let (victim, valid_token) = (drill.world.shape.nodes - 1, drill.load.tokens().issue_reserved());
    drill.load.verify_at(0, valid_token).await;
    let fault = drill.begin_fault("Redis refuses connections, and a node is killed");
    drill.world.refuse_redis();
    drill.world.kill(victim);
    let goal = "the other nodes are blind";
    let wait = drill.until(goal, Duration::from_secs(20), async || {
        // A blind node returns 503 on a sensitive route.
        let text = drill.load.tokens().text(valid_token);
        let is_sensitive = true;
        drill.load.caller(0).verify(valid_token, &text, is_sensitive).await == Verdict::Unavailable
    });
    let time_to_blind = wait.await;
    let verdict = drill.load.verify_at(0, valid_token).await;
    drill.check(verdict == Verdict::AcceptedBlind, "serve", || {
        format!("a blind node answered {verdict:?} on an ordinary route")
    });
    let goal = "the other nodes report that it is gone";
    let wait = drill.until(goal, Duration::from_secs(30), async || {
        drill.members(0).await.iter().any(|member| !member.live)
    });
    wait.await;
    let refused = drill.world.refused_by_redis();
    let name = format!("n{victim}");
    let arguments = ["members", "forget", name.as_str(), "--yes"];
    let (code, stdout, stderr) = drill.world.fleet.node(0).command(&arguments);
    drill.check(code == 0, "forget", || {
        format!("`members forget {name}` exited with {code}: {stdout}{stderr}")
    });
    let recovery_time = drill.world.until_healthy().await;
    drill.end_fault(fault, proof_if(refused > 0, format!("{refused} packets were refused")));
    drill.time("until the other nodes were blind", time_to_blind, None);
    drill.time("until they were coherent after it was forgotten", recovery_time, None);
}

async fn all_restarted(drill: &mut Drill) {
    let nodes = drill.world.shape.nodes;
    drill.wait(Duration::from_secs(3)).await;
    // Revocations of the last second may not be on disk yet, so stop revoking first.
    drill.load.revocations(0);
    drill.wait(Duration::from_secs(2)).await;
    let fault = drill.begin_fault("Redis refuses connections, and all nodes are killed and restarted");
    // 503s and missing responses are expected while all nodes are down.
    drill.excuse_errors();
    drill.world.refuse_redis();
    (0..nodes).for_each(|node| drill.world.kill(node));
    // `MIN_STARTUP_WAIT` counts from the first start, because the first node may serve before the last one runs.
    let started = Instant::now();
    for node in 0..nodes {
        drill.world.restart_unready(node).await;
    }
    drill.wait(Duration::from_secs(16)).await;
    let accepted = drill.accepted_between(started, started + MIN_STARTUP_WAIT);
    let serving_since = Instant::now();
    drill.wait(Duration::from_secs(5)).await;
    let served = drill.accepted_since(serving_since);
    let refused = drill.world.refused_by_redis();
    drill.end_fault(fault, proof_if(refused > 0, format!("{refused} packets were refused")));
    drill.count("tokens accepted within 9 s of the first start", accepted, 0);
    drill.check(served > 0, "serve", || {
        "no node accepted a token during the outage".into()
    });
    // Removes the network faults, so that Redis is reachable again.
    drill.world.namespaces().heal();
    let recovery_time = drill.world.until_healthy().await;
    drill.time("until all were coherent after Redis returned", recovery_time, None);
}
