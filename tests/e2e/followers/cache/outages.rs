//! What services do when the provider changes its mind or stops, and when the nodes stop.

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::fleet::Program;
use authmesh_test_support::servers::ServerSet;
use authmesh_test_support::{eventually, now};
use serde_json::json;

use super::deployment::{Deployment, READY_TIMEOUT, Stream, cache, count, sign_out, status};
use super::library::{Library, is_sdk};
use crate::followers::secret;
use crate::followers::setups::start_nodes;

pub(super) async fn without_nodes(library: &Library, set: ServerSet) {
    let mut deployment = Deployment::start("2s").await;
    let services = library.start_each(set, &deployment, &deployment.url()).await;
    let opaque = |name: &str| deployment.opaque_token(json!({ "sub": name, "jti": name }));
    let disabled = opaque("disabled");
    let overdue = opaque("overdue");
    let [cached, revoked, unseen] = ["cached", "revoked", "unseen"].map(|name| deployment.cluster.idp.token(name));
    let mut of_disabled = Vec::new();
    let mut lasting = Vec::new();
    for service in &services {
        for token in [&cached, &revoked, &overdue] {
            cache(service, token).await;
        }
        service.get_path("/deny", Some(&cached)).await.expect(200, service.name);
        of_disabled.push(Stream::open(service, &disabled).await);
        lasting.push(Stream::open(service, &overdue).await);
    }

    // Only the provider knows about this, so no revocation is sent.
    deployment.introspected.disable("disabled");
    for (service, stream) in services.iter().zip(of_disabled) {
        stream.closes("the provider has disabled the user").await;
        service.until(&disabled, 401).await;
    }

    let issuer = deployment.cluster.idp.issuer();
    deployment
        .node()
        .revoke(&json!({ "subject": "revoked", "issuer": issuer }))
        .await;
    let brief = deployment
        .cluster
        .idp
        .token_with(json!({ "sub": "brief", "exp": now() + 10 }));
    let mut expiring = Vec::new();
    for service in &services {
        service.until(&revoked, 401).await;
        expiring.push(Stream::open(service, &brief).await);
    }
    deployment.fleet.kill(0);
    // An embedded node depends on Redis, as a package does on its node.
    deployment.cluster.redis.freeze();
    for service in &services {
        let name = service.name;
        eventually(&format!("{name} is blind"), async || {
            status(service, "coherent").await == false
        })
        .await;
        assert_eq!(status(service, "ready").await, true, "{name}");
        let stale = count(service, "stale").await;
        for token in [&cached, &overdue] {
            service.get(Some(token)).await.expect(200, name);
            service.get_path("/deny", Some(token)).await.expect(503, name);
            service.get_path("/fresh", Some(token)).await.expect(503, name);
        }
        assert!(count(service, "stale").await >= stale + 2, "{name}");
        let response = service.get(Some(&unseen)).await;
        if is_sdk(service) {
            response.expect(200, name);
        } else {
            assert!(response.expect(503, name).has("retry-after"));
        }
        assert_ne!(service.get(Some(&revoked)).await.status, 200, "{name}");
        sign_out(service, &json!({ "token": cached })).await.expect(502, name);
    }
    for (service, stream) in services.iter().zip(expiring) {
        stream.closes("the token has expired").await;
        assert_ne!(service.get(Some(&brief)).await.status, 200, "{}", service.name);
    }

    deployment.cluster.redis.thaw();
    deployment.fleet.restart(0).await;
    deployment.fleet.ready(READY_TIMEOUT).await;
    for (service, stream) in services.iter().zip(&mut lasting) {
        service.until(&unseen, 200).await;
        stream.assert_open("an outage closes no stream").await;
    }
    deployment.node().revoke(&json!({ "token": overdue })).await;
    for stream in lasting {
        stream.closes("the token was revoked after the outage").await;
    }
}

pub(super) async fn without_the_provider(library: &Library) {
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let fleet = start_nodes(&cluster, 1, &Program::authmesh()).await;
    let url = format!("http://{}", fleet.node(0).address());
    let secret = secret(fleet.node(0));
    for worker in library.start_workers(8, &cluster, &url, &secret).await {
        worker
            .get(Some(&idp.token("alice")))
            .await
            .expect(200, "the first request");
    }
    assert_eq!(idp.jwks_requests(), 1);

    idp.down().await;
    for worker in library.start_workers(1, &cluster, &url, &secret).await {
        worker
            .get(Some(&idp.token("bob")))
            .await
            .expect(200, "without the provider");
    }
}
