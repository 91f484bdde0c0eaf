//! For how long a follower may cache a token.

use std::time::Duration;

use authmesh_core::Verifier;
use authmesh_core::internal::FollowerRules;
use serde_json::{Value, json};

use super::setup::{Condition, LIFETIME, RecheckSetup, SECOND};
use crate::support::{builder, pass};

async fn terms(verifier: &Verifier, token: &str) -> Value {
    crate::followers::terms(&FollowerRules::new(verifier.clone(), false), token, None).await
}

async fn ttl(verifier: &Verifier, token: &str) -> Duration {
    Duration::from_millis(terms(verifier, token).await["ttl_ms"].as_u64().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_signed_token_is_cached_for_a_minute_and_never_past_its_expiry() {
    let setup = RecheckSetup::new();
    let mesh = builder("a", &setup.issuer).start().await.unwrap();
    let verifier = mesh.verifier();
    let token = setup.token("alice", Duration::ZERO);
    assert_eq!(ttl(&verifier, &token).await, 60 * SECOND);
    let brief = setup.issuer.token_with(json!({ "exp": setup.issuer.now() + 10 }));
    assert_eq!(ttl(&verifier, &brief).await, 9 * SECOND);
    assert_eq!(terms(&verifier, &brief).await["expires_in_ms"], 9000);
    assert_eq!(terms(&verifier, &brief).await["leeway_ms"], 30_000);
    let late = setup.issuer.token_with(json!({ "exp": setup.issuer.now() - 5 }));
    assert_eq!(terms(&verifier, &late).await["leeway_ms"], 24_000);
    pass(2 * SECOND).await;
    assert_eq!(ttl(&verifier.clone().max_age(5 * SECOND), &token).await, 3 * SECOND);

    mesh.limit_verdict_age(Duration::ZERO, 10 * SECOND);
    assert_eq!(ttl(&verifier, &token).await, Duration::ZERO, "the cache is off");
    pass(11 * SECOND).await;
    assert_eq!(ttl(&verifier, &token).await, 60 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_follower_returns_in_time_for_a_recheck_in_the_background() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let verifier = mesh.verifier();
    let token = setup.old_token("alice");
    for calls in 1..=3 {
        pass(ttl(&verifier, &token).await + Duration::from_millis(1)).await;
        assert_eq!(setup.provider.calls(), calls);
        let began = tokio::time::Instant::now();
        assert!(ttl(&verifier, &token).await <= LIFETIME / 10);
        assert_eq!(began.elapsed(), Duration::ZERO, "the request does not wait");
        pass(SECOND).await;
    }
    let terms = terms(&verifier, &token).await;
    assert_eq!(
        terms["tag_ttl_ms"], terms["ttl_ms"],
        "no tag reports the result of a recheck"
    );
    let strict = ttl(&verifier.clone().max_age(2 * SECOND), &token).await;
    assert!(!strict.is_zero(), "{strict:?}");
    assert!(strict <= 2 * SECOND, "{strict:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stale_result_is_not_cached() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    setup.provider.set(Condition::Down);
    let terms = terms(&mesh.verifier(), &setup.old_token("alice")).await;
    assert_eq!((&terms["stale"], &terms["ttl_ms"]), (&json!(true), &json!(0)));
    assert_eq!(terms["blind"], false);
}
