//! A user is disabled at the provider, which tells no one. Nodes must find out by rechecking its tokens.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;

use super::scenario;
use crate::deployment::ClusterSpec;
use crate::runner::{RunningScenario, Scenario, evidence_if};

/// How long the result of a recheck is valid.
const RECHECK_LIFETIME: Duration = Duration::from_secs(4);
/// Times in tokens and in L2 are whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

pub(super) fn scenarios() -> Vec<Scenario> {
    // All nodes are servers (`embedded: 0`), because the test service that embeds the SDK does not support rechecks.
    let spec = || ClusterSpec {
        issuer_settings: format!(
            "recheck = \"userinfo\"\n[issuers.upstream]\nlifetime = \"{}s\"\nbackoff_ceiling = \"2s\"",
            RECHECK_LIFETIME.as_secs()
        ),
        embedded: 0,
        ..ClusterSpec::default()
    };
    vec![scenario!(
        "34",
        "user-disabled",
        "a user is disabled, then the provider stops and a node restarts",
        "only that user is rejected, also in the outage",
        spec,
        user_disabled
    )]
}

/// The status with which each running node responds to a token.
async fn statuses(scenario: &RunningScenario, token: &str) -> Vec<u16> {
    let mut statuses = Vec::new();
    for node in scenario.deployment.fleet.running() {
        statuses.push(scenario.load.client(node).status(token).await);
    }
    statuses
}

/// Checks for `time` that every node rejects the token of the disabled user, and accepts that of the other user.
async fn check_for(scenario: &mut RunningScenario, time: Duration, [disabled, enabled]: &[String; 2]) {
    let began = Instant::now();
    while began.elapsed() < time {
        for (token, expected, rule) in [(disabled, 401, "stays-rejected"), (enabled, 200, "served")] {
            let seen = statuses(scenario, token).await;
            scenario.check(seen.iter().all(|status| *status == expected), rule, || {
                format!("nodes answered {seen:?} instead of {expected}")
            });
        }
        scenario.wait(Duration::from_millis(250)).await;
    }
}

async fn user_disabled(scenario: &mut RunningScenario) {
    let idp = Arc::clone(&scenario.deployment.idps[0]);
    let tokens = ["leaver", "colleague"].map(|subject| idp.token_with(json!({"sub": subject, "scope": "openid"})));
    let all_nodes_respond_with = async |scenario: &RunningScenario, status| {
        statuses(scenario, &tokens[0]).await.iter().all(|seen| *seen == status)
    };
    scenario.wait(RECHECK_LIFETIME).await;
    let is_accepted = all_nodes_respond_with(scenario, 200).await;
    scenario.check(is_accepted, "served", || "a valid token was rejected".to_owned());

    let fault = scenario.begin_fault("a user is disabled");
    idp.disable("leaver");
    let goal = "every node rejects the user";
    let time = scenario
        .until(goal, 5 * RECHECK_LIFETIME, async || {
            all_nodes_respond_with(scenario, 401).await
        })
        .await;
    let limit = RECHECK_LIFETIME + ROUNDING;
    scenario.record_duration("until all nodes rejected the user", time, Some(limit));
    scenario.end_fault(fault, format!("{} rechecks", idp.token_checks()));

    let fault = scenario.begin_fault("the provider stops, and a node restarts");
    idp.down().await;
    check_for(scenario, 2 * RECHECK_LIFETIME, &tokens).await;
    scenario.deployment.kill(0);
    scenario.deployment.restart(0).await;
    // The user must stay rejected even after the cached result of the recheck has expired.
    check_for(scenario, 2 * RECHECK_LIFETIME, &tokens).await;
    let failures = scenario.stats("/counts/rechecks_failed").await;
    scenario.end_fault(fault, evidence_if(failures > 0, format!("{failures} failed rechecks")));

    idp.up().await;
    check_for(scenario, 2 * RECHECK_LIFETIME, &tokens).await;
}
