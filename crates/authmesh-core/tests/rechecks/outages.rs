//! While the provider does not respond, the signature decides.

use std::time::Duration;

use authmesh_core::{ExplainedRecheck, Status};

use super::calls::explained;
use super::setup::{Condition, LIFETIME, RecheckSetup, SECOND, SOFT_TIMEOUT, timed};
use crate::support::{all_accepted, outcome, pass};

#[tokio::test(start_paused = true)]
async fn the_signature_decides_except_on_sensitive_routes() {
    for condition in [Condition::Down, Condition::Hangs, Condition::Limits] {
        let setup = RecheckSetup::new();
        let mesh = setup.node("a").await;
        let token = setup.old_token("alice");
        setup.provider.set(condition);
        let (first, wait) = timed(&mesh.verifier(), &token).await;
        assert_eq!(first, "stale", "{condition:?}: {first} after {wait:?}");
        assert!(wait <= SOFT_TIMEOUT, "{condition:?}: {first} after {wait:?}");
        for _ in 0..100 {
            pass(SECOND / 2).await;
            assert_eq!(timed(&mesh.verifier(), &token).await, ("stale", Duration::ZERO));
        }
        assert_eq!(explained(&mesh, &token).await, ExplainedRecheck::Overdue);
        assert_eq!(timed(&mesh.verifier().sensitive(), &token).await.0, "could_not_ask");
        let young = setup.token("bob", SECOND);
        assert_eq!(timed(&mesh.verifier().sensitive(), &young).await.0, "verified");
    }
}

#[tokio::test(start_paused = true)]
async fn a_sensitive_route_waits_for_a_slow_provider() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    setup.provider.set(Condition::Responds(2 * SECOND));
    let answer = timed(&mesh.verifier().sensitive(), &setup.old_token("alice")).await;
    assert_eq!(answer, ("verified", 2 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn a_route_with_an_age_limit_waits_for_a_slow_provider() {
    for max_age in [Duration::ZERO, LIFETIME / 2, LIFETIME + SECOND] {
        let setup = RecheckSetup::new();
        let mesh = setup.node("a").await;
        let verifier = mesh.verifier().max_age(max_age);
        let active = setup.old_token("alice");
        let disabled = setup.old_token("bob");
        setup.provider.disable(&disabled);
        setup.provider.set(Condition::Responds(2 * SECOND));
        assert_eq!(timed(&verifier, &active).await, ("verified", 2 * SECOND));
        assert_eq!(timed(&verifier, &disabled).await, ("inactive", 2 * SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_extend_the_age_limit_of_a_route() {
    for condition in [Condition::Down, Condition::Hangs, Condition::Limits] {
        let setup = RecheckSetup::new();
        let mesh = setup.node("a").await;
        let token = setup.old_token("alice");
        let [short, long] = [LIFETIME / 2, 3 * LIFETIME].map(|age| mesh.verifier().max_age(age));
        assert_eq!(outcome(&mesh, &token).await, "verified");
        setup.provider.set(condition);
        pass(LIFETIME / 2).await;
        assert_eq!(timed(&short, &token).await.0, "could_not_ask", "{condition:?}");
        pass(LIFETIME).await;
        assert_eq!(timed(&long, &token).await.0, "stale", "{condition:?}");
        pass(2 * LIFETIME).await;
        assert_eq!(outcome(&mesh, &token).await, "stale");
        assert_eq!(timed(&long, &token).await.0, "could_not_ask", "{condition:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_temporary_limit_of_an_operator_causes_no_errors_in_an_outage() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.old_token("alice");
    mesh.limit_verdict_age(Duration::ZERO, LIFETIME);
    setup.provider.set(Condition::Down);
    assert_eq!(outcome(&mesh, &token).await, "stale");
}

#[tokio::test(start_paused = true)]
async fn a_recheck_counts_by_the_result_of_its_call() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let counts = || {
        let counts = mesh.stats().counts;
        [counts.rechecks_active, counts.rechecks_inactive, counts.rechecks_failed]
    };
    let active = setup.old_token("alice");
    let disabled = setup.old_token("bob");
    setup.provider.disable(&disabled);
    setup.provider.set(Condition::Responds(2 * SOFT_TIMEOUT));
    for (token, later) in [(&active, "hit"), (&disabled, "inactive")] {
        assert_eq!(timed(&mesh.verifier(), token).await, ("stale", SOFT_TIMEOUT));
        assert_eq!(timed(&mesh.verifier(), token).await, ("stale", Duration::ZERO));
        pass(SOFT_TIMEOUT + SECOND / 100).await;
        let [active_count, inactive_count, failed_count] = counts();
        assert_eq!((active_count, failed_count), (1, 0));
        assert_eq!(inactive_count, u64::from(token == &disabled));
        assert_eq!(outcome(&mesh, token).await, later);
    }

    // An inactive record rejects the token, but the provider has not said so again.
    setup.provider.set(Condition::Hangs);
    pass(LIFETIME).await;
    let [_, inactive_count, _] = counts();
    assert_eq!(outcome(&mesh, &disabled).await, "inactive");
    pass(setup.rules.hard_timeout).await;
    assert_eq!(counts(), [1, inactive_count, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_late_response_invalidates_a_token_that_was_served_stale() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.old_token("alice");
    setup.provider.set(Condition::Responds(2 * SOFT_TIMEOUT));
    setup.provider.disable(&token);
    assert_eq!(outcome(&mesh, &token).await, "stale");
    pass(SOFT_TIMEOUT + SECOND / 100).await;
    assert_eq!(outcome(&mesh, &token).await, "inactive");
}

#[tokio::test(start_paused = true)]
async fn the_lag_shows_an_outage_and_ends_with_it() {
    let setup = RecheckSetup::new();
    let mesh = setup.node("a").await;
    let token = setup.token("alice", 3000 * SECOND);
    let use_for = async |seconds: u64| {
        for _ in 0..seconds {
            outcome(&mesh, &token).await;
            pass(SECOND).await;
        }
    };
    setup.provider.set(Condition::Down);
    use_for(100).await;
    let health = mesh.health();
    assert_eq!((health.status, health.rechecks[0].lag_seconds), (Status::Degraded, 100));
    assert!(setup.provider.calls() < 20, "retries back off");
    assert!(mesh.stats().counts.rechecks_failed > 0);

    setup.provider.set(Condition::UP);
    use_for(2 * LIFETIME.as_secs() + 120).await;
    let health = mesh.health();
    assert_eq!((health.status, health.rechecks[0].lag_seconds), (Status::Ok, 0));
}

#[tokio::test(start_paused = true)]
async fn rechecks_beyond_the_queue_are_postponed_and_no_request_fails() {
    let mut setup = RecheckSetup::new();
    (setup.rules.calls, setup.rules.queue) = (1, 2);
    let mesh = setup.node("a").await;
    setup.provider.set(Condition::Responds(SECOND / 2));
    let tokens: Vec<_> = (0..100).map(|n| setup.token(&format!("user-{n}"), SECOND)).collect();
    for _ in 0..90 {
        all_accepted(&mesh, &tokens).await;
        pass(SECOND).await;
    }
    assert!(
        (30..=2 * 90).contains(&setup.provider.calls()),
        "{}",
        setup.provider.calls()
    );
    assert!(mesh.health().rechecks[0].lag_seconds > 10);
}
