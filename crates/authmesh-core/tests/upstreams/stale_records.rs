//! A node that starts during an outage serves the provider's expired responses from L2.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::{AuthMesh, Subject};
use authmesh_testkit::Op;
use serde_json::json;
use tokio::time::Instant;

use crate::support::{START, faulty_wire, outcome, outcome_of, pass};
use crate::upstreams::provider::{ISSUER, LIFETIME, Response, SECOND, UpstreamSetup, rules, rules_with};

/// A cluster whose responses about `good` and `short` have expired.
async fn expired() -> (UpstreamSetup, AuthMesh) {
    let setup = UpstreamSetup::with_rare_polling();
    setup.provider.set_active("short", json!({ "exp": START + 320 }));
    let mesh = setup.node("a").await;
    for token in ["good", "short"] {
        assert_eq!(outcome(&mesh, token).await, "verified");
    }
    pass(LIFETIME + 10 * SECOND).await;
    (setup, mesh)
}

#[tokio::test(start_paused = true)]
async fn a_new_node_keeps_the_rules_for_routes_and_times() {
    let (setup, a) = expired().await;
    setup.provider.go_down();
    assert_eq!(outcome(&a, "good").await, "stale");

    let b = setup.node("b").await;
    assert_eq!(outcome(&b, "good").await, "stale");
    assert_eq!(outcome(&b, "short").await, "stale");
    assert_eq!(outcome_of(&b.verifier().sensitive(), "good").await, "could_not_ask");

    pass(10 * SECOND).await;
    assert_eq!(outcome(&b, "short").await, "could_not_ask");
    pass(280 * SECOND).await;
    assert_eq!(outcome(&b, "good").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_call_hides_no_record_and_no_revocation() {
    let (setup, a) = expired().await;
    setup.provider.block();
    assert_eq!(outcome(&a, "good").await, "stale");

    let b = setup.node("b").await;
    let began = Instant::now();
    assert_eq!(outcome(&b, "good").await, "stale");
    assert_eq!(began.elapsed(), SECOND);

    let _receipt = a.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    assert_eq!(outcome(&b, "good").await, "revoked");
}

#[tokio::test(start_paused = true)]
async fn inactive_ends_the_stale_record() {
    for max_age in [LIFETIME, Duration::ZERO] {
        let (setup, a) = expired().await;
        setup.provider.set_all_responses(Response::Inactive);
        let b = setup.node("b").await;
        assert_eq!(outcome_of(&b.verifier().max_age(max_age), "good").await, "inactive");

        setup.provider.go_down();
        pass(SECOND).await;
        for mesh in [a, setup.node("c").await] {
            assert_eq!(outcome(&mesh, "good").await, "could_not_ask");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_token_that_was_inactive_while_l2_was_down_does_not_come_back() {
    let (setup, _a) = expired().await;
    let b = setup.node("b").await;
    setup.provider.set_all_responses(Response::Inactive);
    setup.cluster.set_available(false);
    assert_eq!(outcome(&b, "good").await, "inactive");

    setup.cluster.set_available(true);
    setup.provider.go_down();
    pass(120 * SECOND).await;
    assert_eq!(outcome(&setup.node("c").await, "good").await, "could_not_ask");
    assert_eq!(outcome(&b, "good").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn a_full_or_disabled_negative_cache_lets_no_token_come_back() {
    for inactive_lifetime in [10 * SECOND, Duration::ZERO] {
        let (setup, a) = expired().await;
        let rules = rules_with(|rules| (rules.inactive_cap, rules.inactive_lifetime) = (8, inactive_lifetime));
        let b = setup.node_with("b", rules).await;
        setup.provider.set_all_responses(Response::Inactive);
        for number in 0..200 {
            assert_eq!(outcome(&b, &format!("dead-{}", number / 4)).await, "inactive");
        }
        pass(SECOND).await;

        setup.cluster.set_available(false);
        assert_eq!(outcome(&b, "good").await, "inactive");
        // These lookups insert nothing, but a cache may apply its pending evictions during them.
        for number in 0..100 {
            let token = format!("other-{number}");
            setup.provider.set_active(&token, json!({}));
            assert_eq!(outcome(&b, &token).await, "verified");
        }

        setup.cluster.set_available(true);
        setup.provider.go_down();
        pass(120 * SECOND).await;
        assert_eq!(outcome(&a, "good").await, "could_not_ask", "{inactive_lifetime:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn inactive_ends_a_stale_verdict_whose_response_did_not_fit_into_l1() {
    let setup = UpstreamSetup::with_rare_polling();
    let rules = rules_with(|rules| rules.l2 = false);
    let mesh = setup.start(setup.builder("a").entry_bytes(1), rules).await;
    let mut policy = mesh.verifier().policy().clone();
    policy.issuers.get_mut(ISSUER).unwrap().leeway = SECOND;
    let other_route = mesh.verifier_for(policy).unwrap();
    assert_eq!(outcome_of(&other_route, "good").await, "verified");
    assert_eq!(mesh.stats().entry_bytes, 0);

    setup.provider.set_all_responses(Response::Inactive);
    assert_eq!(outcome(&mesh, "good").await, "inactive");

    setup.provider.go_down();
    pass(LIFETIME + 10 * SECOND).await;
    assert_eq!(outcome_of(&other_route, "good").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn a_response_from_a_more_lenient_node_still_needs_an_audience() {
    let setup = UpstreamSetup::with_rare_polling();
    setup.provider.set_active("foreign", json!({ "aud": null }));
    let lenient = rules_with(|rules| rules.tokens = rules.tokens.clone().danger_without_audience());
    assert_eq!(
        outcome(&setup.node_with("a", lenient).await, "foreign").await,
        "verified"
    );

    setup.provider.go_down();
    assert_eq!(outcome(&setup.node("b").await, "foreign").await, "missing_claim");
    pass(LIFETIME + 10 * SECOND).await;
    assert_eq!(outcome(&setup.node("c").await, "foreign").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn inactive_ends_a_record_that_the_node_could_not_read() {
    let (setup, a) = expired().await;
    let wire = faulty_wire(&setup.cluster);
    let b = setup.start(setup.builder("b").join(Arc::clone(&wire)), rules()).await;
    wire.faults().on(Op::ReadValue).times(2).fail();
    setup.provider.set_all_responses(Response::Inactive);

    let began = Instant::now();
    assert_eq!(outcome(&b, "good").await, "inactive");
    assert_eq!(began.elapsed(), Duration::ZERO);

    setup.provider.go_down();
    pass(Duration::from_millis(100)).await;
    assert_eq!(outcome(&a, "good").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn a_new_node_finds_the_record_after_its_first_read_has_timed_out() {
    for is_hanging in [false, true] {
        let setup = UpstreamSetup::new();
        let rules = || rules_with(|rules| rules.lifetime = 10 * SECOND);
        let a = setup.node_with("a", rules()).await;
        assert_eq!(outcome(&a, "good").await, "verified");
        pass(12 * SECOND).await;
        if is_hanging {
            setup.provider.block();
        } else {
            setup.provider.go_down();
        }

        let wire = faulty_wire(&setup.cluster);
        let b = setup.start(setup.builder("b").join(Arc::clone(&wire)), rules()).await;
        wire.faults().on(Op::ReadValue).once().delay(SECOND);
        let began = Instant::now();
        assert_eq!(outcome(&b, "good").await, "stale");
        assert!(began.elapsed() < 2 * SECOND);
    }
}

/// API keys have such a long lifetime.
#[tokio::test(start_paused = true)]
async fn a_new_node_serves_a_response_that_is_too_old_only_for_the_policy() {
    let setup = UpstreamSetup::with_rare_polling();
    let rules = rules_with(|rules| rules.lifetime = 3600 * SECOND);
    let a = setup.node_with("a", rules.clone()).await;
    assert_eq!(outcome(&a, "good").await, "verified");
    pass(310 * SECOND).await;
    setup.provider.go_down();

    for mesh in [setup.node_with("b", rules).await, a] {
        assert_eq!(outcome(&mesh, "good").await, "stale");
        assert_eq!(
            outcome_of(&mesh.verifier().max_age(60 * SECOND), "good").await,
            "could_not_ask"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn inactive_ends_a_record_that_fails_on_its_tags() {
    let (setup, a) = expired().await;
    assert!(a.clear().await.unwrap());
    setup.provider.set_all_responses(Response::Inactive);

    let b = setup.node("b").await;
    let statements = b.stats().counts.statements_made;
    assert_eq!(outcome(&b, "good").await, "inactive");
    assert_eq!(b.stats().counts.statements_made, statements + 1);
}
