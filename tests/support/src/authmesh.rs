//! Runs the binary under test as one node, with a configuration file.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use reqwest::{Client, Method, RequestBuilder};
use serde_json::Value;
use tempfile::TempDir;

use crate::certificates::{Authority, CertifiedKey};
use crate::client::{Answer, http, send, trusting, try_send};
use crate::manual::block;
use crate::node_builder::{NodeBuilder, server_command};
use crate::ports::Port;
use crate::process::{NotReady, Process, command, started};
use crate::tools;

pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// The admin credential of all nodes.
pub const ADMIN_TOKEN: &str = "end-to-end-admin-credential";

/// The basic configuration: one issuer, a route that requires a scope, and a route that requires it only for DELETE.
///
/// The leeway is zero, so that tokens expire exactly at `exp`.
const BASE_CONFIG: &str = r#"
[server]
listen = "{listen}"
explain = true
claim_headers = ["roles", "tenant", "username=X-Auth-Request-User"]

[admin]
listen = "{admin}"
token_file = "{token_file}"

[[issuers]]
url = "{issuer}"
audience = "orders-api"
claims = ["tenant=/client_id", "username=/sub"]
leeway = "0s"

[[routes]]
path = "/admin"
scopes = ["admin"]

[[routes]]
path = "/invoices"
methods = ["DELETE"]
scopes = ["admin"]

[log]
level = "{level}"

[danger]
allow_http = true
"#;

/// The addresses and the folder of a node, which remain the same after a restart.
#[derive(Debug)]
pub struct NodeSite {
    /// Number of the node, from 0.
    pub index: usize,
    /// Address of the forward-auth listener.
    pub listen: SocketAddr,
    /// Address of the admin API.
    pub admin: SocketAddr,
    scratch: TempDir,
    _ports: Option<[Port; 2]>,
}

impl NodeSite {
    /// Uses reserved ports of 127.0.0.1.
    pub fn on_loopback(index: usize) -> Self {
        let ports = [Port::reserve(), Port::reserve()];
        Self::at(index, ports[0].address(), ports[1].address(), Some(ports))
    }

    /// Uses fixed ports of an exclusive IP address, such as that of a network namespace.
    pub(crate) fn on_ip(index: usize, ip: IpAddr) -> Self {
        Self::at(index, (ip, 8_400).into(), (ip, 8_500).into(), None)
    }

    fn at(index: usize, listen: SocketAddr, admin: SocketAddr, ports: Option<[Port; 2]>) -> Self {
        let scratch = tempfile::tempdir().expect("a scratch folder");
        std::fs::write(scratch.path().join("admin-token"), ADMIN_TOKEN).expect("admin-token");
        Self {
            index,
            listen,
            admin,
            scratch,
            _ports: ports,
        }
    }

    /// The working directory of the node.
    pub fn folder(&self) -> &Path {
        self.scratch.path()
    }

    /// Returns the basic configuration with this issuer and log level.
    pub fn base_config(&self, issuer: &str, level: &str) -> String {
        BASE_CONFIG
            .replace("{listen}", &self.listen.to_string())
            .replace("{admin}", &self.admin.to_string())
            .replace("{token_file}", &self.folder().join("admin-token").to_string_lossy())
            .replace("{issuer}", issuer)
            .replace("{level}", level)
    }

    fn config_file(&self) -> PathBuf {
        self.folder().join("authmesh.toml")
    }
}

/// A running `authmesh serve --config FILE`.
#[derive(Debug)]
pub struct Authmesh {
    process: Process,
    http: Client,
    /// The certificate of the node's CA, if the node uses TLS.
    ca_file: Option<PathBuf>,
    node_site: NodeSite,
    was_ready: bool,
}

impl Authmesh {
    /// Starts a node for one issuer, and waits until it is ready.
    pub async fn start(issuer: &str) -> Self {
        Self::builder(issuer).start().await
    }

    /// Prepares a node for one issuer, with further settings.
    pub fn builder(issuer: &str) -> NodeBuilder {
        NodeBuilder::new(issuer)
    }

    /// Starts a node with few log messages, as in production, for measurements.
    pub async fn start_quiet(issuer: &str) -> Self {
        Self::start_measured(issuer, "", "").await
    }

    /// Like [`start_quiet`](Self::start_quiet), with further settings of the section `server`, and a line of Bash as in
    /// [`NodeBuilder::shell`].
    pub async fn start_measured(issuer: &str, server: &str, shell: &str) -> Self {
        // Instruction counters make a program about fifty times slower.
        let deadline = if shell.is_empty() {
            READY_TIMEOUT
        } else {
            10 * READY_TIMEOUT
        };
        started(async || {
            let node_site = NodeSite::on_loopback(0);
            let config = node_site
                .base_config(issuer, "warn")
                .replace("claim_headers", "# claim_headers");
            let config = config.replace("explain = true", server);
            let mut node = Self::launch(node_site, "authmesh", &config, server_command(shell));
            node.answering("/readyz", deadline).await?;
            Ok(node)
        })
        .await
    }

    /// Starts a node with the command `run`, without waiting for it.
    pub(crate) fn launch(node_site: NodeSite, name: &str, config: &str, run: Command) -> Self {
        std::fs::write(node_site.config_file(), config).expect("authmesh.toml");
        Self {
            process: spawn(&node_site, name, run),
            http: http(),
            ca_file: None,
            node_site,
            was_ready: false,
        }
    }

    /// Replaces the process, with the same addresses, configuration and folder, without waiting for the new one.
    pub(crate) fn relaunch(&mut self, name: &str, run: Command) {
        // The old process must release the addresses first.
        self.process.kill();
        self.process = spawn(&self.node_site, name, run);
        self.was_ready = false;
    }

    /// Adds sections to the configuration, and starts the node again at the same addresses.
    pub async fn reconfigure(&mut self, more: &str) {
        let config = std::fs::read_to_string(self.config_file()).expect("authmesh.toml");
        std::fs::write(self.config_file(), config + more).expect("authmesh.toml");
        self.relaunch("authmesh", command(tools::authmesh_binary()));
        let ready = self.answering("/readyz", READY_TIMEOUT).await;
        ready.unwrap_or_else(|_| panic!("the node does not start again: {}", self.process.log()));
    }

    /// Starts the node again with TLS on all listeners, as the manual says. The certificate must cover 127.0.0.1.
    pub async fn enable_tls(&mut self, authority: &Authority, certificate: &CertifiedKey) {
        self.install_certificate(certificate);
        self.ca_file = Some(authority.certificate().to_owned());
        self.http = trusting(self.ca_file.as_deref());
        self.reconfigure(&block("docs/run/tls.md", "[tls]").text).await;
    }

    /// Overwrites the node's certificate and key.
    pub fn install_certificate(&self, new: &CertifiedKey) {
        for (source, name) in [(&new.certificate, "tls.crt"), (&new.key, "tls.key")] {
            std::fs::copy(source, self.node_site.folder().join(name)).expect(name);
        }
    }

    /// Replaces a string in the configuration file, and makes the node [reload](Self::reload) it.
    pub fn edit_config(&self, old: &str, new: &str) {
        let config = std::fs::read_to_string(self.config_file()).expect("authmesh.toml");
        assert!(config.contains(old), "{old:?} is missing in:\n{config}");
        let temp_path = self.config_file().with_extension("new");
        std::fs::write(&temp_path, config.replace(old, new)).expect("authmesh.new");
        std::fs::rename(temp_path, self.config_file()).expect("authmesh.toml");
        self.reload();
    }

    /// Sends `SIGHUP`, without waiting for its effect.
    pub fn reload(&self) {
        self.process.signal("HUP");
    }

    /// Sends `SIGTERM`, and waits until the node has ended.
    pub async fn stop(&mut self) {
        self.process.signal("TERM");
        self.process.ended(Duration::from_secs(30)).await;
    }

    /// Waits until a GET of a path on the forward-auth listener returns a 2xx status.
    pub(crate) async fn answering(&mut self, path: &str, deadline: Duration) -> Result<(), NotReady> {
        let client = trusting(self.ca_file.as_deref());
        let url = self.url(path);
        self.process.answering_client(&client, &url, deadline).await?;
        self.was_ready |= path == "/readyz";
        Ok(())
    }

    /// Whether the current process was started without waiting until it is ready.
    pub const fn may_be_starting(&self) -> bool {
        !self.was_ready
    }

    fn scheme(&self) -> &'static str {
        if self.ca_file.is_some() { "https" } else { "http" }
    }

    fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme(), self.node_site.listen)
    }

    fn admin_url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme(), self.node_site.admin)
    }

    /// Address of the forward-auth listener.
    pub fn address(&self) -> SocketAddr {
        self.node_site.listen
    }

    /// Address of the admin API.
    pub fn admin_address(&self) -> SocketAddr {
        self.node_site.admin
    }

    /// Path of the configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.node_site.config_file()
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// The process, which provides the log and the memory usage.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Verifies this bearer token for a GET of `/`.
    pub async fn verify(&self, token: &str) -> Answer {
        self.verify_path("/", token).await
    }

    /// Verifies this bearer token for a GET of a path.
    pub async fn verify_path(&self, path: &str, token: &str) -> Answer {
        let request = self.http.get(self.url("/verify"));
        send(request.header("X-Forwarded-Uri", path).bearer_auth(token)).await
    }

    /// Runs another command of the binary with the configuration and the admin credential of this node. Returns the
    /// exit code, standard output and standard error.
    pub fn command(&self, arguments: &[&str]) -> (i32, String, String) {
        let mut run = command(tools::authmesh_binary());
        run.args(arguments)
            .env("AUTHMESH_CONFIG", self.config_file())
            .env("AUTHMESH_ADMIN_URL", self.admin_url(""))
            .env("AUTHMESH_ADMIN_TOKEN", ADMIN_TOKEN)
            .envs(self.ca_file.iter().map(|path| ("AUTHMESH_CA_FILE", path)));
        let output = run.output().expect("the binary runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (
            output.status.code().expect("the command exits normally"),
            text(&output.stdout),
            text(&output.stderr),
        )
    }

    /// Posts a form to the forward-auth listener as a client with this name and secret.
    pub async fn post_form(&self, path: &str, client: (&str, &str), form: &[(&str, &str)]) -> Answer {
        let request = self.http.post(self.url(path)).basic_auth(client.0, Some(client.1));
        send(request.form(form)).await
    }

    /// Sends a GET to the forward-auth listener, without a credential.
    pub async fn get(&self, path: &str) -> Answer {
        send(self.http.get(self.url(path))).await
    }

    /// The value of the first series of `/metrics` whose line contains all these parts.
    pub async fn metric(&self, parts: &[&str]) -> Option<u64> {
        let answer = self.get("/metrics").await;
        let mut lines = answer.expect(200, "the metrics").body.lines();
        let line = lines.find(|line| !line.starts_with('#') && parts.iter().all(|part| line.contains(part)))?;
        Some(line.rsplit(' ').next()?.parse().expect("a whole number"))
    }

    /// Calls the admin API with the correct credential.
    pub async fn admin(&self, method: Method, path: &str, body: Option<&Value>) -> Answer {
        self.admin_as(Some(ADMIN_TOKEN), method, path, body).await
    }

    /// Sends a GET to the admin API, asserts that it succeeds, and returns the body.
    pub async fn admin_json(&self, path: &str) -> Value {
        self.admin(Method::GET, path, None).await.expect(200, path).json()
    }

    /// Calls the admin API with any credential, or none.
    pub async fn admin_as(&self, credential: Option<&str>, method: Method, path: &str, body: Option<&Value>) -> Answer {
        send(self.admin_request(credential, method, path, body)).await
    }

    /// Sends a GET to the admin API of a node that may be down or suspended.
    pub async fn try_admin(&self, path: &str, deadline: Duration) -> Result<Answer, String> {
        let request = self.admin_request(Some(ADMIN_TOKEN), Method::GET, path, None);
        try_send(request.timeout(deadline))
            .await
            .map_err(|error| format!("no response: {error:?}"))
    }

    fn admin_request(
        &self,
        credential: Option<&str>,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> RequestBuilder {
        let mut request = self.http.request(method, self.admin_url(path));
        if let Some(credential) = credential {
            request = request.bearer_auth(credential);
        }
        if let Some(body) = body {
            request = request.json(body);
        }
        request
    }

    /// Revokes something and returns the receipt, without waiting for the next second.
    pub async fn revoke(&self, what: &Value) -> Value {
        let mut request = what.clone();
        if what.get("subject").is_some() {
            request["wait_for_next_second"] = false.into();
        }
        self.admin(Method::POST, "/v1/revocations", Some(&request))
            .await
            .expect(200, "a revocation")
            .json()
    }
}

fn spawn(node_site: &NodeSite, name: &str, mut run: Command) -> Process {
    run.args(["serve", "--config", "authmesh.toml"])
        .current_dir(node_site.folder());
    Process::spawn(name, run)
}
