//! Django, Flask, Channels, NestJS and MCP servers. They start slowly, so only `cargo xtask frameworks` runs this.

use authmesh_test_support::client::{Method, RequestBuilder, http, send};
use authmesh_test_support::packages::{Service, source};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::servers::{Language, ServerSet, Servers};
use authmesh_test_support::tools;
use serde_json::{Value, json};

use super::deployment::Deployment;
use super::library::Library;
use super::options::EventStream;
use super::pair::Pair;
use super::{outages, revocations};

const LANGUAGES: [Language; 2] = [Language::Python, Language::Node];
const ORIGIN: &str = "https://app.example.com";
const MCP_VERSION: &str = "2025-06-18";

#[test]
#[ignore = "`cargo xtask frameworks` runs it"]
fn the_nestjs_module_guards_every_transport_and_follows_its_page() {
    tools::require("npm");
    let mut npm = command("npm");
    npm.args(["test", "--", "test/nestjs/module.test.mjs", "test/nestjs/page.test.mjs"]);
    npm.args(["test/nestjs/own-tokens.test.mjs", "test/nestjs/passport.test.mjs"]);
    npm.current_dir(source("node")).env_remove("NODES");
    run(npm.env("AUTHMESH_BIN", tools::authmesh_binary()));
}

#[test]
#[ignore = "`cargo xtask frameworks` runs it"]
fn dj_rest_auth_follows_its_recipe_with_and_without_cookies() {
    tools::require("python3");
    let mut python = command("python3");
    python.args(["-m", "unittest", "tests/dj_rest_auth_recipe.py"]);
    python.current_dir(source("python"));
    run(python.env("AUTHMESH_BIN", tools::authmesh_binary()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask frameworks` runs it"]
async fn frameworks_agree_with_the_node_about_every_revocation() {
    for language in LANGUAGES {
        revocations::run(&Library::package(language), ServerSet::Frameworks).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask frameworks` runs it"]
async fn frameworks_follow_the_provider_and_outlast_the_nodes() {
    for language in LANGUAGES {
        outages::without_nodes(&Library::package(language), ServerSet::Frameworks).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask frameworks` runs it"]
async fn a_browser_at_another_origin_can_read_every_response() {
    let deployment = Deployment::start("5m").await;
    let token = deployment.cluster.idp.token("alice");
    for servers in LANGUAGES.map(Servers::install) {
        for service in servers
            .start_each(ServerSet::Frameworks, &deployment.url(), &deployment.secret)
            .await
        {
            let request = |method, path| http().request(method, service.port.url(path)).header("Origin", ORIGIN);
            for (path, token, status) in [
                ("/orders", &*token, 200),
                ("/role", &token, 403),
                ("/role", "forged", 401),
            ] {
                let why = format!("{}: {path}", service.name);
                let preflight = request(Method::OPTIONS, path)
                    .header("Access-Control-Request-Method", "GET")
                    .header("Access-Control-Request-Headers", "authorization");
                let preflight = send(preflight).await;
                assert!(preflight.status < 300, "{why}: {preflight:?}");
                assert!(
                    preflight
                        .header("access-control-allow-headers")
                        .contains("authorization"),
                    "{why}"
                );
                let response = send(request(Method::GET, path).bearer_auth(token)).await;
                for response in [&preflight, response.expect(status, &why)] {
                    assert_eq!(response.header("access-control-allow-origin"), ORIGIN, "{why}");
                }
            }
        }
    }
}

fn mcp_request(service: &Service, method: Method, token: &str) -> RequestBuilder {
    let request = http().request(method, service.port.url("/mcp")).bearer_auth(token);
    let request = request.header("Accept", "application/json, text/event-stream");
    request.header("MCP-Protocol-Version", MCP_VERSION)
}

fn mcp_call(service: &Service, token: &str, method: &str, params: &Value) -> RequestBuilder {
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    mcp_request(service, Method::POST, token).json(&call)
}

fn initialize(service: &Service, token: &str) -> RequestBuilder {
    let client = json!({ "name": "test", "version": "1" });
    let params = json!({ "protocolVersion": MCP_VERSION, "capabilities": {}, "clientInfo": client });
    mcp_call(service, token, "initialize", &params)
}

/// Opens the stream of the session. At a server without sessions, calls a tool that never returns.
async fn open_mcp_stream(service: &Service, token: &str) -> EventStream {
    let initialized = send(initialize(service, token)).await;
    assert!(initialized.expect(200, service.name).body.contains("serverInfo"));
    let wait = json!({ "name": "wait", "_meta": { "progressToken": 1 } });
    let request = match initialized.header("mcp-session-id") {
        "" => mcp_call(service, token, "tools/call", &wait),
        session => mcp_request(service, Method::GET, token).header("Mcp-Session-Id", session),
    };
    EventStream::open(service, request).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask frameworks` runs it"]
async fn mcp_servers_end_a_revoked_stream_and_report_an_outage() {
    let mut pair = Pair::start().await;
    let mut services = Vec::new();
    for servers in LANGUAGES.map(Servers::install) {
        services.extend(servers.start_each(ServerSet::Mcp, &pair.urls(), &pair.secret).await);
    }
    let [bystander, unseen] = ["bystander", "unseen"].map(|user| pair.cluster.idp.token(user));
    for service in &services {
        let token = pair.cluster.idp.token(service.name);
        let mut stream = open_mcp_stream(service, &token).await;
        let mut other = open_mcp_stream(service, &bystander).await;
        stream.assert_open().await;
        pair.fleet.node(1).revoke(&json!({ "token": token })).await;
        stream.ends().await;
        other.assert_open().await;
        let refused = send(initialize(service, &token)).await;
        let challenge = refused.expect(401, service.name).header("www-authenticate");
        assert!(
            challenge.contains("resource_metadata="),
            "{}: {challenge}",
            service.name
        );
    }
    pair.fleet.kill(0);
    for service in &services {
        send(initialize(service, &unseen)).await.expect(503, service.name);
    }
}
