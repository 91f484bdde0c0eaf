//! Tests a node that keeps its revocations and its key ring in a state directory.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use authmesh_test_support::authmesh::{ADMIN_TOKEN, Authmesh};
use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::mock_provider::{AUDIENCE, MockProvider};
use authmesh_test_support::node_builder::NodeBuilder;
use authmesh_test_support::process::{self, Process, command, try_run};
use authmesh_test_support::{eventually, tools};
use serde_json::json;
use tempfile::TempDir;

use super::steps::{REFUND, assert_has, coherent, is_not_ready, recovered, revoke, run_cli};

const DEADLINE: Duration = Duration::from_secs(60);

struct Machine {
    cluster: Cluster<Idp>,
    state: TempDir,
    alice: String,
    carol: String,
}

impl Machine {
    async fn new() -> Self {
        let cluster = Cluster::with_real_provider().await;
        Self {
            alice: cluster.token("alice").await,
            carol: cluster.token("carol").await,
            state: tempfile::tempdir().unwrap(),
            cluster,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.state.path().join(name)
    }

    /// Makes a node use the state directory.
    fn hosting(&self, node: NodeBuilder) -> NodeBuilder {
        let shell = format!("export STATE_DIRECTORY='{}'; exec \"$@\"", self.state.path().display());
        node.sections(REFUND).shell(&shell)
    }

    fn single_node(&self) -> NodeBuilder {
        self.hosting(Authmesh::builder(&self.cluster.idp.issuer()))
    }

    /// Signs alice out at a single node, and stops it.
    async fn sign_out(&self) {
        let node = self.single_node().start().await;
        revoke(&node, "alice").await;
        stop(node).await;
    }

    /// Checks that `/readyz`, `status` and the log name the cause.
    async fn assert_unready(&self, mut node: Authmesh, cause: &str) {
        eventually("/readyz names the cause", async || {
            node.get("/readyz").await.body.contains(cause)
        })
        .await;
        is_not_ready(&node, &self.carol, &self.alice).await;
        let (code, status, _) = node.command(&["status"]);
        assert_eq!(code, 1, "{status}");
        assert!(status.contains(cause), "{status}");
        assert!(node.process().log().contains(cause));
        stop(node).await;
    }
}

async fn stop(mut node: Authmesh) {
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_the_receipt_loses_nothing() {
    let machine = Machine::new().await;
    let mut node = machine.single_node().start().await;
    let receipt = node.revoke(&json!({ "subject": "alice" })).await;
    node.process().kill();
    assert_eq!(
        (&receipt["state"], &receipt["forgotten_at_restart"]),
        (&json!("committed"), &json!(false))
    );
    let node = machine.single_node().start().await;
    recovered(&[&node], &machine.carol, &[&machine.alice]).await;
    for file in std::fs::read_dir(machine.state.path()).unwrap().flatten() {
        let is_private = |data: std::fs::Metadata| data.permissions().mode() & 0o077 == 0;
        assert!(file.metadata().ok().is_none_or(is_private), "{file:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_grows_into_a_cluster_with_its_own_key_ring() {
    let machine = Machine::new().await;
    machine.sign_out().await;
    let own_ring = machine.file("key-ring.toml");
    let member = || machine.hosting(machine.cluster.node("a"));
    // A cluster with another key ring or name cannot supply these revocations.
    let stranger = machine.cluster.node("b").sections(REFUND).start().await;
    coherent(&[&stranger], &machine.carol).await;
    let with_other_ring = member().unready().start().await;
    machine
        .assert_unready(with_other_ring, own_ring.to_str().unwrap())
        .await;
    stop(stranger).await;
    let renamed = member().member("a", &own_ring).cluster("name = \"orders\"\n");
    let renamed = renamed.unready().start().await;
    machine.assert_unready(renamed, "cluster.name = \"authmesh\"").await;

    assert_eq!(machine.cluster.redis.cli(&["FLUSHALL"]).trim(), "OK");
    let node = member().member("a", &own_ring).start().await;
    recovered(&[&node], &machine.carol, &[&machine.alice]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_revocations_may_change_its_key_ring() {
    let machine = Machine::new().await;
    stop(machine.single_node().start().await).await;
    assert!(machine.file("marks").exists());
    let node = machine.single_node().member("a", machine.cluster.key_ring());
    let node = node.cluster("name = \"orders\"\n").start().await;
    coherent(&[&node], &machine.carol).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_cannot_be_written_is_still_read() {
    let machine = Machine::new().await;
    machine.sign_out().await;
    // Unlike a mode, a directory in place of a file also stops root.
    std::fs::remove_file(machine.file("marks.lock")).unwrap();
    for name in ["marks.lock", "marks.tmp"] {
        std::fs::create_dir(machine.file(name)).unwrap();
    }
    let node = machine.single_node().start().await;
    assert_eq!(node.verify(&machine.alice).await.status, 401);
    let receipt = node.revoke(&json!({ "subject": "bob" })).await;
    assert_eq!(receipt["forgotten_at_restart"], true, "{receipt}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_without_its_key_ring_keeps_the_node_unready() {
    let machine = Machine::new().await;
    machine.sign_out().await;
    let ring = machine.file("key-ring.toml");
    std::fs::rename(&ring, machine.file("backup")).unwrap();
    let node = machine.single_node().unready().start().await;
    machine.assert_unready(node, "key-ring.toml").await;
    std::fs::rename(machine.file("backup"), &ring).unwrap();
    let node = machine.single_node().start().await;
    recovered(&[&node], &machine.carol, &[&machine.alice]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn services_follow_a_node_with_a_generated_key_ring() {
    let machine = Machine::new().await;
    let node = machine.single_node().server("followers = [\"orders\"]\n").start().await;
    let mut run = command(tools::authmesh_binary());
    run.args(["client-secret", "orders", "--follower", "--config"]);
    let run = run.arg(node.config_file()).env("STATE_DIRECTORY", machine.state.path());
    let secret = process::run(run);
    let follow = http().get(format!("http://{}/follow?v=1", node.address()));
    let response = follow.basic_auth("orders", Some(secret.trim())).send().await;
    assert_eq!(response.unwrap().status(), 200);
}

/// Writes a configuration with free ports and these settings of the section `admin`.
fn write_config(folder: &Path, idp: &MockProvider, admin: &str) {
    let config = format!(
        "[server]\nlisten = \"127.0.0.1:0\"\nclients = [{AUDIENCE:?}]\n[admin]\nlisten = \"localhost:0\"\n{admin}\n\
         [[issuers]]\nurl = {:?}\naudience = {AUDIENCE:?}\n[danger]\nallow_http = true\n",
        idp.issuer()
    );
    std::fs::write(folder.join("authmesh.toml"), config).unwrap();
}

fn spawn_with_flag(folder: &Path) -> Process {
    let mut serve = command(tools::authmesh_binary());
    serve
        .args(["serve", "--config", "authmesh.toml", "--state-dir", "state"])
        .current_dir(folder);
    Process::spawn("authmesh", serve)
}

/// Starts a node with `--state-dir`, and returns it with the URL that it logs.
async fn start_with_flag(folder: &Path) -> (Process, String) {
    wait_until_ready(spawn_with_flag(folder)).await
}

async fn wait_until_ready(mut node: Process) -> (Process, String) {
    let mut url = None;
    eventually("the node serves", async || {
        let log = node.log();
        assert!(node.is_alive(), "{log}");
        let address = log.split_once("is serving address=");
        url = address.map(|(_, rest)| format!("http://{}", rest.split(' ').next().unwrap()));
        url.is_some()
    })
    .await;
    let url = url.unwrap();
    node.answering(&format!("{url}/readyz"), DEADLINE).await.unwrap();
    (node, url)
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_find_a_node_on_free_ports_by_its_state_directory() {
    let idp = MockProvider::start().await;
    let folder = tempfile::tempdir().unwrap();
    let run = |code, command: &str| run_cli(folder.path(), code, &format!("{command} --state-dir state"));
    let alice = idp.token("alice");
    let bob = idp.token("bob");
    write_config(folder.path(), &idp, "");
    assert_has(&run(2, "status"), &["no node has been started"]);

    let (mut node, url) = start_with_flag(folder.path()).await;
    let secret = run(0, &format!("client-secret {AUDIENCE}"));
    let is_active = async |url: &str, token: &str| {
        let request = http().post(format!("{url}/introspect")).form(&[("token", token)]);
        let answer = send(request.basic_auth(AUDIENCE, Some(secret.trim()))).await;
        answer.expect(200, "introspection").json()["active"] == true
    };
    assert!(is_active(&url, &alice).await);
    let mut second = spawn_with_flag(folder.path());
    assert_eq!(second.ended(DEADLINE).await.code(), Some(2));
    assert_has(&second.log(), &["another node is running with --state-dir state"]);
    assert_has(&run(0, "revoke --subject alice"), &["committed"]);
    assert!(!is_active(&url, &alice).await);
    node.kill();

    let (_node, url) = start_with_flag(folder.path()).await;
    assert!(!is_active(&url, &alice).await);
    assert!(is_active(&url, &bob).await);
    assert_has(&run(0, "health"), &["ready"]);
    assert_has(&run(0, "status"), &["coherent, ready", "1 revocation"]);
    assert_has(&run(0, "doctor"), &["the node reports no problems"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_configuration_file_does_not_block_a_sign_out() {
    let idp = MockProvider::start().await;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("credential"), ADMIN_TOKEN).unwrap();
    write_config(folder.path(), &idp, "token_file = \"credential\"");
    let (_node, url) = start_with_flag(folder.path()).await;
    let verify = http().get(format!("{url}/verify")).bearer_auth(idp.token("alice"));
    send(verify.try_clone().unwrap()).await.expect(200, "a valid token");
    std::fs::write(folder.path().join("authmesh.toml"), "[[routes]").unwrap();
    run_cli(folder.path(), 0, "revoke --subject alice --state-dir state");
    send(verify).await.expect(401, "a revoked token");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_variable_names_the_state_directory_unless_another_node_is_named() {
    let idp = MockProvider::start().await;
    let folder = tempfile::tempdir().unwrap();
    write_config(folder.path(), &idp, "");
    let authmesh = |state_dir: &str, arguments: &str| {
        let mut run = command(tools::authmesh_binary());
        run.args(arguments.split(' ')).current_dir(folder.path());
        run.env("AUTHMESH_STATE_DIR", state_dir);
        run
    };

    let serve = authmesh("my state", "serve --config authmesh.toml");
    let (_node, url) = wait_until_ready(Process::spawn("authmesh", serve)).await;
    for arguments in [
        "doctor",
        "config check",
        "config print",
        "keyring status",
        "status --config authmesh.toml",
        &format!("client-secret {AUDIENCE}"),
    ] {
        process::run(&mut authmesh("my state", arguments));
    }
    let alice = http().get(format!("{url}/verify")).bearer_auth(idp.token("alice"));
    send(alice.try_clone().unwrap()).await.expect(200, "a valid token");
    process::run(&mut authmesh("my state", "revoke --subject alice"));
    send(alice).await.expect(401, "a revoked token");

    let credential_file = folder.path().join("my state/admin-token");
    let credential = std::fs::read_to_string(&credential_file).unwrap();
    std::fs::write(&credential_file, ADMIN_TOKEN).unwrap();
    process::run(authmesh("my state", "status").env("AUTHMESH_ADMIN_TOKEN", credential.trim()));
    let (_, error) = try_run(&mut authmesh("my state", "status"), "");
    assert_has(&error, &["credential in the node's state directory"]);
    std::fs::write(&credential_file, credential).unwrap();

    let (_, error) = try_run(&mut authmesh("missing", "health"), "");
    assert_has(&error, &["Check AUTHMESH_STATE_DIR"]);
    process::run(authmesh("missing", "status --state-dir").arg("my state"));

    let other = Authmesh::start(&idp.issuer()).await;
    let tokens = ["bob", "carol"].map(|user| idp.token(user));
    process::run(authmesh("my state", "revoke --subject bob --config").arg(other.config_file()));
    process::run(authmesh("my state", "revoke --subject carol").env("AUTHMESH_CONFIG", other.config_file()));
    for token in &tokens {
        other
            .verify_path("/", token)
            .await
            .expect(401, "the node that was named");
        let verify = http().get(format!("{url}/verify")).bearer_auth(token);
        send(verify).await.expect(200, "the node of the variable");
    }

    process::run(authmesh("missing", "health --url").arg(&url));
    let mut status = authmesh("missing", "status --config");
    let output = status.arg(other.config_file()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_has(&String::from_utf8_lossy(&output.stderr), &["Check AUTHMESH_STATE_DIR"]);
}
