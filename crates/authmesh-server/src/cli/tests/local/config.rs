//! `authmesh config`.

use crate::cli::common::io::Exit;
use crate::cli::tests::authmesh;
use crate::cli::tests::forge::{ISSUER, file};

fn good() -> String {
    format!("[[issuers]]\nurl = \"{ISSUER}\"\naudience = \"orders-api\"\n")
}

#[test]
fn valid_configurations_have_no_problems() {
    let (_folder, path) = file("authmesh.toml", good());
    for command in [
        authmesh(&["config", "check", &path]),
        authmesh(&["config", "check"]).env("AUTHMESH_CONFIG", &path),
    ] {
        let ran = command.run();
        ran.exits(Exit::Success);
        assert!(ran.stdout.starts_with("no problems: "), "{ran:?}");
        ran.prints("the proxy must overwrite these headers: X-Auth-Subject, ");
    }
}

#[test]
fn followers_without_a_key_ring_cause_a_warning() {
    let (_folder, path) = file("authmesh.toml", good() + "[server]\nfollowers = [\"orders\"]\n");
    let ran = authmesh(&["config", "check", &path]).run();
    ran.exits(Exit::Success).notes("cluster.key_ring_file is not set");
}

#[test]
fn problems_are_reported_with_file_and_line() {
    let (_folder, path) = file("authmesh.toml", "[server]\nlisten = \"x\"\nno_such_key = 1\n");
    for command in ["check", "print"] {
        let ran = authmesh(&["config", command, &path]).run();
        ran.says(Exit::CheckFailed, "").notes("authmesh.toml:2: server.listen");
        ran.notes("authmesh.toml:3: ").notes(" problems\n");
    }
}

#[test]
fn unusable_key_rings_are_problems() {
    let (_ring, ring) = file("ring", "naming = \"s3cret\"\nsealing = []\n");
    let (_folder, path) = file(
        "authmesh.toml",
        format!("{}[cluster]\nkey_ring_file = \"{ring}\"\n", good()),
    );
    let ran = authmesh(&["config", "check", &path]).run();
    ran.says(Exit::CheckFailed, "").hides("s3cret");
    ran.notes("authmesh.toml:5: cluster.key_ring_file cannot be used: key ring ");
}

#[test]
fn missing_files_give_exit_code_2() {
    let (folder, _path) = file("authmesh.toml", "");
    let folder = folder.path().to_str().unwrap();
    for path in ["no-such-file.toml", folder] {
        authmesh(&["config", "check", path]).run().fails(path);
    }
    authmesh(&["config", "check"])
        .env("AUTHMESH_CONFIG", "no-such-file.toml")
        .run()
        .fails("no-such-file.toml");
}

#[test]
fn print_shows_sources_but_no_secrets() {
    let (_folder, path) = file("authmesh.toml", good());
    let ran = authmesh(&["config", "print", &path])
        .env("AUTHMESH_ADMIN_TOKEN", "correct-horse-battery-staple")
        .env("AUTHMESH_ADMIN_LISTEN", "127.0.0.1:9999")
        .run();
    ran.exits(Exit::Success).prints("127.0.0.1:9999");
    ran.prints("AUTHMESH_ADMIN_LISTEN").hides("correct-horse");
}

#[test]
fn default_file_lacks_only_required_settings() {
    let ran = authmesh(&["config", "default"]).run();
    ran.exits(Exit::Success);
    let (_folder, path) = file("authmesh.toml", &ran.stdout);
    let ran = authmesh(&["config", "check", &path]).run();
    ran.exits(Exit::CheckFailed).notes("issuers[0].url");
}
