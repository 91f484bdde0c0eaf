//! An issuer replaces its key and keeps the `kid`, so that its new tokens look like forged ones.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::Algorithm;
use authmesh_core::memory::MemoryKeys;
use authmesh_core::ports::KeyStore as _;
use authmesh_core::{AuthMesh, IssuerTemplate, KeyPolicy, LogoutRules, SigningKey, Token, VerifyError};
use authmesh_testkit::forge::with_broken_signature;
use serde_json::json;
use tokio::time::Instant;

use super::provider::{PATTERN, Provider};
use crate::support::{
    TestIssuer, Testbed, accepted, accepted_token, builder_with, is_revoked, join, pass, paused_cluster, rare_polling,
    refused,
};

const PERIOD: Duration = KeyPolicy::DEFAULT.unknown_kid_period;
const SECOND: Duration = Duration::from_secs(1);
const NODES: usize = 3;

fn builder(testbed: &Testbed) -> authmesh_core::Builder {
    builder_with(&testbed.issuer, KeyPolicy::DEFAULT, testbed.issuer.rules()).log_reader(rare_polling())
}

/// Nodes that have the issuer's JWKS, and share it through Redis or only by gossip.
async fn cluster(testbed: &Testbed, has_redis: bool) -> Vec<AuthMesh> {
    let mut meshes = Vec::new();
    let mut sites = Vec::new();
    for name in (0..NODES).map(|n| format!("n{n}")) {
        match has_redis {
            true => meshes.push(join(builder(testbed).name(name), &testbed.cluster).await),
            false => sites.push(testbed.without_redis(&name, NODES).await),
        }
    }
    Testbed::settled(&sites).await;
    meshes.extend(sites.into_iter().map(|site| site.mesh));
    for mesh in &meshes {
        accepted_token(mesh, &testbed.issuer).await;
    }
    meshes
}

/// Publishes another key under the same `kid`, and returns the issuer that signs with it.
fn replace_key(issuer: &TestIssuer, algorithm: Algorithm) -> TestIssuer {
    let successor = TestIssuer::builder().url(issuer.url()).clock(issuer.clock());
    let successor = successor.audience(issuer.audience()).algorithm(algorithm).build();
    issuer.jwks_endpoint().set(successor.document());
    successor
}

/// Sends a forged token to each node twice a second, and waits for no response.
async fn flood(meshes: &[AuthMesh], duration: Duration, mut forge: impl FnMut() -> String) {
    for _ in 0..2 * duration.as_secs() {
        for mesh in meshes {
            let verifier = mesh.verifier();
            let token = forge();
            tokio::spawn(async move { verifier.verify(token).await });
        }
        pass(SECOND / 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_token_makes_all_nodes_replace_the_key() {
    for (has_redis, algorithm, header) in [
        (true, Algorithm::EdDSA, json!({})),
        (true, Algorithm::EdDSA, json!({"kid": null})),
        (true, Algorithm::ES256, json!({})),
        (false, Algorithm::EdDSA, json!({})),
    ] {
        let testbed = Testbed::new();
        let meshes = cluster(&testbed, has_redis).await;
        let old = testbed.issuer.sign(header.clone(), testbed.issuer.claims(json!({})));
        for mesh in &meshes {
            accepted(mesh, &old).await;
        }
        pass(PERIOD + SECOND).await;
        let successor = replace_key(&testbed.issuer, algorithm);
        let new = successor.sign(header, successor.claims(json!({})));
        let fetches = testbed.issuer.requests();
        refused(&meshes[0], &new).await;
        pass(2 * SECOND).await;
        assert_eq!(
            testbed.issuer.requests() - fetches,
            2,
            "one fetch, and its confirmation"
        );
        for mesh in &meshes {
            accepted(mesh, &new).await;
            refused(mesh, &old).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_forged_token_never_waits() {
    let testbed = Testbed::new();
    let mesh = builder(&testbed).start().await.unwrap();
    let forged = with_broken_signature(&accepted_token(&mesh, &testbed.issuer).await);
    pass(PERIOD).await;
    let _hang = testbed.issuer.hang();
    for _ in 0..2 {
        let start = Instant::now();
        assert_eq!(refused(&mesh, &forged).await, VerifyError::BadSignature);
        assert_eq!(start.elapsed(), Duration::ZERO);
        pass(SECOND).await;
        assert_eq!(testbed.issuer.requests(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn forged_signatures_cause_no_more_fetches_than_unknown_kids() {
    for has_redis in [true, false] {
        let mut fetches = Vec::new();
        for has_known_kid in [true, false] {
            let testbed = Testbed::new();
            let meshes = cluster(&testbed, has_redis).await;
            let issuer = &testbed.issuer;
            let before = testbed.issuer.requests();
            let mut count = 0;
            let forge = || {
                count += 1;
                match has_known_kid {
                    true => with_broken_signature(&issuer.token("mallory")),
                    false => issuer.sign(json!({"kid": format!("x{count}")}), issuer.claims(json!({}))),
                }
            };
            flood(&meshes, 6 * PERIOD, forge).await;
            fetches.push(issuer.requests() - before);
        }
        assert!((5..=7).contains(&fetches[0]), "one per period: {fetches:?}");
        assert!(fetches[0] <= fetches[1], "{fetches:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn forged_signatures_hold_back_no_real_key() {
    let testbed = Testbed::new();
    let meshes = cluster(&testbed, true).await;
    let forged = with_broken_signature(&testbed.issuer.token("mallory"));
    flood(&meshes, 12 * PERIOD + 2 * SECOND, || forged.clone()).await;
    let new = replace_key(&testbed.issuer, Algorithm::EdDSA).token("alice");
    flood(&meshes, PERIOD + SECOND, || forged.clone()).await;
    for mesh in &meshes {
        accepted(mesh, &new).await;
    }
    testbed.issuer.rotate();
    for mesh in &meshes {
        accepted_token(mesh, &testbed.issuer).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_key_does_not_cover_its_replacement() {
    let testbed = Testbed::new();
    let mesh = builder(&testbed).start().await.unwrap();
    let old = accepted_token(&mesh, &testbed.issuer).await;
    let new = replace_key(&testbed.issuer, Algorithm::EdDSA).token("alice");
    mesh.revoke(SigningKey::kid(testbed.issuer.url(), "k1")).await.unwrap();
    assert!(is_revoked(&mesh, &old).await);
    refused(&mesh, &new).await;
    pass(PERIOD + SECOND).await;
    accepted(&mesh, &new).await;
}

#[tokio::test(start_paused = true)]
async fn a_logout_token_finds_the_new_key() {
    let testbed = Testbed::new();
    let builder = builder(&testbed).logout(testbed.issuer.url(), LogoutRules::for_clients(["web"]));
    let mesh = builder.start().await.unwrap();
    accepted_token(&mesh, &testbed.issuer).await;
    pass(PERIOD + SECOND).await;
    let successor = replace_key(&testbed.issuer, Algorithm::EdDSA);
    let events = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    let logout =
        successor.token_with(json!({"aud": "web", "jti": "j1", "exp": successor.now() + 120, "events": events}));
    mesh.back_channel_logout(&logout).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_first_token_of_the_new_key_can_be_revoked() {
    for algorithm in [Algorithm::EdDSA, Algorithm::ES256] {
        let testbed = Testbed::new();
        let mesh = builder(&testbed).start().await.unwrap();
        accepted_token(&mesh, &testbed.issuer).await;
        pass(PERIOD + SECOND).await;
        let token = replace_key(&testbed.issuer, algorithm).token("alice");
        mesh.revoke(Token::new(token.as_str())).await.unwrap();
        assert!(is_revoked(&mesh, &token).await);

        // The JWKS is recent now, so a forged token neither waits nor causes a fetch.
        let began = Instant::now();
        let requests = testbed.issuer.requests();
        let forged = Token::new(with_broken_signature(&token));
        let error = mesh.revoke(forged).await.unwrap_err();
        assert_eq!(error, VerifyError::BadSignature.into());
        assert_eq!((began.elapsed(), testbed.issuer.requests()), (Duration::ZERO, requests));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_did_not_fetch_updates_its_key_store() {
    let testbed = Testbed::new();
    let store = Arc::new(MemoryKeys::default());
    let fetcher = join(builder(&testbed).name("a"), &testbed.cluster).await;
    let copier = builder(&testbed).name("b").publish_keys(Arc::clone(&store) as _);
    let copier = join(copier, &testbed.cluster).await;
    pass(PERIOD).await;
    let stored = async || store.get(testbed.issuer.url(), "k1").await.unwrap().unwrap();
    let old = stored().await;
    replace_key(&testbed.issuer, Algorithm::EdDSA);
    fetcher.refresh_keys(testbed.issuer.url()).await.unwrap().unwrap();
    pass(2 * SECOND).await;
    assert_eq!(copier.health().issuers[0].source, Some("l2"));
    assert_ne!(stored().await, old);
}

/// Anyone can make a node learn many tenants, so their own budgets would limit nothing.
#[tokio::test(start_paused = true)]
async fn tenants_on_trial_find_their_keys_within_one_budget() {
    let (provider, testbed) = Provider::with_testbed();
    let tenants = ["a", "b"].map(|name| provider.tenant(name));
    let first = provider.node(&testbed, PATTERN.into()).await;
    for tenant in &tenants {
        accepted_token(&first, tenant).await;
    }
    pass(2 * PERIOD).await;
    first.shutdown().await;
    // Enough to learn both tenants from L2, and to refresh one.
    let template = IssuerTemplate::new(PATTERN).first_fetch_limit(3, 60 * PERIOD);
    let mesh = provider.node(&testbed, template).await;
    let [a, b] = tenants.map(|tenant| replace_key(&tenant, Algorithm::EdDSA).token("alice"));
    for token in [&a, &b] {
        assert_eq!(refused(&mesh, token).await, VerifyError::BadSignature);
    }
    pass(2 * SECOND).await;
    assert_eq!(refused(&mesh, b).await, VerifyError::BadSignature);
    accepted(&mesh, a).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_key_passes_soon_after_an_outage() {
    let (cluster, issuer) = paused_cluster();
    // Each backoff lasts for at least 30 s.
    let policy = KeyPolicy {
        attempts: 1,
        backoff_floor: 240 * SECOND,
        backoff_ceiling: 240 * SECOND,
        ..KeyPolicy::DEFAULT
    };
    let node = |name: &str| join(builder_with(&issuer, policy, issuer.rules()).name(name), &cluster);
    let meshes = [node("a").await, node("b").await];
    for mesh in &meshes {
        accepted_token(mesh, &issuer).await;
    }
    pass(PERIOD).await;
    issuer.rotate();
    issuer.fail();
    refused(&meshes[0], issuer.token("ann")).await;
    pass(PERIOD + SECOND).await;
    issuer.recover();
    for mesh in &meshes {
        accepted_token(mesh, &issuer).await;
        pass(SECOND).await;
    }
}
