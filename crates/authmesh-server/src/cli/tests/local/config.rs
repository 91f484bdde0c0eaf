//! `authmesh config`.

use crate::cli::common::io::Exit;
use crate::cli::tests::authmesh;
use crate::cli::tests::forge::{ISSUER, file};

fn valid_config() -> String {
    format!("[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"orders-api\"\n")
}

#[test]
fn valid_configurations_have_no_problems() {
    let (_folder, path) = file("authmesh.toml", valid_config());
    for command in [
        authmesh(&["config", "check", &path]),
        authmesh(&["config", "check"]).env("AUTHMESH_CONFIG", &path),
    ] {
        let output = command.run();
        output.assert_exit(Exit::Success);
        assert!(output.stdout.starts_with("no problems: "), "{output:?}");
        output.assert_stdout_has("the proxy must overwrite these headers: X-Auth-Subject, ");
    }
}

#[test]
fn followers_without_a_key_ring_cause_a_warning() {
    let (_folder, path) = file("authmesh.toml", valid_config() + "[server]\nfollowers = [\"orders\"]\n");
    let output = authmesh(&["config", "check", &path]).run();
    output
        .assert_exit(Exit::Success)
        .assert_stderr_has("cluster.key_ring_file is not set");
}

#[test]
fn problems_are_reported_with_file_and_line() {
    let (_folder, path) = file("authmesh.toml", "[server]\nlisten = \"x\"\nno_such_key = 1\n");
    for command in ["check", "print"] {
        let output = authmesh(&["config", command, &path]).run();
        output
            .assert_output(Exit::CheckFailed, "")
            .assert_stderr_has("authmesh.toml:2: server.listen");
        output
            .assert_stderr_has("authmesh.toml:3: ")
            .assert_stderr_has(" problems\n");
    }
}

#[test]
fn unusable_key_rings_are_problems() {
    let (_ring, ring) = file("ring", "naming = \"s3cret\"\nsealing = []\n");
    let (_folder, path) = file(
        "authmesh.toml",
        format!("{}[cluster]\nkey_ring_file = \"{ring}\"\n", valid_config()),
    );
    let output = authmesh(&["config", "check", &path]).run();
    output.assert_output(Exit::CheckFailed, "").assert_hidden("s3cret");
    output.assert_stderr_has("authmesh.toml:5: cluster.key_ring_file cannot be used: key ring ");
}

#[test]
fn missing_files_give_exit_code_2() {
    let (folder, _path) = file("authmesh.toml", "");
    let folder = folder.path().to_str().unwrap();
    for path in ["no-such-file.toml", folder] {
        authmesh(&["config", "check", path]).run().assert_error(path);
    }
    authmesh(&["config", "check"])
        .env("AUTHMESH_CONFIG", "no-such-file.toml")
        .run()
        .assert_error("no-such-file.toml");
}

#[test]
fn print_shows_sources_but_no_secrets() {
    let (_folder, path) = file("authmesh.toml", valid_config());
    let output = authmesh(&["config", "print", &path])
        .env("AUTHMESH_ADMIN_TOKEN", "correct-horse-battery-staple")
        .env("AUTHMESH_ADMIN_LISTEN", "127.0.0.1:9999")
        .run();
    output.assert_exit(Exit::Success).assert_stdout_has("127.0.0.1:9999");
    output
        .assert_stdout_has("AUTHMESH_ADMIN_LISTEN")
        .assert_hidden("correct-horse");
}

#[test]
fn default_file_lacks_only_required_settings() {
    let output = authmesh(&["config", "default"]).run();
    output.assert_exit(Exit::Success);
    let (_folder, path) = file("authmesh.toml", &output.stdout);
    let output = authmesh(&["config", "check", &path]).run();
    output
        .assert_exit(Exit::CheckFailed)
        .assert_stderr_has("issuers[0].url");
}
