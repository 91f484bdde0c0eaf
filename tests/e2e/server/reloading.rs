//! Tests changes to the configuration file of a running node.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::http;
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::MockProvider;

use super::steps::Load;

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_routes_are_reloaded() {
    let idp = MockProvider::start().await;
    let (node, token) = (Authmesh::start_quiet(&idp.issuer()).await, idp.token("alice"));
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
