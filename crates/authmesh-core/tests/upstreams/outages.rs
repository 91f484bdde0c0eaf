//! The provider is slow, down, or rate-limits the node.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{UpstreamError, UpstreamFault};
use authmesh_core::{Decision, Fault, Level, Outcome, Status, Subject, Token, VerifyError, WhenBlind};
use serde_json::json;
use tokio::time::Instant;

use crate::support::{START, TestIssuer, answer, cache, outcome, outcome_of, pass, refused};
use crate::upstreams::provider::{
    ISSUER, LIFETIME, Provider, Response, SECOND, UpstreamSetup, active, jws_only_rules, rules, rules_with,
    spawn_outcome,
};

const SOFT: Duration = SECOND;

#[tokio::test(start_paused = true)]
async fn with_a_stale_response_a_slow_provider_costs_a_second() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    pass(LIFETIME + 10 * SECOND).await;
    setup.provider.set_delay(3 * SECOND);
    let asked = Instant::now();
    let stale = answer(&mesh, "good").await;
    assert_eq!(
        (stale.outcome, stale.age),
        (Outcome::Stale, LIFETIME + 10 * SECOND + SOFT)
    );
    assert_eq!(asked.elapsed(), SOFT);
    assert_eq!(mesh.stats().counts.stale, 1);
    // Another caller waits for the same call.
    assert_eq!(outcome(&mesh, "good").await, "stale");
    assert_eq!(setup.provider.calls(), 2);
    // The call went on, and its answer counts.
    pass(3 * SECOND).await;
    let fresh = answer(&mesh, "good").await;
    assert_eq!(fresh.outcome, Outcome::Hit);
    assert_eq!(fresh.age, 2 * SOFT + 3 * SECOND);
    assert_eq!(setup.provider.calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn without_a_stale_response_a_caller_waits_at_most_10_s() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    setup.provider.set_delay(3 * SECOND);
    let asked = Instant::now();
    assert_eq!(outcome(&mesh, "good").await, "verified");
    assert_eq!(asked.elapsed(), 3 * SECOND);
    setup.provider.set_delay(3600 * SECOND);
    let asked = Instant::now();
    let error = refused(&mesh, "new").await;
    assert_eq!((error.code(), error.fault()), ("could_not_ask", Fault::Service));
    assert!(error.retry_after() >= Some(SECOND));
    assert_eq!(asked.elapsed(), 10 * SECOND);
    pass(SECOND).await;
    assert_eq!(mesh.stats().counts.upstream_failed, 1, "the call itself was given up");
}

/// For how many seconds after its call an answer is served while the provider is down.
async fn served_for(setup: &UpstreamSetup, token: &str, rules: authmesh_core::UpstreamRules) -> u64 {
    let mesh = setup.node_with("a", rules).await;
    let began = Instant::now();
    assert_eq!(outcome(&mesh, token).await, "verified");
    pass(20 * SECOND).await;
    setup.provider.go_down();
    let mut last = 0;
    loop {
        match outcome(&mesh, token).await {
            "hit" | "stale" => last = began.elapsed().as_secs(),
            other => {
                assert!(["could_not_ask", "expired"].contains(&other), "{other}");
                return last;
            }
        }
        pass(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_response_is_served_up_to_its_limit() {
    for (stale_for, end) in [(0, 300), (60, 360), (300, 600)] {
        let rules = rules_with(|rules| rules.stale_for = stale_for * SECOND);
        let last = served_for(&UpstreamSetup::with_rare_polling(), "good", rules).await;
        assert!((end - 2..end).contains(&last), "{last} of {end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_response_is_never_served_after_exp() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("short", json!({"exp": START + 400}));
    let last = served_for(&setup, "short", rules()).await;
    assert!((397..400).contains(&last), "{last}");
}

#[tokio::test(start_paused = true)]
async fn a_stale_response_is_marked_counted_and_explained() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    pass(LIFETIME + SECOND).await;
    setup.provider.go_down();
    let stale = answer(&mesh, "good").await;
    assert_eq!((stale.outcome, stale.level), (Outcome::Stale, Level::L1));
    assert_eq!(stale.age, LIFETIME + SECOND);
    let explained = mesh.verifier().explain("good").await;
    assert_eq!(explained.decision, Decision::Accepted);
    assert_eq!(explained.outcome, Some("stale"));
    assert!(explained.reason.contains("301 s old"), "{}", explained.reason);
    let provider = explained.provider.unwrap();
    assert_eq!((provider.response_age_seconds(), provider.failures), (Some(301), 2));
    assert_eq!(provider.last_error(), Some("it is down"));
    assert_eq!((mesh.stats().counts.stale, mesh.stats().counts.upstream_failed), (2, 2));
}

#[tokio::test(start_paused = true)]
async fn strict_routes_get_no_stale_response() {
    let setup = UpstreamSetup::new();
    let mesh = setup
        .node_with("a", rules_with(|rules| rules.lifetime = 30 * SECOND))
        .await;
    let verifier = mesh.verifier();
    outcome(&mesh, "good").await;
    pass(40 * SECOND).await;
    setup.provider.go_down();
    for strict in [
        verifier.clone().sensitive(),
        verifier.clone().sensitive().when_blind(WhenBlind::default()),
        verifier.clone().when_blind(WhenBlind::Deny),
        verifier.clone().max_age(35 * SECOND),
        verifier.clone().max_age(Duration::ZERO),
    ] {
        assert_eq!(outcome_of(&strict, "good").await, "could_not_ask");
    }
    // An answer that is young enough for the route may be served.
    assert_eq!(
        outcome_of(&verifier.clone().max_age(60 * SECOND), "good").await,
        "stale"
    );
    assert_eq!(outcome_of(&verifier, "good").await, "stale");
}

#[tokio::test(start_paused = true)]
async fn no_stale_response_after_the_provider_has_revoked_the_token() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    pass(LIFETIME + SECOND).await;
    setup.provider.set_response("good", Response::Inactive);
    assert_eq!(refused(&mesh, "good").await, VerifyError::Inactive);
    setup.provider.go_down();
    pass(11 * SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn after_five_failures_there_is_one_probe_at_a_time() {
    let setup = UpstreamSetup::with_rare_polling();
    let mesh = setup.node("a").await;
    setup.provider.go_down();
    for n in 0..5 {
        assert_eq!(outcome(&mesh, &format!("new-{n}")).await, "could_not_ask");
    }
    assert_eq!(mesh.health().status, Status::Degraded);
    assert!(mesh.health().upstreams[0].circuit_open());
    assert_eq!(mesh.health().upstreams[0].failures, 5);
    let asked = Instant::now();
    for n in 0..100 {
        let error = refused(&mesh, &format!("more-{n}")).await;
        assert!(error.retry_after() >= Some(SECOND));
        assert_eq!(error.code(), "could_not_ask");
    }
    assert_eq!((setup.provider.calls(), asked.elapsed()), (5, Duration::ZERO));

    setup.provider.set_delay(SECOND);
    pass(SECOND).await;
    let many: Vec<_> = (0..50).map(|n| spawn_outcome(&mesh, format!("probe-{n}"))).collect();
    for one in many {
        assert_eq!(one.await.unwrap(), "could_not_ask");
    }
    assert_eq!(setup.provider.calls(), 6, "one probe");
    // During half an hour of failures, probes are half a second to half a minute apart.
    setup.provider.set_delay(Duration::ZERO);
    for _ in 0..3600 {
        outcome(&mesh, "good").await;
        pass(SECOND / 2).await;
    }
    let probes = setup.provider.calls() - 6;
    assert!((1800 / 31..400).contains(&probes), "{probes}");
    setup.provider.set_all_responses(Response::Active(active()));
    let mut waited = 0;
    while outcome(&mesh, "good").await != "verified" {
        pass(SECOND).await;
        waited += 1;
    }
    assert!(waited <= 31, "{waited}");
    assert_eq!(mesh.health().status, Status::Ok);
}

#[tokio::test(start_paused = true)]
async fn retry_after_of_the_provider_is_respected() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let mut busy = UpstreamError::new(UpstreamFault::InvalidResponse, "429");
    busy.retry_after = Some(20 * SECOND);
    setup.provider.set_all_responses(Response::Fails(busy));
    assert_eq!(refused(&mesh, "good").await.retry_after(), Some(20 * SECOND));
    setup.provider.set_all_responses(Response::Active(active()));
    pass(10 * SECOND).await;
    assert_eq!(refused(&mesh, "good").await.retry_after(), Some(10 * SECOND));
    assert_eq!(setup.provider.calls(), 1);
    pass(10 * SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "verified");
}

#[tokio::test(start_paused = true)]
async fn a_dead_provider_costs_other_issuers_nothing() {
    let setup = UpstreamSetup::new();
    let signer = TestIssuer::at(Arc::clone(&setup.clock) as _);
    let other = Provider::named("another");
    let mesh = setup.builder("a").issuer(signer.url(), signer.source(), signer.rules());
    let mesh = mesh
        .upstream(ISSUER, Arc::clone(&setup.provider) as _, rules())
        .upstream("https://other.test", Arc::clone(&other) as _, jws_only_rules());
    let mesh = mesh.start().await.unwrap();
    setup.provider.block();
    let stuck: Vec<_> = (0..1000).map(|n| spawn_outcome(&mesh, format!("stuck-{n}"))).collect();
    setup.provider.until_called(64).await;
    let asked = Instant::now();
    for n in 0..200 {
        let claims = json!({"iss": "https://other.test", "n": n, "iat": START, "exp": START + 600});
        let theirs = signer.sign(json!({}), claims);
        other.set_active(&theirs, json!({}));
        assert_eq!(outcome(&mesh, &theirs).await, "verified");
        assert_eq!(outcome(&mesh, &signer.token_with(json!({"n": n}))).await, "verified");
    }
    assert_eq!(asked.elapsed(), Duration::ZERO);
    assert_eq!(outcome(&mesh, "good").await, "could_not_ask");
    for one in stuck {
        assert_eq!(one.await.unwrap(), "could_not_ask");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stale_response_for_a_revoked_token_is_not_served() {
    let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
    for mesh in [&a, &b] {
        outcome(mesh, "good").await;
    }
    pass(LIFETIME + SECOND).await;
    setup.provider.go_down();
    assert_eq!(outcome(&b, "good").await, "stale");
    a.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    assert_eq!(outcome(&a, "good").await, "revoked");
    pass(SECOND).await;
    assert_eq!(outcome(&b, "good").await, "revoked");
}

#[tokio::test(start_paused = true)]
async fn no_stale_response_for_an_invalidated_token() {
    for clears_all in [false, true] {
        let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
        outcome(&a, "good").await;
        pass(LIFETIME + SECOND).await;
        setup.provider.go_down();
        assert_eq!(outcome(&a, "good").await, "stale");
        if clears_all {
            b.clear().await.unwrap();
        } else {
            b.verifier().invalidate("good").await.unwrap();
        }
        pass(SECOND).await;
        assert_eq!(outcome(&a, "good").await, "could_not_ask", "clears_all: {clears_all}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_another_node_serves_stale_can_be_revoked() {
    for outage in [Provider::go_down, Provider::block] {
        let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
        outcome(&a, "good").await;
        pass(LIFETIME + 10 * SECOND).await;
        outage(&setup.provider);
        assert_eq!(outcome(&a, "good").await, "stale");
        let asked = Instant::now();
        b.revoke(Token::new("good")).await.unwrap();
        assert!(asked.elapsed() < 4 * SECOND);
        assert_eq!(outcome(&a, "good").await, "revoked");
    }
}

#[tokio::test(start_paused = true)]
async fn unverified_tokens_fill_only_a_small_share_of_the_revocation_table() {
    let setup = UpstreamSetup::new();
    let mesh = setup.start(setup.builder("a").max_revocations(400), rules()).await;
    for (token, fits) in [("a", true), ("a", true), ("b", true), ("c", false)] {
        let order = authmesh_core::RevocationRequest::new(Token::new(token)).even_if_inactive();
        assert_eq!(mesh.revoke_all([order]).await.is_ok(), fits, "{token}");
    }
    setup.provider.go_down();
    for (token, fits) in [("x", true), ("x", true), ("y", true), ("z", false)] {
        assert_eq!(mesh.revoke(Token::new(token)).await.is_ok(), fits, "{token}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_kept_stale_answer_does_not_satisfy_a_verifier_that_serves_none() {
    let (setup, mesh) = UpstreamSetup::with_warm_node().await;
    pass(LIFETIME + 10 * SECOND).await;
    setup.provider.go_down();
    let kept = mesh.verifier().keep("good", answer(&mesh, "good").await);
    assert!(mesh.verifier().recall("good", &kept).is_some());
    assert!(
        mesh.verifier()
            .when_blind(WhenBlind::Deny)
            .recall("good", &kept)
            .is_none()
    );
}

#[tokio::test(start_paused = true)]
async fn writes_of_other_data_do_not_end_stale_serve() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let tokens: Vec<String> = (0..100).map(|n| format!("token-{n}")).collect();
    for token in &tokens {
        setup.provider.set_active(token, json!({}));
        assert_eq!(outcome(&mesh, token).await, "verified");
    }
    setup.provider.go_down();
    pass(LIFETIME + 10 * SECOND).await;

    for n in 0..300 {
        assert!(cache(&mesh).remove(n.to_string()).await.unwrap().is_committed());
    }

    for token in &tokens {
        assert_eq!(outcome(&mesh, token).await, "stale");
    }
}
