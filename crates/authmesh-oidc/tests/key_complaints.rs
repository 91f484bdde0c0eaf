//! Tests known problems of other libraries with key sets, on one node and over HTTP.
//!
//! The identity provider is [a mock](authmesh_test_support::mock_provider). `authmesh-proto` has tests with several nodes and
//! with hours of virtual time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_core::{AuthMesh, KeyPolicy, KeyRing, Rules, VerifyError};
use authmesh_oidc::{HttpClient, HttpKeySource};
use authmesh_test_support::mock_provider::{AUDIENCE, Edge, Endpoint, MockBehavior, MockProvider};
use authmesh_test_support::{eventually, forge};
use serde_json::json;

/// Timeout, long enough for busy machines.
const TIMEOUT: Duration = Duration::from_secs(40);
const PAUSE: Duration = Duration::from_millis(20);

/// Starts a node with these issuers, each with separate connections.
async fn node(issuers: &[&MockProvider], policy: KeyPolicy) -> AuthMesh {
    let mut builder = AuthMesh::builder().key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap());
    for idp in issuers {
        let http = HttpClient::builder().danger_allow_http(true).build().unwrap();
        let source = HttpKeySource::discover(&idp.issuer(), &http).unwrap();
        let rules = Rules::for_audiences([AUDIENCE]);
        builder = builder.issuer_with(idp.issuer(), Arc::new(source), policy, rules);
    }
    builder.start().await.unwrap()
}

/// Starts a node with one issuer, and loads its keys.
async fn started(idp: &MockProvider) -> AuthMesh {
    let mesh = node(&[idp], KeyPolicy::default()).await;
    mesh.verifier().verify(idp.token("first")).await.unwrap();
    mesh
}

async fn verify(mesh: &AuthMesh, token: &str) -> Result<(), VerifyError> {
    mesh.verifier().verify(token).await.map(drop)
}

fn is_outage(error: &VerifyError) -> bool {
    matches!(error, VerifyError::CouldNotAsk { .. })
}

fn failed_with_outage(result: &Result<(), VerifyError>) -> bool {
    result.as_ref().is_err_and(is_outage)
}

/// Waits until a token is accepted. `is_expected` checks the errors before.
async fn accepted(mesh: &AuthMesh, token: &str, is_expected: impl Fn(&VerifyError) -> bool) {
    let begin = Instant::now();
    while let Err(error) = verify(mesh, token).await {
        assert!(is_expected(&error), "{error:?}");
        assert!(begin.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {error:?}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fetching the key set must not block requests.
#[tokio::test(flavor = "multi_thread")]
async fn slow_refreshes_do_not_delay_requests() {
    for manner in [MockBehavior::Silent, MockBehavior::Dripping(Duration::from_secs(1))] {
        let idp = MockProvider::start().await;
        let mesh = Arc::new(started(&idp).await);
        let before = idp.jwks_requests();
        // Change the key set, because the response for an unchanged one would have no body.
        idp.rotate(true);
        idp.behave(manner);
        let refresh = tokio::spawn({
            let mesh = Arc::clone(&mesh);
            let issuer = idp.issuer();
            async move { mesh.refresh_keys(&issuer).await.unwrap() }
        });
        idp.wait_for_jwks_requests(before + 1, TIMEOUT).await;
        for n in 0..200 {
            // Use new tokens, which are not in the cache.
            let token = idp.token_of_kid(&format!("user-{n}"), "key-1");
            verify(&mesh, &token).await.unwrap();
        }
        // Otherwise, the requests could have waited for the refresh.
        assert!(!refresh.is_finished(), "{manner:?}: the refresh must still be running");
        refresh.abort();
    }
}

/// Attackers who exhaust the limit for fetches due to unknown keys must not delay a real rotation.
#[tokio::test(flavor = "multi_thread")]
async fn floods_of_unknown_keys_do_not_delay_rotations() {
    let idp = MockProvider::start().await;
    let policy = KeyPolicy {
        unknown_kid_burst: 5,
        unknown_kid_period: Duration::from_secs(3),
        // Short, so that only the budget limits the flood.
        min_interval: Duration::from_millis(50),
        ..KeyPolicy::default()
    };
    let mesh = Arc::new(node(&[&idp], policy).await);
    verify(&mesh, &idp.token("first")).await.unwrap();
    let before = idp.jwks_requests();
    let begin = Instant::now();
    let flood = tokio::spawn({
        let mesh = Arc::clone(&mesh);
        let template = idp.token("mallory");
        async move {
            for n in 0_u64.. {
                let garbage = forge::with_kid(&template, &format!("unknown-{n}"));
                let result = verify(&mesh, &garbage).await;
                assert!(result.is_err());
                if n % 50 == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            }
        }
    });
    let is_exhausted = async || idp.jwks_requests() - before >= u64::from(policy.unknown_kid_burst);
    eventually("the flood exhausts the budget", is_exhausted).await;
    idp.rotate(true);
    let rotated = idp.token("alice");
    // The token must be accepted during the flood.
    accepted(&mesh, &rotated, is_outage).await;
    assert!(!flood.is_finished(), "the flood must not end before");
    flood.abort();
    // The budget consists of the burst and one fetch per started period.
    let periods = begin.elapsed().as_secs() / policy.unknown_kid_period.as_secs();
    let budget = u64::from(policy.unknown_kid_burst) + periods + 1;
    let seen = idp.jwks_requests() - before;
    assert!(
        (1..=budget).contains(&seen),
        "{seen} requests, but only {budget} are allowed"
    );
}

/// Requests beyond the limit for fetches must fail immediately instead of waiting.
#[tokio::test(flavor = "multi_thread")]
async fn requests_beyond_the_budget_fail_immediately() {
    let idp = MockProvider::start().await;
    let mesh = started(&idp).await;
    let mut beyond_budget = 0;
    for n in 0..60 {
        let before = idp.jwks_requests();
        let result = verify(&mesh, &idp.token_of_unknown_kid(&format!("unknown-{n}"))).await;
        if failed_with_outage(&result) {
            beyond_budget += 1;
            assert_eq!(idp.jwks_requests(), before, "there must be no request to the provider");
            let again = result.unwrap_err().retry_after().unwrap();
            assert!(again <= KeyPolicy::default().unknown_kid_period, "{again:?}");
        }
    }
    assert!(
        beyond_budget > 20,
        "only {beyond_budget} requests were beyond the budget"
    );
    // Tokens with known keys are not affected.
    verify(&mesh, &idp.token("alice")).await.unwrap();
}

/// Edge caches can return the key set from before a rotation.
#[tokio::test(flavor = "multi_thread")]
async fn fetches_for_unknown_keys_bypass_caches() {
    let idp = MockProvider::start().await;
    let mesh = started(&idp).await;
    idp.edge(Edge::Stale);
    idp.rotate(true);
    accepted(&mesh, &idp.token("alice"), |_| false).await;
    assert!(idp.requests().pop().unwrap().has_no_cache());
}

/// With several edge caches, refreshes can alternate between the old and the new key set.
#[tokio::test(flavor = "multi_thread")]
async fn stale_edges_do_not_remove_keys() {
    let idp = MockProvider::start().await;
    let policy = KeyPolicy {
        soft_lifetime: Duration::from_secs(1),
        lifetime_floor: Duration::from_secs(1),
        min_interval: Duration::from_millis(100),
        ..KeyPolicy::default()
    };
    let mesh = node(&[&idp], policy).await;
    verify(&mesh, &idp.token("first")).await.unwrap();
    idp.edge(Edge::Flapping);
    idp.rotate(true);
    accepted(&mesh, &idp.token("alice"), |_| false).await;
    let begin = Instant::now();
    let fetches = |no_cache: bool| {
        let all = idp.requests().into_iter();
        all.filter(|request| request.endpoint() == Endpoint::Jwks && request.has_no_cache() == no_cache)
            .count()
    };
    let refreshed = || fetches(false);
    let before = refreshed();
    let mut checks = 0;
    while refreshed() < before + 4 {
        assert!(begin.elapsed() < TIMEOUT, "the keys must be refreshed every second");
        checks += 1;
        let result = verify(&mesh, &idp.token(&format!("user-{checks}"))).await;
        assert_eq!(result, Ok(()), "after {:?}", begin.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    // Two of four refreshes returned the old key set, which a second fetch verified.
    let second_fetches = fetches(true);
    assert!(
        second_fetches >= 2,
        "only {second_fetches} second fetches, so the stale edge was not used"
    );
}

/// A failed fetch must not be cached as a missing key.
#[tokio::test(flavor = "multi_thread")]
async fn outages_are_not_cached_as_unknown_keys() {
    let idp = MockProvider::start().await;
    let mesh = started(&idp).await;
    idp.rotate(true);
    let old = idp.token_of_kid("bob", "key-1");
    let new = idp.token("alice");
    idp.down().await;
    for _ in 0..3 {
        let result = verify(&mesh, &new).await;
        assert!(failed_with_outage(&result), "{result:?}");
    }
    // Known keys remain usable during the outage.
    verify(&mesh, &old).await.unwrap();
    idp.up().await;
    accepted(&mesh, &new, is_outage).await;
}

/// An unsupported key must not make the others unusable.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_keys_are_skipped() {
    let idp = MockProvider::start().await;
    idp.publish_also(&[
        json!(null),
        json!("key"),
        json!({}),
        json!({"kty": "oct", "kid": "secret", "k": "c2VjcmV0"}),
        json!({"kty": "RSA", "kid": "short", "n": "AQAB", "e": "AQAB"}),
        json!({"kty": "EC", "crv": "P-256", "kid": "nowhere", "x": "AAAA", "y": "AAAA"}),
        json!({"kty": "OKP", "crv": "Ed448", "kid": "unknown", "x": "AAAA"}),
        json!({"kty": "LATTICE", "kid": "from-the-future"}),
    ]);
    let mesh = started(&idp).await;
    let issuers = mesh.health().issuers;
    assert_eq!((issuers[0].keys, issuers[0].skipped.len()), (1, 8), "{issuers:?}");
    verify(&mesh, &idp.token("alice")).await.unwrap();
}

/// After a failed fetch, there must be no built-in keys as a fallback (Istio CVE-2026-31837).
#[tokio::test(flavor = "multi_thread")]
async fn failed_fetches_have_no_fallback_keys() {
    let failures = [
        MockBehavior::Failing(500),
        MockBehavior::Failing(404),
        MockBehavior::NotModified,
        MockBehavior::RateLimited { retry_after: 1 },
    ];
    for manner in failures {
        let idp = MockProvider::start().await;
        idp.behave(manner);
        let mesh = node(&[&idp], KeyPolicy::default()).await;
        let good = idp.token("alice");
        for token in [
            good.clone(),
            forge::unsigned(&good, "none"),
            forge::hs256(&good, b""),
            forge::with_kid(&good, ""),
            forge::with_broken_signature(&good),
        ] {
            assert!(verify(&mesh, &token).await.is_err(), "{manner:?}");
        }
        assert!(failed_with_outage(&verify(&mesh, &good).await), "{manner:?}");
        idp.behave(MockBehavior::Normal);
        accepted(&mesh, &good, is_outage).await;
    }
}

/// Cached keys must become invalid when the issuer removes them.
#[tokio::test(flavor = "multi_thread")]
async fn removed_keys_are_no_longer_trusted() {
    let idp = MockProvider::start().await;
    let mesh = started(&idp).await;
    let old = idp.token("alice");
    verify(&mesh, &old).await.unwrap();
    idp.rotate(false);
    // The node learns about the rotation from the new key.
    accepted(&mesh, &idp.token("bob"), |_| false).await;
    assert_eq!(verify(&mesh, &old).await, Err(VerifyError::UnknownKey));
}

/// Outages of one issuer must not affect the tokens of others.
#[tokio::test(flavor = "multi_thread")]
async fn issuers_do_not_affect_each_other() {
    let slow = MockProvider::start().await;
    let dead = MockProvider::start().await;
    let good = MockProvider::start().await;
    slow.behave(MockBehavior::Silent);
    dead.down().await;
    let mesh = Arc::new(node(&[&slow, &dead, &good], KeyPolicy::default()).await);
    verify(&mesh, &good.token("first")).await.unwrap();
    let waiting: Vec<_> = (0..50)
        .map(|n| {
            let token = [&slow, &dead][n % 2].token(&format!("user-{n}"));
            let mesh = Arc::clone(&mesh);
            tokio::spawn(async move { verify(&mesh, &token).await })
        })
        .collect();
    verify(&mesh, &good.token("alice")).await.unwrap();
    good.rotate(true);
    verify(&mesh, &good.token("rotated")).await.unwrap();
    assert!(
        waiting.iter().any(|caller| !caller.is_finished()),
        "the requests for the other issuers must still wait"
    );
    for caller in waiting {
        let result = caller.await.unwrap();
        assert!(failed_with_outage(&result), "{result:?}");
    }
}

/// After a rotation, new tokens must be accepted immediately.
#[tokio::test(flavor = "multi_thread")]
async fn new_keys_are_accepted_immediately() {
    let idp = MockProvider::start().await;
    let mesh = Arc::new(started(&idp).await);
    for keep_old in [true, false, true] {
        // Wait for the minimum time between two fetches, which real rotations also exceed.
        tokio::time::sleep(Duration::from_millis(1_100)).await;
        let before = idp.jwks_requests();
        idp.behave(MockBehavior::Delayed(Duration::from_millis(200)));
        idp.rotate(keep_old);
        let callers: Vec<_> = (0..100)
            .map(|n| {
                let mesh = Arc::clone(&mesh);
                let token = idp.token(&format!("user-{n}"));
                tokio::spawn(async move { verify(&mesh, &token).await })
            })
            .collect();
        for caller in callers {
            assert_eq!(caller.await.unwrap(), Ok(()));
        }
        let seen = idp.jwks_requests() - before;
        // Callers must share a fetch. If a key is missing, a second one confirms that.
        let most = if keep_old { 1 } else { 2 };
        assert!((1..=most).contains(&seen), "{seen} requests for 100 callers");
        idp.behave(MockBehavior::Normal);
    }
}
