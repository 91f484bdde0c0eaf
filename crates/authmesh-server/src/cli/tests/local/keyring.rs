//! `authmesh keyring`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::cli::common::io::Exit;
use crate::cli::tests::forge::{ISSUER, file};
use crate::cli::tests::{CommandOutput, authmesh};
use authmesh_core::keyring::RingFile;

fn keyring(args: &[&str]) -> CommandOutput {
    authmesh(&[&["keyring"], args].concat()).run()
}

fn ids(path: &Path) -> Vec<String> {
    let ring = RingFile::read(path).unwrap().ring().unwrap();
    ring.key_ids().map(|id| id.to_string()).collect()
}

#[test]
fn new_files_are_private_and_never_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ring");
    let name = path.to_str().unwrap();
    let output = keyring(&["generate", name]);
    output.assert_exit(Exit::Success);
    let before = fs::read_to_string(&path).unwrap();
    output.assert_hidden(before.lines().nth(2).unwrap().split('"').nth(1).unwrap());
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

    keyring(&["generate", name]).assert_error("already exists");
    assert_eq!(fs::read_to_string(&path).unwrap(), before);

    let output = keyring(&["generate"]);
    output.assert_exit(Exit::Success);
    fs::write(&path, &output.stdout).unwrap();
    assert_eq!(ids(&path).len(), 1, "the output is a valid key ring");
}

#[test]
fn keys_can_be_rotated_step_by_step() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ring");
    let name = path.to_str().unwrap();
    keyring(&["generate", name]);
    let naming = RingFile::read(&path).unwrap().ring().unwrap().naming_id();
    let old = ids(&path)[0].clone();

    let output = keyring(&["generate", "--add", "--standby", name]);
    let new = ids(&path)[1].clone();
    assert_eq!(ids(&path), [&*old, &new]);
    output.assert_stdout_has(&format!("key {new} was added for decryption only."));

    let output = keyring(&["promote", &new, name]);
    output.assert_stdout_has(&format!("key {new} encrypts from now on"));
    assert_eq!(ids(&path), [&*new, &old]);

    keyring(&["remove", &old, name]).assert_exit(Exit::Success);
    assert_eq!(ids(&path), [&*new]);
    // The last key cannot be removed, and unknown IDs change nothing.
    keyring(&["remove", &new, name]).assert_error("no sealing key");
    keyring(&["promote", &old, name]).assert_error("there is no encryption key with the ID");

    let output = keyring(&["generate", "--add", name]);
    output.assert_stdout_has("encrypts from now on");
    assert_eq!(ids(&path)[1], new);
    assert_eq!(RingFile::read(&path).unwrap().ring().unwrap().naming_id(), naming);
}

#[test]
fn wrong_usage_changes_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let name = folder.path().join("absent");
    let name = name.to_str().unwrap();
    keyring(&["generate", "--add"]).assert_error("FILE");
    keyring(&["generate", "--standby", name]).assert_error("--add");
    keyring(&["generate", "--add", name]).assert_error("cannot be read");
    // The error does not repeat a key that was given instead of an ID.
    keyring(&["generate", name]);
    let key = "B".repeat(44);
    let output = keyring(&["promote", &key, name]);
    output
        .assert_error("not shown: IDs have only 16 digits")
        .assert_hidden(&key);
}

#[test]
fn status_shows_ids_but_no_keys() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("ring");
    let name = path.to_str().unwrap();
    keyring(&["generate", name]);
    keyring(&["generate", "--add", name]);
    let keys = ids(&path);
    let naming = RingFile::read(&path).unwrap().ring().unwrap().naming_id();
    let output = keyring(&["status", name]);
    output.assert_output(
        Exit::Success,
        &format!(
            "key ring {name}   naming key {naming}\nkey                use\n{}   encrypts\n{}   decrypts\n",
            keys[0], keys[1]
        ),
    );
    assert_eq!(output.stderr, "");

    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    let output = keyring(&["status", name]);
    output.assert_stderr_has("chmod 600");

    // The file can also come from the configuration. Without Redis, nothing is counted.
    let config = format!("[cluster]\nkey_ring_file = \"{name}\"\n[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"a\"\n");
    let (_folder, config) = file("authmesh.toml", config);
    let output = keyring(&["status", "--config", &config]);
    output.assert_stdout_has(&format!("{}   encrypts", keys[0]));
}

#[test]
fn status_fails_if_redis_is_unreachable() {
    let folder = tempfile::tempdir().unwrap();
    let name = folder.path().join("ring").to_str().unwrap().to_owned();
    keyring(&["generate", &name]);
    let config = format!(
        "[cluster]\nkey_ring_file = \"{name}\"\n[redis]\nurl = \"redis://127.0.0.1:1\"\n[[issuers]]\nurl = \
         \"{ISSUER}\"\naudience = \"a\"\n"
    );
    let (_folder, config) = file("authmesh.toml", config);
    keyring(&["status", "--config", &config]).assert_error("cannot be reached");
}

/// The sessions are created before a second key is added, so they need the older key.
#[cfg(feature = "tokens")]
#[test]
fn status_counts_what_needs_the_keys_of_a_table() {
    use authmesh_core::AuthMesh;
    use authmesh_tokens::{NewToken, Table, WithTokens as _};

    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let ring = at("ring");
    let cluster = at("cluster");
    let database = format!("sqlite://{}", at("t.db"));
    keyring(&["generate", &ring]);
    keyring(&["generate", &cluster]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        Table::migrate(&database).await.unwrap();
        let table = Table::open(&database, &ring).await.unwrap();
        let mesh = AuthMesh::builder().tokens(&table, ISSUER, "a").start().await.unwrap();
        let tokens = table.tokens(&mesh).await.unwrap();
        for owner in ["alice", "bob"] {
            tokens.create(NewToken::session(owner)).await.unwrap();
        }
        mesh.shutdown().await;
    });
    keyring(&["generate", "--add", &ring]);
    let keys = ids(Path::new(&ring));
    let config = format!(
        "[cluster]\nkey_ring_file = \"{cluster}\"\n[tokens]\ndatabase = \"{database}\"\nkey_ring_file = \"{ring}\"\nissuer = \"{ISSUER}\"\n\
         audience = \"a\"\n"
    );
    let (_config, config) = file("authmesh.toml", config);
    let status = || keyring(&["status", &ring, "--config", &config]);
    let row = |output: &str, key: &str| -> Vec<String> {
        let line = output.lines().find(|line| line.starts_with(key)).unwrap_or_default();
        line.split_whitespace().skip(1).map(str::to_owned).collect()
    };
    let output = status();
    output.assert_exit(Exit::Success);
    assert_eq!(
        row(&output.stdout, &keys[1]),
        ["decrypts", "1", "2", "0", "not", "yet"],
        "{output:?}"
    );
    assert_eq!(
        row(&output.stdout, &keys[0]),
        ["encrypts", "0", "0", "0", "no,", "in", "use"],
        "{output:?}"
    );

    keyring(&["remove", &keys[1], &ring]);
    let output = status();
    output.assert_exit(Exit::CheckFailed).assert_stdout_has("NOT IN FILE");
    output.assert_stderr_has("Restore the missing key");
}
