//! Builds the SDK and the server with the oldest Rust that the manual promises for each.

use anyhow::ensure;

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

const SDK_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");
/// The `rust-version` of sqlx, which the databases of the token records need.
const DATABASE_VERSION: &str = "1.94";

const FEATURES_WITHOUT_DATABASES: &str = "--features=axum,actix,tonic,oidc,redis,gossip,testkit";

pub(crate) fn build(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let sdk = ["--package=authmesh", FEATURES_WITHOUT_DATABASES];
    let with_databases = [
        "--package=authmesh-server",
        "--package=authmesh",
        "--features=authmesh/tokens",
    ];

    let sdk_result = build_with(workspace, tools, SDK_VERSION, &sdk);
    sdk_result.and(build_with(workspace, tools, DATABASE_VERSION, &with_databases))
}

fn build_with(workspace: &Workspace, tools: &Tools, version: &str, selection: &[&str]) -> Result<()> {
    let tools = tools.with_conda_program(workspace, &format!("rustc-{version}"))?;
    let rustc = shell::read(tools.program(workspace, "rustc").arg("--version"))?;
    ensure!(
        rustc.starts_with(&format!("rustc {version}.")),
        "`rustc` must be Rust {version}, but it is {rustc}"
    );
    print!("    {rustc}");

    let mut cargo = tools.program(workspace, "cargo");
    cargo
        .args(["build", "--locked"])
        .args(selection)
        .env("CARGO_TARGET_DIR", workspace.target().join("oldest-rust"))
        .env("CARGO_INCREMENTAL", "0")
        // Otherwise, the user's settings could select another compiler than the one that was checked.
        .env("RUSTC", "rustc")
        .env("RUSTC_WRAPPER", "")
        .env("RUSTC_WORKSPACE_WRAPPER", "")
        // The system's compiler builds the C code. The linker of conda-forge would link it to another C library.
        .env("CARGO_ENCODED_RUSTFLAGS", "-Clinker=cc");
    shell::run(&mut cargo)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn the_manual_promises_the_version_that_is_built() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        for (file, prefix, version) in [
            ("CONTRIBUTING.md", "Rust ", DATABASE_VERSION),
            ("README.md", "rustup.rs) ", DATABASE_VERSION),
            ("compose.yaml", "FROM rust:", DATABASE_VERSION),
            ("docs/rust/sdk.md", "Rust ", SDK_VERSION),
            ("docs/rust/sdk.md", "Rust ", DATABASE_VERSION),
            ("docs/start/install.md", "Rust ", DATABASE_VERSION),
            ("docs/start/quickstart.md", "Rust ", DATABASE_VERSION),
        ] {
            let promise = format!("{prefix}{version}");
            let text = fs::read_to_string(root.join(file)).unwrap();
            assert!(text.contains(&promise), "{file} lacks `{promise}`");
        }
    }
}
