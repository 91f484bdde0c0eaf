//! Tests the metadata of resources with a real client and server of the Model Context Protocol.

use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::envoy::Setup;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, command, run};
use authmesh_test_support::repository;
use authmesh_test_support::tools;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn mcp_clients_find_the_issuer_of_a_server() {
    let script = repository::root().join("tests/e2e/fixtures/mcp/session.py");
    let port = Port::reserve();
    let mut serve = command(tools::python());
    serve.arg(&script).args(["serve", &port.number().to_string()]);
    let mut server = Process::spawn("MCP server", serve);
    let idp = Idp::start().await;
    let mut authmesh = Authmesh::start(&idp.issuer()).await;
    let provider = json!({"timeout": "10s", "failOpen": false, "statusOnError": "503"});
    let gateway = Gateway::envoy_with(&Setup::istio(&provider), authmesh.address(), port.address()).await;
    let url = gateway.url("/mcp");
    let route = format!("\n[[routes]]\npath = \"/mcp\"\nscopes = [\"orders:read\"]\nresource = \"{url}\"\n");
    authmesh.reconfigure(&route).await;
    let ready = server.accepting(port.address(), Duration::from_secs(60)).await;
    assert!(ready.is_ok(), "{}", server.log());

    let mut call = command(tools::python());
    call.arg(&script).args(["call", &url, "alice", "alice-test-secret"]);
    let printed = tokio::task::block_in_place(|| run(&mut call));
    assert_eq!(printed, "7 orders\n");
}
