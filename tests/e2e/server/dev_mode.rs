//! Tests development mode and the commands that it prints.

use std::time::Duration;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::forge;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_have_the_documented_results() {
    let mut cluster = DevCluster::start(3).await;
    let bob = cluster.token(&[("sub", "bob")]).await;
    cluster.verify(2, &bob).await.expect(200, "bob, before");

    let tried = cluster.printed().run_commands().await;
    for step in &tried {
        let command = &step.command;
        let expectation = step.expectation();
        let answer = &step.response;
        let status = expectation
            .get(..3)
            .and_then(|digits| digits.parse().ok())
            .unwrap_or(200);
        answer.expect(status, command);
        if let Some((_, outcome)) = expectation.split_once("X-Authmesh-Outcome: ") {
            assert_eq!(answer.header("x-authmesh-outcome"), outcome, "{command}: {answer:?}");
        }
    }
    // The commands must also show these results, regardless of their comments.
    let outcomes: Vec<(u16, &str)> = tried
        .iter()
        .map(|step| (step.response.status, step.response.header("x-authmesh-outcome")))
        .collect();
    assert_eq!(outcomes[..2], [(200, "verified"), (200, "hit")], "{tried:#?}");
    let revocation = tried
        .iter()
        .position(|step| step.command.contains("/v1/revocations"))
        .expect("a command revokes a token");
    assert_eq!(tried[revocation].response.status, 200, "{tried:#?}");
    let last = tried.last().unwrap();
    assert_eq!(last.response.status, 401, "{tried:#?}");
    assert!(
        last.command.contains(&cluster.printed().nodes[2].forward_auth),
        "another node must refuse the revoked token: {}",
        last.command
    );

    cluster.verify(2, &bob).await.expect(200, "bob, afterwards");
    let log = cluster.process().log();
    assert!(!log.contains(forge::signature(&bob)), "the output contains a token");
    assert!(!log.contains("eyJ"), "the output contains a token or a part of one");
}

#[tokio::test(flavor = "multi_thread")]
async fn printed_commands_use_the_chosen_admin_token_without_showing_it() {
    let chosen = "only-for-this-test-of-dev-mode";
    let mut cluster = DevCluster::start_with_variables(1, &[], &[("AUTHMESH_ADMIN_TOKEN", chosen)]).await;
    let exported = cluster.service_variables().await;
    assert!(exported.iter().all(|(name, _)| name != "AUTHMESH_ADMIN_TOKEN"));
    let mut printed = cluster.printed().clone();
    assert_eq!(printed.admin_credential(), "$AUTHMESH_ADMIN_TOKEN");

    for command in &mut printed.commands {
        *command = command.replace("$AUTHMESH_ADMIN_TOKEN", chosen);
    }
    for step in printed.run_commands().await {
        let status = step.expectation()[..3].parse().unwrap();
        step.response.expect(status, &step.command);
    }
    let stats = http().get(format!("{}/v1/stats", cluster.printed().nodes[0].admin));
    send(stats.bearer_auth(chosen)).await.expect(200, "the chosen token");
    assert!(!cluster.process().log().contains(chosen));
}

#[tokio::test(flavor = "multi_thread")]
async fn revocations_apply_to_all_nodes() {
    let cluster = DevCluster::start(3).await;
    for origin in 0..3 {
        let subject = format!("user-{origin}");
        let token = cluster.token(&[("sub", &subject)]).await;
        for node in 0..3 {
            cluster.verify(node, &token).await.expect(200, "before");
        }
        let admin = format!("{}/v1/revocations", cluster.printed().nodes[origin].admin);
        let request = http()
            .post(admin)
            .bearer_auth(cluster.printed().admin_credential())
            .json(&json!({ "subject": subject, "why": "end-to-end test" }));
        send(request).await.expect(200, "a revocation");
        for node in 0..3 {
            let answer = cluster.verify(node, &token).await;
            answer.expect(401, &format!("revoked on node {origin}, verified on node {node}"));
        }
    }
    // The status page shows why.
    let audit_log = http()
        .get(format!("{}/v1/trail", cluster.printed().nodes[0].admin))
        .bearer_auth(cluster.printed().admin_credential());
    let audit_log = send(audit_log).await.expect(200, "the audit log").json();
    let mut events = audit_log["events"].as_array().unwrap().iter();
    assert!(events.any(|event| event["kind"] == "refused"), "{audit_log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn development_issuer_supports_all_algorithms() {
    let cluster = DevCluster::start(1).await;
    for alg in ["RS256", "ES256", "EdDSA"] {
        let token = cluster.token(&[("sub", "alice"), ("alg", alg)]).await;
        assert_eq!(forge::header(&token)["alg"], alg);
        let answer = cluster.verify(0, &token).await;
        assert_eq!(answer.expect(200, alg).header("x-auth-subject"), "alice");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ctrl_c_stops_with_a_summary() {
    let mut cluster = DevCluster::start(2).await;
    let token = cluster.token(&[("sub", "alice")]).await;
    for _ in 0..3 {
        cluster.verify(0, &token).await.expect(200, "a good token");
    }
    cluster.process().signal("INT");
    let status = cluster.process().ended(Duration::from_secs(15)).await;
    let log = cluster.process().log().to_lowercase();
    assert!(status.success(), "Ctrl-C must not cause an error: {status}");
    for word in ["requests", "hits"] {
        assert!(log.contains(word), "the summary has no number of {word}");
    }
}
