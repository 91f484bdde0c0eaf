//! Runs `oidc-provider`, a real identity provider (IdP), with Node.js.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::Client;
use serde::Deserialize;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::client::{self, http};
use crate::ports::Port;
use crate::process::{self, NotReady, Process, command, started};
use crate::tools;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of generations of signing keys to create: one for the start, and one for each rotation.
const KEY_GENERATIONS: &str = "4";

/// The identity provider. It keeps its keys and port after a [`stop`](Idp::stop).
#[derive(Debug)]
pub struct Idp {
    running: Option<Running>,
    port: Port,
    /// The folder with the provider's scripts and keys.
    project: PathBuf,
    http: Client,
    _keys: KeyFile,
    _scratch: TempDir,
}

/// A Node.js process that has loaded the provider's library. Loading is slow, so the next provider reuses the process.
#[derive(Debug)]
struct Running {
    _process: Process,
    /// The port of the API through which tests rotate keys, inject faults and read counters.
    control: Port,
}

static SPARE_PROCESSES: Mutex<Vec<Running>> = Mutex::new(Vec::new());

impl Drop for Idp {
    fn drop(&mut self) {
        // After a failure, dropping the process prints its log.
        if !std::thread::panicking() {
            SPARE_PROCESSES.lock().extend(self.running.take());
        }
    }
}

/// The contents of a generated `keys.json`. The next provider reuses them, because RSA keys are slow to generate.
/// Providers that run at the same time have different keys.
#[derive(Debug)]
struct KeyFile(Vec<u8>);

static SPARE_KEY_FILES: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

impl KeyFile {
    fn write(project: &Path) -> Self {
        let file = project.join("keys.json");
        if let Some(keys) = SPARE_KEY_FILES.lock().pop() {
            std::fs::write(&file, &keys).expect("keys.json");
            return Self(keys);
        }
        let arguments = ["keys.mjs", "keys.json", KEY_GENERATIONS];
        process::run(Command::new("node").args(arguments).current_dir(project));
        Self(std::fs::read(&file).expect("keys.json"))
    }
}

impl Drop for KeyFile {
    fn drop(&mut self) {
        let keys = std::mem::take(&mut self.0);
        SPARE_KEY_FILES.lock().push(keys);
    }
}

/// A fault of the identity provider.
#[derive(Clone, Copy, Debug)]
pub enum Failure {
    /// Respond normally.
    None,
    /// Respond with 500.
    Error,
    /// Accept requests without a response.
    Hang,
    /// Reset the connection.
    Reset,
}

/// Numbers of requests since the identity provider started.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Counters {
    /// Fetches of the JWKS.
    pub jwks: u64,
    /// Fetches of the discovery document.
    pub discovery: u64,
    /// Introspection requests.
    pub introspection: u64,
}

/// A back-channel logout: the provider's logout token, and the receiver's response to it.
#[derive(Clone, Debug, Deserialize)]
pub struct LogoutResult {
    /// The logout token.
    pub token: String,
    /// Status of the response, or 0 if the token was not posted.
    #[serde(default)]
    pub status: u16,
    /// `Retry-After` of the response.
    #[serde(default)]
    pub retry_after: Option<String>,
    /// Body of the response.
    #[serde(default)]
    pub body: String,
    /// The error that the identity provider reports, if any.
    pub error: Option<String>,
}

/// Parameters of a token request.
#[derive(Clone, Copy, Debug)]
pub struct Order<'a> {
    /// The client: `alice`, `bob` or `carol`. This is also the subject.
    pub client: &'a str,
    /// `orders-api` or `billing-api`.
    pub audience: &'a str,
    /// `RS256`, `ES256` or `EdDSA`.
    pub alg: &'a str,
    /// Some of `orders:read`, `orders:write` and `admin`, separated by spaces.
    pub scope: &'a str,
    /// Lifetime of the token in seconds.
    pub ttl: u64,
    /// The subject and the session, as if a user had logged in. `None` for a token of the client.
    pub user: Option<(&'a str, &'a str)>,
}

impl Default for Order<'_> {
    fn default() -> Self {
        Self {
            client: "alice",
            audience: "orders-api",
            alg: "RS256",
            scope: "orders:read",
            ttl: 600,
            user: None,
        }
    }
}

impl<'a> Order<'a> {
    /// A request for a default token for this client.
    pub fn client(client: &'a str) -> Self {
        Self {
            client,
            ..Self::default()
        }
    }

    /// A request for a default token with this audience.
    pub fn audience(audience: &'a str) -> Self {
        Self {
            audience,
            ..Self::default()
        }
    }

    /// A request for a default token with this scope.
    pub fn scope(scope: &'a str) -> Self {
        Self {
            scope,
            ..Self::default()
        }
    }
}

impl Idp {
    /// Creates keys, and starts the provider with the first generation.
    pub async fn start() -> Self {
        Self::start_on(Ipv4Addr::LOCALHOST).await
    }

    /// Like [`start`](Self::start), on another address of this machine, such as one that is reachable from network
    /// namespaces.
    pub async fn start_on(ip: Ipv4Addr) -> Self {
        started(async || {
            let scratch = tempfile::tempdir().expect("a scratch folder");
            let project = tools::node_project(scratch.path());
            let keys = KeyFile::write(&project);
            let mut idp = Self {
                running: None,
                port: Port::reserve_on(ip),
                project,
                http: http(),
                _keys: keys,
                _scratch: scratch,
            };
            idp.launch().await?;
            Ok(idp)
        })
        .await
    }

    async fn launch(&mut self) -> Result<(), NotReady> {
        let port = self.port.number().to_string();
        let host = self.port.address().ip().to_string();
        self.running = SPARE_PROCESSES.lock().pop();
        if self.running.is_some() {
            let keys = self.project.join("keys.json");
            self.post_control("/replace", json!({ "keys": keys, "port": port, "host": host }))
                .await;
            return Ok(());
        }
        let control = Port::reserve();
        let mut node = command("node");
        node.args(["idp.mjs", "--keys", "keys.json", "--port", &port, "--host", &host])
            .args(["--control", &control.number().to_string()])
            .current_dir(&self.project);
        let mut process = Process::spawn("oidc-provider", node);
        let is_ready = |log: &str| log.contains(r#"{"ready":true"#).then_some(());
        process.printed("that it is ready", READY_TIMEOUT, is_ready).await?;
        self.running = Some(Running {
            _process: process,
            control,
        });
        Ok(())
    }

    fn control_url(&self, path: &str) -> String {
        let running = self.running.as_ref().expect("the identity provider is stopped");
        running.control.url(path)
    }

    /// The value of `iss`.
    pub fn issuer(&self) -> String {
        self.port.url("")
    }

    /// Kills the provider. Connections are refused afterwards.
    pub fn stop(&mut self) {
        self.running = None;
    }

    /// Restarts a stopped provider with the same port and keys.
    pub async fn restart(&mut self) {
        assert!(
            self.running.is_none(),
            "the identity provider is running: stop it first"
        );
        self.launch().await.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Gets a token with the client credentials grant.
    pub async fn token(&self, order: Order<'_>) -> String {
        self.token_in_format(order, "jwt").await
    }

    /// Gets an opaque token, which requires introspection. [`Idp::revoke`] revokes it.
    pub async fn opaque_token(&self, order: Order<'_>) -> String {
        let token = self.token_in_format(order, "opaque").await;
        assert!(!token.contains('.'), "the token is not opaque: {token}");
        token
    }

    /// Revokes an opaque token at the provider (RFC 7009), which does not notify anyone.
    pub async fn revoke(&self, client: &str, token: &str) {
        client::send(self.http.post(self.port.url("/token/revocation")).form(&[
            ("token", token),
            ("client_id", client),
            ("client_secret", &format!("{client}-test-secret")),
        ]))
        .await
        .expect(200, "the revocation of a token at its provider");
    }

    async fn token_in_format(&self, order: Order<'_>, format: &str) -> String {
        let Order {
            client,
            audience,
            alg,
            scope,
            ttl,
            user,
        } = order;
        let user = user.map_or_else(String::new, |(subject, session)| {
            format!(":sub={subject}:sid={session}")
        });
        let response = client::send(self.http.post(self.port.url("/token")).form(&[
            ("grant_type", "client_credentials"),
            ("client_id", client),
            ("client_secret", &format!("{client}-test-secret")),
            (
                "resource",
                &format!("urn:{audience}:alg={alg}:ttl={ttl}:format={format}{user}"),
            ),
            ("scope", scope),
        ]))
        .await;
        match response.json()["access_token"].as_str() {
            Some(token) if response.status == 200 => token.to_owned(),
            _ => panic!("the identity provider refused {order:?}: {response:?}"),
        }
    }

    /// Gets the published JWKS.
    pub async fn jwks(&self) -> String {
        client::send(self.http.get(self.port.url("/jwks")))
            .await
            .expect(200, "the key set")
            .body
            .clone()
    }

    /// Returns the public RSA key of the first generation as PEM.
    pub fn first_rsa_pem(&self) -> String {
        let keys = std::fs::read(self.project.join("keys.json")).expect("keys.json");
        let keys: Value = serde_json::from_slice(&keys).expect("keys.json is JSON");
        keys["generations"][0]["pem"]
            .as_str()
            .expect("keys.mjs writes the PEM")
            .to_owned()
    }

    /// Rotates to the next generation of keys. With `keep_old`, the old keys stay in the JWKS.
    pub async fn rotate(&self, keep_old: bool) {
        self.post_control("/rotate", json!({ "keep_old": keep_old })).await;
    }

    /// Removes the old keys from the JWKS.
    pub async fn retire(&self) {
        self.post_control("/retire", json!({})).await;
    }

    /// Starts or ends a fault.
    pub async fn fail(&self, failure: Failure) {
        let mode = match failure {
            Failure::None => "none",
            Failure::Error => "error",
            Failure::Hang => "hang",
            Failure::Reset => "reset",
        };
        self.post_control("/fail", json!({ "mode": mode })).await;
    }

    /// Ends the session `sid` of the subject `client`, or all its sessions if `sid` is `None`. The provider posts a
    /// logout token to `uri`.
    pub async fn log_out(&self, client: &str, sid: Option<&str>, uri: &str) -> LogoutResult {
        self.request_logout(json!({ "client": client, "sub": client, "sid": sid, "uri": uri }))
            .await
    }

    /// Gets a logout token as for [`Idp::log_out`], without posting it.
    pub async fn logout_token(&self, client: &str, sid: Option<&str>) -> String {
        let order = json!({ "client": client, "sub": client, "sid": sid, "keep": true });
        self.request_logout(order).await.token
    }

    async fn request_logout(&self, mut order: Value) -> LogoutResult {
        if let Some(order) = order.as_object_mut() {
            order.retain(|_, value| !value.is_null());
        }
        let response = client::send(self.http.post(self.control_url("/logout")).json(&order)).await;
        serde_json::from_value(response.expect(200, "/logout").json()).expect("a logout request and its response")
    }

    /// Returns the numbers of requests since the start.
    pub async fn counters(&self) -> Counters {
        let response = client::send(self.http.get(self.control_url("/counters"))).await;
        serde_json::from_value(response.expect(200, "counters").json()).expect("counters")
    }

    async fn post_control(&self, path: &str, body: Value) {
        client::send(self.http.post(self.control_url(path)).json(&body))
            .await
            .expect(200, path);
    }
}
