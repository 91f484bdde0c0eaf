//! Which provider a token is sent to.

use std::sync::Arc;

use authmesh_core::{Subject, VerifyError};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;

use crate::support::{START, TestIssuer, answer, outcome, refused};
use crate::upstreams::provider::{ISSUER, Provider, Response, UpstreamSetup, active, jws_only_rules, rules};

/// A JWS as anyone with a key can make it.
fn jws(clock: &Arc<authmesh_testkit::TestClock>, header: serde_json::Value, claims: serde_json::Value) -> String {
    TestIssuer::at(Arc::clone(clock) as _).sign(header, claims)
}

#[tokio::test(start_paused = true)]
async fn a_jws_goes_only_to_the_provider_of_its_issuer() {
    let setup = UpstreamSetup::new();
    let signer = TestIssuer::at(Arc::clone(&setup.clock) as _);
    let builder = setup.builder("a").issuer(signer.url(), signer.source(), signer.rules());
    let mesh = setup.start(builder, rules()).await;
    let own = json!({"iss": ISSUER, "iat": START, "exp": START + 600});
    // The algorithm does not matter, since no signature is checked here.
    for alg in ["EdDSA", "HS256", "none"] {
        let token = jws(&setup.clock, json!({"alg": alg}), own.clone());
        setup.provider.set_active(&token, json!({}));
        assert_eq!(outcome(&mesh, &token).await, "verified", "{alg}");
    }
    assert_eq!(setup.provider.calls(), 3);

    // This one is verified by its signature.
    assert_eq!(outcome(&mesh, &signer.token("alice")).await, "verified");
    setup.provider.set_all_responses(Response::Active(active()));
    for claims in [
        json!({"iss": "https://other.test", "iat": START, "exp": START + 600}),
        json!({"sub": "x"}),
        json!([1]),
    ] {
        refused(&mesh, jws(&setup.clock, json!({}), claims)).await;
    }
    let broken = jws(&setup.clock, json!({}), json!({"iss": "https://other.test"}));
    let (_, rest) = broken.split_once('.').unwrap();
    for header in ["{\"alg\":\"RS256\",\"alg\":\"none\"}", "{"] {
        refused(&mesh, format!("{}.{rest}", URL_SAFE_NO_PAD.encode(header))).await;
    }
    for garbage in ["", "two words", "new\nline", "caf\u{e9}", "nul\0"] {
        let error = refused(&mesh, garbage).await;
        assert!(matches!(error, VerifyError::Malformed(_)), "{garbage:?}");
    }
    assert_eq!(setup.provider.calls(), 3, "none of them reached the provider");
}

/// Both the token and the provider's answer have an `iat` and an `exp`.
#[tokio::test(start_paused = true)]
async fn of_two_times_the_stricter_one_counts() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let claims = json!({"iss": ISSUER, "iat": START - 50, "exp": START + 600, "sid": "of the token", "sub": "mallory", "tenant": 7});
    let token = jws(&setup.clock, json!({}), claims);
    setup.provider.set_active(&token, json!({"sid": null}));
    let verdict = answer(&mesh, &token).await.verdict;
    assert_eq!(verdict.issued_at(), Some(START - 50));
    assert_eq!(verdict.expires_at(), START + 600);
    // The answer's claims count, and the token's own fill in what the answer lacks.
    assert_eq!(verdict.subject(), Some("alice"));
    assert_eq!(verdict.session(), Some("of the token"));
    let all: serde_json::Value = verdict.claims().unwrap();
    assert_eq!((&all["tenant"], &all["sub"]), (&json!(7), &json!("alice")));
}

#[tokio::test(start_paused = true)]
async fn a_logout_token_is_refused_even_if_the_provider_agrees() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let logout = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
    for (header, events) in [(json!({"typ": "logout+jwt"}), json!(null)), (json!({}), logout)] {
        let claims = json!({"iss": ISSUER, "iat": START, "exp": START + 60, "events": events});
        let token = jws(&setup.clock, header, claims);
        setup.provider.set_active(&token, json!({}));
        assert_eq!(refused(&mesh, &token).await, VerifyError::WrongType);
    }
}

#[tokio::test(start_paused = true)]
async fn opaque_tokens_are_malformed_unless_an_issuer_takes_them() {
    let setup = UpstreamSetup::new();
    let mesh = setup.node_with("a", jws_only_rules()).await;
    assert!(matches!(refused(&mesh, "good").await, VerifyError::Malformed(_)));
    assert_eq!(setup.provider.calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn two_providers_share_no_response_and_no_subject() {
    let setup = UpstreamSetup::new();
    let other = Provider::named("userinfo of other.test");
    let mesh = setup
        .builder("a")
        .upstream(ISSUER, Arc::clone(&setup.provider) as _, rules())
        .upstream("https://other.test", Arc::clone(&other) as _, jws_only_rules());
    let mesh = mesh.start().await.unwrap();
    let claims = json!({"iss": "https://other.test", "iat": START, "exp": START + 600});
    let theirs = jws(&setup.clock, json!({}), claims);
    other.set_active(&theirs, json!({}));
    assert_eq!(outcome(&mesh, "good").await, "verified");
    assert_eq!(outcome(&mesh, &theirs).await, "verified");
    assert_eq!((setup.provider.calls(), other.calls()), (1, 1));
    mesh.revoke(Subject::new("https://other.test", "alice")).await.unwrap();
    assert_eq!(outcome(&mesh, &theirs).await, "revoked");
    assert_eq!(outcome(&mesh, "good").await, "hit");

    // Another endpoint, or another client that asks, gives another answer about the same token.
    let elsewhere = Provider::named("introspection of idp.test as billing");
    elsewhere.set_active("good", json!({"sub": "bob"}));
    let b = setup.builder("b").upstream(ISSUER, elsewhere as _, rules());
    let b = b.start().await.unwrap();
    assert_eq!(answer(&b, "good").await.verdict.subject(), Some("bob"));
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_omits_an_issuer_sends_its_tokens_to_no_other() {
    let setup = UpstreamSetup::new();
    let mut key_rules = jws_only_rules();
    key_rules.tokens = key_rules.tokens.opaque_prefix("acme_");
    let builder = setup
        .builder("a")
        .upstream("https://keys.test", Provider::named("keys"), key_rules);
    let mesh = setup.start(builder, rules()).await;
    let mut policy = mesh.verifier().policy().clone();
    policy.issuers.remove("https://keys.test");
    let error = mesh
        .verifier_for(policy)
        .unwrap()
        .verify("acme_secret")
        .await
        .unwrap_err();
    assert_eq!((error, setup.provider.calls()), (VerifyError::WrongIssuer, 0));
}
