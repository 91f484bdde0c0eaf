//! Tests a node without a state directory, which keeps its revocations in the home folder of its user.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use authmesh_test_support::authmesh::ADMIN_TOKEN;
use authmesh_test_support::client::{http, send};
use authmesh_test_support::mock_provider::{AUDIENCE, MockProvider};
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, command, run};
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::{eventually, tools};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::steps::assert_has;

const DEADLINE: Duration = Duration::from_secs(60);
const SERVE: &str = "serve --config authmesh.toml";
const RING: (&str, &str) = ("AUTHMESH_CLUSTER_KEY_RING_FILE", "ring.toml");

type Variables<'a> = &'a [(&'a str, &'a str)];

/// A user's home folder, with an empty configuration file and a key ring. All settings are variables.
struct Home {
    folder: TempDir,
    idp: MockProvider,
}

struct Node {
    process: Process,
    listen: Port,
    admin: Port,
}

impl Home {
    async fn new() -> Self {
        let home = Self {
            folder: tempfile::tempdir().unwrap(),
            idp: MockProvider::start().await,
        };
        fs::write(home.path("authmesh.toml"), "[log]\n").unwrap();
        run(&mut home.command("keyring generate ring.toml"));
        home
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The entries of the user's state folder whose names start with `prefix`.
    fn state(&self, prefix: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path(".local/state/authmesh"))
            .into_iter()
            .flatten()
            .flatten();
        let matching = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        matching.map(|entry| entry.path()).collect()
    }

    fn command(&self, arguments: &str) -> Command {
        let mut run = command(tools::authmesh_binary());
        run.args(arguments.split(' ')).current_dir(self.folder.path());
        run.env_remove("XDG_STATE_HOME").env("HOME", self.folder.path());
        run.env("AUTHMESH_ISSUERS_0_URL", self.idp.issuer())
            .env("AUTHMESH_ISSUERS_0_AUDIENCE", AUDIENCE)
            .env("AUTHMESH_DANGER_ALLOW_HTTP", "true")
            .env("AUTHMESH_ADMIN_TOKEN", ADMIN_TOKEN);
        run
    }

    fn spawn(&self, arguments: &str, variables: Variables<'_>) -> Node {
        let (listen, admin) = (Port::reserve(), Port::reserve());
        let mut run = self.command(arguments);
        run.env("AUTHMESH_SERVER_LISTEN", listen.address().to_string())
            .env("AUTHMESH_ADMIN_LISTEN", admin.address().to_string())
            .envs(variables.iter().copied());
        let process = Process::spawn("authmesh", run);
        Node { process, listen, admin }
    }

    async fn start(&self, arguments: &str, variables: Variables<'_>) -> Node {
        let mut node = self.spawn(arguments, variables);
        node.process
            .answering(&node.listen.url("/readyz"), DEADLINE)
            .await
            .unwrap();
        node
    }

    /// Starts a node, signs the user out, and kills the node as soon as it has responded.
    async fn sign_out_and_crash(&self, arguments: &str, variables: Variables<'_>, user: &str) -> String {
        let token = self.idp.token(user);
        let mut node = self.start(arguments, variables).await;
        let receipt = node.sign_out(user).await;
        node.process.kill();
        assert_eq!(receipt["succeeded"], true, "{receipt}");
        token
    }

    async fn assert_refuses(&self, arguments: &str, variables: Variables<'_>, message: &[&str]) {
        let mut node = self.spawn(arguments, variables);
        assert_eq!(node.process.ended(DEADLINE).await.code(), Some(2));
        assert_has(&node.process.log(), message);
    }

    async fn start_unready(&self, variables: Variables<'_>, cause: &str) -> Node {
        let mut node = self.spawn(SERVE, variables);
        node.process
            .answering(&node.listen.url("/livez"), DEADLINE)
            .await
            .unwrap();
        eventually(cause, async || {
            send(http().get(node.listen.url("/readyz"))).await.body.contains(cause)
        })
        .await;
        assert_eq!(node.status(&self.idp.token("carol")).await, 503);
        node
    }
}

impl Node {
    async fn sign_out(&self, user: &str) -> Value {
        let request = http().post(self.admin.url("/v1/revocations")).bearer_auth(ADMIN_TOKEN);
        send(request.json(&json!({ "subject": user }))).await.json()
    }

    async fn status(&self, token: &str) -> u16 {
        send(http().get(self.listen.url("/verify")).bearer_auth(token))
            .await
            .status
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_outlasts_a_crash() {
    let home = Home::new().await;
    for (arguments, variables, user) in [
        (SERVE, &[RING][..], "alice"),
        (SERVE, &[], "bob"),
        ("serve", &[RING], "dave"),
        ("serve", &[], "erin"),
    ] {
        let token = home.sign_out_and_crash(arguments, variables, user).await;
        let node = home.start(arguments, variables).await;
        assert_eq!(node.status(&token).await, 401, "{user}");
        assert_eq!(node.status(&home.idp.token("carol")).await, 200, "{user}");
    }
    let folders = home.state("node-");
    assert_eq!(folders.len(), 4);
    for folder in folders {
        assert_eq!(folder.metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_belongs_to_the_path_of_the_configuration_and_to_the_key_ring() {
    let home = Home::new().await;
    let alice = home.sign_out_and_crash(SERVE, &[RING], "alice").await;
    fs::copy(home.path("authmesh.toml"), home.path("other.toml")).unwrap();
    run(&mut home.command("keyring generate other-ring.toml"));
    let other_file = home.start("serve --config other.toml", &[RING]).await;
    let other_ring = home.start(SERVE, &[(RING.0, "other-ring.toml")]).await;
    assert_eq!(other_file.status(&alice).await, 200);
    assert_eq!(other_ring.status(&alice).await, 200);

    // The key ring is rotated, and the path becomes a link and gets another spelling.
    run(&mut home.command("keyring generate --add ring.toml"));
    fs::remove_file(home.path("authmesh.toml")).unwrap();
    std::os::unix::fs::symlink("other.toml", home.path("authmesh.toml")).unwrap();
    let same = home.start("serve --config ./.local/../authmesh.toml", &[RING]).await;
    assert_eq!(same.status(&alice).await, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_that_cannot_store_its_revocations_does_not_start() {
    let home = Home::new().await;
    home.assert_refuses(SERVE, &[("HOME", "")], &["HOME", "--state-dir"])
        .await;
    // Unlike a mode, a file in place of a directory also stops root.
    let unwritable = [("HOME", "/dev/null")];
    home.assert_refuses(SERVE, &unwritable, &["/dev/null/.local/state/authmesh", "--state-dir"])
        .await;
    home.start("serve --config authmesh.toml --state-dir state", &unwritable)
        .await;

    let first = home.start(SERVE, &[]).await;
    home.assert_refuses(SERVE, &[], &["another running node", "--state-dir"])
        .await;
    assert_eq!(first.sign_out("alice").await["forgotten_at_restart"], false);
    drop(first);
    fs::remove_file(home.state("node-")[0].join("key-ring.toml")).unwrap();
    home.assert_refuses(SERVE, &[], &["cannot be read without its key ring"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_else_keeps_a_snapshot_there() {
    let home = Home::new().await;
    let redis = RedisServer::start(&[]).await;
    run(&mut home.command("config check authmesh.toml"));
    let state = home.path("state");
    fs::create_dir(&state).unwrap();
    home.start(SERVE, &[("STATE_DIRECTORY", state.to_str().unwrap())]).await;
    home.start(SERVE, &[("AUTHMESH_REVOCATIONS_SNAPSHOT", "state/marks")])
        .await;
    home.start(SERVE, &[RING, ("AUTHMESH_REDIS_URL", &redis.url())]).await;
    home.start(SERVE, &[RING, ("AUTHMESH_REDIS_URL", &redis.url()), ("HOME", "")])
        .await;
    let dev = Process::spawn("authmesh", home.command("serve --dev --port-base 0"));
    eventually("development mode runs", async || dev.log().contains("Ctrl-C stops")).await;
    assert_eq!(home.state("node-"), Vec::<PathBuf>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_is_read_once_redis_is_added_and_never_overrides_the_note_about_redis() {
    let home = Home::new().await;
    let alice = home.sign_out_and_crash(SERVE, &[RING], "alice").await;
    let snapshot = home.state("node-")[0].join("marks");
    let from_time_alone = fs::read(&snapshot).unwrap();

    let redis = RedisServer::start(&[]).await;
    let with_redis = [RING, ("AUTHMESH_REDIS_URL", &redis.url())];
    let node = home.start(SERVE, &with_redis).await;
    assert_eq!(node.status(&alice).await, 401);
    let other = home.start("serve", &with_redis).await;
    eventually("Redis has the revocation", async || other.status(&alice).await == 401).await;
    drop(other);
    assert_eq!(node.sign_out("bob").await["succeeded"], true);
    eventually("the node has written its note", async || {
        let note = home
            .state("redis-")
            .pop()
            .and_then(|path| fs::read_to_string(path).ok());
        note.is_some_and(|note| note.contains("\"key\""))
    })
    .await;
    drop(node);

    // As after a crash before the node has written bob's revocation.
    fs::write(&snapshot, from_time_alone).unwrap();
    let cause = "records that this cluster has revocations in Redis";
    let alone = home.start_unready(&[RING], cause).await;
    assert_eq!(alone.sign_out("dave").await["forgotten_at_restart"], true);
    drop(alone);
    let empty = RedisServer::start(&[]).await;
    home.start_unready(&[RING, ("AUTHMESH_REDIS_URL", &empty.url())], cause)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_generated_key_ring_needs_that_key_ring_once_redis_is_added() {
    let home = Home::new().await;
    let alice = home.sign_out_and_crash(SERVE, &[], "alice").await;
    let generated = home.state("node-")[0].join("key-ring.toml");
    let redis = RedisServer::start(&[]).await;
    let with_redis = [RING, ("AUTHMESH_REDIS_URL", &redis.url())];
    home.start_unready(&with_redis, generated.to_str().unwrap()).await;

    assert_eq!(redis.cli(&["FLUSHALL"]).trim(), "OK");
    fs::copy(generated, home.path("ring.toml")).unwrap();
    let node = home.start(SERVE, &with_redis).await;
    assert_eq!(node.status(&alice).await, 401);
}
