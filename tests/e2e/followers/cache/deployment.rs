//! Nodes that accept JWTs, opaque tokens and API keys, and what the test service offers beside `/orders`.

use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, Method, http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::fleet::{Fleet, Program, key_ring};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::node_builder::NodeBuilder;
use authmesh_test_support::packages::Service;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{command, run};
use authmesh_test_support::{eventually, now};
use serde_json::{Value, json};

use crate::followers::{NAME, SETTINGS, secret};

pub(super) const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The token records also sign tokens for this service.
pub(super) const OTHER_AUDIENCE: &str = "billing-api";
const OWN_ISSUER: &str = "https://auth.example.com";
pub(super) const API_KEYS_ISSUER: &str = "https://auth.example.com/api-keys";

pub(super) struct Deployment {
    pub(super) fleet: Fleet,
    /// Its provider issues JWTs.
    pub(super) cluster: Cluster,
    /// Issues opaque tokens.
    pub(super) introspected: MockProvider,
    pub(super) secret: String,
    /// The settings with which the Rust service accepts the same tokens as the node.
    pub(super) member_variables: Vec<(&'static str, String)>,
    records_api: Port,
}

impl Deployment {
    /// Starts one node. It caches the responses about opaque tokens for `lifetime`.
    pub(super) async fn start(lifetime: &str) -> Self {
        Self::start_with(&Program::authmesh(), lifetime, |node| node).await
    }

    /// Like [`Self::start`], with another program or more settings.
    pub(super) async fn start_with(
        program: &Program,
        lifetime: &str,
        configure: impl FnOnce(NodeBuilder) -> NodeBuilder,
    ) -> Self {
        let records_api = Port::reserve();
        let cluster = Cluster::start().await;
        let introspected = MockProvider::start().await;
        let path = cluster.folder().display();
        std::fs::create_dir(cluster.folder().join("tokens")).unwrap();
        let tokens_ring = key_ring(&cluster.folder().join("tokens"));
        let secret_file = cluster.write("secret", "a-secret-at-the-provider");
        let tokens = format!(
            "[tokens]\ndatabase = \"sqlite://{path}/tokens.db\"\nkey_ring_file = {tokens_ring:?}\n\
             issuer = {OWN_ISSUER:?}\naudience = [{NAME:?}, {OTHER_AUDIENCE:?}]\n"
        );
        let sections = format!(
            "[[issuers]]\nurl = {:?}\naudience = {NAME:?}\nvalidate = \"introspection\"\n\
             [issuers.upstream]\nclient_id = \"authmesh\"\nclient_secret_file = {secret_file:?}\n\
             lifetime = {lifetime:?}\n{tokens}listen = \"{}\"\n",
            introspected.issuer(),
            records_api.address(),
        );
        let server = format!("{SETTINGS}followers_may_sign_out = [{NAME:?}]\n");
        let node = cluster.node("a").log_level("info").server(&server).sections(&sections);
        let node = configure(node);
        let file = cluster.write("migrate.toml", &tokens);
        run(command(&program.path).args(["tokens", "migrate", "--config"]).arg(file));
        let mut fleet = Fleet::start_programs(1, |_| program.clone(), |site| node.config(site)).await;
        fleet.ready(READY_TIMEOUT).await;
        Self {
            secret: secret(fleet.node(0)),
            member_variables: vec![
                ("OPAQUE_ISSUER", introspected.issuer()),
                ("LIFETIME", lifetime.to_owned()),
                ("RECORDS_DATABASE", format!("sqlite://{path}/tokens.db")),
                ("RECORDS_KEY_RING", tokens_ring.display().to_string()),
                ("RECORDS_ISSUER", OWN_ISSUER.to_owned()),
            ],
            fleet,
            cluster,
            introspected,
            records_api,
        }
    }

    pub(super) fn node(&self) -> &Authmesh {
        self.fleet.node(0)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.node().address())
    }

    /// Makes the provider report an opaque token as active. The token is named after its `jti`.
    pub(super) fn opaque_token(&self, mut claims: Value) -> String {
        let token = format!("opaque-{}", claims["jti"].as_str().unwrap());
        (claims["iat"], claims["exp"]) = (json!(now()), json!(now() + 600));
        claims["aud"] = NAME.into();
        self.introspected.activate(&token, claims);
        token
    }

    /// Calls the API of the token records as a sign-in service.
    pub(super) async fn call_records(&self, path: &str, body: &Value) -> Answer {
        let request = json!({ "kind": "api-key", "owner": "sign-in", "scopes": ["tokens:issue", "tokens:sign"] });
        let key = self
            .node()
            .admin(Method::POST, "/v1/tokens", Some(&request))
            .await
            .json();
        let call = http().post(self.records_api.url(path)).json(body);
        send(call.bearer_auth(key["value"].as_str().unwrap())).await
    }

    /// The access token and the refresh token of a new session in the token records.
    pub(super) async fn session(&self, owner: &str) -> [String; 2] {
        let request = json!({ "kind": "session", "owner": owner, "access": { "audience": NAME } });
        let created = self.call_records("/v1/tokens", &request).await;
        let session = created.expect(201, "a session").json();
        ["access_token", "value"].map(|field| session[field].as_str().unwrap().to_owned())
    }

    /// The record of a new API key, with its `id` and `value`.
    pub(super) async fn api_key(&self, owner: &str) -> Value {
        let request = json!({ "kind": "api-key", "owner": owner });
        let created = self.node().admin(Method::POST, "/v1/tokens", Some(&request)).await;
        assert!(created.status < 300, "{created:?}");
        created.json()
    }
}

/// A field of the package's status.
pub(super) async fn status(service: &Service, field: &str) -> Value {
    service.get_path("/status", None).await.json()[field].clone()
}

pub(super) async fn count(service: &Service, counter: &str) -> u64 {
    status(service, counter).await.as_u64().unwrap()
}

/// Sends a valid token, and returns whether the service accepted it from its cache.
pub(super) async fn is_hit(service: &Service, path: &str, token: &str) -> bool {
    let hits = count(service, "hits").await;
    service.get_path(path, Some(token)).await.expect(200, service.name);
    count(service, "hits").await > hits
}

/// Waits until a field of each service's status has this value.
pub(super) async fn until_status(services: &[Service], field: &str, value: bool) {
    for service in services {
        let goal = format!("`{field}` of {} is {value}", service.name);
        eventually(&goal, async || status(service, field).await == value).await;
    }
}

/// Requests `/orders` until the service has cached the token, which it does once its stream has loaded.
pub(super) async fn cache(service: &Service, token: &str) {
    eventually(&format!("{} has a hit", service.name), async || {
        is_hit(service, "/orders", token).await
    })
    .await;
}

pub(super) async fn sign_out(service: &Service, target: &Value) -> Answer {
    send(http().post(service.port.url("/sign-out")).json(target)).await
}

/// A response that the service ends when the token becomes invalid.
pub(super) struct Stream(reqwest::Response, &'static str);

impl Stream {
    pub(super) async fn open(service: &Service, token: &str) -> Self {
        let request = http().get(service.port.url("/stream")).bearer_auth(token);
        let response = request.timeout(4 * READY_TIMEOUT).send().await.unwrap();
        let mut stream = Self(response, service.name);
        assert_eq!(stream.0.status(), 200, "{}", service.name);
        assert_eq!(
            stream.next_line(READY_TIMEOUT).await.as_deref(),
            Some("open"),
            "{}",
            service.name
        );
        stream
    }

    /// The deadline is shorter than the longest time for which a token is cached.
    pub(super) async fn closes(mut self, why: &str) {
        let line = self.next_line(Duration::from_secs(45)).await;
        assert_eq!(line.as_deref(), Some("closed"), "{}: {why}", self.1);
    }

    pub(super) async fn assert_open(&mut self, why: &str) {
        assert_eq!(
            self.next_line(Duration::from_millis(20)).await,
            None,
            "{}: {why}",
            self.1
        );
    }

    async fn next_line(&mut self, deadline: Duration) -> Option<String> {
        let chunk = tokio::time::timeout(deadline, self.0.chunk()).await.ok()?;
        let chunk = chunk.unwrap().unwrap_or_default();
        Some(String::from_utf8_lossy(&chunk).trim().to_owned())
    }
}
