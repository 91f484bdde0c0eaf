//! Invariant 7 for issuers that anyone can name: what was not verified evicts nothing that was, and causes only a
//! budgeted number of calls.

use std::time::Duration;

use authmesh_core::{AuthMesh, IssuerTemplate, Outcome, Status, VerifyError};
use authmesh_testkit::forge::with_broken_signature;
use serde_json::json;

use crate::issuers::provider::{PATTERN, Provider, url};
use crate::support::{accepted, assert_all_hit, join, pass, rare_polling, refused};

/// How long the caller has to wait before it asks again. Any other result is wrong.
fn could_not_ask(result: Result<impl Sized, VerifyError>) -> Duration {
    match result {
        Err(VerifyError::CouldNotAsk { retry_after, .. }) => {
            assert!(retry_after >= Duration::from_secs(1));
            retry_after
        }
        Err(error) => panic!("a verdict, or something else: {error:?}"),
        Ok(_) => panic!("accepted"),
    }
}

fn learned(mesh: &AuthMesh, on_trial: bool) -> Vec<String> {
    let issuers = mesh.health().issuers.into_iter();
    let learned = issuers.filter(|issuer| issuer.on_trial == on_trial);
    learned.map(|issuer| issuer.issuer).collect()
}

/// First fetches have a budget, however many tenants a flood of tokens names.
#[tokio::test(start_paused = true)]
async fn a_flood_of_unknown_tenants_costs_only_the_budget() {
    let (provider, testbed) = Provider::with_testbed();
    let acme = provider.tenant("acme");
    let mesh = provider.node(&testbed, PATTERN.into()).await;
    let good = acme.token_with(json!({}));
    mesh.verifier().verify(&good).await.unwrap();
    let before = provider.fetches();
    let token = provider.forged_token("x");
    let (header, rest) = token.split_once('.').unwrap();
    let (_, signature) = rest.split_once('.').unwrap();
    for n in 0..5_000 {
        let claims = json!({"iss": url(&format!("x{n}")), "aud": "api", "iat": acme.now(), "exp": acme.now() + 600});
        let claims = acme.sign(json!({}), claims);
        let claims = claims.split('.').nth(1).unwrap().to_owned();
        could_not_ask(mesh.verifier().verify(format!("{header}.{claims}.{signature}")).await);
    }
    assert_eq!(provider.fetches() - before, 10, "no tenant is asked again after a 404");
    assert!(mesh.stats().counts.issuers_refused >= 4_900);
    assert_eq!((mesh.stats().revocations(), learned(&mesh, true).len()), (0, 0));
    assert_eq!(mesh.health().status, Status::Ok, "garbage does not degrade the node");
    // Known tenants are not affected.
    assert_eq!(
        mesh.verifier().verify_detailed(&good).await.unwrap().outcome,
        Outcome::Hit
    );
    accepted(&mesh, acme.token("bob")).await;
    // A new tenant has to wait for the budget, and the error says for how long.
    let late = provider.tenant("late").token_with(json!({}));
    let wait = could_not_ask(mesh.verifier().verify(&late).await);
    assert!(wait <= Duration::from_secs(10));
    pass(wait).await;
    mesh.verifier().verify(&late).await.unwrap();
}

/// Here the first fetches succeed, as for an attacker who knows the names of other tenants.
#[tokio::test(start_paused = true)]
async fn unverified_tenants_never_evict_verified_ones() {
    // Room for seven verified tenants and one on trial, and an ample budget for first fetches.
    let template = IssuerTemplate::new(PATTERN)
        .max_issuers(8)
        .first_fetch_limit(100, Duration::from_millis(10));
    let (provider, mesh) = Provider::with_node(template).await;
    let mut good = Vec::new();
    for n in 0..7 {
        let token = provider.tenant(&format!("good-{n}")).token_with(json!({}));
        mesh.verifier().verify(&token).await.unwrap();
        good.push(token);
    }
    let names = learned(&mesh, false);
    assert_eq!(names.len(), 7);
    let made = provider.made();
    for n in 0..500 {
        let bad = with_broken_signature(&provider.tenant(&format!("bad-{n}")).token_with(json!({})));
        assert_eq!(refused(&mesh, bad).await, VerifyError::BadSignature, "{n}");
        assert_eq!(learned(&mesh, false), names, "{n}");
        assert!(learned(&mesh, true).len() <= 1);
        pass(Duration::from_millis(20)).await;
    }
    assert_eq!(provider.made() - made, 500);
    assert_all_hit(&mesh, &good).await;
    assert_eq!(provider.made() - made, 500, "none was learned again");
}

#[tokio::test(start_paused = true)]
async fn the_least_recently_used_tenant_makes_room() {
    let (provider, mesh) = Provider::with_node(IssuerTemplate::new(PATTERN).max_issuers(8)).await;
    let tokens: Vec<_> = (0..8)
        .map(|n| provider.tenant(&format!("t{n}")).token_with(json!({})))
        .collect();
    for token in &tokens {
        mesh.verifier().verify(token).await.unwrap();
        pass(Duration::from_secs(1)).await;
    }
    let names: Vec<_> = (1..8).map(|n| url(&format!("t{n}"))).collect();
    assert_eq!(learned(&mesh, false), names);
    assert_eq!(mesh.stats().counts.issuers_evicted, 1);
    // The node no longer sees when the evicted tenant removes its key. So its verdicts are gone too, and it is learned
    // again.
    let made = provider.made();
    let again = mesh.verifier().verify_detailed(&tokens[0]).await.unwrap();
    assert_eq!(again.outcome, Outcome::Verified);
    assert_eq!(provider.made(), made + 1);
    assert!(learned(&mesh, false).contains(&url("t0")));
    assert_eq!(learned(&mesh, false).len(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_failed_first_fetch_is_remembered_but_no_verdict() {
    let (provider, mesh) = Provider::with_node(PATTERN.into()).await;
    let token = provider.forged_token("acme");
    for _ in 0..50 {
        could_not_ask(mesh.verifier().verify(&token).await);
        pass(Duration::from_millis(500)).await;
    }
    assert_eq!((provider.made(), provider.fetches()), (1, 1));
    let token = provider.tenant("acme").token_with(json!({}));
    let wait = could_not_ask(mesh.verifier().verify(&token).await);
    assert!(wait <= Duration::from_secs(5));
    pass(wait).await;
    mesh.verifier().verify(&token).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_issuer_that_verifies_no_token_is_forgotten() {
    let (provider, testbed) = Provider::with_testbed();
    let mesh = join(
        provider.builder(PATTERN.into()).log_reader(rare_polling()),
        &testbed.cluster,
    )
    .await;
    let token = provider.tenant("acme").token_with(json!({}));
    mesh.verifier().verify(with_broken_signature(&token)).await.unwrap_err();
    assert_eq!(learned(&mesh, true), [url("acme")]);
    pass(Duration::from_secs(11)).await;
    assert_eq!(learned(&mesh, true), [""; 0]);
    pass(Duration::from_secs(7200)).await;
    assert_eq!(provider.fetches(), 1);
}

/// Otherwise each invented tenant would add another budget.
#[tokio::test(start_paused = true)]
async fn unknown_kids_of_unverified_tenants_share_one_budget() {
    let (provider, mesh) = Provider::with_node(PATTERN.into()).await;
    for n in 0..20 {
        let tenant = provider.tenant(&format!("t{n}"));
        for kid in 0..20 {
            let token = tenant.sign(json!({"kid": format!("{n}-{kid}")}), tenant.claims(json!({})));
            let error = refused(&mesh, token).await;
            let no_verdict = matches!(error, VerifyError::UnknownKey | VerifyError::CouldNotAsk { .. });
            assert!(no_verdict, "{error:?}");
        }
    }
    // The pauses between fetches earn a little more budget.
    let fetches = provider.fetches();
    assert!((10..=12).contains(&fetches), "{fetches} fetches");
}

/// A first fetch that leads to a verified token costs no budget.
#[tokio::test(start_paused = true)]
async fn real_tenants_do_not_use_up_the_budget() {
    let (provider, mesh) = Provider::with_node(PATTERN.into()).await;
    for n in 0..200 {
        let token = provider.tenant(&format!("t{n}")).token_with(json!({}));
        mesh.verifier().verify(&token).await.unwrap();
    }
    assert_eq!(learned(&mesh, false).len(), 200);
    assert_eq!((provider.made(), provider.fetches()), (200, 200));
}
