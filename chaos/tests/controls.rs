//! Negative controls: each disables one defence of authmesh, and the suite must notice. Otherwise its scenarios would
//! prove nothing.
//!
//! | scenarios | disabled | test |
//! | --- | --- | --- |
//! | 14, 15 | anti-entropy | [`without_anti_entropy_a_partition_loses_revocations`] |
//! | 8, 9 | committing revocations again | [`without_recommits_an_emptied_redis_loses_revocations`] |
//! | all with a service | invalidating a changed record | [`without_invalidation_a_changed_record_stays_stale`] |
//!
//! The simulator has the other controls: `HeadsNeverCompared` for scenarios 2 to 4, and `StampsIgnored` for scenario 32.

use std::time::{Duration, Instant};

use authmesh_chaos::deployment::{ClusterSpec, Network};
use authmesh_chaos::history::{Decision, EventKind, Recorder};
use authmesh_chaos::runner::{RunningScenario, Scenario};
use authmesh_test_support::fleet::lock_test_cluster;
use authmesh_test_support::redis_cluster::NODES;

const SEED: u64 = 1;

macro_rules! scenario {
    ($spec:expr, $run:path) => {
        Scenario {
            number: "",
            name: "control",
            fault: "",
            expected: "",
            spec: $spec,
            run: |scenario| Box::pin($run(scenario)),
        }
    };
}

/// Asserts that the checker finds one of these violations in a scenario, and no others: a cluster that fails for
/// another reason proves nothing.
async fn assert_finds(scenario: Scenario, rules: &[&str]) {
    let _lock = lock_test_cluster().await;
    let outcome = RunningScenario::run(&scenario, SEED, 0.0, Recorder::default()).await;
    if !outcome.skipped.is_empty() {
        authmesh_test_support::tools::missing(&outcome.skipped);
    }
    assert_eq!(outcome.not_staged, "");
    let violations = &outcome.findings.violations;
    let expected = |rule: &str| rules.contains(&rule);
    assert!(
        violations.iter().any(|violation| expected(&violation.rule)),
        "the checker found none of the expected violations: {violations:#?}"
    );
    let known = |rule: &str| expected(rule) || rule == "logs";
    assert!(
        violations.iter().all(|violation| known(&violation.rule)),
        "the checker found other violations: {violations:#?}"
    );
}

const LOSS_RULES: &[&str] = &["revoked", "disagreement", "regression", "stale-record", "figure"];

async fn split(scenario: &mut RunningScenario) {
    let fault = scenario.begin_fault("a partition separates two nodes from the other two");
    scenario.deployment.namespaces().partition(&[0, 1], &[2, 3]);
    scenario.load.set_revocation_rate(40);
    scenario.wait(Duration::from_secs(1)).await;
    // Long enough that the nodes no longer repeat their last statements, and short enough that they do not declare each
    // other dead.
    scenario.load.set_revocation_rate(0);
    scenario.wait(Duration::from_millis(2_500)).await;
    let lost = scenario.deployment.namespaces().affected_packets(0, 2);
    scenario.deployment.namespaces().heal();
    scenario.end_fault(fault, format!("{lost} packets were lost"));
    scenario.tolerate_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn without_anti_entropy_a_partition_loses_revocations() {
    let spec = || ClusterSpec {
        embedded: 4,
        disabled_defences: "anti-entropy",
        redis: false,
        network: Network::Kernel,
        ..ClusterSpec::default()
    };
    assert_finds(scenario!(spec, split), LOSS_RULES).await;
}

async fn wipe(scenario: &mut RunningScenario) {
    let valid_token = scenario.load.tokens().issue_outside_load();
    scenario.load.set_revocation_rate(20);
    scenario.wait(Duration::from_secs(2)).await;
    scenario.load.set_revocation_rate(0);
    scenario.wait(Duration::from_secs(4)).await;
    let fault = scenario.begin_fault("Redis is killed and restarts without data, then all nodes restart");
    (0..NODES).for_each(|n| scenario.deployment.redis().kill(n));
    scenario.deployment.redis().revive().await;
    scenario.deployment.until_healthy().await;
    scenario.wait(Duration::from_secs(4)).await;
    (0..scenario.deployment.spec.nodes).for_each(|node| scenario.deployment.kill(node));
    for node in 0..scenario.deployment.spec.nodes {
        scenario.deployment.restart_unready(node).await;
    }
    scenario.deployment.until_healthy().await;
    let decision = scenario.load.verify_at(0, valid_token).await;
    scenario.end_fault(fault, format!("a good token got the verdict {decision:?}"));
    assert_eq!(decision, Decision::Accepted);
    scenario.tolerate_errors();
}

#[tokio::test(flavor = "multi_thread")]
async fn without_recommits_an_emptied_redis_loses_revocations() {
    let spec = || ClusterSpec {
        nodes: 2,
        embedded: 2,
        disabled_defences: "committing-again",
        gossip: false,
        ..ClusterSpec::default()
    };
    assert_finds(scenario!(spec, wipe), LOSS_RULES).await;
}

async fn change_without_invalidation(scenario: &mut RunningScenario) {
    scenario.load.set_change_rate(0);
    // Every node now has the record in its cache.
    scenario.load.sweep(&scenario.deployment.fleet.running()).await;
    let fault = scenario.begin_fault("the database changes without any invalidation");
    let requested_at = Instant::now();
    let version = scenario.deployment.database.change(0);
    let changed = EventKind::Changed {
        record: 0,
        version,
        committed: true,
    };
    scenario.recorder.record_since(requested_at, Some(0), changed);
    scenario.end_fault(fault, format!("record 0 has version {version:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn without_invalidation_a_changed_record_stays_stale() {
    let spec = || ClusterSpec {
        nodes: 2,
        embedded: 2,
        redis: false,
        ..ClusterSpec::default()
    };
    assert_finds(scenario!(spec, change_without_invalidation), &["stale-record"]).await;
}
