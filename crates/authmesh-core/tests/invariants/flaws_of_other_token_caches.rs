//! Flaws that other token caches had. A cached verdict belongs to one token, one policy and one time, and nothing less
//! decides whether it answers.

use std::time::Duration;

use authmesh_core::jose::{Algorithm, AlgorithmSet};
use authmesh_core::memory::Cluster;
use authmesh_core::{AuthMesh, KeyPolicy, Outcome, Rules, VerifyError};
use serde_json::{Value, json};

use crate::support::{
    TestIssuer, accepted, accepted_token, builder, builder_with, eventually, join, manual_clock_cluster,
    manual_clock_node, node, one_node, policy, refused, until,
};

/// Room for a few hundred verdicts.
const ROOM: u64 = 1 << 20;
/// Many more than fit.
const MANY: usize = 6_000;

async fn hit(mesh: &AuthMesh, token: &str) {
    eventually("the token is in memory", || async {
        mesh.verifier().verify_detailed(token).await.unwrap().outcome == Outcome::Hit
    })
    .await;
}

/// What one route has accepted must not pass on another route that asks for more.
#[tokio::test]
async fn a_hit_counts_only_for_its_own_policy() {
    let (_, issuer, mesh) = one_node().await;
    let token = accepted_token(&mesh, &issuer).await;
    hit(&mesh, &token).await;

    let under = |rules| mesh.verifier_for(policy(issuer.url(), rules)).unwrap();
    let mut more_claims = issuer.rules();
    more_claims.required_claims = vec!["tenant".into()];
    let mut other_types = issuer.rules();
    other_types.types = vec!["at+jwt".into()];
    let others = [
        (under(Rules::for_audiences(["billing"])), VerifyError::WrongAudience),
        (under(more_claims), VerifyError::MissingClaim("tenant".into())),
        (under(other_types), VerifyError::WrongType),
    ];
    for (verifier, refusal) in others.iter().chain(&others) {
        assert_eq!(verifier.verify(&token).await.unwrap_err(), *refusal);
        // A refusal under one policy takes nothing from another.
        hit(&mesh, &token).await;
    }
    // The same rules, given a second time, are the same policy.
    let same = under(issuer.rules());
    assert_eq!(same.verify_detailed(&token).await.unwrap().outcome, Outcome::Hit);
}

/// With a cache key that is made of claims, two tokens could share an entry.
#[tokio::test]
async fn a_verdict_is_cached_under_the_whole_token() {
    let (_, issuer, mesh) = one_node().await;
    let claims = json!({"sub": "alice", "jti": "1", "role": "reader"});
    let reader = issuer.token_with(claims);
    mesh.verifier().verify(&reader).await.unwrap();
    hit(&mesh, &reader).await;

    // The same names with another role get a verdict of their own.
    let admin = issuer.token_with(json!({"sub": "alice", "jti": "1", "role": "admin"}));
    let role = async |token: &str| accepted(&mesh, token).await.claims::<Value>().unwrap()["role"].clone();
    for _ in 0..3 {
        assert_eq!([role(&reader).await, role(&admin).await], ["reader", "admin"]);
    }

    // A token that mixes parts of both, or differs in any byte, is no hit.
    let parts = |token: &str| token.split('.').map(str::to_owned).collect::<Vec<_>>();
    let of_reader = parts(&reader);
    let of_admin = parts(&admin);
    let mixed = format!("{}.{}.{}", of_reader[0], of_admin[1], of_reader[2]);
    assert_eq!(refused(&mesh, &mixed).await, VerifyError::BadSignature);
    for at in 0..reader.len() {
        let mut bytes = reader.clone().into_bytes();
        bytes[at] = if bytes[at] == b'A' { b'B' } else { b'A' };
        assert!(mesh.verifier().verify(&bytes).await.is_err(), "byte {at}");
    }
    for other in [format!("{reader} "), format!(" {reader}"), format!("{reader}=")] {
        assert!(mesh.verifier().verify(&other).await.is_err(), "{other:?}");
    }
    hit(&mesh, &reader).await;
}

/// The end of a hit must not depend on `iat`, which some tokens lack.
#[tokio::test]
async fn a_hit_expires_with_its_token_even_without_iat() {
    let (clock, cluster, issuer) = manual_clock_cluster();
    let mut rules = issuer.rules().danger_without_issued_at();
    rules.leeway = Duration::ZERO;
    let mesh = join(builder_with(&issuer, KeyPolicy::default(), rules), &cluster).await;
    until("coherent", || mesh.health().coherent).await;
    let expiry = issuer.now() + 100;
    let with = issuer.token_with(json!({ "exp": expiry }));
    let without = issuer.token_with(json!({ "exp": expiry, "iat": null }));
    for token in [&with, &without] {
        mesh.verifier().verify(token).await.unwrap();
        hit(&mesh, token).await;
    }
    clock.advance(Duration::from_secs(99));
    until("coherent again", || mesh.health().coherent).await;
    for token in [&with, &without] {
        hit(&mesh, token).await;
    }
    clock.advance(Duration::from_secs(1));
    for token in [&with, &without] {
        let ended = refused(&mesh, token).await;
        assert!(matches!(ended, VerifyError::Expired { .. }), "{ended:?}");
    }
}

/// Callers must not share an object that one of them can change.
#[tokio::test]
async fn callers_cannot_change_each_others_claims() {
    let (_, issuer, mesh) = one_node().await;
    let token = issuer.token_with(json!({"role": "reader"}));
    mesh.verifier().verify(&token).await.unwrap();
    let first = mesh.verifier().verify(&token).await.unwrap();
    let mut claims: Value = first.claims().unwrap();
    claims["role"] = "admin".into();
    // The verdict itself cannot be changed: callers share it behind an `Arc`.
    let again = mesh.verifier().verify(&token).await.unwrap();
    assert_eq!(again.claims::<Value>().unwrap()["role"], "reader");
    assert_eq!(first.claims_json(), again.claims_json());
}

/// Memory must not grow with every token that was ever seen.
#[tokio::test]
async fn verdicts_stay_within_their_memory_limit() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let mesh = join(builder("a", &issuer).verdict_bytes(ROOM), &cluster).await;
    let mut most = 0;
    for n in 0..MANY {
        let token = issuer.token_with(json!({"sub": format!("user-{n}"), "pad": "x".repeat(200)}));
        mesh.verifier().verify(&token).await.unwrap();
        most = most.max(mesh.stats().verdict_bytes);
    }
    // It was full, or this test would prove nothing.
    assert!(most > ROOM / 2, "{most} bytes");
    // Evicted entries are freed a little later, in batches.
    assert!(most <= ROOM + ROOM / 2, "{most} bytes where {ROOM} were allowed");
    until("what is evicted is freed", || mesh.stats().verdict_bytes <= ROOM).await;
}

/// A key that names no `alg` must not be used with whatever the token's header names.
#[tokio::test]
async fn the_policy_and_not_the_token_chooses_the_algorithm() {
    let cluster = Cluster::new();
    let issuer = TestIssuer::new();
    let mut keys: Value = serde_json::from_slice(&issuer.document()).unwrap();
    assert!(keys["keys"][0].as_object_mut().unwrap().remove("alg").is_some());
    issuer.jwks_endpoint().set(keys.to_string());
    let mesh = node("a", &cluster, &issuer).await;
    let token = accepted_token(&mesh, &issuer).await;

    let mut rules = issuer.rules();
    rules.algorithms = AlgorithmSet::of(&[Algorithm::ES256, Algorithm::RS256]);
    let other = mesh.verifier_for(policy(issuer.url(), rules)).unwrap();
    let refused = other.verify(&token).await.unwrap_err();
    assert!(matches!(refused, VerifyError::Unsupported(_)), "{refused:?}");
    for alg in [
        "none", "HS256", "HS512", "ES256", "RS256", "PS256", "ed25519", "EDDSA", "",
    ] {
        let claimed = issuer.sign(json!({ "alg": alg }), issuer.claims(json!({})));
        assert!(mesh.verifier().verify(&claimed).await.is_err(), "{alg}");
    }
}

/// Keys outlast an outage of their issuer, but not for ever.
#[tokio::test]
async fn in_an_outage_keys_are_trusted_up_to_their_trust_age() {
    let (clock, _, issuer, mesh) = manual_clock_node().await;
    mesh.verifier().verify(issuer.token_with(json!({}))).await.unwrap();
    issuer.fail();

    let age = KeyPolicy::default().max_trust_age;
    clock.advance(age - Duration::from_secs(60));
    until("coherent again", || mesh.health().coherent).await;
    let late = issuer.token("late");
    mesh.verifier().verify(&late).await.unwrap();
    hit(&mesh, &late).await;

    clock.advance(Duration::from_secs(61));
    until("coherent again", || mesh.health().coherent).await;
    for token in [late, issuer.token("too-late")] {
        let answer = mesh.verifier().verify(&token).await;
        assert!(matches!(answer, Err(VerifyError::CouldNotAsk { .. })), "{answer:?}");
    }
}
