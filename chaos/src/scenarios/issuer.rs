//! The identity provider is slow, unavailable or wrong, or rotates its keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_tests::idp_double::MockBehavior;
use tokio::task::JoinSet;

use super::scenario;
use crate::drill::{Drill, Scenario, proof_if};
use crate::history::{TokenId, Verdict};
use crate::world::{Network, Shape};

/// Keys are trusted for 20 s and fetched every 5 s.
const SHORT_TRUST_SETTINGS: &str = "[issuers.keys]\nmax_trust_age = \"20s\"\nsoft_lifetime = \"5s\"\nlifetime_floor = \"1s\"\n\
                           lifetime_ceiling = \"5s\"\nconfirm_within = \"5s\"\nabsent_lifetime = \"5s\"";
const BOGUS_TOKENS: usize = 100_000;

pub(super) fn scenarios() -> Vec<Scenario> {
    // `embedded: 0` runs only servers, because the test service that embeds the SDK does not support these settings.
    let short_trust = || Shape {
        issuer: SHORT_TRUST_SETTINGS.to_owned(),
        embedded: 0,
        ..Shape::default()
    };
    let large_cluster = || Shape {
        nodes: 16,
        issuers: 1,
        ..Shape::default()
    };
    let with_address_per_node = || Shape::on(Network::Kernel);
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
            Shape::default,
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
            Shape::default,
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
            Shape::default,
            garbage
        ),
    ]
}

async fn verify_everywhere(drill: &Drill, token: TokenId) -> Vec<Verdict> {
    let mut verdicts = Vec::new();
    for node in drill.world.fleet.running() {
        verdicts.push(drill.load.verify_at(node, token).await);
    }
    verdicts
}

async fn is_accepted_everywhere(drill: &Drill, token: TokenId) -> bool {
    let verdicts = verify_everywhere(drill, token).await;
    verdicts.iter().all(|verdict| *verdict == Verdict::Accepted)
}

async fn provider_fails(drill: &mut Drill) {
    let valid_token = drill.load.tokens().issue_reserved();
    let errors_before = drill.findings().errors;
    let idp = Arc::clone(&drill.world.idps[0]);
    let began = Instant::now();
    for (name, mock_behavior) in [
        ("500 to every request", MockBehavior::Failing(500)),
        ("no answer", MockBehavior::Silent),
    ] {
        let (fault, fetches_before, since) = (drill.begin_fault(name), idp.jwks_requests(), Instant::now());
        idp.behave(mock_behavior);
        // Move on as soon as one fetch has failed. More failures would lengthen the nodes' backoff, and no node would
        // fetch during the next fault.
        while idp.jwks_requests() == fetches_before && since.elapsed() < Duration::from_secs(7) {
            drill.wait(Duration::from_millis(100)).await;
        }
        drill.wait(Duration::from_millis(500)).await;
        let fetches = idp.jwks_requests() - fetches_before;
        drill.end_fault(fault, proof_if(fetches > 0, format!("{fetches} requests")));
    }
    // The keys were fetched up to 5 s before `began`, so they become too old 15 to 20 s after it.
    let time_until = |second| Duration::from_secs(second).saturating_sub(began.elapsed());
    drill.wait(time_until(12)).await;
    let errors = drill.findings().errors - errors_before;
    drill.check(
        errors == 0 && began.elapsed() < Duration::from_secs(15),
        "served",
        || format!("{errors} errors before the keys were too old"),
    );
    drill.excuse_errors();
    let fault = drill.begin_fault("every connection is refused until the keys are too old");
    idp.down().await;
    drill.wait(time_until(22)).await;
    let verdicts = verify_everywhere(drill, valid_token).await;
    drill.end_fault(fault, "its port is closed");
    let all_unavailable = verdicts.iter().all(|verdict| *verdict == Verdict::Unavailable);
    drill.check(all_unavailable, "trust-age", || {
        format!("nodes with expired keys answered {verdicts:?}")
    });
    idp.behave(MockBehavior::Prompt);
    idp.up().await;
    let recovery = drill.until("good tokens are accepted again", Duration::from_secs(60), async || {
        is_accepted_everywhere(drill, valid_token).await
    });
    let recovery_time = recovery.await;
    drill.time("until all nodes accepted tokens again", recovery_time, None);
}

async fn cold_start(drill: &mut Drill) {
    let valid_token = drill.load.tokens().issue_reserved();
    let nodes = drill.world.shape.nodes;
    drill.excuse_errors();
    for idp in &drill.world.idps {
        idp.down().await;
    }
    let fault = drill.begin_fault("a node starts while the providers are down");
    drill.world.kill(nodes - 1);
    drill.world.restart(nodes - 1).await;
    let verdict = drill.load.verify_at(nodes - 1, valid_token).await;
    drill.check(verdict == Verdict::Accepted, "from-l2", || {
        format!("a restarted node answered {verdict:?}")
    });
    drill.end_fault(fault, "the providers' ports are closed");

    let fault = drill.begin_fault("all nodes start, and L2 contains no keys");
    (0..nodes).for_each(|node| drill.world.kill(node));
    let redis = drill.world.redis();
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
        drill.world.restart_unready(node).await;
    }
    drill.world.until_healthy().await;
    let verdicts = verify_everywhere(drill, valid_token).await;
    let proof = format!("{deletions} values in L2 were deleted");
    drill.end_fault(fault, proof_if(deletions > 0, proof));
    let all_unavailable = verdicts.iter().all(|verdict| *verdict == Verdict::Unavailable);
    drill.check(all_unavailable, "unverified", || {
        format!("nodes without keys answered {verdicts:?}")
    });
}

async fn rotation(drill: &mut Drill) {
    drill.load.verifications(5).revocations(0);
    drill.wait(Duration::from_secs(3)).await;
    let idp = Arc::clone(&drill.world.idps[0]);
    let fetches_before = idp.jwks_requests();
    let fault = drill.begin_fault("the provider signs with a new key");
    idp.rotate(true);
    let token = drill.load.tokens().issue_reserved();
    let (began, mut requests, is_sensitive) = (Instant::now(), JoinSet::new(), false);
    for node in 0..drill.world.shape.nodes {
        for _ in 0..8 {
            let (caller, text) = (drill.load.caller(node).clone(), drill.load.tokens().text(token));
            requests.spawn(async move { caller.verify(token, &text, is_sensitive).await });
        }
    }
    let verdicts = requests.join_all().await;
    let duration = began.elapsed();
    drill.wait(Duration::from_secs(3)).await;
    let accepted = verdicts.iter().filter(|verdict| **verdict == Verdict::Accepted).count();
    drill.end_fault(fault, format!("the new key is {}", idp.kid()));
    drill.check(accepted == verdicts.len(), "rotation", || {
        format!("only {accepted} of {} were accepted at once", verdicts.len())
    });
    drill.count("requests for the key set", idp.jwks_requests() - fetches_before, 1);
    drill.time("until the last of 128 requests was answered", duration, None);
}

async fn bogus_kids(drill: &mut Drill) {
    drill.load.revocations(1).verifications(20);
    let idp = Arc::clone(&drill.world.idps[0]);
    let (fetches_before, nodes, began) = (idp.jwks_requests(), drill.world.shape.nodes, Instant::now());
    let fault = drill.begin_fault("tokens with unknown key IDs");
    let mut flood = JoinSet::new();
    for worker in 0..16 {
        let (idp, caller) = (Arc::clone(&idp), drill.load.caller(worker % nodes).clone());
        flood.spawn(async move {
            let (mut sent, mut accepted) = (0_u64, 0_u64);
            for number in (worker..BOGUS_TOKENS).step_by(16) {
                let token = idp.token_of_unknown_kid(&format!("bogus-{number}"));
                accepted += u64::from(caller.status(&token).await == 200);
                sent += 1;
                if began.elapsed() > Duration::from_secs(60) {
                    break;
                }
            }
            (sent, accepted)
        });
    }
    drill.wait(Duration::from_secs(5)).await;
    idp.rotate(true);
    let token = drill.load.tokens().issue_reserved();
    let rollout = drill.until("every node accepts the new key", Duration::from_secs(60), async || {
        is_accepted_everywhere(drill, token).await
    });
    let rollout_time = rollout.await;
    let (sent, accepted) = flood
        .join_all()
        .await
        .into_iter()
        .fold((0, 0), |sum, counts| (sum.0 + counts.0, sum.1 + counts.1));
    let time = began.elapsed();
    drill.end_fault(fault, format!("{sent} tokens in {} s", time.as_secs()));
    drill.count("forged tokens accepted", accepted, 0);
    // Each node may fetch the JWKS in a burst of ten, and then once every 10 s. The rotation adds one fetch.
    let budget = u64::try_from(nodes).unwrap_or(0) * (10 + time.as_secs() / 10 + 1) + 1;
    drill.count("requests for the key set", idp.jwks_requests() - fetches_before, budget);
    let limit = Duration::from_secs(2);
    drill.time("until every node accepted the new key", rollout_time, Some(limit));
    drill.excuse_errors();
}

async fn fetcher_killed(drill: &mut Drill) {
    drill.load.revocations(0).verifications(10);
    drill.wait(Duration::from_secs(2)).await;
    let idp = Arc::clone(&drill.world.idps[0]);
    let fetches_before = idp.jwks_requests();
    idp.behave(MockBehavior::Held);
    idp.rotate(true);
    let token = drill.load.tokens().issue_reserved();
    let (mut requests, is_sensitive) = (JoinSet::new(), false);
    for node in 0..drill.world.shape.nodes {
        let (caller, text) = (drill.load.caller(node).clone(), drill.load.tokens().text(token));
        requests.spawn(async move { (node, caller.verify(token, &text, is_sensitive).await, Instant::now()) });
    }
    idp.wait_for_jwks_requests(fetches_before + 1, Duration::from_secs(20))
        .await;
    // Each node has its own network namespace, so the source address of the last request identifies it.
    let fetcher_ip = idp.asked().last().map(|request| request.by);
    let victim =
        (0..drill.world.shape.nodes).find(|node| Some(drill.world.namespaces().address(*node).into()) == fetcher_ip);
    let victim = victim.expect("one of the nodes asked");
    let fault = drill.begin_fault("the node that fetches keys for all is killed");
    drill.world.kill(victim);
    let killed_at = Instant::now();
    idp.behave(MockBehavior::Prompt);
    let answers = requests.join_all().await;
    let survivors = answers.iter().filter(|(node, ..)| *node != victim);
    let rejections: Vec<_> = survivors
        .clone()
        .filter(|(_, verdict, _)| *verdict != Verdict::Accepted)
        .map(|(node, verdict, _)| (node, verdict))
        .collect();
    drill.check(rejections.is_empty(), "successor", || {
        format!("nodes that waited answered {rejections:?}")
    });
    let longest_wait = survivors
        .map(|(.., at)| at.saturating_duration_since(killed_at))
        .max()
        .unwrap_or_default();
    drill.wait(Duration::from_secs(2)).await;
    drill.end_fault(fault, format!("node {victim} had requested the keys"));
    drill.count("requests for the key set", idp.jwks_requests() - fetches_before, 2);
    let limit = Duration::from_millis(1_100);
    drill.time("until the last waiting request was answered", longest_wait, Some(limit));
}

async fn garbage(drill: &mut Drill) {
    let valid_token = drill.load.tokens().issue_reserved();
    let idp = Arc::clone(&drill.world.idps[0]);
    for (name, mock_behavior) in [
        ("an empty set", MockBehavior::Instead("{\"keys\":[]}")),
        ("an empty body", MockBehavior::Instead("")),
        ("an empty object", MockBehavior::Instead("{}")),
        ("an HTML page", MockBehavior::Instead("<html>maintenance</html>")),
        ("10 MiB", MockBehavior::Endless(10 * 1_024 * 1_024)),
        ("always 304", MockBehavior::NotModified),
    ] {
        let (fault, calls_before) = (drill.begin_fault(name), idp.jwks_requests());
        idp.behave(mock_behavior);
        force_refresh(drill, 0, async || idp.jwks_requests() > calls_before).await;
        let verdicts = verify_everywhere(drill, valid_token).await;
        let all_accepted = verdicts.iter().all(|verdict| *verdict == Verdict::Accepted);
        drill.check(all_accepted, "keys-lost", || {
            format!("after {name}, the nodes answered {verdicts:?}")
        });
        drill.end_fault(fault, format!("sent {} times", idp.jwks_requests() - calls_before));
        let calls_before = idp.jwks_requests();
        idp.behave(MockBehavior::Prompt);
        force_refresh(drill, 0, async || idp.jwks_requests() > calls_before).await;
    }
    let fault = drill.begin_fault("a node starts while the provider reports another issuer name");
    idp.set_discovery_issuer(Some("https://elsewhere.test"));
    let (node, calls_before) = (drill.world.shape.nodes - 1, idp.discoveries());
    drill.world.kill(node);
    drill.world.restart(node).await;
    force_refresh(drill, node, async || idp.discoveries() > calls_before).await;
    let verdict = drill.load.verify_at(node, valid_token).await;
    drill.check(verdict == Verdict::Accepted, "keys-lost", || {
        format!("a restarted node answered {verdict:?}")
    });
    let calls = idp.discoveries() - calls_before;
    idp.set_discovery_issuer(None);
    drill.end_fault(fault, format!("{calls} requests"));
}

/// Asks a node to refresh its JWKS until the provider gets a request. After a failure, the node backs off first.
async fn force_refresh(drill: &Drill, node: usize, mut was_called: impl AsyncFnMut() -> bool) {
    let wait = drill.until("the provider gets a request", Duration::from_secs(60), async || {
        drill.load.caller(node).post("/v1/keys/refresh").await;
        was_called().await
    });
    wait.await;
}
