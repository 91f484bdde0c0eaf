//! The node tests its credentials with its own calls, so that invalid tokens cannot make it degraded.

use std::sync::Arc;

use authmesh_core::ports::{BoxFuture, TokenSource, TokenState, UpstreamError, UpstreamFault};
use authmesh_core::{AuthMesh, Rules, Status, UpstreamRules};
use authmesh_testkit::TestClock;

use super::provider::{ISSUER, Provider, Response, SECOND, active};
use crate::support::{outcome, pass};

#[derive(Debug)]
struct WithCredentials(Arc<Provider>);

impl TokenSource for WithCredentials {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        self.0.ask(token)
    }

    fn identity(&self) -> String {
        self.0.identity()
    }

    fn needs_credentials(&self) -> bool {
        true
    }
}

/// Starts a node whose provider responds to unknown tokens in this way.
async fn start(response: Response) -> (Arc<Provider>, AuthMesh) {
    let provider = Provider::new();
    provider.set_all_responses(response);
    let rules = UpstreamRules::new(Rules::for_audiences(["orders-api"]).opaque(true));
    let builder = AuthMesh::builder().upstream(ISSUER, Arc::new(WithCredentials(Arc::clone(&provider))), rules);
    let mesh = builder.clock(Arc::new(TestClock::new())).start().await.unwrap();
    pass(SECOND / 10).await;
    (provider, mesh)
}

fn kinds(mesh: &AuthMesh) -> Vec<&'static str> {
    mesh.health().problems.iter().map(|problem| problem.kind).collect()
}

/// Sends 120 invalid tokens in a minute, to which the provider responds with an error.
async fn flood(provider: &Provider, mesh: &AuthMesh, fault: UpstreamFault) {
    for number in 0..120 {
        let token = format!("garbage-{number}");
        provider.set_response(&token, Response::fails(fault));
        outcome(mesh, &token).await;
        pass(SECOND / 2).await;
        assert_eq!(mesh.health().status, Status::Ok, "{:?}", mesh.health().problems);
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_credentials_are_a_problem_until_a_later_test_passes() {
    let (provider, mesh) = start(Response::fails(UpstreamFault::Configuration)).await;
    assert_eq!((kinds(&mesh), mesh.is_ready()), (vec!["credentials_rejected"], true));
    pass(120 * SECOND).await;
    assert!(provider.calls() <= 9, "{} calls", provider.calls());
    provider.set_all_responses(Response::Inactive);
    pass(31 * SECOND).await;
    assert!(kinds(&mesh).is_empty());
    let calls = provider.calls();
    pass(120 * SECOND).await;
    assert_eq!(provider.calls(), calls, "a healthy provider gets no test calls");

    provider.set_all_responses(Response::fails(UpstreamFault::Configuration));
    outcome(&mesh, "any").await;
    pass(SECOND).await;
    assert_eq!(kinds(&mesh), ["credentials_rejected"], "one failed call starts a test");
}

#[tokio::test(start_paused = true)]
async fn errors_about_invalid_tokens_are_only_a_warning_and_cause_few_test_calls() {
    for fault in [UpstreamFault::InvalidResponse, UpstreamFault::Configuration] {
        let (provider, mesh) = start(Response::Inactive).await;
        flood(&provider, &mesh, fault).await;
        assert!(mesh.health().upstreams[0].circuit_open());
        assert_eq!(kinds(&mesh), ["token_checks_failing"]);
        let test_calls = provider.calls() - mesh.stats().counts.upstream_failed;
        assert!((2..=13).contains(&test_calls), "{test_calls}");
    }
}

#[tokio::test(start_paused = true)]
async fn test_calls_prove_nothing_at_a_provider_that_fails_for_every_unknown_token() {
    let (provider, mesh) = start(Response::fails(UpstreamFault::InvalidResponse)).await;
    assert_eq!(kinds(&mesh), ["provider_failing"]);
    provider.set_response("good", Response::Active(active()));
    outcome(&mesh, "good").await;
    flood(&provider, &mesh, UpstreamFault::InvalidResponse).await;
}
