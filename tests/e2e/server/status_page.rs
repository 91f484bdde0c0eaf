//! The status page in a real browser.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_test_support::authmesh::{ADMIN_TOKEN, Authmesh};
use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::dev::DevCluster;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::command;
use authmesh_test_support::relay::{Chunk, Direction, Relay};
use authmesh_test_support::{eventually, tools};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_works_with_the_status_page() {
    tools::require("chromium");
    let mut cluster = DevCluster::start(2).await;
    let token = cluster.token(&[("sub", "mallory")]).await;
    for node in 0..2 {
        cluster.verify(node, &token).await.expect(200, "before");
    }
    let link = cluster.process().log();
    let link = link.split_whitespace().find(|word| word.contains("/#"));
    let setup = json!({
        "link": link.expect("the link to the status page"),
        "credential": cluster.printed().admin_credential(),
        "token": token,
        "verify": format!("{}/verify", cluster.printed().nodes[1].forward_auth),
    });
    let result = run_script("page.mjs", &setup).await;
    result.unwrap_or_else(|error| panic!("{error}\n{}", cluster.process().log()));
}

/// The error is what the script printed.
pub(super) async fn run_script(name: &str, setup: &Value) -> Result<(), String> {
    let scratch = TempDir::new().unwrap();
    let project = tools::node_project(scratch.path());
    let output = Command::from(command("node"))
        .current_dir(project)
        .args([name, &setup.to_string()])
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();
    let error = || String::from_utf8_lossy(&output.stderr).into_owned();
    output.status.success().then_some(()).ok_or_else(error)
}

/// Revokes in the page of a node. `receipts.mjs` describes the steps. `SCREENSHOTS` names a folder for pictures.
async fn check_receipts(node: &Authmesh, steps: Value) {
    let url = format!("http://{}", node.admin_address());
    let screenshots = std::env::var("SCREENSHOTS").ok();
    let setup = json!({ "url": url, "credential": ADMIN_TOKEN, "steps": steps, "screenshots": screenshots });
    let result = run_script("receipts.mjs", &setup).await;
    result.unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_warns_that_a_node_will_forget_a_revocation() {
    tools::require("chromium");
    let idp = MockProvider::start().await;
    let unusable_state_dir = "STATE_DIRECTORY=$PWD/missing exec \"$@\"";
    let node = Authmesh::builder(&idp.issuer()).shell(unusable_state_dir).start().await;
    let step =
        json!({ "target": "jti", "value": "forgotten", "colour": "amber", "says": ["lost when the node stops"] });
    check_receipts(&node, json!([step])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_page_is_green_only_for_a_complete_sign_out() {
    tools::require("chromium");
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let closed_port = Port::reserve();
    // The provider of `web` is down. `api_keys` has token records, but no node has their database.
    let web = idp.issuer();
    let desktop = format!("{web}/desktop");
    let api_keys = format!("{web}/api-keys");
    let mut issuers = format!(
        "[issuers.sign_out]\nsubject = [\"POST http://{}/{{subject}}\"]\n",
        closed_port.address()
    );
    for url in [&desktop, &api_keys] {
        let jwks_url = idp.jwks_url();
        issuers += &format!("[[issuers]]\nurl = {url:?}\naudience = \"orders-api\"\njwks_url = {jwks_url:?}\n");
        issuers += "claims = [\"tenant=/client_id\", \"username=/sub\"]\n";
    }
    let start = |name| cluster.node(name).issuer(&issuers).start();
    let a = start("a").await;
    let b = start("b").await;
    eventually("the nodes know each other", async || {
        let receipt = a.revoke(&json!({ "jti": "none", "issuer": web })).await;
        receipt["missing"] == json!([]) && receipt["confirmed_by"] != json!([])
    })
    .await;
    let tokens = [("annika", &web), ("evelyn", &web), ("evelyn", &desktop)];
    let tokens = tokens.map(|(subject, issuer)| idp.token_with(json!({ "sub": subject, "iss": issuer })));
    for token in &tokens {
        a.verify(token).await.expect(200, "before");
    }

    let steps = json!([
        { "target": "jti", "value": "token-1", "issuer": web, "colour": "green", "says": ["on all nodes"] },
        {
            "target": "subject", "value": "mallory", "issuer": web,
            "colour": "red", "says": ["is incomplete", "can still get new tokens"],
        },
        {
            "target": "subject", "value": "customer", "issuer": api_keys,
            "colour": "red", "says": ["not ended", "authmesh tokens end --owner customer"],
        },
        {
            "target": "subject", "value": "annika", "issuer": desktop,
            "colour": "amber", "says": ["also has tokens from", "refresh tokens still work"],
        },
        {
            "target": "subject", "value": "evelyn", "issuer": "All issuers",
            "colour": "red", "says": ["at all issuers", desktop, api_keys],
        },
        {
            "freeze": b.id(), "target": "jti", "value": "frozen-node", "issuer": web,
            "colour": "amber", "says": ["have not confirmed", "missing"],
        },
        {
            "freeze": cluster.redis.id(), "target": "jti", "value": "frozen-redis", "issuer": web,
            "colour": "red", "says": ["is incomplete", "not yet confirmed"],
        },
    ]);
    check_receipts(&a, steps).await;
    for (token, status) in tokens.iter().zip([200, 401, 401]) {
        a.verify(token).await.expect(status, "after");
    }
}

/// Waits until the first screen of a node's overview has these phrases. Once the page is open, `frozen` is suspended.
async fn check_overview(node: &Authmesh, frozen: Option<&Authmesh>, phrases: &[&str]) {
    let url = format!("http://{}", node.admin_address());
    let setup = json!({ "url": url, "credential": ADMIN_TOKEN, "says": phrases, "freeze": frozen.map(Authmesh::id) });
    let result = run_script("overview.mjs", &setup).await;
    result.unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_names_a_frozen_member() {
    tools::require("chromium");
    let cluster = Cluster::start().await;
    let a = cluster.node("a").start().await;
    let b = cluster.node("sleeper").start().await;
    check_overview(&a, Some(&b), &["sleeper is not reporting"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_shows_a_slow_redis() {
    tools::require("chromium");
    let cluster = Cluster::start().await;
    let is_slow = Arc::new(AtomicBool::new(false));
    let delay_responses = {
        let is_slow = Arc::clone(&is_slow);
        move |chunk: &mut Chunk| {
            if chunk.direction == Direction::Response && is_slow.load(Ordering::Relaxed) {
                chunk.delay = Duration::from_millis(270);
            }
        }
    };
    let relay = Relay::filtered(cluster.redis.address(), delay_responses).await;
    let node = cluster.node("a").redis(&[relay.url("redis")]).start().await;

    is_slow.store(true, Ordering::Relaxed);
    check_overview(&node, None, &["Redis responds slowly", "Redis responds in"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_counts_the_writes_of_each_namespace() {
    tools::require("chromium");
    let cluster = Cluster::start().await;
    let (cache_api, credential) = (Port::reserve(), "the-credential-of-the-cache-api");
    let section = format!(
        "\n[cache_api]\nlisten = \"{}\"\ntoken_file = \"{}\"\n",
        cache_api.address(),
        cluster.write("cache-token", credential).display(),
    );
    let node = cluster.node("a").sections(&section).start().await;

    for key in 0..17 {
        let write = http().put(cache_api.url(&format!("/v1/cache/imports/{key}")));
        send(write.bearer_auth(credential).json(&key))
            .await
            .expect(204, "a write");
    }
    // The cells of the row: the name, both rates, the writes and the refusals.
    check_overview(&node, None, &[&["imports ", "0.0", "0.0", "17", "0"].concat()]).await;
}

const ROUTES: &str = r#"
[[routes]]
host = "payments.eu-central.example.com"
path = "/v2/merchants/refunds"
methods = ["POST", "PUT", "DELETE"]
scopes = ["payments:write"]
roles_any = ["finance-approver", "administrator"]
sensitive = true
max_age = "30s"

[[routes]]
path = "/docs"
access = "public"
"#;

/// `layout.mjs` causes a day's ordinary events, and then stops Redis. `SCREENSHOTS` names a folder for pictures.
#[tokio::test(flavor = "multi_thread")]
async fn every_view_fits_a_phone_and_a_desktop() {
    tools::require("chromium");
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let gossip_ports = [Port::reserve(), Port::reserve()];
    let tenant = "https://login.microsoftonline.com/8eaef023-2b34-4da1-9baa-8bc8c9d6a490/v2.0";
    let second_issuer = format!(
        "[[issuers]]\nurl = {tenant:?}\naudience = \"orders-api\"\njwks_url = {:?}\n\
         claims = [\"tenant=/client_id\", \"username=/sub\"]\n",
        idp.jwks_url()
    );
    let start = async |name, gossip: &Port| {
        let node = cluster
            .node(name)
            .server("followers = [\"orders-api\"]\n")
            .issuer(&second_issuer);
        let gossip = format!("\n[gossip]\nbind = \"{}\"\n", gossip.address());
        node.sections(&gossip).sections(ROUTES).start().await
    };
    let a = start("authmesh-7c9f8d6b54-x2kqp", &gossip_ports[0]).await;
    let b = start("authmesh-7c9f8d6b54-m8zrt", &gossip_ports[1]).await;
    for node in [&a, &b] {
        eventually("the nodes have accepted each other", async || {
            let gossip = &node.admin_json("/v1/health").await["gossip"];
            gossip["members"] == 1 && gossip["coherent_by_gossip"] == true
        })
        .await;
    }
    let clients = ["storefront-web", "3f1c9a52-7be4-4d0e-9a41-6c2f0d8e5b77", "mobile-app"];
    let token = |user: usize| json!({ "sub": format!("user-{user}"), "iss": tenant, "client_id": clients[user % 3] });
    let (code, secret, error) = a.command(&["client-secret", "orders-api", "--follower"]);
    assert_eq!(code, 0, "{error}");
    let setup = json!({
        "url": format!("http://{}", a.admin_address()),
        "credential": ADMIN_TOKEN,
        "forwardAuth": format!("http://{}", a.address()),
        "follower": format!("orders-api:{}", secret.trim()),
        "issuer": tenant,
        "tokens": (0..20).map(|user| idp.token_with(token(user))).collect::<Vec<_>>(),
        "wrongAudience": idp.token_with(json!({ "sub": "alice", "iss": tenant, "aud": "account" })),
        "redis": cluster.redis.id(),
        "peerAddress": b.address(),
        "screenshots": std::env::var("SCREENSHOTS").ok(),
    });
    let result = run_script("layout.mjs", &setup).await;
    result.unwrap_or_else(|error| panic!("{error}"));
}
