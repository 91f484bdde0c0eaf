//! The one optimized build, which the simulations, the chaos suite and the release check share.
//!
//! It selects the whole workspace, because cargo compiles a dependency again for each set of features. On Linux it is
//! linked statically, as a release is, so the packages can be made from it.

use std::env::consts::ARCH;
use std::path::PathBuf;
use std::process::Command;

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

/// With an explicit target, cargo does not pass the flags to build scripts, which must be linked dynamically.
fn static_target() -> Option<String> {
    cfg!(all(target_os = "linux", target_env = "gnu")).then(|| format!("{ARCH}-unknown-linux-gnu"))
}

/// `cargo build` or `cargo test`. The caller selects the targets.
pub(crate) fn cargo(workspace: &Workspace, tools: &Tools, subcommand: &str) -> Command {
    let mut cargo = tools.cargo(workspace);
    cargo.args([subcommand, "--release", "--workspace"]);
    if let Some(target) = static_target() {
        cargo.args(["--target", &target]);
        cargo.env("CARGO_ENCODED_RUSTFLAGS", "-Ctarget-feature=+crt-static");
    }
    // Clippy as the compiler turns off some optimizations.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    cargo
}

/// Builds these programs, and returns their paths.
pub(crate) fn build<const N: usize>(workspace: &Workspace, tools: &Tools, names: [&str; N]) -> Result<[PathBuf; N]> {
    shell::run(cargo(workspace, tools, "build").args(names.map(|name| format!("--bin={name}"))))?;
    let folder = workspace.target().join(static_target().unwrap_or_default());
    Ok(names.map(|name| folder.join("release").join(name)))
}
