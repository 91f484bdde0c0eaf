//! What a provider's response contains, and how long it is valid.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::UpstreamFault;
use authmesh_core::{Client, Level, Outcome, Rules, Verification, VerifiedBy, VerifyError};
use serde_json::json;

use crate::support::{LaggingClock, START, accepted, answer, outcome, pass, policy, refused};
use crate::upstreams::provider::{ISSUER, LIFETIME, Response, SECOND, UpstreamSetup, active, rules_with};

#[tokio::test(start_paused = true)]
async fn after_one_call_an_opaque_token_is_served_from_memory() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let how = |answer: &Verification| (answer.outcome, answer.level, answer.age);
    let first = answer(&mesh, "good").await;
    assert_eq!(how(&first), (Outcome::Verified, Level::Source, Duration::ZERO));
    pass(2 * SECOND).await;
    let second = answer(&mesh, "good").await;
    assert_eq!(how(&second), (Outcome::Hit, Level::L1, 2 * SECOND));
    assert!(mesh.verifier().try_hit("good").unwrap().is_ok());
    assert_eq!(setup.provider.calls(), 1);

    let verdict = second.verdict;
    assert_eq!(
        (verdict.issuer(), verdict.verified_by()),
        (ISSUER, VerifiedBy::Provider)
    );
    assert_eq!((verdict.subject(), verdict.client()), (Some("alice"), Some("app")));
    assert_eq!((verdict.session(), verdict.jwt_id()), (Some("s1"), Some("j1")));
    assert_eq!(verdict.scopes().collect::<Vec<_>>(), ["read", "write"]);
    assert_eq!(verdict.issued_at(), Some(START - 10));
    assert_eq!(verdict.expires_at(), START + 3600);
    assert_eq!((verdict.key(), verdict.key_generation()), (None, None));
    let claims: serde_json::Value = verdict.claims().unwrap();
    assert_eq!((&claims["active"], &claims["sub"]), (&json!(true), &json!("alice")));
    let counts = mesh.stats().counts;
    assert_eq!((counts.verified, counts.hits, counts.upstream_active), (1, 2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_response_about_a_token_of_this_second_needs_no_leeway() {
    let setup = UpstreamSetup::new();
    let rules = rules_with(|rules| rules.tokens.leeway = Duration::ZERO);
    let clock = Arc::new(LaggingClock(Arc::clone(&setup.clock) as _));
    let mesh = setup.start(setup.builder("a").clock(clock), rules).await;
    setup.provider.set_active("new", json!({"iat": START, "nbf": START}));
    assert_eq!(outcome(&mesh, "new").await, "verified");
    assert_eq!(outcome(&mesh, "new").await, "hit");
    assert_eq!(setup.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_response_of_a_provider_has_named_claims() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("good", json!({"org": "acme"}));
    let rules = rules_with(|rules| rules.tokens = rules.tokens.clone().named_claim("tenant", "/org"));
    let mesh = setup.node_with("a", rules).await;
    let read = accepted(&mesh, "good").await.named_claims();
    assert_eq!(read.get("tenant"), Some(&json!("acme")));
    assert_eq!(mesh.claim_names(ISSUER).unwrap().pointer("tenant"), Some("/org"));
}

#[tokio::test(start_paused = true)]
async fn a_response_may_name_the_client_in_its_own_way() {
    let setup = UpstreamSetup::new();
    setup
        .provider
        .set_active("good", json!({"client_id": null, "cid": "shop"}));
    let rules = rules_with(|rules| rules.tokens = rules.tokens.clone().named_claim("client", "/cid"));
    let mesh = setup.node_with("a", rules).await;
    assert_eq!(accepted(&mesh, "good").await.client(), Some("shop"));
    mesh.revoke(Client::new(ISSUER, "shop")).await.unwrap();
    assert_eq!(outcome(&mesh, "good").await, "revoked");
}

#[tokio::test(start_paused = true)]
async fn a_response_with_an_id_that_is_too_long_to_revoke_is_rejected() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    for claim in ["sub", "sid", "jti", "client_id"] {
        setup.provider.set_active(claim, json!({ claim: "x".repeat(1025) }));
        assert_eq!(outcome(&mesh, claim).await, "invalid_claim", "{claim}");
    }

    let longest = "x".repeat(1024);
    setup.provider.set_active("longest", json!({ "sub": longest }));
    assert_eq!(outcome(&mesh, "longest").await, "verified");
    mesh.revoke(authmesh_core::Subject::new(ISSUER, longest)).await.unwrap();
    assert_eq!(outcome(&mesh, "longest").await, "revoked");
}

/// For how many seconds from now on the token is a hit.
async fn seconds_cached(setup: &UpstreamSetup, token: &str, max_seconds: u64) -> u64 {
    let mesh = setup.node("a").await;
    mesh.verifier().verify(token).await.unwrap();
    for second in 0..max_seconds {
        match mesh.verifier().try_hit(token) {
            Some(Ok(answer)) if answer.outcome.as_str() == "hit" => {}
            _ => return second,
        }
        pass(SECOND).await;
    }
    max_seconds
}

#[tokio::test(start_paused = true)]
async fn a_response_is_cached_for_five_minutes() {
    let setup = UpstreamSetup::new();
    let mesh = setup.node("a").await;
    mesh.verifier().verify("good").await.unwrap();
    pass(LIFETIME - SECOND).await;
    // The next hit starts a refresh, which would extend the cached response.
    setup.provider.block();
    assert!(mesh.verifier().try_hit("good").is_some());
    pass(SECOND).await;
    assert!(mesh.verifier().try_hit("good").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_response_is_never_cached_beyond_exp() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("short", json!({"exp": START + 60}));
    let passed = seconds_cached(&setup, "short", 100).await;
    assert!((58..=60).contains(&passed), "{passed}");
    // There is no leeway, even for a response that has just come from the provider.
    let mesh = setup.node("b").await;
    assert!(matches!(refused(&mesh, "short").await, VerifyError::Expired { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_response_is_never_cached_longer_than_the_provider_allows() {
    let setup = UpstreamSetup::new();
    let mut brief = active();
    brief.max_age = Some(40 * SECOND);
    setup.provider.set_response("brief", Response::Active(brief.clone()));
    brief.max_age = Some(Duration::ZERO);
    setup.provider.set_response("never", Response::Active(brief));
    let mesh = setup.node("a").await;
    answer(&mesh, "brief").await;
    setup.provider.block();
    pass(39 * SECOND).await;
    assert!(mesh.verifier().try_hit("brief").is_some());
    pass(SECOND).await;
    assert!(mesh.verifier().try_hit("brief").is_none());
    setup.provider.unblock();

    // It is kept nowhere: neither in memory, nor in L2, nor as a stale response.
    let other = setup.node("b").await;
    for _ in 0..2 {
        for mesh in [&mesh, &other] {
            let calls = setup.provider.calls();
            assert_eq!(outcome(mesh, "never").await, "verified");
            assert_eq!(setup.provider.calls(), calls + 1);
        }
    }
    setup.provider.go_down();
    assert_eq!(outcome(&mesh, "never").await, "could_not_ask");
}

#[tokio::test(start_paused = true)]
async fn max_age_limits_the_age_of_a_response() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let always = mesh.verifier().max_age(Duration::ZERO);
    let minute = mesh.verifier().max_age(60 * SECOND);
    for calls in 1..=5 {
        assert_eq!(
            always.verify_detailed("good").await.unwrap().outcome.as_str(),
            "verified"
        );
        assert_eq!(setup.provider.calls(), calls);
    }
    assert_eq!(minute.verify_detailed("good").await.unwrap().outcome.as_str(), "hit");
    pass(60 * SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "hit");
    assert_eq!(
        minute.verify_detailed("good").await.unwrap().outcome.as_str(),
        "verified"
    );
    assert_eq!(setup.provider.calls(), 6);
    // With zero, a response must not be older than its caller's request, so concurrent callers share no call.
    setup.provider.set_delay(SECOND);
    let together = (0..5).map(|_| {
        let always = always.clone();
        tokio::spawn(async move { always.verify("good").await })
    });
    for call in together.collect::<Vec<_>>() {
        call.await.unwrap().unwrap();
    }
    assert_eq!(setup.provider.calls(), 11);
}

#[tokio::test(start_paused = true)]
async fn inactive_is_remembered_briefly_and_never_as_success() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    for _ in 0..20 {
        assert_eq!(refused(&mesh, "ended").await, VerifyError::Inactive);
    }
    assert_eq!(setup.provider.calls(), 1);
    assert_eq!((mesh.stats().verdicts, mesh.stats().counts.refused), (0, 20));
    let always = mesh.verifier().max_age(Duration::ZERO);
    assert_eq!(always.verify("ended").await.unwrap_err(), VerifyError::Inactive);
    assert_eq!(setup.provider.calls(), 2, "`max_age` zero always asks");
    pass(9 * SECOND).await;
    assert_eq!(refused(&mesh, "ended").await, VerifyError::Inactive);
    assert_eq!(setup.provider.calls(), 2);
    setup.provider.set_active("ended", json!({}));
    pass(SECOND).await;
    assert_eq!(outcome(&mesh, "ended").await, "verified");
}

#[tokio::test(start_paused = true)]
async fn one_response_serves_policies_with_different_rules() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let under = |rules: Rules| mesh.verifier_for(policy(ISSUER, rules.opaque(true))).unwrap();
    let mut strict = Rules::for_audiences(["api"]);
    strict.required_claims = vec!["tenant".into()];
    answer(&mesh, "good").await;
    for (rules, error) in [
        (Rules::for_audiences(["other"]), VerifyError::WrongAudience),
        (strict, VerifyError::MissingClaim("tenant".into())),
    ] {
        assert_eq!(under(rules).verify("good").await.unwrap_err(), error);
    }
    let same = under(Rules::danger_any_audience())
        .verify_detailed("good")
        .await
        .unwrap();
    assert_eq!((same.outcome, same.level), (Outcome::Hit, Level::L1));
    assert_eq!(setup.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn bad_responses_are_refused() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    let missing = |claim: &str| VerifyError::MissingClaim(claim.into());
    for (n, (more, error)) in [
        (json!({"iss": "https://other.test"}), VerifyError::WrongIssuer),
        (json!({"aud": "another"}), VerifyError::WrongAudience),
        (json!({"aud": null}), missing("aud")),
        (json!({"aud": []}), missing("aud")),
        (json!({"aud": ""}), missing("aud")),
        (json!({"iat": null}), missing("iat")),
        (json!({"exp": START - 1}), VerifyError::Expired { ago: SECOND }),
        (json!({"token_use": "refresh_token"}), VerifyError::WrongType),
        (json!({"typ": "Refresh"}), VerifyError::WrongType),
        (json!({"token_type": "id_token"}), VerifyError::WrongType),
        (json!({"events": {}}), VerifyError::WrongType),
        (
            json!({"exp": START + 90_000}),
            VerifyError::LifetimeTooLong {
                limit: Duration::from_secs(86_400),
            },
        ),
        (
            json!({"nbf": START + 31}),
            VerifyError::NotYetValid {
                claim: "nbf",
                ahead: 31 * SECOND,
            },
        ),
    ]
    .into_iter()
    .enumerate()
    {
        let token = format!("token-{n}");
        setup.provider.set_active(&token, more.clone());
        assert_eq!(refused(&mesh, &token).await, error, "{more}");
    }
    let mut odd = active();
    for claims in [&b"[]"[..], b"{\"a\":1,\"a\":2}", b"{\"a\":\"\xff\"}", b""] {
        odd.claims = claims.to_vec();
        setup.provider.set_response("odd", Response::Active(odd.clone()));
        assert_eq!(outcome(&mesh, "odd").await, "could_not_ask");
        setup.provider.set_active("fine", json!({}));
        mesh.verifier().max_age(Duration::ZERO).verify("fine").await.unwrap();
    }
    assert_eq!(mesh.stats().verdicts, 1);
}

/// Revocations are kept only for the longest lifetime, so no token may outlive it.
#[tokio::test(start_paused = true)]
async fn a_token_without_exp_gets_the_longest_lifetime() {
    let setup = UpstreamSetup::new();
    setup.provider.set_active("endless", json!({"exp": null}));
    setup
        .provider
        .set_active("old", json!({"exp": null, "iat": START - 86_401}));
    setup.provider.set_active("ageless", json!({"exp": null, "iat": null}));
    let mesh = setup.node("a").await;
    assert_eq!(answer(&mesh, "endless").await.verdict.expires_at(), START - 10 + 86_400);
    assert!(matches!(refused(&mesh, "old").await, VerifyError::Expired { .. }));
    assert_eq!(refused(&mesh, "ageless").await, VerifyError::MissingClaim("iat".into()));
    let danger = Rules::for_audiences(["api"]).danger_without_issued_at().opaque(true);
    let lax = setup.node_with("b", rules_with(|rules| rules.tokens = danger)).await;
    assert_eq!(answer(&lax, "ageless").await.verdict.issued_at(), None);
}

/// A provider's response has a different cache key than the verdict of a signed token, and both must be invalidated.
#[tokio::test(start_paused = true)]
async fn invalidate_and_clear_cause_a_new_call() {
    let (setup, a, b) = UpstreamSetup::with_two_nodes().await;
    let warm = async || {
        for mesh in [&a, &b] {
            mesh.verifier().verify("good").await.unwrap();
            assert_eq!(outcome(mesh, "good").await, "hit");
        }
    };
    warm().await;
    let calls = setup.provider.calls();
    assert!(b.verifier().invalidate("good").await.unwrap());
    pass(SECOND).await;
    assert_eq!(outcome(&a, "good").await, "verified");
    assert_eq!(setup.provider.calls(), calls + 1);
    warm().await;
    assert!(b.clear().await.unwrap());
    pass(SECOND).await;
    assert_eq!(outcome(&a, "good").await, "verified");
    assert_eq!(setup.provider.calls(), calls + 2);
}

#[tokio::test(start_paused = true)]
async fn a_call_goes_on_after_its_caller_has_left() {
    let setup = UpstreamSetup::new();
    setup.provider.set_delay(2 * SECOND);
    let mesh = setup.node("a").await;
    let verifier = mesh.verifier();
    assert!(tokio::time::timeout(SECOND, verifier.verify("good")).await.is_err());
    pass(2 * SECOND).await;
    assert_eq!(outcome(&mesh, "good").await, "hit");
    assert_eq!(setup.provider.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_call_is_not_repeated_for_its_caller() {
    let (setup, mesh) = UpstreamSetup::with_node().await;
    setup
        .provider
        .set_all_responses(Response::fails(UpstreamFault::Timeout));
    for calls in 1..=4 {
        assert_eq!(outcome(&mesh, "good").await, "could_not_ask");
        assert_eq!(setup.provider.calls(), calls);
    }
}
