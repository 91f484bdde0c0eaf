//! The identity provider is slow, unavailable or wrong, or rotates its keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_test_support::mock_provider::MockBehavior;
use tokio::task::JoinSet;

use super::redis::flush_revocations;
use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::history::{Decision, TokenId};
use crate::runner::{MAX_FAILOVER, RunningScenario, Scenario, evidence_if};

/// Keys are trusted for 20 s and fetched every 5 s.
const SHORT_TRUST_SETTINGS: &str = "[issuers.keys]\nmax_trust_age = \"20s\"\nsoft_lifetime = \"5s\"\nlifetime_floor = \"1s\"\n\
                           lifetime_ceiling = \"5s\"\nconfirm_within = \"5s\"\nabsent_lifetime = \"5s\"";
const BOGUS_TOKENS: usize = 100_000;

pub(super) fn scenarios() -> Vec<Scenario> {
    // `embedded: 0` runs only servers, because the test service that embeds the SDK does not support these settings.
    let short_trust = || ClusterSpec {
        issuer_settings: SHORT_TRUST_SETTINGS.to_owned(),
        embedded: 0,
        ..ClusterSpec::default()
    };
    let large_cluster = || ClusterSpec {
        nodes: 16,
        issuers: 1,
        ..ClusterSpec::default()
    };
    let with_address_per_node = || ClusterSpec::with_network(Network::Kernel);
    vec![
        scenario!(
            "22",
            "idp-fails",
            "the provider fails after keys were fetched",
            "requests succeed until the keys are too old",
            short_trust,
            provider_fails
        ),
        scenario!(
            "23",
            "idp-down-cold-start",
            "nodes start while the provider is down",
            "keys come from L2 or a peer, else 503",
            ClusterSpec::default,
            cold_start
        ),
        scenario!(
            "24",
            "rotation-16-nodes",
            "keys rotate while 16 nodes are under load",
            "one fetch of the key set",
            large_cluster,
            rotation
        ),
        scenario!(
            "25",
            "bogus-kids",
            "100,000 unknown key IDs during a rotation",
            "few fetches, and the rotation is noticed",
            ClusterSpec::default,
            bogus_kids
        ),
        scenario!(
            "26",
            "fetcher-killed",
            "the node that fetches keys for all is killed",
            "one successor fetches them",
            with_address_per_node,
            fetcher_killed
        ),
        scenario!(
            "27",
            "idp-answers-garbage",
            "the provider sends invalid key sets",
            "the last good keys remain in use",
            ClusterSpec::default,
            garbage
        ),
    ]
}

async fn verify_everywhere(scenario: &RunningScenario, token: TokenId) -> Vec<Decision> {
    let mut decisions = Vec::new();
    for node in scenario.deployment.fleet.running() {
        decisions.push(scenario.load.verify_at(node, token).await);
    }
    decisions
}

async fn is_accepted_everywhere(scenario: &RunningScenario, token: TokenId) -> bool {
    let decisions = verify_everywhere(scenario, token).await;
    decisions.iter().all(|decision| *decision == Decision::Accepted)
}

async fn provider_fails(scenario: &mut RunningScenario) {
    let valid_token = scenario.load.tokens().issue_outside_load();
    let errors_before = scenario.findings().errors;
    let idp = Arc::clone(&scenario.deployment.idps[0]);
    let began = Instant::now();
    for (name, mock_behavior) in [
        ("500 to every request", MockBehavior::Failing(500)),
        ("no answer", MockBehavior::Silent),
    ] {
        let fault = scenario.begin_fault(name);
        let fetches_before = idp.jwks_requests();
        let since = Instant::now();
        idp.behave(mock_behavior);
        // Move on as soon as one fetch has failed. More failures would lengthen the nodes' backoff, and no node would
        // fetch during the next fault.
        while idp.jwks_requests() == fetches_before && since.elapsed() < Duration::from_secs(7) {
            scenario.wait(Duration::from_millis(100)).await;
        }
        scenario.wait(Duration::from_millis(500)).await;
        let fetches = idp.jwks_requests() - fetches_before;
        scenario.end_fault(fault, evidence_if(fetches > 0, format!("fetches: {fetches}")));
    }
    // The keys were fetched up to 5 s before `began`, so they become too old 15 to 20 s after it.
    let time_until = |second| Duration::from_secs(second).saturating_sub(began.elapsed());
    scenario.wait(time_until(12)).await;
    let errors = scenario.findings().errors - errors_before;
    scenario.check(errors == 0, "served", || {
        format!("{errors} errors before the keys were too old")
    });
    scenario.check(began.elapsed() < Duration::from_secs(15), "served", || {
        "the errors were counted too late, when the keys may have been too old".to_owned()
    });
    scenario.tolerate_errors();
    let fault = scenario.begin_fault("every connection is refused until the keys are too old");
    idp.down().await;
    scenario.wait(time_until(22)).await;
    let decisions = verify_everywhere(scenario, valid_token).await;
    scenario.end_fault(fault, "its port is closed");
    let all_unavailable = decisions.iter().all(|decision| *decision == Decision::Unavailable);
    scenario.check(all_unavailable, "trust-age", || {
        format!("nodes with expired keys answered {decisions:?}")
    });
    idp.behave(MockBehavior::Normal);
    idp.up().await;
    let recovery = scenario.until("good tokens are accepted again", Duration::from_secs(60), async || {
        is_accepted_everywhere(scenario, valid_token).await
    });
    let recovery_time = recovery.await;
    scenario.record_duration("until all nodes accepted tokens again", recovery_time, None);
}

async fn cold_start(scenario: &mut RunningScenario) {
    let valid_token = scenario.load.tokens().issue_outside_load();
    let nodes = scenario.deployment.spec.nodes;
    scenario.tolerate_errors();
    for idp in &scenario.deployment.idps {
        idp.down().await;
    }
    let fault = scenario.begin_fault("a node starts while the providers are down");
    scenario.deployment.kill(nodes - 1);
    scenario.deployment.restart(nodes - 1).await;
    let decision = scenario.load.verify_at(nodes - 1, valid_token).await;
    scenario.check(decision == Decision::Accepted, "from-l2", || {
        format!("a restarted node answered {decision:?}")
    });
    scenario.wait(MAX_FAILOVER + Duration::from_secs(1)).await;
    scenario.end_fault(fault, "the providers' ports are closed");
    scenario.check_failover();

    flush_revocations(scenario).await;
    let fault = scenario.begin_fault("all nodes start, and L2 contains no keys");
    (0..nodes).for_each(|node| scenario.deployment.kill(node));
    scenario.load.set_revocation_rate(4);
    let redis = scenario.deployment.redis();
    // L2 values are Redis strings. The revocations have other types, and stay.
    let mut deletions = 0;
    for primary in redis.primaries().await {
        let keys = redis.cli(primary, &["KEYS", "*"]).await.unwrap();
        for key in keys.lines().filter(|key| !key.is_empty()) {
            if redis.cli(primary, &["TYPE", key]).await.unwrap().trim() == "string" {
                redis.cli(primary, &["DEL", key]).await.unwrap();
                deletions += 1;
            }
        }
    }
    for node in 0..nodes {
        scenario.deployment.restart_unready(node).await;
    }
    scenario.deployment.until_healthy().await;
    let decisions = verify_everywhere(scenario, valid_token).await;
    let evidence = format!("{deletions} values in L2 were deleted");
    scenario.end_fault(fault, evidence_if(deletions > 0, evidence));
    let all_unavailable = decisions.iter().all(|decision| *decision == Decision::Unavailable);
    scenario.check(all_unavailable, "unverified", || {
        format!("nodes without keys answered {decisions:?}")
    });
}

async fn rotation(scenario: &mut RunningScenario) {
    scenario.load.set_verification_rate(5).set_revocation_rate(0);
    scenario.wait(Duration::from_secs(3)).await;
    let idp = Arc::clone(&scenario.deployment.idps[0]);
    let fetches_before = idp.jwks_requests();
    let fault = scenario.begin_fault("the provider signs with a new key");
    idp.rotate(true);
    let token = scenario.load.tokens().issue_outside_load();
    let began = Instant::now();
    let mut requests = JoinSet::new();
    let is_sensitive = false;
    for node in 0..scenario.deployment.spec.nodes {
        for _ in 0..8 {
            let client = scenario.load.client(node).clone();
            let encoded = scenario.load.tokens().encoded(token);
            requests.spawn(async move { client.verify(token, &encoded, is_sensitive).await });
        }
    }
    let decisions = requests.join_all().await;
    let duration = began.elapsed();
    scenario.wait(Duration::from_secs(3)).await;
    let accepted = decisions
        .iter()
        .filter(|decision| **decision == Decision::Accepted)
        .count();
    scenario.end_fault(fault, format!("the new key is {}", idp.kid()));
    scenario.check(accepted == decisions.len(), "rotation", || {
        format!("only {accepted} of {} were accepted at once", decisions.len())
    });
    scenario.record_count("requests for the key set", idp.jwks_requests() - fetches_before, 1);
    scenario.record_duration("until the last of 128 requests was answered", duration, None);
}

async fn bogus_kids(scenario: &mut RunningScenario) {
    scenario.load.set_revocation_rate(1).set_verification_rate(20);
    let idp = Arc::clone(&scenario.deployment.idps[0]);
    let fetches_before = idp.jwks_requests();
    let nodes = scenario.deployment.spec.nodes;
    let began = Instant::now();
    let fault = scenario.begin_fault("tokens with unknown key IDs");
    let mut flood = JoinSet::new();
    for worker in 0..16 {
        let idp = Arc::clone(&idp);
        let client = scenario.load.client(worker % nodes).clone();
        flood.spawn(async move {
            let mut sent = 0_u64;
            let mut accepted = 0_u64;
            for number in (worker..BOGUS_TOKENS).step_by(16) {
                let token = idp.token_of_unknown_kid(&format!("bogus-{number}"));
                accepted += u64::from(client.status(&token).await == 200);
                sent += 1;
                if began.elapsed() > Duration::from_secs(60) {
                    break;
                }
            }
            (sent, accepted)
        });
    }
    scenario.wait(Duration::from_secs(5)).await;
    idp.rotate(true);
    let token = scenario.load.tokens().issue_outside_load();
    let rollout = scenario.until("every node accepts the new key", Duration::from_secs(60), async || {
        is_accepted_everywhere(scenario, token).await
    });
    let rollout_time = rollout.await;
    let (sent, accepted) = flood
        .join_all()
        .await
        .into_iter()
        .fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1));
    let time = began.elapsed();
    scenario.end_fault(fault, format!("{sent} tokens in {} s", time.as_secs()));
    scenario.record_count("forged tokens accepted", accepted, 0);
    // Each node may fetch the JWKS in a burst of ten, and then once every 10 s. The rotation adds one fetch.
    let budget = u64::try_from(nodes).unwrap_or(0) * (10 + time.as_secs() / 10 + 1) + 1;
    scenario.record_count("requests for the key set", idp.jwks_requests() - fetches_before, budget);
    let limit = Duration::from_secs(2);
    scenario.record_duration("until every node accepted the new key", rollout_time, Some(limit));
    scenario.tolerate_errors();
}

async fn fetcher_killed(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    scenario.load.set_revocation_rate(0).set_verification_rate(10);
    scenario.wait(Duration::from_secs(2)).await;
    let idp = Arc::clone(&scenario.deployment.idps[0]);
    let fetches_before = idp.jwks_requests();
    idp.behave(MockBehavior::Paused);
    idp.rotate(true);
    let token = scenario.load.tokens().issue_outside_load();
    let mut requests = JoinSet::new();
    let is_sensitive = false;
    for node in 0..scenario.deployment.spec.nodes {
        let client = scenario.load.client(node).clone();
        let encoded = scenario.load.tokens().encoded(token);
        requests.spawn(async move { (node, client.verify(token, &encoded, is_sensitive).await, Instant::now()) });
    }
    idp.wait_for_jwks_requests(fetches_before + 1, Duration::from_secs(20))
        .await;
    // Each node has its own network namespace, so the source address of the last request identifies it.
    let fetcher_ip = idp.requests().last().map(|request| request.client_ip);
    let victim = (0..scenario.deployment.spec.nodes)
        .find(|node| Some(scenario.deployment.namespaces().address(*node).into()) == fetcher_ip);
    let victim = victim.expect("one of the nodes asked");
    let fault = scenario.begin_fault("the node that fetches keys for all is killed");
    scenario.deployment.kill(victim);
    let killed_at = Instant::now();
    idp.behave(MockBehavior::Normal);
    let responses = requests.join_all().await;
    let survivors = responses.iter().filter(|(node, ..)| *node != victim);
    let rejections: Vec<_> = survivors
        .clone()
        .filter(|(_, decision, _)| *decision != Decision::Accepted)
        .map(|(node, decision, _)| (node, decision))
        .collect();
    scenario.check(rejections.is_empty(), "successor", || {
        format!("nodes that waited answered {rejections:?}")
    });
    let longest_wait = survivors
        .map(|(.., at)| at.saturating_duration_since(killed_at))
        .max()
        .unwrap_or_default();
    scenario.wait(Duration::from_secs(2)).await;
    scenario.end_fault(fault, format!("node {victim} had requested the keys"));
    scenario.record_count("requests for the key set", idp.jwks_requests() - fetches_before, 2);
    let limit = Duration::from_millis(1_100);
    scenario.record_duration("until the last waiting request was answered", longest_wait, Some(limit));
}

async fn garbage(scenario: &mut RunningScenario) {
    scenario.expect_failover();
    let valid_token = scenario.load.tokens().issue_outside_load();
    let idp = Arc::clone(&scenario.deployment.idps[0]);
    for (name, mock_behavior) in [
        ("an empty set", MockBehavior::Body("{\"keys\":[]}")),
        ("an empty body", MockBehavior::Body("")),
        ("an empty object", MockBehavior::Body("{}")),
        ("an HTML page", MockBehavior::Body("<html>maintenance</html>")),
        ("10 MiB", MockBehavior::Oversized(10 * 1_024 * 1_024)),
        ("always 304", MockBehavior::NotModified),
    ] {
        let fault = scenario.begin_fault(name);
        let calls_before = idp.jwks_requests();
        idp.behave(mock_behavior);
        force_refresh(scenario, 0, async || idp.jwks_requests() > calls_before).await;
        let decisions = verify_everywhere(scenario, valid_token).await;
        let all_accepted = decisions.iter().all(|decision| *decision == Decision::Accepted);
        scenario.check(all_accepted, "keys-lost", || {
            format!("after {name}, the nodes answered {decisions:?}")
        });
        scenario.end_fault(fault, format!("fetches: {}", idp.jwks_requests() - calls_before));
        let calls_before = idp.jwks_requests();
        idp.behave(MockBehavior::Normal);
        force_refresh(scenario, 0, async || idp.jwks_requests() > calls_before).await;
    }
    let fault = scenario.begin_fault("a node starts while the provider reports another issuer name");
    idp.set_discovery_issuer(Some("https://elsewhere.test"));
    let node = scenario.deployment.spec.nodes - 1;
    let calls_before = idp.discoveries();
    scenario.deployment.kill(node);
    scenario.deployment.restart(node).await;
    force_refresh(scenario, node, async || idp.discoveries() > calls_before).await;
    let decision = scenario.load.verify_at(node, valid_token).await;
    scenario.check(decision == Decision::Accepted, "keys-lost", || {
        format!("a restarted node answered {decision:?}")
    });
    let calls = idp.discoveries() - calls_before;
    idp.set_discovery_issuer(None);
    scenario.end_fault(fault, format!("requests: {calls}"));
}

/// Asks a node to refresh its JWKS until the provider gets a request. After a failure, the node backs off first.
async fn force_refresh(scenario: &RunningScenario, node: usize, mut was_called: impl AsyncFnMut() -> bool) {
    let wait = scenario.until("the provider gets a request", Duration::from_secs(60), async || {
        scenario.load.client(node).post("/v1/keys/refresh").await;
        was_called().await
    });
    wait.await;
}
