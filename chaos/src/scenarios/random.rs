//! Random combinations of faults, chosen by the seed.

use std::time::{Duration, Instant};

use authmesh_test_support::mock_provider::MockBehavior;
use authmesh_test_support::redis_cluster::NODES as REDIS_NODES;
use serde_json::json;

use super::rollouts::Rollout;
use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::runner::{LEASE, MAX_STALENESS, RunningScenario, Scenario};

/// This long after the last fault, every node must be coherent and complete its sign-outs.
const MAX_RECOVERY: Duration = Duration::from_secs(60);
/// A rollout takes about as long as this many combinations of faults.
const COMBINATIONS_PER_ROLLOUT: usize = 6;

pub(super) fn scenarios() -> Vec<Scenario> {
    let spec = || ClusterSpec {
        network: Network::Kernel,
        snapshot: true,
        real_issuer: true,
        ..ClusterSpec::default()
    };
    vec![scenario!(
        "32",
        "random",
        "random combinations of all faults",
        "all invariants, and recovery within a minute",
        spec,
        random
    )]
}

/// Possible faults. At most one authmesh node is down at a time, because a revocation may be lost if all nodes that
/// know it die together.
#[derive(Clone, Copy, Debug)]
enum FaultKind {
    KillRedis,
    PauseRedis,
    /// A Redis replica takes over from its primary.
    Promote,
    /// Redis refuses the connections of all nodes.
    RefuseRedis,
    RefuseRedisToOne,
    KillNode,
    FreezeNode,
    Partition,
    /// Some of the packets to one node are lost.
    Loss,
    /// All packets from one node to another are lost.
    OneWay,
    IdpFails,
    IdpHangs,
    /// The identity provider rotates its signing key.
    Rotate,
    /// Redis closes all pub/sub connections.
    CutSubscribers,
    /// Many revocations at once.
    Storm,
}

const ALL_FAULTS: [FaultKind; 15] = [
    FaultKind::KillRedis,
    FaultKind::PauseRedis,
    FaultKind::Promote,
    FaultKind::RefuseRedis,
    FaultKind::RefuseRedisToOne,
    FaultKind::KillNode,
    FaultKind::FreezeNode,
    FaultKind::Partition,
    FaultKind::Loss,
    FaultKind::OneWay,
    FaultKind::IdpFails,
    FaultKind::IdpHangs,
    FaultKind::Rotate,
    FaultKind::CutSubscribers,
    FaultKind::Storm,
];

async fn random(scenario: &mut RunningScenario) {
    // Allows 503, because several faults together may leave a node without signing keys or revocations.
    scenario.tolerate_errors();
    let began = Instant::now();
    let time = Duration::from_secs_f64(scenario.minutes * 60.0);
    // Six rollouts in a row cover each kind with and without gossip seeds.
    let mut turn = scenario.rng.below(2 * Rollout::ALL.len());
    while began.elapsed() < time {
        let rollout = Rollout::ALL[turn % Rollout::ALL.len()];
        let has_seeds = turn.is_multiple_of(2);
        turn += 1;

        let fault = scenario.begin_fault(&format!("{rollout:?}"));
        let last_start = rollout.run(scenario, has_seeds).await;
        let seeds = if has_seeds { "with" } else { "without" };
        scenario.end_fault(fault, format!("all nodes were replaced, {seeds} gossip seeds"));
        check_recovery(scenario, last_start).await;

        for remaining in (0..COMBINATIONS_PER_ROLLOUT).rev() {
            let ended_at = combine_faults(scenario).await;
            if remaining == 0 || scenario.rng.sample() < 0.5 {
                check_recovery(scenario, ended_at).await;
            }
        }
    }
}

/// Injects up to three faults, and ends them. Returns when they ended.
async fn combine_faults(scenario: &mut RunningScenario) -> Instant {
    let fault_count = 1 + scenario.rng.below(3);
    let mut faults = Vec::new();
    for _ in 0..fault_count {
        let choice = *scenario.rng.choose(&ALL_FAULTS);
        faults.push((
            scenario.begin_fault(&format!("{choice:?}")),
            inject(scenario, choice).await,
        ));
        let pause = 200 + scenario.rng.below(3_000);
        scenario
            .wait(Duration::from_millis(pause.try_into().unwrap_or(0)))
            .await;
    }
    // Sometimes the faults last so long that an isolated node must have become blind.
    if scenario.rng.sample() < 0.3 {
        scenario.wait(MAX_STALENESS + LEASE).await;
    }

    scenario.deployment.heal().await;
    for (fault, description) in faults {
        scenario.end_fault(fault, description);
    }
    Instant::now()
}

/// Waits until every node is coherent and completes a sign-out, and checks how long that took after the last fault.
async fn check_recovery(scenario: &mut RunningScenario, last_fault: Instant) {
    scenario.deployment.until_healthy().await;
    let sign_out = json!({ "issuer": scenario.deployment.idps[0].issuer(), "subject": "user-without-tokens", "wait_for_next_second": false });
    for node in scenario.deployment.fleet.running() {
        let client = scenario.load.client(node);
        let goal = format!("node {node} completes a sign-out");
        scenario
            .until(&goal, MAX_RECOVERY, async || client.revokes_everywhere(&sign_out).await)
            .await;
    }

    let elapsed = last_fault.elapsed();
    scenario.check(elapsed <= MAX_RECOVERY, "recovery", || {
        format!("the cluster recovered {} s after the last fault", elapsed.as_secs())
    });
}

/// Injects a fault and describes it.
async fn inject(scenario: &mut RunningScenario, kind: FaultKind) -> String {
    let nodes = scenario.deployment.spec.nodes;
    let node = scenario.rng.below(nodes);
    let receiver_offset = scenario.rng.below(nodes);
    let redis_node = scenario.rng.below(REDIS_NODES);
    let deployment = &mut scenario.deployment;
    match kind {
        FaultKind::KillRedis => {
            deployment.redis().kill(redis_node);
            format!("node {redis_node}")
        }
        FaultKind::PauseRedis => {
            if !deployment.redis().runs(redis_node) {
                return "it was already dead".to_owned();
            }
            deployment.redis().pause(redis_node);
            format!("node {redis_node}")
        }
        FaultKind::Promote => {
            let reply = deployment.redis().cli(redis_node, &["CLUSTER", "FAILOVER"]).await;
            format!("node {redis_node}: {}", reply.unwrap_or_else(|error| error).trim())
        }
        FaultKind::RefuseRedis => {
            deployment.refuse_redis();
            "to all nodes".to_owned()
        }
        FaultKind::RefuseRedisToOne => {
            deployment.refuse_redis_to(node);
            format!("to node {node}")
        }
        FaultKind::KillNode | FaultKind::FreezeNode if deployment.fleet.running().len() < nodes => {
            "a node is already down".to_owned()
        }
        FaultKind::KillNode => {
            deployment.kill(node);
            format!("node {node}")
        }
        FaultKind::FreezeNode => {
            deployment.freeze(node);
            format!("node {node}")
        }
        FaultKind::Partition => {
            let all_nodes: Vec<usize> = (0..nodes).collect();
            let (left, right) = all_nodes.split_at(nodes / 2);
            deployment.namespaces().partition(left, right);
            format!("{left:?} from {right:?}")
        }
        FaultKind::Loss => {
            (0..nodes)
                .filter(|sender| *sender != node)
                .for_each(|sender| deployment.namespaces().lose(sender, node, 0.3));
            format!("30 % of the packets to node {node}")
        }
        FaultKind::OneWay => {
            let receiver = (node + 1 + receiver_offset % (nodes - 1)) % nodes;
            deployment.namespaces().cut_one_way(node, receiver);
            format!("from node {node}")
        }
        FaultKind::IdpFails => {
            deployment.idps[0].behave(MockBehavior::Failing(500));
            "the first provider".to_owned()
        }
        FaultKind::IdpHangs => {
            deployment.idps[0].behave(MockBehavior::Silent);
            "the first provider".to_owned()
        }
        FaultKind::Rotate => {
            let keep_old_keys = true;
            deployment.idps[0].rotate(keep_old_keys);
            format!("to {}", deployment.idps[0].kid())
        }
        FaultKind::CutSubscribers => {
            let mut cut_count = 0;
            for n in (0..REDIS_NODES).filter(|n| deployment.redis().runs(*n)) {
                let reply = deployment.redis().cli(n, &["CLIENT", "KILL", "TYPE", "pubsub"]).await;
                cut_count += usize::from(reply.is_ok());
            }
            format!("at {cut_count} nodes of Redis")
        }
        FaultKind::Storm => {
            let acknowledged = scenario.load.revoke_many(node, 500, Duration::from_secs(2)).await;
            format!("{acknowledged} of 500 committed at node {node}")
        }
    }
}
