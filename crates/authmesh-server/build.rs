//! Tells the program its commit, which `authmesh --version` prints. Without git, it prints only the version.

use std::env;
use std::path::Path;
use std::process::Command;

/// Where this package is in the repository. Elsewhere, the commit would be that of someone else's project.
const HERE: &str = "crates/authmesh-server/";

/// The crates of this repository that the program is made of.
const LINKED_CRATES: [&str; 10] = [
    "core", "gossip", "jose", "oidc", "ports", "proto", "redis", "server", "tokens", "tower",
];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let commit = commit();
    println!(
        "cargo::rustc-env=AUTHMESH_COMMIT={}",
        commit.as_deref().unwrap_or_default()
    );
    if commit.is_none() {
        return;
    }
    // A change to these compiles the program anyway, so it may as well get the current commit.
    for name in LINKED_CRATES {
        println!("cargo::rerun-if-changed=../authmesh-{name}/src");
    }
    // Each commit changes this file. Only a release is worth compiling everything again.
    if env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"])
        && Path::new(&log).exists()
    {
        println!("cargo::rerun-if-changed={log}");
    }
}

/// The commit and its date, such as ` (5778b00023, 2026-12-22)`.
fn commit() -> Option<String> {
    let is_ours = git(&["ls-files", "--full-name", "--error-unmatch", "Cargo.toml"])? == format!("{HERE}Cargo.toml");
    let line = git(&["log", "-1", "--format=%H %cs"]).filter(|_| is_ours)?;
    let (hash, date) = line.split_once(' ')?;
    Some(format!(" ({}, {date})", hash.get(..10)?))
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
