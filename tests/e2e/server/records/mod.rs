//! Tests that what a node reports about token records is true.

mod configuration;
mod database;
mod go_package;
mod imports;
mod revocations;
mod sessions;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{Answer, Method, http, send};
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::command;
use authmesh_test_support::tools;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

const ISSUER: &str = "https://auth.example.com";
const API_KEYS: &str = "https://auth.example.com/api-keys";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a command. Returns its exit code, and its standard output followed by its standard error.
async fn run(command: std::process::Command, input: &str) -> (i32, String) {
    let mut command = tokio::process::Command::from(command);
    let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    // The command may exit without reading.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()).await);
    let output = tokio::time::timeout(COMMAND_TIMEOUT, child.wait_with_output()).await;
    let output = output.expect("the command exits").unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

async fn authmesh(arguments: &[&str], config: &Path, input: &str) -> (i32, String) {
    let mut program = command(tools::authmesh_binary());
    program.args(arguments).arg("--config").arg(config);
    run(program, input).await
}

/// Writes a configuration that has only token records. Returns its path and its section `[tokens]`.
fn configure(folder: &Path, database: &str) -> (PathBuf, String) {
    let section = format!(
        "\n[tokens]\ndatabase = \"{database}\"\nkey_ring_file = \"{}\"\nissuer = \"{ISSUER}\"\n\
         audience = \"orders-api\"\nimported = true\n",
        key_ring(folder).display()
    );
    let file = folder.join("tokens.toml");
    std::fs::write(&file, format!("[server]\nlisten = \"127.0.0.1:0\"\n{section}")).unwrap();
    (file, section)
}

/// A single node with a table in SQLite. Each process has a new state folder, so it forgets its revocations.
struct Records {
    node: Authmesh,
    api: Port,
    /// The API key of the service `web`.
    service_key: String,
    folder: TempDir,
    _idp: MockProvider,
}

impl Records {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let api = Port::reserve();
        let idp = MockProvider::start().await;
        let path = folder.path().display();
        let (file, section) = configure(folder.path(), &format!("sqlite://{path}/tokens.db"));
        assert_eq!(authmesh(&["tokens", "migrate"], &file, "").await.0, 0);
        let listen = api.address();
        let node = Authmesh::builder(&idp.issuer())
            .sections(&format!(
                "{section}listen = \"{listen}\"\n[audit]\nfile = \"{path}/audit.jsonl\"\n"
            ))
            .start()
            .await;
        let order = json!({ "kind": "api-key", "owner": "web", "scopes": ["tokens:issue", "tokens:end"] });
        let key = node.admin(Method::POST, "/v1/tokens", Some(&order)).await;
        let service_key = text(&key.expect(201, "the service's key").json()["value"]).to_owned();
        Self {
            node,
            api,
            service_key,
            folder,
            _idp: idp,
        }
    }

    async fn restart(&mut self) {
        self.node.reconfigure("").await;
    }

    async fn command(&self, arguments: &[&str], input: &str) -> (i32, String) {
        authmesh(arguments, &self.node.config_file(), input).await
    }

    /// Calls the token API as the service `web`.
    async fn post(&self, path: &str, body: Value) -> Answer {
        let request = http().post(self.api.url(path)).bearer_auth(&self.service_key);
        send(request.json(&body)).await
    }

    async fn create(&self, order: Value) -> Value {
        self.post("/v1/tokens", order).await.expect(201, "a token").json()
    }

    async fn key(&self, owner: &str) -> Value {
        self.create(json!({ "kind": "api-key", "owner": owner })).await
    }

    async fn session(&self, owner: &str, claims: Value) -> Value {
        let access = json!({ "audience": "orders-api", "claims": claims });
        self.create(json!({ "kind": "session", "owner": owner, "access": access }))
            .await
    }

    async fn refresh(&self, session: &Value) -> Answer {
        self.post("/v1/tokens/refresh", json!({ "token": session["value"] }))
            .await
    }

    /// Whether an API key is accepted, or a session can be refreshed.
    async fn works(&self, token: &Value) -> bool {
        let answer = match text(&token["kind"]) {
            "session" => self.refresh(token).await,
            _ => self.node.verify(text(&token["value"])).await,
        };
        assert!([200, 401, 422].contains(&answer.status), "{answer:?}");
        answer.status == 200
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}"))
}
