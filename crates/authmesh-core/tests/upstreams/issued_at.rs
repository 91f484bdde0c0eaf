//! Providers whose responses have `exp`, but no `iat`.

use std::time::Duration;

use authmesh_core::{AuthMesh, Rules, Subject, VerifyError};
use serde_json::json;

use crate::support::{START, answer, outcome, pass, refused};
use crate::upstreams::provider::{ISSUER, SECOND, UpstreamSetup, rules_with};

const HOUR: Duration = Duration::from_secs(3600);

fn hourly_rules() -> Rules {
    Rules::for_audiences(["api"])
        .opaque(true)
        .danger_issued_at_from_exp(HOUR)
}

async fn start(tokens: Rules) -> (UpstreamSetup, AuthMesh) {
    let setup = UpstreamSetup::with_rare_polling();
    let mesh = setup.node_with("a", rules_with(|rules| rules.tokens = tokens)).await;
    (setup, mesh)
}

/// The token expires this many seconds after the start.
fn issue(setup: &UpstreamSetup, token: &str, expires_after: u64) {
    setup
        .provider
        .set_active(token, json!({"iat": null, "exp": START + expires_after}));
}

async fn sign_alice_out(mesh: &AuthMesh) {
    mesh.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
}

fn has_problem(mesh: &AuthMesh) -> bool {
    let problems = mesh.health().problems;
    problems.iter().any(|problem| problem.kind == "token_lifetime_exceeded")
}

#[tokio::test(start_paused = true)]
async fn a_sign_out_revokes_earlier_tokens_and_spares_the_next_sign_in() {
    for rules in [hourly_rules(), hourly_rules().danger_without_issued_at()] {
        let (setup, mesh) = start(rules).await;
        issue(&setup, "seen", 3600);
        issue(&setup, "unseen", 3600);
        assert_eq!(answer(&mesh, "seen").await.verdict.issued_at(), Some(START));

        sign_alice_out(&mesh).await;
        pass(3 * SECOND).await;
        issue(&setup, "next", 3603);

        assert_eq!(outcome(&mesh, "seen").await, "revoked");
        assert_eq!(outcome(&mesh, "unseen").await, "revoked");
        assert_eq!(outcome(&mesh, "next").await, "verified");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stated_time_of_issue_takes_precedence() {
    let (setup, mesh) = start(hourly_rules().issued_at_claim("/created")).await;
    for (token, claims) in [
        ("iat", json!({"iat": START - 7, "exp": START + 60})),
        ("created", json!({"iat": null, "created": START - 7, "exp": START + 60})),
    ] {
        setup.provider.set_active(token, claims);
        assert_eq!(
            answer(&mesh, token).await.verdict.issued_at(),
            Some(START - 7),
            "{token}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_without_either_time_is_rejected() {
    let (setup, mesh) = start(hourly_rules()).await;
    setup.provider.set_active("ageless", json!({"iat": null, "exp": null}));
    assert_eq!(refused(&mesh, "ageless").await, VerifyError::MissingClaim("iat".into()));
}

#[tokio::test(start_paused = true)]
async fn a_token_that_lives_longer_is_rejected_and_is_a_problem_for_an_hour() {
    let (setup, mesh) = start(hourly_rules()).await;
    issue(&setup, "within-leeway", 3630);
    assert_eq!(outcome(&mesh, "within-leeway").await, "verified");
    assert!(!has_problem(&mesh));

    issue(&setup, "long", 3631);
    assert_eq!(
        refused(&mesh, "long").await,
        VerifyError::LifetimeTooLong { limit: HOUR }
    );
    assert!(has_problem(&mesh));

    pass(HOUR + SECOND).await;
    assert!(!has_problem(&mesh));
}

#[tokio::test(start_paused = true)]
async fn a_longer_token_for_another_audience_is_no_problem() {
    let (setup, mesh) = start(hourly_rules()).await;
    let claims = json!({"iat": null, "exp": START + 7200, "aud": "billing"});
    setup.provider.set_active("foreign", claims);

    assert_eq!(refused(&mesh, "foreign").await, VerifyError::WrongAudience);
    assert!(!has_problem(&mesh));
}

#[tokio::test(start_paused = true)]
async fn shorter_tokens_block_sign_ins_only_for_the_difference() {
    let (setup, mesh) = start(hourly_rules()).await;
    sign_alice_out(&mesh).await;

    // These tokens live 60 s shorter than assumed.
    pass(50 * SECOND).await;
    issue(&setup, "early", 50 + 3540);
    assert_eq!(outcome(&mesh, "early").await, "revoked");

    pass(15 * SECOND).await;
    issue(&setup, "late", 65 + 3540);
    assert_eq!(outcome(&mesh, "late").await, "verified");
}
