//! Type-checks what users compile and the tests do not. Nothing is linked or run.
//!
//! In a build of the whole workspace, crates get features that only other members enable, so each check selects only
//! the packages that a user would.

use std::env::consts::ARCH;
use std::process::Command;

use anyhow::ensure;
use fs_err as fs;

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

const SDK_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");
/// The `rust-version` of sqlx, which the databases of the token records need.
const DATABASE_VERSION: &str = "1.94";

/// The Rust version, and the arguments of `cargo check`. `tests/support/tools/conda.py` lists the versions and targets.
const SELECTIONS: [(&str, &str); 6] = [
    (
        SDK_VERSION,
        "-p authmesh --features=axum,actix,tonic,oidc,redis,gossip,testkit",
    ),
    (SDK_VERSION, "-p authmesh-core --no-default-features"),
    (DATABASE_VERSION, "-p authmesh-server"),
    (DATABASE_VERSION, "-p authmesh-server --no-default-features"),
    (
        DATABASE_VERSION,
        "-p authmesh -p authmesh-server --all-features --target=aarch64-apple-darwin",
    ),
    (
        DATABASE_VERSION,
        "-p authmesh --all-features --target=x86_64-pc-windows-msvc",
    ),
];

pub(crate) fn check_selections(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let results = SELECTIONS.iter().map(|(version, arguments)| {
        shell::run(
            cargo_check(workspace, tools, version)?
                .arg("--locked")
                .args(arguments.split(' ')),
        )
    });
    results.fold(Ok(()), Result::and)
}

/// Checks the published crates in a workspace that has only their packages. `cargo package` would verify each with a
/// build of its own.
pub(crate) fn check_packages(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let folder = workspace.target().join("crates");
    let _ = fs::remove_dir_all(&folder);
    let mut package = tools.cargo(workspace);
    package
        .args(["package", "--no-verify", "--allow-dirty", "--target-dir"])
        .arg(&folder);
    shell::run(package.args(workspace.published_packages().map(|name| format!("--package={name}"))))?;

    let mut manifest = "[workspace]\nresolver = '3'\nmembers = ['authmesh*']\n[patch.crates-io]\n".to_owned();
    for name in workspace.published_packages() {
        let unpacked = format!("{name}-{}", env!("CARGO_PKG_VERSION"));
        // `-m` gives the files today's date, or else cargo would reuse the result of an earlier run.
        shell::run(
            tools
                .program_in(&folder, "tar")
                .args(["-xmzf", &format!("package/{unpacked}.crate")]),
        )?;
        manifest += &format!("{name}.path = '{unpacked}'\n");
    }
    fs::write(folder.join("Cargo.toml"), manifest)?;
    fs::copy(workspace.root().join("Cargo.lock"), folder.join("Cargo.lock"))?;
    let mut cargo = cargo_check(workspace, tools, DATABASE_VERSION)?;
    shell::run(cargo.current_dir(folder).args(["--workspace", "--all-features"]))
}

fn cargo_check(workspace: &Workspace, tools: &Tools, version: &str) -> Result<Command> {
    let tools = tools.with_conda_program(workspace, &format!("rustc-{version}"))?;
    let rustc = shell::read(tools.program(workspace, "rustc").arg("--version"))?;
    ensure!(
        rustc.starts_with(&format!("rustc {version}.")),
        "`rustc` must be Rust {version}, but it is {rustc}"
    );
    print!("    {rustc}");

    let fake_cc = workspace.root().join("tests/support/tools/fake-cc.sh");
    let mut cargo = tools.program(workspace, "cargo");
    cargo
        .arg("check")
        .env("CARGO_TARGET_DIR", workspace.target().join("type-checks"))
        .env("CARGO_INCREMENTAL", "0")
        .envs([("CC", &fake_cc), ("AR", &fake_cc)])
        // Otherwise, the user's settings could select another compiler than the one that was checked.
        .envs([("RUSTC", "rustc"), ("RUSTC_WRAPPER", ""), ("RUSTC_WORKSPACE_WRAPPER", "")])
        // The linker of conda-forge would link build scripts to another C library than the system's.
        .env(format!("CARGO_TARGET_{}_UNKNOWN_LINUX_GNU_LINKER", ARCH.to_uppercase()), "cc");
    Ok(cargo)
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
