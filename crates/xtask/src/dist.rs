//! Builds the release packages. A separate crate does the work, so that xtask stays quick to compile.

use anyhow::anyhow;

use crate::shell;
use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Exit, Result};

/// Builds and runs authmesh-dist. The build is optimized, because the program does a lot of compression. It runs in the
/// current directory, so that the user's relative paths work.
pub(crate) fn run(workspace: &Workspace, arguments: &[String]) -> Result<Exit> {
    let mut dist = shell::cargo();
    dist.args(["run", "--release", "--quiet", "--package", "authmesh-dist"])
        .arg("--manifest-path")
        .arg(workspace.root().join("Cargo.toml"))
        .arg("--");
    shell::run_suite(dist.args(arguments))
}

/// Builds the release packages in this checkout and in a fresh clone, and checks that their checksums are equal.
pub(crate) fn check_reproducible(workspace: &Workspace, tools: &Tools) -> Result<()> {
    shell::run(tools.cargo(workspace).args(["xtask", "dist"]))?;
    let clone = workspace.target().join("dist-clone");
    let _ = std::fs::remove_dir_all(&clone);
    let mut git = tools.program(workspace, "git");
    shell::run(git.args(["clone", "--quiet", "."]).arg(&clone))?;
    let mut dist_in_clone = tools.cargo(workspace);
    dist_in_clone
        .current_dir(&clone)
        .args(["xtask", "dist"])
        .env_remove("CARGO_TARGET_DIR");
    shell::run(&mut dist_in_clone)?;
    let sums = fs_err::read_to_string(workspace.target().join("packages/SHA256SUMS"))?;
    let clone_sums = fs_err::read_to_string(clone.join("target/packages/SHA256SUMS"))?;
    // A failure is harmless: the removal only saves disk space.
    let _ = std::fs::remove_dir_all(&clone);
    if sums == clone_sums {
        return Ok(());
    }
    Err(anyhow!(
        "two runs differ. Commit your changes first, because the clone does not have them.\nhere:\n{sums}clone:\n{clone_sums}"
    ))
}
