//! One node fetches the issuer's JWKS for the whole cluster, and no outdated JWKS comes back.

use std::time::Duration;

use authmesh_core::ports::Store as _;
use authmesh_core::proto::crypto::ScopeKind;
use authmesh_core::{AuthMesh, KeyPolicy, Outcome, RevocationQuery, VerifyError};
use serde_json::json;

use crate::support::{
    Site, TestIssuer, Testbed, accepted, accepted_token, builder_with, eventually, join, namer, pass, rare_polling,
    refused,
};

const NODES: usize = 8;
const CALLERS: usize = 16;

/// Nodes that share an L2 and nothing else.
async fn nodes(testbed: &Testbed, many: usize) -> Vec<AuthMesh> {
    let mut meshes = Vec::new();
    for number in 0..many {
        meshes.push(start(testbed, &format!("n{number}")).await);
    }
    meshes
}

async fn start(testbed: &Testbed, name: &str) -> AuthMesh {
    start_with(testbed, name, TestIssuer::eager_keys()).await
}

async fn start_with(testbed: &Testbed, name: &str, keys: KeyPolicy) -> AuthMesh {
    let builder = builder_with(&testbed.issuer, keys, testbed.issuer.rules());
    join(builder.name(name), &testbed.cluster).await
}

/// Lifetimes in minutes instead of hours.
fn quick_keys() -> KeyPolicy {
    KeyPolicy {
        soft_lifetime: Duration::from_secs(60),
        lifetime_ceiling: Duration::from_secs(120),
        max_trust_age: Duration::from_secs(600),
        ..TestIssuer::eager_keys()
    }
}

/// Every caller at every node asks at once.
async fn verify_concurrently(meshes: &[&AuthMesh], token: &str) {
    let calls: Vec<_> = meshes
        .iter()
        .flat_map(|mesh| (0..CALLERS).map(|_| mesh.verifier()))
        .map(|verifier| {
            let token = token.to_owned();
            tokio::spawn(async move { verifier.verify(token).await })
        })
        .collect();
    for call in calls {
        call.await.unwrap().unwrap();
    }
}

/// Whether a node does not trust the key that signed a token.
async fn is_of_unknown_key(mesh: &AuthMesh, token: &str) -> bool {
    let answer = mesh.verifier().verify(token).await;
    matches!(answer, Err(VerifyError::UnknownKey | VerifyError::CouldNotAsk { .. }))
}

fn refs(meshes: &[AuthMesh]) -> Vec<&AuthMesh> {
    meshes.iter().collect()
}

#[tokio::test(start_paused = true)]
async fn a_cold_start_and_a_rotation_take_one_fetch_each() {
    let testbed = Testbed::new();
    let meshes = nodes(&testbed, NODES).await;
    verify_concurrently(&refs(&meshes), &testbed.issuer.token_with(json!({}))).await;
    assert_eq!(testbed.issuer.requests(), 1, "cold start");

    pass(Duration::from_secs(5)).await;
    testbed.issuer.rotate();
    verify_concurrently(&refs(&meshes), &testbed.issuer.token("bob")).await;
    assert_eq!(testbed.issuer.requests(), 2, "rotation");
    for mesh in &meshes {
        assert_eq!(mesh.health().issuers[0].generation, 2, "{}", mesh.stats().node);
    }
}

#[tokio::test(start_paused = true)]
async fn no_caller_waits_while_a_usable_jwks_is_refreshed() {
    let testbed = Testbed::new();
    let mesh = start_with(&testbed, "n", KeyPolicy::default()).await;
    accepted(&mesh, testbed.issuer.token("alice")).await;
    testbed.issuer.hang();
    pass(Duration::from_secs(700)).await;
    let before = tokio::time::Instant::now();
    let token = testbed.issuer.token("during");
    assert_eq!(
        mesh.verifier().verify_detailed(token).await.unwrap().outcome,
        Outcome::Verified
    );
    assert_eq!(before.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn without_l2_the_owners_fetch_for_the_others() {
    let testbed = Testbed::new();
    let mut sites: Vec<Site> = Vec::new();
    for name in ["a", "b", "c", "d"] {
        sites.push(testbed.without_redis(name, 4).await);
    }
    Testbed::settled(&sites).await;
    pass(Duration::from_secs(30)).await;
    let meshes: Vec<_> = sites.iter().map(|site| &site.mesh).collect();
    verify_concurrently(&meshes, &testbed.issuer.token_with(json!({}))).await;
    let before = testbed.issuer.requests();

    testbed.issuer.rotate();
    verify_concurrently(&meshes, &testbed.issuer.token("bob")).await;
    let fetches = testbed.issuer.requests() - before;
    assert!((1..=3).contains(&fetches), "{fetches} fetches");
}

/// A node does not trust a set that seems to come from the future. So both nodes ask the issuer, but neither takes the
/// other's answer for news.
#[tokio::test(start_paused = true)]
async fn nodes_with_different_clocks_agree_on_the_generation() {
    // Chance decides which of the two asks the other.
    for _ in 0..4 {
        let testbed = Testbed::new();
        let right = testbed.without_redis("right", 2).await;
        let ahead = testbed.without_redis_ahead("ahead", 2, 2 * 3600).await;
        Testbed::settled(&[&right, &ahead]).await;
        for site in [&right, &ahead, &ahead, &right] {
            testbed.issuer.rotate();
            assert_eq!(site.mesh.refresh_keys(testbed.issuer.url()).await, Some(Ok(())));
        }
        pass(Duration::from_secs(10)).await;
        let generation = |site: &Site| site.mesh.health().issuers[0].generation;
        let before = testbed.issuer.requests();
        let agreed = generation(&right);
        pass(Duration::from_secs(15)).await;
        assert_eq!([generation(&right), generation(&ahead)], [agreed; 2]);
        let fetches = testbed.issuer.requests() - before;
        assert!(fetches <= 2, "{fetches} fetches in 15 s");
    }
}

/// The restarted fleet takes the set from L2 while the issuer is down. Its age still counts from the fetch.
#[tokio::test(start_paused = true)]
async fn a_restart_does_not_extend_the_trust_in_a_jwks() {
    let testbed = Testbed::new();
    let first = start_with(&testbed, "first", quick_keys()).await;
    accepted(&first, testbed.issuer.token("alice")).await;
    first.shutdown().await;
    testbed.issuer.fail();
    pass(Duration::from_secs(500)).await;

    let second = start_with(&testbed, "second", quick_keys()).await;
    let token = testbed.issuer.token_with(json!({"exp": testbed.issuer.now() + 3600}));
    second.verifier().verify(&token).await.unwrap();
    let status = second.health().issuers[0].clone();
    assert_eq!(status.source, Some("l2"));
    assert!(status.trusted, "{status:?}");
    assert!(status.age_seconds >= Some(500), "{status:?}");

    // Counted from the fetch, not from the restart.
    pass(Duration::from_secs(101)).await;
    let later = refused(&second, testbed.issuer.token("later")).await;
    assert!(matches!(later, VerifyError::CouldNotAsk { .. }));
    assert!(!second.health().issuers[0].trusted);
}

#[tokio::test(start_paused = true)]
async fn a_jwks_from_l2_is_confirmed_by_one_fetch() {
    let testbed = Testbed::new();
    let first = start(&testbed, "first").await;
    accepted(&first, testbed.issuer.token("alice")).await;
    first.shutdown().await;
    pass(Duration::from_secs(300)).await;
    // The nodes use the first fleet's set at once. One of them may begin to confirm it just as early.
    testbed.issuer.hang();
    let meshes = nodes(&testbed, NODES).await;
    verify_concurrently(&refs(&meshes), &testbed.issuer.token_with(json!({}))).await;
    testbed.issuer.recover();
    pass(Duration::from_secs(61)).await;
    assert_eq!(testbed.issuer.requests(), 2, "and confirmed by one fetch");
}

#[tokio::test(start_paused = true)]
async fn a_removed_key_is_invalid_on_every_node() {
    let testbed = Testbed::new();
    let meshes = nodes(&testbed, 3).await;
    let old = testbed.issuer.token_with(json!({}));
    verify_concurrently(&refs(&meshes), &old).await;
    pass(Duration::from_secs(5)).await;
    testbed.issuer.new_key();
    testbed.issuer.retire_old_keys();
    meshes[0].refresh_keys(testbed.issuer.url()).await.unwrap().unwrap();
    // Two more: a second request, past all caches, has confirmed the removal.
    assert_eq!(testbed.issuer.requests(), 3);
    for mesh in &meshes {
        eventually("the old key is invalid", || is_of_unknown_key(mesh, &old)).await;
    }
}

/// An attacker who can write Redis puts back an old set, which is validly sealed.
#[tokio::test(start_paused = true)]
async fn a_replaced_jwks_does_not_come_back() {
    let testbed = Testbed::new();
    let first = start(&testbed, "first").await;
    let stolen = testbed.issuer.token_with(json!({"exp": testbed.issuer.now() + 3600}));
    first.verifier().verify(&stolen).await.unwrap();
    let name = namer().entry("authmesh/keys", testbed.issuer.url().as_bytes());
    let stored = async || testbed.cluster.read(name).await.unwrap().value;
    eventually("the set is shared", || async { stored().await.is_some() }).await;
    let old = stored().await.unwrap();

    pass(Duration::from_secs(5)).await;
    testbed.issuer.new_key();
    testbed.issuer.retire_old_keys();
    first.refresh_keys(testbed.issuer.url()).await.unwrap().unwrap();
    eventually("the new set is shared", || async {
        stored().await.is_some_and(|now| now != old)
    })
    .await;
    let new = stored().await;
    let hour = Duration::from_secs(3600);
    let replayed = testbed.cluster.insert_if_absent(name, old, new, hour).await;
    assert_eq!(replayed, Ok(true));

    let second = start(&testbed, "second").await;
    assert!(is_of_unknown_key(&second, &stolen).await);
    assert_ne!(second.health().issuers[0].source, Some("l2"));
}

/// A node that starts after the end of the announcement would count from 1 again, and no one would listen to it.
#[tokio::test(start_paused = true)]
async fn a_generation_stays_announced_while_its_keys_are_in_use() {
    let testbed = Testbed::new();
    let builder = builder_with(&testbed.issuer, quick_keys(), testbed.issuer.rules());
    let mesh = join(builder.log_reader(rare_polling()), &testbed.cluster).await;
    accepted(&mesh, testbed.issuer.token("alice")).await;
    pass(Duration::from_secs(5)).await;
    testbed.issuer.rotate();
    accepted(&mesh, testbed.issuer.token("bob")).await;
    let announced = RevocationQuery {
        kind: Some(ScopeKind::KeySet),
        ..RevocationQuery::default()
    };
    for hour in 1..=4 {
        pass(Duration::from_secs(3_600)).await;
        let revocations = mesh.revocations(announced).revocations().to_vec();
        // A set is refreshed every minute, and trusted for ten.
        let last = testbed.issuer.now() + 500;
        let lasts = revocations
            .iter()
            .any(|revocation| revocation.not_before == Some(2) && revocation.expires >= last);
        assert!(lasts, "hour {hour}: {revocations:?}");
    }
}

/// The nodes together ask an issuer that is down hardly more often than one node would.
#[tokio::test(start_paused = true)]
async fn a_failed_fetch_is_shared_by_all_nodes() {
    let testbed = Testbed::new();
    let mut meshes = Vec::new();
    for number in 0..NODES {
        meshes.push(start_with(&testbed, &format!("n{number}"), quick_keys()).await);
    }
    verify_concurrently(&refs(&meshes), &testbed.issuer.token_with(json!({}))).await;
    testbed.issuer.fail();
    let before = testbed.issuer.requests();
    pass(Duration::from_secs(300)).await;
    let attempts = testbed.issuer.requests() - before;
    // One node alone makes at most three fetches per refresh until its circuit breaker opens, then at most one refresh
    // every 3.75 s.
    assert!((1..=90).contains(&attempts), "{attempts} attempts of {NODES} nodes");
    let still = testbed.issuer.token("still");
    verify_concurrently(&refs(&meshes), &still).await;
}

#[tokio::test(start_paused = true)]
async fn contradictory_key_settings_are_refused() {
    let issuer = TestIssuer::new();
    let policy = KeyPolicy {
        max_trust_age: Duration::from_secs(600),
        ..KeyPolicy::default()
    };
    let started = builder_with(&issuer, policy, issuer.rules()).start().await;
    let text = started.unwrap_err().to_string();
    let names_both = text.contains("max_trust_age") && text.contains("lifetime_ceiling");
    assert!(names_both, "{text}");
}

/// Some issuers reuse the `kid` of a key. Only their operators know whether that is a rotation or an attack.
#[tokio::test(start_paused = true)]
async fn the_policy_decides_on_another_key_with_a_known_kid() {
    for refuse in [false, true] {
        let testbed = Testbed::new();
        let keys = KeyPolicy {
            refuse_changed_keys: refuse,
            ..TestIssuer::eager_keys()
        };
        let mesh = start_with(&testbed, "n", keys).await;
        let old = accepted_token(&mesh, &testbed.issuer).await;
        pass(Duration::from_secs(5)).await;
        // The same URL and the same `kid`, `k1`, with another key.
        let other = TestIssuer::at(testbed.issuer.clock());
        testbed.issuer.jwks_endpoint().set(other.document());
        mesh.refresh_keys(testbed.issuer.url()).await.unwrap().unwrap();
        let new = other.token_with(json!({}));
        assert_eq!(mesh.verifier().verify(&old).await.is_ok(), refuse);
        assert_eq!(mesh.verifier().verify(&new).await.is_ok(), !refuse);
        let counts = mesh.stats().counts;
        assert_eq!(counts.keys_refused, u64::from(refuse));
        assert_eq!(counts.keys_removed, u64::from(!refuse));
    }
}

/// `authmesh warm` after an outage: the failures before it hold back every node for up to 30 s.
#[tokio::test(start_paused = true)]
async fn an_operator_does_not_wait_for_the_back_off() {
    let testbed = Testbed::new();
    let a = start_with(&testbed, "a", KeyPolicy::default()).await;
    let b = start_with(&testbed, "b", KeyPolicy::default()).await;
    let fetch = async |mesh: &AuthMesh| mesh.refresh_keys(testbed.issuer.url()).await.unwrap();
    testbed.issuer.fail();
    for _ in 0..8 {
        fetch(&a).await.unwrap_err();
    }
    testbed.issuer.recover();
    let before = tokio::time::Instant::now();
    fetch(&a).await.unwrap();
    fetch(&b).await.unwrap();
    assert!(before.elapsed() < Duration::from_secs(10), "{:?}", before.elapsed());
}

#[tokio::test(start_paused = true)]
async fn unknown_kids_that_exhaust_the_rate_limit_are_no_failing_refresh() {
    let testbed = Testbed::new();
    let meshes = nodes(&testbed, 3).await;
    verify_concurrently(&refs(&meshes), &testbed.issuer.token("alice")).await;

    for (number, mesh) in meshes.iter().cycle().take(40).enumerate() {
        let forged = testbed.issuer.mint().header("kid", format!("forged-{number}")).sign();
        assert!(is_of_unknown_key(mesh, &forged).await);
        pass(Duration::from_secs(1)).await;
        let health = mesh.health();
        assert!(health.problems.is_empty(), "{:?}", health.problems);
        assert_eq!(health.issuers[0].last_error(), None);
    }
    assert!(meshes.iter().any(|mesh| mesh.stats().counts.key_fetches_skipped() > 0));
}
