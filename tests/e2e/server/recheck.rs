//! Tests rechecks on two nodes with a real Redis. The provider is a mock, because `oidc-provider` does not introspect
//! JWTs. `cargo xtask providers` runs such scenarios against Keycloak.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::{eventually, now};
use serde_json::json;

use super::steps::{assert_has, expect_outcome, wait_for_status};

/// Starts a node whose issuer has this value of `recheck`.
async fn node(cluster: &Cluster, name: &str, mode: &str) -> Authmesh {
    let secret = cluster.write(&format!("secret-of-{name}"), "the-secret");
    let client = match mode {
        "introspection" => format!("client_id = \"orders-api\"\nclient_secret_file = {secret:?}\n"),
        _ => String::new(),
    };
    // With this soft timeout, a busy machine does not look like a slow provider.
    let sections = format!(
        "\n[issuers.upstream]\n{client}lifetime = \"2s\"\nsoft_timeout = \"9s\"\nfailures = 1\n\
         [[routes]]\npath = \"/payouts\"\nsensitive = true\n"
    );
    let node = cluster.node(name).issuer(&format!("recheck = {mode:?}\n"));
    node.sections(&sections).start().await
}

/// A token that is old enough to need a recheck.
fn old_token(cluster: &Cluster, subject: &str, scope: &str) -> String {
    let claims = json!({"sub": subject, "scope": scope, "iat": now() - 60});
    let token = cluster.idp.token_with(claims.clone());
    cluster.idp.activate(&token, claims);
    token
}

/// The line of `token explain` with this label.
fn explain(node: &Authmesh, token: &str, label: &str) -> String {
    let (_, output) = super::issuers::explain(node, &[], token);
    let line = output.lines().find(|line| line.trim_start().starts_with(label));
    line.unwrap_or_else(|| panic!("{output}")).to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn introspection_keeps_a_disabled_user_out_through_an_outage_and_a_restart() {
    disable_a_user("introspection").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn userinfo_keeps_a_disabled_user_out_through_an_outage_and_a_restart() {
    disable_a_user("userinfo").await;
}

async fn disable_a_user(mode: &'static str) {
    let cluster = Cluster::start().await;
    let start = |name| node(&cluster, name, mode);
    let (a, b) = tokio::join!(start("a"), start("b"));
    let leaver = old_token(&cluster, "leaver", "openid");
    let colleague = old_token(&cluster, "colleague", "openid");
    for node in [&a, &b] {
        node.verify(&leaver).await.expect(200, mode);
    }
    let (code, report, _) = a.command(&["doctor"]);
    assert_eq!(code, 0, "{report}");
    assert!(report.contains(&format!("{mode} works")), "{report}");
    assert_has(&report, &["the node reports no problems"]);

    cluster.idp.disable("leaver");
    wait_for_status(&a, &leaver, 401, "the user is rejected").await;
    assert!(explain(&a, &leaver, "recheck").contains("inactive"));
    cluster.idp.down().await;
    let started_later = start("c").await;
    drop(a);
    for node in [&b, &started_later] {
        wait_for_status(node, &leaver, 401, "the user is rejected").await;
        expect_outcome(node, &colleague, "stale").await;
        node.verify_path("/payouts", &colleague)
            .await
            .expect(503, "a sensitive route");
    }

    assert!(explain(&b, &colleague, "recheck").contains("overdue"));
    let status = b.command(&["status"]).1;
    assert_has(&status, &["issuer (rechecks)", "open"]);
    let (code, report, _) = b.command(&["doctor"]);
    assert_ne!(code, 0, "{report}");
    assert!(report.contains("signatures decide"), "{report}");
    let metrics = b.get("/metrics").await.body;
    for name in ["authmesh_recheck_lag_seconds{", "result=\"failed\""] {
        let mut lines = metrics.lines().filter(|line| line.starts_with("authmesh_recheck"));
        let line = lines.find(|line| line.contains(name)).expect(name);
        assert!(!line.ends_with(" 0"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_that_userinfo_cannot_check_pass_with_one_warning() {
    let cluster = Cluster::start().await;
    let mut node = node(&cluster, "a", "userinfo").await;
    for subject in ["alice", "bob", "carol"] {
        let token = old_token(&cluster, subject, "orders:read");
        node.verify_path("/payouts", &token)
            .await
            .expect(200, "without the scope openid");
    }
    assert_eq!(cluster.idp.token_checks(), 3);
    let warnings = |node: &mut Authmesh| node.process().log().matches("cannot recheck some tokens").count();
    eventually("the warning is logged", async || warnings(&mut node) > 0).await;
    assert!(explain(&node, &old_token(&cluster, "dave", ""), "recheck").contains("cannot check"));
    let (code, report, _) = node.command(&["doctor"]);
    assert_eq!(code, 0, "{report}");
    assert!(report.contains("without a recheck"), "{report}");
    assert_eq!(warnings(&mut node), 1);
}

/// Keycloak does so if the node's client is not in `aud`.
#[tokio::test(flavor = "multi_thread")]
async fn the_cause_is_named_if_the_provider_reports_every_token_as_inactive() {
    let cluster = Cluster::start().await;
    let mut node = node(&cluster, "a", "introspection").await;
    let issued_at = now() - 60;
    let token = |n| {
        cluster
            .idp
            .token_with(json!({"sub": format!("user-{n}"), "iat": issued_at}))
    };
    node.verify(&token(0)).await.expect(401, "inactive");
    assert!(explain(&node, &token(0), "hint").contains("aud"));
    let is_logged = |line: &str| line.contains("the first recheck") && line.contains("aud");
    eventually("the cause is logged", async || {
        node.process().log().lines().any(is_logged)
    })
    .await;
    for n in 1..10 {
        node.verify(&token(n)).await.expect(401, "inactive");
    }
    let (code, report, _) = node.command(&["doctor"]);
    assert_ne!(code, 0, "{report}");
    assert!(report.contains("every token as inactive"), "{report}");
}
