//! Tests of `authmesh health`, `completions` and `man`.

use crate::cli::common::io::Exit;
use crate::cli::tests::stub::Stub;
use crate::cli::tests::{CommandOutput, authmesh};

/// Runs `authmesh health` with the configuration of a node that listens at this URL.
fn health(url: &str) -> CommandOutput {
    authmesh(&["health"])
        .env("AUTHMESH_SERVER_LISTEN", url.trim_start_matches("http://"))
        .env("AUTHMESH_ISSUERS_0_URL", "https://login.example.com")
        .env("AUTHMESH_ISSUERS_0_AUDIENCE", "orders-api")
        .run()
}

#[test]
fn health_reports_the_response_of_readyz() {
    for (status, exit, stdout) in [
        (200, Exit::Success, "ready\n"),
        (503, Exit::CheckFailed, ""),
        (302, Exit::CheckFailed, ""),
    ] {
        let stub = Stub::start(&[("/readyz", status, "/livez".into()), ("/livez", 200, String::new())]);
        health(&stub.url).assert_output(exit, stdout);
        assert_eq!(stub.only().bearer, "", "no credential is needed or sent");
    }
    let closed = Stub::start(&[]).url.clone();
    let output = health(&closed);
    output
        .assert_output(Exit::CheckFailed, "")
        .assert_stderr_has("no response from");
}

#[test]
fn every_shell_gets_completions() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let output = authmesh(&["completions", shell]).run();
        assert_eq!(output.exit, Exit::Success, "{shell}");
        for word in ["revoke", "except-session", "keyring", "revocations"] {
            assert!(output.stdout.contains(word), "{shell}: {word}");
        }
    }
    assert_eq!(authmesh(&["completions", "tcsh"]).run().exit, Exit::Error);
}

#[test]
fn every_command_has_a_manual_page() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("share/man/man1");
    authmesh(&["man", path.to_str().unwrap()])
        .run()
        .assert_output(Exit::Success, "");
    for name in [
        "authmesh",
        "authmesh-serve",
        "authmesh-token-verify",
        "authmesh-revocations-list",
        "authmesh-revocations-explain",
        "authmesh-keyring-generate",
    ] {
        let page = std::fs::read_to_string(path.join(format!("{name}.1"))).unwrap();
        if name != "authmesh" {
            assert!(page.contains(".SH SYNOPSIS"), "{name}: {page}");
            assert!(page.contains("Exit codes"), "{name}: {page}");
        }
    }
    let file = path.join("authmesh.1");
    authmesh(&["man", file.to_str().unwrap()])
        .run()
        .assert_error("cannot write the man pages");
}
