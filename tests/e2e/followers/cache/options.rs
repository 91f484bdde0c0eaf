//! Required claims, optional authentication and event streams, which every adapter offers.

use std::time::Duration;

use authmesh_test_support::client::{RequestBuilder, http};
use authmesh_test_support::fleet::Program;
use authmesh_test_support::forge::with_broken_signature;
use authmesh_test_support::packages::Service;
use authmesh_test_support::servers::{Servers, start_all};
use authmesh_test_support::tools;
use serde_json::json;
use tokio::time::timeout;

use super::deployment::{Deployment, READY_TIMEOUT};
use super::library::is_sdk;

pub(super) async fn run(deployment: &Deployment, services: &[Service]) {
    required_claims(deployment, services).await;
    optional_authentication(deployment, services).await;
    event_streams(deployment, services).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: cargo xtask release-check compatibility"]
async fn the_options_work_at_the_previous_release() {
    let Some(program) = Program::previous() else {
        tools::missing("AUTHMESH_PREVIOUS_BIN is not set");
    };
    let servers = Servers::install_all();
    let deployment = Deployment::start_with(&program, "5m", |node| node).await;
    let services = start_all(&servers, &deployment.url(), &deployment.secret).await;
    run(&deployment, &services).await;
}

async fn required_claims(deployment: &Deployment, services: &[Service]) {
    for (path, claims, status) in [
        ("/role", json!({ "roles": ["clerk", "admin"] }), 200),
        ("/role", json!({ "roles": ["clerk", "administrator"] }), 403),
        ("/role", json!({ "scope": "admin" }), 403),
        // `tenant` is the issuer's name for `client_id`. A token's own claim of that name does not count.
        ("/tenant", json!({ "client_id": "acme" }), 200),
        ("/tenant", json!({ "client_id": "other" }), 403),
        ("/tenant", json!({ "client_id": "acme", "tenant": "other" }), 200),
        ("/tenant", json!({ "client_id": "other", "tenant": "acme" }), 403),
    ] {
        let token = deployment.cluster.idp.token_with(claims.clone());
        for service in services {
            for attempt in ["a miss", "a hit"] {
                let why = format!("{}: {claims}, {attempt}", service.name);
                let response = service.get_path(path, Some(&token)).await;
                let challenge = response.expect(status, &why).header("www-authenticate");
                assert_eq!(challenge.contains("insufficient_scope"), status == 403, "{why}");
            }
        }
    }
}

async fn optional_authentication(deployment: &Deployment, services: &[Service]) {
    let [valid, revoked] = ["member", "former-member"].map(|user| deployment.cluster.idp.token(user));
    deployment.node().revoke(&json!({ "token": revoked })).await;
    for service in services {
        for (token, subject) in [(None, None), (Some(&*valid), Some("member"))] {
            let response = service.get_path("/optional", token).await;
            assert_eq!(response.expect(200, service.name).json(), json!({ "sub": subject }));
        }
        for token in [&revoked, &with_broken_signature(&valid)] {
            let why = format!("{}: {token:?}", service.name);
            service.get_path("/optional", Some(token)).await.expect(401, &why);
        }
        let malformed = service.get_path("/optional", Some("two words")).await;
        malformed.expect(if is_sdk(service) { 400 } else { 401 }, service.name);
    }
}

async fn event_streams(deployment: &Deployment, services: &[Service]) {
    let [leaver, bystander] = ["listener", "other-listener"].map(|user| deployment.cluster.idp.token(user));
    let mut streams = Vec::new();
    for service in services {
        let open = |token| EventStream::open(service, http().get(service.port.url("/events")).bearer_auth(token));
        streams.push([open(&leaver).await, open(&bystander).await]);
    }
    deployment.node().revoke(&json!({ "token": leaver })).await;
    for [revoked, mut other] in streams {
        revoked.ends().await;
        other.assert_open().await;
    }
}

/// A response of the type `text/event-stream`, whose handler knows nothing of revocations.
pub(super) struct EventStream(reqwest::Response, &'static str);

impl EventStream {
    pub(super) async fn open(service: &Service, request: RequestBuilder) -> Self {
        let response = request.timeout(10 * READY_TIMEOUT).send().await.unwrap();
        assert_eq!(response.status(), 200, "{}: {:?}", service.name, response.text().await);
        let content_type = response.headers()["content-type"].to_str().unwrap();
        assert!(
            content_type.starts_with("text/event-stream"),
            "{}: {content_type}",
            service.name
        );
        Self(response, service.name)
    }

    pub(super) async fn ends(mut self) {
        assert!(
            self.ends_within(READY_TIMEOUT / 2).await,
            "{}: the event stream stays open",
            self.1
        );
    }

    pub(super) async fn assert_open(&mut self) {
        assert!(
            !self.ends_within(Duration::from_millis(100)).await,
            "{}: the event stream has ended",
            self.1
        );
    }

    /// Fails if the response ends as a complete one does.
    async fn ends_within(&mut self, time: Duration) -> bool {
        let reading = async {
            while let Ok(chunk) = self.0.chunk().await {
                assert!(chunk.is_some(), "{}: the event stream looks complete", self.1);
            }
        };
        timeout(time, reading).await.is_ok()
    }
}
