//! A source of cached values fails and then hangs, while every node is replaced.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::client::{Method, http, try_send};
use authmesh_test_support::forge;
use authmesh_test_support::mock_provider::MockBehavior;
use serde_json::json;

use super::nodes::replace;
use super::scenario;
use crate::database::{Availability, STALE_LIFETIME};
use crate::deployment::ClusterSpec;
use crate::runner::{RunningScenario, Scenario, evidence_if};

/// A stale value takes far less than this, and a load from a hanging source 10 s.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Nothing invalidates the records and tokens with these numbers.
const UNTOUCHED: Range<usize> = 0..8;
/// One of these is invalidated in each phase of the outage.
const INVALIDATED: Range<usize> = 8..10;

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        scenario!(
            "44",
            "database-outage",
            "the database fails and then hangs, during a rolling update",
            "cached values are served stale, and invalidated ones are not",
            ClusterSpec::default,
            database_outage
        ),
        scenario!(
            "45",
            "introspection-outage",
            "a provider of opaque tokens fails and then hangs, during a rolling update",
            "cached tokens are served stale, and revoked ones are not",
            || ClusterSpec {
                nodes: 3,
                embedded: 0,
                opaque_issuer: true,
                opaque_lifetime: Some(STALE_LIFETIME),
                ..ClusterSpec::default()
            },
            introspection_outage
        ),
    ]
}

#[derive(Clone, Copy)]
enum Source {
    Database,
    Provider,
}

impl Source {
    fn nodes(self, spec: &ClusterSpec) -> Range<usize> {
        match self {
            Self::Database => spec.embedded_nodes(),
            Self::Provider => spec.servers(),
        }
    }

    async fn is_served(self, scenario: &RunningScenario, node: usize, item: usize) -> bool {
        match self {
            Self::Database => call_record(scenario, node, Method::GET, item).await,
            Self::Provider => {
                let token = token(item);
                let client = scenario.load.client(node);
                tokio::time::timeout(READ_TIMEOUT, client.status(&token)).await == Ok(200)
            }
        }
    }
}

fn token(item: usize) -> String {
    format!("opaque-{item}")
}

async fn call_record(scenario: &RunningScenario, node: usize, method: Method, record: usize) -> bool {
    let url = format!(
        "http://{}/stale/{record}",
        scenario.deployment.fleet.node(node).address()
    );
    let response = try_send(http().request(method, url).timeout(READ_TIMEOUT)).await;
    response.is_ok_and(|response| response.status == 200)
}

/// Reads these items at every node, and checks whether they are served.
async fn check_items(scenario: &mut RunningScenario, source: Source, items: Range<usize>, is_expected: bool) {
    for node in source.nodes(&scenario.deployment.spec) {
        for item in items.clone() {
            let began = Instant::now();
            let is_served = source.is_served(scenario, node, item).await;
            let duration = began.elapsed();
            let at = scenario.recorder.elapsed();
            let rule = if is_expected { "served" } else { "stays-rejected" };
            scenario.check(is_served == is_expected, rule, || {
                format!("item {item} at node {node}: served is {is_served} at {at:.1?}, after {duration:.1?}")
            });
        }
    }
}

/// Keeps reading until all cached values have expired.
async fn outlast_lifetime(scenario: &mut RunningScenario, source: Source) {
    let began = Instant::now();
    while began.elapsed() < 2 * STALE_LIFETIME {
        check_items(scenario, source, UNTOUCHED, true).await;
        scenario.wait(Duration::from_millis(100)).await;
    }
}

async fn rolling_update(scenario: &mut RunningScenario, source: Source, invalidated: usize) {
    for node in source.nodes(&scenario.deployment.spec) {
        replace(scenario, node).await;
        check_items(scenario, source, UNTOUCHED, true).await;
        check_items(scenario, source, invalidated..invalidated + 1, false).await;
    }
}

async fn database_outage(scenario: &mut RunningScenario) {
    let source = Source::Database;
    let writer = source.nodes(&scenario.deployment.spec).start;
    check_items(scenario, source, 0..INVALIDATED.end, true).await;

    for (availability, invalidated) in [Availability::Failing, Availability::Hanging]
        .into_iter()
        .zip(INVALIDATED)
    {
        let fault = scenario.begin_fault(&format!("the database is {availability:?}").to_lowercase());
        scenario.deployment.database.set_availability(availability);
        outlast_lifetime(scenario, source).await;
        check_items(scenario, source, invalidated..invalidated + 1, true).await;

        let is_removed = call_record(scenario, writer, Method::DELETE, invalidated).await;
        scenario.check(is_removed, "served", || "an invalidation failed".to_owned());
        rolling_update(scenario, source, invalidated).await;
        let stale = scenario.stats("/namespaces/1/stale").await;
        scenario.end_fault(
            fault,
            evidence_if(stale > 0, format!("{stale} stale reads at new nodes")),
        );
    }

    let server = scenario.deployment.fleet.node(0);
    let is_shown = async || server.admin_json("/v1/namespaces").await["namespaces"][1]["stale"].as_u64() > Some(0);
    scenario
        .until(
            "a server shows the services' stale reads",
            Duration::from_secs(30),
            is_shown,
        )
        .await;

    scenario.deployment.database.set_availability(Availability::Up);
    let has_recovered = async || source.is_served(scenario, writer, INVALIDATED.end - 1).await;
    scenario
        .until(
            "an invalidated record is loaded again",
            Duration::from_secs(30),
            has_recovered,
        )
        .await;
}

async fn introspection_outage(scenario: &mut RunningScenario) {
    let source = Source::Provider;
    let idp = Arc::clone(
        scenario
            .deployment
            .opaque_idp
            .as_ref()
            .expect("the spec has this provider"),
    );
    for item in 0..INVALIDATED.end {
        idp.activate(&token(item), forge::claims(&idp.token(&format!("user-{item}"))));
    }
    check_items(scenario, source, 0..INVALIDATED.end, true).await;

    let phases = [
        ("the provider fails", MockBehavior::Failing(503)),
        ("the provider hangs", MockBehavior::Silent),
    ];
    for ((name, behavior), revoked) in phases.into_iter().zip(INVALIDATED) {
        let fault = scenario.begin_fault(name);
        idp.behave(behavior);
        outlast_lifetime(scenario, source).await;
        check_items(scenario, source, revoked..revoked + 1, true).await;

        let revocation = json!({ "issuer": idp.issuer(), "subject": format!("user-{revoked}") });
        scenario.deployment.fleet.node(0).revoke(&revocation).await;
        rolling_update(scenario, source, revoked).await;
        let stale = scenario.stats("/counts/stale").await;
        scenario.end_fault(
            fault,
            evidence_if(stale > 0, format!("{stale} stale verdicts at new nodes")),
        );
    }
    idp.behave(MockBehavior::Normal);
}
