//! Follows the pages of the manual as readers do.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod cluster;
mod guides;
mod keycloak;
mod kubernetes;
mod revocation_lists;
mod services;
mod start;
mod webhooks;

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::{block, blocks, pages};
use authmesh_test_support::process::command;
use authmesh_test_support::tools;

/// Prints the status of a request without a token, and of one with a token.
const PRINT_STATUSES: &str = "status http://127.0.0.1:8400/verify
status -H \"Authorization: Bearer $(token)\" http://127.0.0.1:8400/verify";

/// Makes the reader's folder a project next to the clone.
const BESIDE_THE_CLONE: &str = r#"ln -s "$REPOSITORY" ../authmesh"#;

/// The tests' Python already has the libraries from PyPI, so `pip` installs only the package.
const PYTHON: &str = r#"
export PYTHONPATH=$WORLD/site SSL_CERT_FILE=$WORLD/authority.pem
pip() { "$PYTHON" -m pip "$1" --quiet --no-build-isolation --no-index --no-deps --target "$PYTHONPATH" "$2"; }
uvicorn() { "$PYTHON" -m uvicorn "$@"; }"#;

/// Checks that a text has these parts in this order.
#[track_caller]
fn assert_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        let found = rest.split_once(part);
        rest = found
            .unwrap_or_else(|| panic!("{part:?} is missing in:\n{rest}\nof:\n{text}"))
            .1;
    }
}

/// Waits for the start message of `serve --dev`, and prints it.
const GREETING: &str =
    "until grep -q 'Ctrl-C stops everything' \"$WORLD/servers.log\"; do sleep 0.1; done; cat \"$WORLD/servers.log\"";

#[tokio::test]
async fn readme_signs_a_user_out_on_three_nodes() {
    let paste = r#"echo pasting; eval "$(sed -n '/^Try it/,/^$/s/^  //p' "$WORLD/servers.log")""#;
    let printed = Reader::new("readme_signs_a_user_out_on_three_nodes")
        .follow_with("README.md", &[("TOKEN=$(curl", GREETING)])
        // The start message asks for this.
        .run("export AUTHMESH_ADMIN_TOKEN=only-for-this-demo")
        .run(paste)
        .printed()
        .await;
    assert_order(
        &printed,
        &[
            "3 nodes",
            &block("README.md", "sign-out: 200").text,
            "pasting",
            "200 OK",
            r#""state":"committed""#,
            "401 Unauthorized",
        ],
    );
}

#[tokio::test]
async fn shells_get_completions_and_manual_pages() {
    let reader = Reader::new("shells_get_completions_and_manual_pages").follow("docs/start/install.md");
    let complete = "export XDG_DATA_HOME=$HOME/.local/share
. $XDG_DATA_HOME/bash-completion/completions/authmesh
complete -p authmesh
ls ~/.local/share/man/man1/authmesh-revoke.1";
    assert_order(
        &reader.run(complete).printed().await,
        &["-F _authmesh", "man1/authmesh-revoke.1"],
    );
}

#[tokio::test]
async fn doctor_accepts_the_documented_provider() {
    let reader = Reader::new("doctor_accepts_the_documented_provider").run("provider");
    let found = "ok    issuer https://acme.eu.auth0.com/: 3 keys, found by discovery";
    assert_order(
        &reader.follow("docs/providers/overview.md").printed().await,
        &["An Auth0 tenant", found],
    );
}

#[tokio::test]
async fn a_revocation_uses_as_much_redis_memory_as_documented() {
    let reader = Reader::new("a_revocation_uses_as_much_redis_memory_as_documented");
    let printed = reader.follow("docs/benchmarks.md").printed().await;
    let sizes = printed
        .lines()
        .filter_map(|line| line.strip_prefix("used_memory:")?.trim().parse::<u64>().ok());
    let sizes: Vec<u64> = sizes.collect();
    let [before, after] = sizes[..] else {
        panic!("{printed}")
    };
    let bytes = (after - before) / 10_000;
    assert!(
        (350..=650).contains(&bytes),
        "docs/benchmarks.md says about 500 bytes: {bytes}"
    );
}

/// Many systems have zsh, which refuses patterns that match no file. Here every command exists and does nothing.
#[test]
fn commands_of_the_manual_work_in_zsh() {
    tools::require("zsh");
    let folder = tempfile::tempdir().unwrap();
    for block in pages().iter().flat_map(|page| blocks(page)) {
        if block.language != "sh" {
            continue;
        }
        let script = format!("command_not_found_handler() {{ : }}\npath=()\n{}", block.text);
        let mut zsh = command("zsh");
        let output = zsh
            .args(["-f", "-c", &script])
            .current_dir(folder.path())
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        let refused = ["no matches found", "parse error", "bad pattern", "bad substitution"];
        let at = format!("{}:{}", block.page, block.line);
        assert!(!refused.iter().any(|error| errors.contains(error)), "{at}: {errors}");
        // Typed at a prompt, a comment is a command.
        let comment = |line: &str| line.starts_with('#') || line.contains(" # ");
        assert!(!block.text.lines().any(comment), "{at}: move comments out of the block");
    }
}
