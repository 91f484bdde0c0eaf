//! Secrets and public keys: which algorithms they verify, and for how long they are trusted.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::pair::KeyPair;
use authmesh_core::jose::{Algorithm, AlgorithmSet};
use authmesh_core::{EndReason, OwnTokens};
use authmesh_testkit::TestClock;
use serde_json::{Value, json};

use super::{NAME, SECRET, builder, claims_with, own_tokens, rules, sign, start, start_default, token, token_by};
use crate::files::wait_for_reload;
use crate::support::{START, TestIssuer, accepted, outcome, with_deadline};

const NEW_SECRET: &str = "fedcba9876543210fedcba9876543210";

#[tokio::test(start_paused = true)]
async fn a_secret_verifies_only_hmacs_whatever_the_kid() {
    let mesh = start_default().await;
    for (header, secret, expected) in [
        (json!({"alg": "HS256", "kid": "any"}), SECRET, "verified"),
        (json!({"alg": "HS384"}), SECRET, "verified"),
        (json!({"alg": "HS512"}), SECRET, "verified"),
        (json!({"alg": "HS256"}), NEW_SECRET, "bad_signature"),
        (json!({"alg": "HS256"}), "", "bad_signature"),
        (json!({"alg": "EdDSA"}), SECRET, "unsupported"),
        (json!({"alg": "none"}), SECRET, "unsupported"),
    ] {
        let token = sign(&header, &claims_with(json!({})), secret.as_bytes());
        assert_eq!(outcome(&mesh, &token).await, expected, "{header}");
    }
    let token = token(json!({}));
    assert_eq!(
        outcome(&mesh, &token[..=token.rfind('.').unwrap()]).await,
        "bad_signature"
    );
    assert_eq!(mesh.keys(NAME).await.unwrap().to_jwks(), r#"{"keys":[]}"#);
}

#[tokio::test(start_paused = true)]
async fn a_public_key_is_never_a_secret() {
    let provider = TestIssuer::at(Arc::new(TestClock::at(START)));
    let with_secret = || builder().own_tokens(NAME, own_tokens(OwnTokens::secret(SECRET)), rules());
    let mesh = provider.add_to(with_secret()).start().await.unwrap();
    accepted(&mesh, provider.token("alice")).await;
    let forged = sign(&json!({"alg": "HS256"}), &provider.claims(json!({})), SECRET.as_bytes());
    assert_eq!(outcome(&mesh, &forged).await, "unsupported");

    let mut mixed = rules();
    mixed.algorithms = AlgorithmSet::of(&[Algorithm::HS256, Algorithm::RS256]);
    for builder in [
        builder().issuer(provider.url(), provider.source(), mixed.clone()),
        builder().own_tokens(NAME, OwnTokens::secret(SECRET), mixed),
    ] {
        assert_eq!(builder.start().await.unwrap_err().setting, "algorithms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_jwks_file_is_tried_whatever_the_kid() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let pair = KeyPair::generate(Algorithm::ES256).unwrap();
    fs::write(file.path(), json!({"keys": [pair.jwk("k1")]}).to_string()).unwrap();
    let mesh = start(own_tokens(OwnTokens::public_key_files([file.path()])), rules()).await;
    let claims = claims_with(json!({})).to_string();
    accepted(&mesh, pair.access_token("k2", claims.as_bytes()).unwrap()).await;
    let other_type = KeyPair::generate(Algorithm::EdDSA).unwrap();
    let unknown = other_type.access_token("k1", claims.as_bytes()).unwrap();
    assert_eq!(outcome(&mesh, &unknown).await, "unsupported");
    assert_eq!(outcome(&mesh, &token(json!({}))).await, "unsupported");
}

#[tokio::test(start_paused = true)]
async fn the_files_decide_which_secrets_are_trusted() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
    fs::write(&second, format!("{SECRET}\n")).unwrap();
    let mesh = start(own_tokens(OwnTokens::secret_files([&first, &second])), rules()).await;
    let [old_token, new_token] = [SECRET, NEW_SECRET].map(|secret| token_by(secret, json!({})));
    let stream = accepted(&mesh, &old_token).await;
    let stream = tokio::spawn(async move { stream.revoked().await });
    for (contents, expected, problem) in [
        ([Some(NEW_SECRET), Some(SECRET)], ["hit", "verified"], None),
        ([Some(SECRET), Some(NEW_SECRET)], ["hit", "hit"], None),
        ([Some("short"), Some(NEW_SECRET)], ["hit", "hit"], Some("file_unusable")),
        ([None, Some("short")], ["bad_signature", "hit"], Some("file_unusable")),
        ([None, Some(NEW_SECRET)], ["bad_signature", "hit"], None),
        ([None, Some("\n")], ["could_not_ask"; 2], Some("keys_missing")),
        ([Some(NEW_SECRET), None], ["bad_signature", "verified"], None),
    ] {
        for (path, content) in [&first, &second].into_iter().zip(contents) {
            match content {
                Some(content) => fs::write(path, content).unwrap(),
                None => drop(fs::remove_file(path)),
            }
        }
        wait_for_reload().await;
        let outcomes = [outcome(&mesh, &old_token).await, outcome(&mesh, &new_token).await];
        assert_eq!(outcomes, expected, "{contents:?}");
        let problems = mesh.health().problems;
        let mut kinds = problems.iter().map(|problem| problem.kind);
        assert_eq!(
            kinds.find(|kind| kind.starts_with("file") || kind.starts_with("keys")),
            problem
        );
    }
    let reason = with_deadline("the stream's end", stream).await.unwrap();
    assert_eq!(reason, EndReason::KeyGone);
}

#[tokio::test(start_paused = true)]
async fn a_file_with_too_many_keys_adds_none_but_still_removes_one() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let pairs = [(); 7].map(|()| KeyPair::generate(Algorithm::ES256).unwrap());
    let keys: Vec<_> = pairs
        .iter()
        .zip('a'..)
        .map(|(pair, kid)| pair.jwk(&kid.to_string()))
        .collect();
    let write = |keys: &[Value]| fs::write(file.path(), json!({"keys": keys}).to_string()).unwrap();
    write(&keys[..2]);
    let mesh = start(own_tokens(OwnTokens::public_key_files([file.path()])), rules()).await;
    write(&keys[1..]);
    wait_for_reload().await;
    let claims = claims_with(json!({})).to_string();
    for (pair, expected) in pairs.iter().zip(["bad_signature", "verified", "bad_signature"]) {
        let token = pair.access_token("any", claims.as_bytes()).unwrap();
        assert_eq!(outcome(&mesh, &token).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn local_keys_never_age_out() {
    let clock = Arc::new(TestClock::at(START));
    let builder = builder().clock(Arc::clone(&clock) as _);
    let builder = builder.own_tokens(NAME, own_tokens(OwnTokens::secret(SECRET)), rules());
    let mesh = builder.start().await.unwrap();
    clock.skip(Duration::from_secs(30 * 86_400));
    assert!(mesh.health().issuers[0].trusted);
    accepted(&mesh, token(json!({"iat": clock.unix(), "exp": clock.unix() + 60}))).await;
    assert!(mesh.refresh_keys(NAME).await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_start_needs_one_to_four_usable_secrets() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), SECRET).unwrap();
    for (tokens, cause) in [
        (OwnTokens::secret("short"), "under 16 bytes"),
        (OwnTokens::secret_files([SECRET]), "do not exist"),
        (OwnTokens::secret_files([file.path(); 5]), "more than 4"),
    ] {
        assert!(!format!("{tokens:?}").contains(SECRET));
        let error = builder().own_tokens(NAME, tokens, rules()).start().await.unwrap_err();
        assert!(error.problem.contains(cause), "{error}");
        assert!(!error.problem.contains(SECRET), "{error}");
    }
}
