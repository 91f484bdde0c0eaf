//! A command that calls a running node needs only its address and a credential.

use tempfile::TempDir;

use crate::cli::common::io::Exit;
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CREDENTIAL, authmesh};
use crate::config::DraftConfig;

const ISSUER: &str = "[[issuers]]\nurl = \"https://login.example.com\"\naudience = \"api\"\n";
const UNRELATED_MISTAKES: [&str; 6] = [
    "[[routes]]\npath = \"/admin\"\nrole_any = [\"admin\"]",
    "[[routes]\npath = \"/admin\"",
    "[[routes]]\npath = \"/admin",
    "[log]\nlevel = 7 # listen",
    "[redis]\npassword_file = \"gone\"",
    "[tls]\ncert_file = \"gone\"\nkey_file = \"gone\"\nlisteners = [\"logout\"]",
];

fn write(folder: &TempDir, name: &str, text: &str) -> String {
    let path = folder.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// A node, and the sections that lead to it.
fn node() -> (Stub, String) {
    let stub = Stub::start(&[("/readyz", 200, String::new())]);
    let address = stub.url.trim_start_matches("http://");
    let sections =
        format!("[server]\nlisten = \"{address}\"\n[admin]\nlisten = \"{address}\"\ntoken_file = \"token\"\n");
    (stub, sections)
}

#[test]
fn an_unrelated_mistake_stops_no_command() {
    let folder = tempfile::tempdir().unwrap();
    write(&folder, "token", CREDENTIAL);
    let (stub, sections) = node();
    for mistake in UNRELATED_MISTAKES {
        let file = write(&folder, "authmesh.toml", &format!("{ISSUER}{mistake}\n{sections}"));
        authmesh(&["health", "--config", &file])
            .run()
            .assert_output(Exit::Success, "ready\n");
        for command in [
            authmesh(&["revoke", "--subject", "bob", "--why", "left", "--config", &file]),
            authmesh(&["status"]).env("AUTHMESH_CONFIG", &file),
        ] {
            command.run().assert_stderr_has("responded");
        }
    }
    for request in stub.seen().iter().filter(|request| request.target != "/readyz") {
        assert_eq!(request.bearer, format!("Bearer {CREDENTIAL}"));
    }
}

#[test]
fn another_credential_replaces_a_missing_one() {
    let folder = tempfile::tempdir().unwrap();
    let (_stub, sections) = node();
    let file = write(&folder, "authmesh.toml", &format!("{ISSUER}{sections}"));
    authmesh(&["status", "--config", &file])
        .run()
        .assert_error("admin.token_file names a file");
    let other = write(&folder, "other", CREDENTIAL);
    authmesh(&["status", "--config", &file, "--token-file", &other])
        .run()
        .assert_stderr_has("responded");
}

#[test]
fn the_default_address_is_not_guessed() {
    let folder = tempfile::tempdir().unwrap();
    let url = |text: &str| {
        let file = write(&folder, "authmesh.toml", text);
        let draft = DraftConfig::read(Some(file.as_ref()), std::iter::empty()).unwrap();
        draft.listener_url("admin").ok().flatten()
    };
    for mistake in UNRELATED_MISTAKES {
        assert_eq!(
            url(&format!("{ISSUER}{mistake}\n")).as_deref(),
            Some("http://127.0.0.1:8500"),
            "{mistake}"
        );
    }
    for truncated in ["", "[log]\nlevel = \"info\"\n", &ISSUER[..ISSUER.len() - 3]] {
        assert_eq!(url(truncated), None, "{truncated}");
    }
    for mistake in [
        "[admin]\nlisten = \"nowhere\"",
        "[admin]\nlisen = \"127.0.0.1:1\"",
        "[admin]\nlisten \"127.0.0.1:1\"",
        "[admn]\nlisten = \"127.0.0.1:1\"",
        "[server]\n[admin\nlisten = \"127.0.0.1:1\"",
        "[server]\nadmin]\nlisten = \"127.0.0.1:1\"",
        "listen = \"127.0.0.1:1\"",
        "[tsl]\ncert_file = \"a\"\nkey_file = \"b\"",
    ] {
        let url = url(&format!("{ISSUER}{mistake}\n"));
        assert!(
            url.as_ref().is_none_or(|url| url == "http://127.0.0.1:1"),
            "{mistake}: {url:?}"
        );
    }
}
