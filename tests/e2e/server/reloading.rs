//! Tests changes to the configuration file of a running node.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::http;
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::MockProvider;

use super::steps::Load;

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_routes_are_reloaded() {
    let idp = MockProvider::start().await;
    let node = Authmesh::start_quiet(&idp.issuer()).await;
    let token = idp.token("alice");
    let request = http().get(format!("http://{}/verify/orders", node.address()));
    let load = Load::start(request.bearer_auth(&token));
    for (old, new) in [("/admin", "/reports"), ("/reports", "/admin")] {
        load.advance().await;
        node.verify_path(old, &token).await.expect(403, old);
        node.verify_path(new, &token).await.expect(200, new);
        node.edit_config(&format!("path = {old:?}"), &format!("path = {new:?}"));
        eventually("the new route applies", async || {
            node.verify_path(new, &token).await.status == 403
        })
        .await;
        node.verify_path(old, &token).await.expect(200, "a removed route");
    }
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_removes_the_last_route_and_the_trail_records_it() {
    let idp = MockProvider::start().await;
    let node = Authmesh::start_quiet(&idp.issuer()).await;
    let token = idp.token("alice");
    node.verify_path("/admin", &token).await.expect(403, "with the route");
    let config = std::fs::read_to_string(node.config_file()).unwrap();
    let sections = config.split("\n[").filter(|section| !section.starts_with("[routes]]"));
    node.edit_config(&config, &Vec::from_iter(sections).join("\n["));
    eventually("the trail names the route", async || {
        let trail = node.admin_json("/v1/trail").await.to_string();
        trail.contains("a route was removed")
    })
    .await;
    node.verify_path("/admin", &token)
        .await
        .expect(200, "without the route");
}
