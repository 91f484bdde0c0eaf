//! While one node can give a coherent answer, a call gets it.

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::packages::Service;
use authmesh_test_support::ports::Port;
use authmesh_test_support::servers::{Servers, start_all};
use serde_json::json;

use super::deployment::{sign_out, status, until_status};
use super::pair::{FOLLOWERS, Pair};
use crate::followers::{NAME, nginx, node};

const OTHER_FOLLOWERS: &str = "followers = [\"billing=orders-api\"]\n";

async fn assert_new_tokens_are_accepted(pair: &Pair, services: &[Service]) {
    for service in services {
        for user in 0..6 {
            let token = pair.cluster.idp.token(&format!("new-{user}"));
            service.get_path("/deny", Some(&token)).await.expect(200, service.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_leave_a_blind_node() {
    let pair = Pair::start().await;
    let services = pair.services().await;
    pair.blind_first_node(&services).await;
    for service in &services {
        let token = pair.cluster.idp.token(service.name);
        let signed_out = sign_out(service, &json!({ "token": token })).await;
        assert_eq!(signed_out.expect(200, service.name).json()["state"], "committed");
        pair.fleet.node(1).verify(&token).await.expect(401, service.name);
    }
    pair.cached_token(&services, "alice").await;
    assert_new_tokens_are_accepted(&pair, &services).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_pass_a_blind_node_behind_the_nginx_of_the_manual() {
    let pair = Pair::start().await;
    let port = Port::reserve();
    let nodes = [0, 1].map(|index| pair.fleet.node(index).address());
    let layer = nginx::layer("nodes", &port.address().to_string(), nodes);
    let _nginx = nginx::start(pair.cluster.folder(), &layer, port.address()).await;
    let services = start_all(&pair.servers, &port.url(""), &pair.secret).await;
    pair.blind_first_node(&services).await;
    assert_new_tokens_are_accepted(&pair, &services).await;
    pair.cached_token(&services, "alice").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_is_ready_while_one_node_lists_it() {
    let pair = Pair::start().await;
    let services = pair.services().await;
    let unlist = async |index| {
        let node = pair.fleet.node(index);
        node.edit_config(FOLLOWERS, OTHER_FOLLOWERS);
        eventually("the node refuses the service", async || {
            node.post_form("/follow/verify", (NAME, &pair.secret), &[]).await.status == 401
        })
        .await;
    };
    pair.cached_token(&services, "alice").await;
    pair.open_second_node();
    unlist(0).await;
    assert_new_tokens_are_accepted(&pair, &services).await;
    for service in &services {
        assert_eq!(status(service, "ready").await, true, "{}", service.name);
    }

    unlist(1).await;
    let token = pair.cluster.idp.token("bob");
    for service in &services {
        service.get(Some(&token)).await.expect(503, service.name);
        assert_eq!(status(service, "ready").await, false, "{}", service.name);
    }
    // An unready pod gets no requests, so it must recover without them.
    pair.fleet.node(0).edit_config(OTHER_FOLLOWERS, FOLLOWERS);
    until_status(&services, "ready", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_passes_on_that_the_node_wants_https() {
    let servers = Servers::install_all();
    let cluster = Cluster::new(MockProvider::start().await, NoRedis);
    let (mut node, secret) = node(&cluster).await;
    let authority = Authority::new();
    node.enable_tls(&authority, &authority.sign("node")).await;
    let token = cluster.idp.token("alice");
    for service in start_all(&servers, &format!("http://{}", node.address()), &secret).await {
        service.get(Some(&token)).await.expect(503, service.name);
        let error = status(&service, "setup_error").await.to_string();
        assert!(error.to_lowercase().contains("https"), "{}: {error}", service.name);
    }
}
