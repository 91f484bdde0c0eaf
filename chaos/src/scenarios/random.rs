//! Random combinations of faults, chosen by the seed.

use std::time::{Duration, Instant};

use authmesh_test_support::mock_provider::MockBehavior;
use authmesh_test_support::redis_cluster::NODES as REDIS_NODES;

use super::scenario;
use crate::runner::{LEASE, MAX_STALENESS, RunningScenario, Scenario};
use crate::world::{ClusterSpec, Network};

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
        "all invariants",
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
    let (began, time) = (Instant::now(), Duration::from_secs_f64(scenario.minutes * 60.0));
    while began.elapsed() < time {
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
        // Ends all faults.
        scenario.world.heal().await;
        for (fault, description) in faults {
            scenario.end_fault(fault, description);
        }
        if scenario.rng.sample() < 0.5 {
            scenario.world.until_healthy().await;
        }
    }
}

/// Injects a fault and describes it.
async fn inject(scenario: &mut RunningScenario, kind: FaultKind) -> String {
    let nodes = scenario.world.spec.nodes;
    let (node, receiver_offset) = (scenario.rng.below(nodes), scenario.rng.below(nodes));
    let redis_node = scenario.rng.below(REDIS_NODES);
    let world = &mut scenario.world;
    match kind {
        FaultKind::KillRedis => {
            world.redis().kill(redis_node);
            format!("node {redis_node}")
        }
        FaultKind::PauseRedis => {
            if !world.redis().runs(redis_node) {
                return "it was already dead".to_owned();
            }
            world.redis().pause(redis_node);
            format!("node {redis_node}")
        }
        FaultKind::Promote => {
            let reply = world.redis().cli(redis_node, &["CLUSTER", "FAILOVER"]).await;
            format!("node {redis_node}: {}", reply.unwrap_or_else(|error| error).trim())
        }
        FaultKind::RefuseRedis => {
            world.refuse_redis();
            "to all nodes".to_owned()
        }
        FaultKind::RefuseRedisToOne => {
            world.refuse_redis_to(node);
            format!("to node {node}")
        }
        FaultKind::KillNode | FaultKind::FreezeNode if world.fleet.running().len() < nodes => {
            "a node is already down".to_owned()
        }
        FaultKind::KillNode => {
            world.kill(node);
            format!("node {node}")
        }
        FaultKind::FreezeNode => {
            world.freeze(node);
            format!("node {node}")
        }
        FaultKind::Partition => {
            let all_nodes: Vec<usize> = (0..nodes).collect();
            let (left, right) = all_nodes.split_at(nodes / 2);
            world.namespaces().partition(left, right);
            format!("{left:?} from {right:?}")
        }
        FaultKind::Loss => {
            (0..nodes)
                .filter(|sender| *sender != node)
                .for_each(|sender| world.namespaces().lose(sender, node, 0.3));
            format!("30 % of the packets to node {node}")
        }
        FaultKind::OneWay => {
            let receiver = (node + 1 + receiver_offset % (nodes - 1)) % nodes;
            world.namespaces().cut_one_way(node, receiver);
            format!("from node {node}")
        }
        FaultKind::IdpFails => {
            world.idps[0].behave(MockBehavior::Failing(500));
            "the first provider".to_owned()
        }
        FaultKind::IdpHangs => {
            world.idps[0].behave(MockBehavior::Silent);
            "the first provider".to_owned()
        }
        FaultKind::Rotate => {
            let keep_old_keys = true;
            world.idps[0].rotate(keep_old_keys);
            format!("to {}", world.idps[0].kid())
        }
        FaultKind::CutSubscribers => {
            let mut cut_count = 0;
            for n in (0..REDIS_NODES).filter(|n| world.redis().runs(*n)) {
                let reply = world.redis().cli(n, &["CLIENT", "KILL", "TYPE", "pubsub"]).await;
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
