//! Each server fails in turn, so that every worker loses the node that it follows at least once.

use std::time::Duration;

use super::scenario;
use crate::deployment::{ClusterSpec, Deployment, Network};
use crate::runner::{LEASE, RunningScenario, Scenario, evidence_if};

/// Longer than both the time to fail over and the time for which a revoked token may pass.
const FAULT_DURATION: Duration = Duration::from_secs(11);

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        scenario!(
            "35",
            "followed-node-cut",
            "the node of the workers is cut off from the cluster",
            "workers move to a coherent node",
            || ClusterSpec::with_network(Network::Kernel),
            isolate
        ),
        scenario!(
            "36",
            "followed-node-frozen",
            "the node of the workers is frozen",
            "workers move to a coherent node",
            ClusterSpec::default,
            freeze
        ),
        scenario!(
            "37",
            "followed-node-killed",
            "the node of the workers is killed and restarted",
            "workers move to a coherent node",
            ClusterSpec::default,
            kill
        ),
    ]
}

async fn isolate(scenario: &mut RunningScenario) {
    fail_each_server(scenario, "cut off", |deployment, node| deployment.isolate(node)).await;
}

async fn freeze(scenario: &mut RunningScenario) {
    fail_each_server(scenario, "frozen", Deployment::freeze).await;
}

async fn kill(scenario: &mut RunningScenario) {
    fail_each_server(scenario, "killed", Deployment::kill).await;
}

async fn fail_each_server(scenario: &mut RunningScenario, state: &str, inject: fn(&mut Deployment, usize)) {
    scenario.expect_failover();
    for node in scenario.deployment.spec.servers() {
        let fault = scenario.begin_fault(&format!("node {node} is {state}"));
        inject(&mut scenario.deployment, node);
        scenario.wait(FAULT_DURATION).await;
        let evidence = match scenario.load.client(node).admin("/v1/health").await {
            Some(health) => evidence_if(health["coherent"] == false, format!("node {node} was blind")),
            None => format!("node {node} did not respond"),
        };
        scenario.deployment.heal().await;
        scenario.end_fault(fault, evidence);
        scenario.deployment.until_healthy().await;
        scenario.wait(LEASE).await;
    }
}
