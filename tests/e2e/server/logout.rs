//! Tests back-channel logout with `oidc-provider`, a real identity provider.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::ports::Port;
use authmesh_test_support::{eventually, forge};
use serde_json::{Value, json};

use super::steps::{REFUND, coherent, recovered, until};

const PATH: &str = "/backchannel-logout";
const STATEMENTS_MADE: &str = "authmesh_statements_total{direction=\"made\"";

/// The session in the access tokens of a client.
fn session(client: &str) -> String {
    format!("session-of-{client}")
}

/// Starts a node with a logout listener for the clients `alice` and `bob`.
async fn node(cluster: &Cluster<Idp>, name: &str, logout: &Port) -> Authmesh {
    let more = format!(
        "{REFUND}\n[issuers.logout]\nclient_ids = [\"alice\", \"bob\"]\nrequire_typ = true\n\n[logout]\nlisten = \"{}\"\n",
        logout.address()
    );
    cluster.node(name).sections(&more).start().await
}

async fn post(logout: &Port, token: &str) -> Answer {
    send(http().post(logout.url(PATH)).form(&[("logout_token", token)])).await
}

async fn revocations(node: &Authmesh) -> Value {
    node.admin_json("/v1/marks").await
}

async fn metric(node: &Authmesh, start: &str) -> u64 {
    node.metric(&[start]).await.unwrap_or(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn logouts_apply_to_all_nodes() {
    let cluster = Cluster::with_real_provider().await;
    let idp = &cluster.idp;
    let to_a = Port::reserve();
    let to_b = Port::reserve();
    let mut a = node(&cluster, "a", &to_a).await;
    let b = node(&cluster, "b", &to_b).await;
    let alice = cluster.token("alice").await;
    let bob = cluster.token("bob").await;
    coherent(&[&a, &b], &alice).await;
    coherent(&[&a, &b], &bob).await;

    let out = idp.log_out("alice", Some(&session("alice")), &to_a.url(PATH)).await;
    assert_eq!((out.status, &*out.body, &out.error), (200, "", &None));
    let header = forge::header(&out.token);
    let claims = forge::claims(&out.token);
    assert_eq!(
        (&header["typ"], &claims["aud"]),
        (&json!("logout+jwt"), &json!("alice"))
    );
    assert_eq!(claims["sid"], session("alice"));
    a.verify(&alice).await.expect(401, "immediately on a");
    until(&b, "/", &alice, 401, 503).await;
    b.verify(&bob).await.expect(200, "other users are not affected");

    // Replays to both nodes have no effect.
    let before = (revocations(&a).await, metric(&a, STATEMENTS_MADE).await);
    for to in [&to_a, &to_b] {
        let again = post(to, &out.token).await;
        again.expect(200, "a replay");
        assert_eq!(again.header("cache-control"), "no-store");
    }
    assert_eq!((revocations(&a).await, metric(&a, STATEMENTS_MADE).await), before);
    assert_eq!(metric(&b, STATEMENTS_MADE).await, 0);
    assert_eq!(before.0["marks"][0]["by"], "back-channel logout");
    assert_eq!(before.0["marks"][0]["not_before"], claims["iat"]);

    // Without a session, the logout ends all sessions of the subject.
    let out = idp.log_out("bob", None, &to_b.url(PATH)).await;
    assert_eq!((out.status, forge::claims(&out.token)["sid"].is_null()), (200, true));
    until(&a, "/", &bob, 401, 503).await;

    // Logout tokens are not access tokens, and vice versa. Logout tokens for other clients are refused.
    a.verify(&out.token).await.expect(401, "a logout token");
    for wrong in [cluster.token("carol").await, idp.logout_token("carol", None).await] {
        let refused = post(&to_a, &wrong).await;
        refused.expect(400, "not a logout token for this service");
        assert_eq!(refused.json()["error"], "invalid_request");
    }
    assert_eq!(
        metric(&a, "authmesh_logouts_total{node=\"a\",outcome=\"refused\"}").await,
        2
    );
    let log = a.process().log();
    assert!(log.contains("back-channel logout"));
    assert!(!log.contains(forge::signature(&out.token)));
}

#[tokio::test(flavor = "multi_thread")]
async fn logouts_get_503_until_the_cluster_confirms_them() {
    let mut cluster = Cluster::with_real_provider().await;
    let to_a = Port::reserve();
    let to_b = Port::reserve();
    let a = node(&cluster, "a", &to_a).await;
    let b = node(&cluster, "b", &to_b).await;
    let alice = cluster.token("alice").await;
    let bob = cluster.token("bob").await;
    coherent(&[&a, &b], &alice).await;
    coherent(&[&a, &b], &bob).await;

    cluster.redis.kill();
    let idp = &cluster.idp;
    let out = idp.log_out("alice", Some(&session("alice")), &to_a.url(PATH)).await;
    assert_eq!((out.status, out.retry_after.as_deref()), (503, Some("1")), "{out:?}");
    assert!(out.error.is_some(), "the provider must notice the failure");
    a.verify(&alice).await.expect(401, "in force on a");
    post(&to_a, &out.token).await.expect(503, "a replay");

    cluster.redis.restart().await;
    eventually("the replay is confirmed", async || {
        post(&to_a, &out.token).await.status == 200
    })
    .await;
    until(&b, "/", &alice, 401, 500).await;
    recovered(&[&a, &b], &bob, &[&alice]).await;
    assert_eq!(metric(&a, STATEMENTS_MADE).await, 1);
}
