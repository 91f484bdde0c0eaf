//! Tests introspection and revocation with programs that use them, and compares all endpoints in each state.

use std::path::Path;
use std::time::Duration;

use authmesh_test_support::apache::Apache;
use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, REQUEST_TIMEOUT, http, send};
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::envoy::Setup;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::manual::block;
use authmesh_test_support::node_builder::NodeBuilder;
use authmesh_test_support::process::{command, run_with_input};
use authmesh_test_support::repository::root;
use authmesh_test_support::spellings::forged;
use authmesh_test_support::upstream::Upstream;
use authmesh_test_support::{eventually, now, raw, tools};
use serde_json::{Value, json};

use super::steps::{REFUND, coherent, wait_for_status};

const CLIENT: &str = "billing";

/// A node, and the secret of its OAuth client.
struct Endpoints {
    node: Authmesh,
    secret: String,
}

impl Endpoints {
    async fn start(node: NodeBuilder) -> Self {
        let node = node.server("clients = \"billing=orders-api\"\n").sections(REFUND);
        let node = node.start().await;
        let (code, secret, errors) = node.command(&["client-secret", CLIENT]);
        assert_eq!((code, &*errors), (0, ""));
        Self {
            node,
            secret: secret.trim().to_owned(),
        }
    }

    async fn post_form(&self, path: &str, token: &str) -> Answer {
        self.node
            .post_form(path, (CLIENT, &self.secret), &[("token", token)])
            .await
    }

    /// Envoy in front of the node, which asks it over gRPC.
    async fn envoy(&self, upstream: &Upstream) -> Gateway {
        let provider = json!({ "timeout": "10s", "failOpen": false, "statusOnError": "500" });
        Gateway::envoy_with(&Setup::istio(&provider), self.node.address(), upstream.address()).await
    }

    /// What the endpoints say about a token: on an ordinary and on a sensitive route, and at /introspect.
    async fn responses(&self, envoy: &Gateway, token: &str) -> [String; 3] {
        let [ordinary, sensitive] = [
            self.verify(envoy, "/", token).await,
            self.verify(envoy, "/refund", token).await,
        ];
        let introspect = self.post_form("/introspect", token).await;
        assert_eq!(
            introspect.status == 503,
            introspect.has("retry-after"),
            "{introspect:?}"
        );
        let active = match introspect.status {
            200 => introspect.json()["active"].to_string(),
            status => status.to_string(),
        };
        [ordinary.to_string(), sensitive.to_string(), active]
    }

    /// The status that proxies get at /verify, at /verify/PATH and over gRPC.
    async fn verify(&self, envoy: &Gateway, path: &str, token: &str) -> u16 {
        let appended = format!("http://{}/verify{path}", self.node.address());
        let responses = [
            self.node.verify_path(path, token).await,
            send(http().get(appended).bearer_auth(token)).await,
            send(http().get(envoy.url(path)).bearer_auth(token)).await,
        ];
        for answer in &responses {
            assert_eq!(answer.status, responses[0].status, "{path}: {responses:?}");
            assert_eq!(answer.status == 503, answer.has("retry-after"), "{path}: {answer:?}");
        }
        responses[0].status
    }

    /// Revokes a token at /revoke, and returns the status.
    async fn revoke(&self, token: &str) -> u16 {
        let answer = self.post_form("/revoke", token).await;
        assert_eq!(answer.status == 503, answer.has("retry-after"), "{answer:?}");
        answer.status
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_endpoint_accepts_a_revoked_token_in_any_state() {
    let mut cluster = Cluster::with_real_provider().await;
    let endpoints = Endpoints::start(cluster.node("a")).await;
    let idp = &cluster.idp;
    let redis = &mut cluster.redis;
    let upstream = Upstream::start().await;
    let envoy = endpoints.envoy(&upstream).await;
    let token = async || idp.token(Order::default()).await;
    let short = Order {
        ttl: 1,
        ..Order::default()
    };
    let valid = token().await;
    let revoked = token().await;
    let later = token().await;
    let expired = idp.token(short).await;
    coherent(&[&endpoints.node], &valid).await;

    assert_eq!(endpoints.responses(&envoy, &valid).await, ["200", "200", "true"]);
    assert_eq!(endpoints.revoke(&revoked).await, 200);
    assert_eq!(endpoints.responses(&envoy, &revoked).await, ["401", "401", "false"]);
    wait_for_status(&endpoints.node, &expired, 401, "the token expires").await;
    assert_eq!(endpoints.responses(&envoy, &expired).await, ["401", "401", "false"]);
    for ended in [&revoked, &expired] {
        assert_eq!(endpoints.revoke(ended).await, 200, "there is nothing left to revoke");
    }

    redis.kill();
    eventually("the node is blind", async || {
        endpoints.node.verify_path("/refund", &valid).await.status == 503
    })
    .await;
    assert_eq!(endpoints.responses(&envoy, &valid).await, ["200", "503", "true"]);
    assert_eq!(endpoints.responses(&envoy, &revoked).await, ["401", "401", "false"]);
    assert_eq!(endpoints.responses(&envoy, &expired).await, ["401", "401", "false"]);
    for _ in 0..2 {
        assert_eq!(endpoints.revoke(&later).await, 503, "in force here, and not committed");
        assert_eq!(endpoints.responses(&envoy, &later).await, ["401", "401", "false"]);
    }
    redis.restart().await;
    eventually("the revocation is committed", async || {
        endpoints.revoke(&later).await == 200
    })
    .await;

    // A node that has never reached the provider.
    let unseen = token().await;
    cluster.idp.stop();
    let alone = Endpoints::start(cluster.node("alone").redis(&[])).await;
    let envoy = alone.envoy(&upstream).await;
    assert_eq!(alone.responses(&envoy, &unseen).await, ["503", "503", "503"]);
    assert_eq!(alone.revoke(&unseen).await, 503);
}

/// Runs `tests/e2e/fixtures/npm/client.mjs`.
fn openid_client(project: &Path, endpoints: &Endpoints, action: &str, style: &str, secret: &str, token: &str) -> Value {
    let url = format!("http://{}", endpoints.node.address());
    let mut node = command("node");
    node.args(["client.mjs", action, style, &url, CLIENT]);
    let input = json!({ "secret": secret, "token": token }).to_string();
    serde_json::from_str(&run_with_input(node.current_dir(project), input)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn openid_client_introspects_and_revokes() {
    let idp = Idp::start().await;
    let cluster = Cluster::new(&idp, NoRedis);
    let endpoints = Endpoints::start(cluster.node("a")).await;
    let project = tools::node_project(cluster.folder());
    for style in ["basic", "form"] {
        let call = |action, secret, token: &str| openid_client(&project, &endpoints, action, style, secret, token);
        let token = idp.token(Order::scope("orders:read admin")).await;
        let active = call("introspect", &endpoints.secret, &token);
        assert_eq!(active["active"], true, "{style}");
        assert_eq!(active["sub"], "alice", "{style}");
        assert_eq!(active["scope"], "orders:read admin", "{style}");
        assert_eq!(active["client_id"], "alice", "{style}");
        let elsewhere = idp.token(Order::audience("billing-api")).await;
        assert_eq!(
            call("introspect", &endpoints.secret, &elsewhere),
            json!({ "active": false })
        );
        assert_eq!(
            call("introspect", "wrong", &token)["error"],
            "OAUTH_WWW_AUTHENTICATE_CHALLENGE",
            "{style}"
        );
        assert_eq!(call("revoke", &endpoints.secret, &token), Value::Null);
        assert_eq!(
            call("introspect", &endpoints.secret, &token),
            json!({ "active": false })
        );
        // Invalid tokens are no error (RFC 7009 section 2.2).
        assert_eq!(call("revoke", &endpoints.secret, "unknown"), Value::Null, "{style}");
    }
}

/// Django makes a user of `username`, which few issuers put into their tokens.
#[tokio::test(flavor = "multi_thread")]
async fn django_introspects_and_knows_the_user() {
    let idp = Idp::start().await;
    let cluster = Cluster::new(&idp, NoRedis);
    let endpoints = Endpoints::start(cluster.node("a")).await;
    let url = format!("http://{}/introspect", endpoints.node.address());
    let [read, write] = [Order::scope("orders:read"), Order::scope("orders:write")];
    let tokens = [idp.token(read).await, idp.token(write).await, "garbage".to_owned()];
    let settings = block("docs/services/introspection.md", "OAUTH2_PROVIDER").text;
    let mut django = command(tools::python());
    django.arg(root().join("tests/e2e/fixtures/django/resource.py"));
    let printed = run_with_input(django.args([&url, &endpoints.secret]).args(tokens), &settings);
    assert_eq!(printed, "200 orders of alice\n403 \n403 \n");
}

#[tokio::test(flavor = "multi_thread")]
async fn apache_learns_of_a_revocation_within_a_minute() {
    let idp = Idp::start().await;
    let cluster = Cluster::new(&idp, NoRedis);
    let endpoints = Endpoints::start(cluster.node("a")).await;
    let upstream = Upstream::start().await;
    let apache = Apache::start(endpoints.node.address(), upstream.address(), CLIENT, &endpoints.secret).await;
    let client = http();
    let get = async |path: &str, token: &str| send(client.get(apache.gateway.url(path)).bearer_auth(token)).await;
    let token = idp.token(Order::scope("orders:read")).await;
    let other = idp.token(Order::scope("admin")).await;
    let seen = get("/orders", &token).await.seen_upstream();
    assert_eq!(seen.all("oidc_claim_sub"), ["alice"]);
    let until: u64 = seen.all("oidc_claim_exp")[0].parse().unwrap();
    for mut lines in forged(&["OIDC-CLAIM-sub", "OIDC-CLAIM-roles"]) {
        lines.push(format!("Authorization: Bearer {token}"));
        let lines: Vec<&[u8]> = lines.iter().map(String::as_bytes).collect();
        let answer = raw::exchange(apache.gateway.address(), &raw::get("/orders", &lines), REQUEST_TIMEOUT).await;
        let seen = answer.unwrap().seen_upstream();
        assert_eq!(seen.all("oidc_claim_sub"), ["alice"]);
        assert!(!seen.headers.iter().any(|(_, value)| value == "forged"), "{seen:?}");
    }
    get("/admin", &token).await.expect(401, "without the scope");
    get("/admin", &other).await.expect(200, "with the scope");
    get("/orders", "garbage").await.expect(401, "garbage");

    assert_eq!(endpoints.revoke(&token).await, 200);
    assert!(until <= now() + 60, "{until}");
    while now() + Apache::CLOCK_LEAD.as_secs() <= until + 1 {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    get("/orders", &token).await.expect(401, "after the response expired");
    get("/admin", &other).await.expect(200, "not revoked");
}
