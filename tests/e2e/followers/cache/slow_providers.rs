//! A node that waits for a provider is no outage, and delays no other token.

use std::time::Duration;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::eventually;
use authmesh_test_support::mock_provider::MockBehavior;
use authmesh_test_support::servers::{Servers, start_all};
use serde_json::json;
use tokio::task::JoinSet;

use super::deployment::{Deployment, READY_TIMEOUT, cache};

/// A package's connections for the calls that wait for one issuer.
const SLOW_CONNECTIONS: usize = 32;
const SLOW_CALLS: usize = 48;

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_provider_delays_no_token_of_another_issuer() {
    let servers = Servers::install_all();
    let deployment = Deployment::start("5m").await;
    let provider = &deployment.introspected;
    let mut services = start_all(&servers, &deployment.url(), &deployment.secret).await;
    // Its eight threads would all be taken, whatever the package does.
    services.retain(|service| service.name != "gunicorn");
    let client = http();
    for service in &services {
        cache(service, &deployment.cluster.idp.token("alice")).await;
        provider.behave(MockBehavior::Paused);
        let checks = provider.token_checks();
        let mut slow_calls = JoinSet::new();
        for number in 0..SLOW_CALLS {
            let name = format!("{}-{number}", service.port.number());
            let token = deployment.opaque_token(json!({ "sub": name, "jti": name }));
            slow_calls.spawn(send(client.get(service.port.url("/orders")).bearer_auth(token)));
        }
        eventually("the slow calls have begun", async || {
            provider.token_checks() >= checks + SLOW_CONNECTIONS
        })
        .await;
        service
            .get(Some(&deployment.cluster.idp.token("bob")))
            .await
            .expect(200, service.name);
        // Had that request waited for the slow calls, they would have timed out by now.
        provider.behave(MockBehavior::Normal);
        for response in slow_calls.join_all().await {
            response.expect(200, service.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hanging_provider_does_not_stretch_stale_for() {
    let servers = Servers::install_all();
    let mut deployment = Deployment::start("2s").await;
    deployment
        .node()
        .edit_config("[issuers.upstream]", "[issuers.upstream]\nstale_for = \"0s\"");
    deployment.fleet.restart(0).await;
    deployment.fleet.ready(READY_TIMEOUT).await;
    let services = start_all(&servers, &deployment.url(), &deployment.secret).await;
    let token = deployment.opaque_token(json!({ "sub": "alice", "jti": "alice" }));
    for service in &services {
        cache(service, &token).await;
    }
    deployment.introspected.behave(MockBehavior::Silent);
    // The lifetime of the provider's last response, which is rounded to seconds.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut requests = JoinSet::new();
    for service in &services {
        let name = service.name;
        let request = http().get(service.port.url("/orders")).bearer_auth(&token);
        requests.spawn(async move { _ = send(request.timeout(READY_TIMEOUT)).await.expect(503, name) });
    }
    requests.join_all().await;
}
