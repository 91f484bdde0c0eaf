//! What a Deployment does to the nodes of the random scenario. Each new pod has a new name and gossip address, and a
//! rollout waits only for readiness.

use std::time::{Duration, Instant};

use crate::runner::RunningScenario;

#[derive(Clone, Copy, Debug)]
pub(super) enum Rollout {
    /// A node crashes, and a rolling update follows at once.
    UpdateAfterCrash,
    /// A release crashes during each start, and is rolled back while the other nodes are replaced.
    CrashLoop,
    /// The nodes are scaled to zero and up again. Some of them, or all, crash instead of stopping.
    ScaleToZero,
}

impl Rollout {
    pub(super) const ALL: [Self; 3] = [Self::UpdateAfterCrash, Self::CrashLoop, Self::ScaleToZero];

    /// Returns when the last pod was started.
    pub(super) async fn run(self, scenario: &mut RunningScenario, has_seeds: bool) -> Instant {
        let node = scenario.rng.below(scenario.deployment.spec.nodes);
        match self {
            Self::UpdateAfterCrash => scenario.deployment.kill(node),
            Self::CrashLoop => crash_repeatedly(scenario, node, has_seeds).await,
            Self::ScaleToZero => return scale_to_zero_and_up(scenario, has_seeds).await,
        }
        update_all(scenario, node, has_seeds).await
    }
}

async fn crash_repeatedly(scenario: &mut RunningScenario, node: usize, has_seeds: bool) {
    scenario.deployment.leave(node).await;
    for _ in 0..3 + scenario.rng.below(4) {
        scenario.deployment.renew_identity(node, has_seeds);
        scenario.deployment.fleet.relaunch(node);
        // Most steps of a start are early, so short lives are more likely.
        let lifetime = Duration::from_secs(2).mul_f64(scenario.rng.sample().powi(2));
        scenario.wait(lifetime).await;
        scenario.deployment.kill(node);
    }
}

/// Replaces the node `stopped`, and then each other one.
async fn update_all(scenario: &mut RunningScenario, stopped: usize, has_seeds: bool) -> Instant {
    let deployment = &mut scenario.deployment;
    let mut started_at = Instant::now();
    for node in [stopped].into_iter().chain(deployment.fleet.running()) {
        if node != stopped {
            deployment.leave(node).await;
        }
        deployment.renew_identity(node, has_seeds);
        started_at = Instant::now();
        deployment.restart(node).await;
    }
    started_at
}

async fn scale_to_zero_and_up(scenario: &mut RunningScenario, has_seeds: bool) -> Instant {
    let deployment = &mut scenario.deployment;
    let nodes = deployment.spec.nodes;
    let crash_count = scenario.rng.below(nodes + 1);
    for node in 0..nodes {
        if node < crash_count {
            deployment.kill(node);
        } else {
            deployment.leave(node).await;
        }
    }

    for node in 0..nodes {
        deployment.renew_identity(node, has_seeds);
        deployment.restart_unready(node).await;
    }
    Instant::now()
}
