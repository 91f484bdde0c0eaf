//! A node with TLS and a private CA, whose list of followers changes.

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::servers::{Language, Servers};
use serde_json::json;

use super::deployment::{Stream, cache, status};
use crate::followers::{SETTINGS, node};

pub(super) async fn run(language: Language) {
    let servers = Servers::install(language);
    let idp = MockProvider::start().await;
    let authority = Authority::new();
    let cluster = Cluster::new(&idp, NoRedis);
    let (mut node, secret) = node(&cluster).await;
    node.enable_tls(&authority, &authority.sign("node")).await;
    let url = format!("https://{}", node.address());
    let service = servers.start_with_ca(&url, &secret, authority.certificate()).await;

    let token = idp.token("alice");
    service.until(&token, 200).await;
    cache(&service, &token).await;
    let stream = Stream::open(&service, &token).await;
    node.revoke(&json!({ "subject": "alice" })).await;
    stream.closes("a revocation").await;
    service.get(Some(&token)).await.expect(401, service.name);

    eventually("the service follows", async || {
        status(&service, "coherent").await == true
    })
    .await;
    node.edit_config(SETTINGS, "followers = [\"billing\"]\n");
    // Only a service that has lost its stream connects again.
    eventually("the node rejects the removed follower", async || {
        let log = node.process().log();
        log.lines()
            .any(|line| line.contains("rejected a client") && line.contains("endpoint=\"/follow\""))
    })
    .await;
}
