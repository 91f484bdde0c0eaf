//! Builds the release packages. A separate crate does the work, so that xtask stays quick to compile.

use clap::Args;

use crate::shell;
use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Error, Exit, Result};

/// Arguments of `cargo xtask dist`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct DistOptions {
    /// Passed on to authmesh-dist, which also prints its own `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Builds and runs authmesh-dist. The build is optimized, because the program does a lot of compression. It runs in the
/// current directory, so that the user's relative paths work.
pub(crate) fn run(workspace: &Workspace, options: &DistOptions) -> Result<Exit> {
    let mut dist = shell::cargo();
    dist.args(["run", "--release", "--quiet", "--package", "authmesh-dist"])
        .arg("--manifest-path")
        .arg(workspace.root().join("Cargo.toml"))
        .arg("--")
        .args(&options.arguments);
    let status = dist
        .status()
        .map_err(|error| Error(format!("could not start cargo: {error}")))?;
    Ok(match status.code() {
        Some(0) => Exit::Passed,
        // The caller must first install a tool or correct an argument.
        Some(2) => Exit::Unusable,
        _ => Exit::Failed,
    })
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
    let read_sums = |folder: &std::path::Path| {
        let path = folder.join("packages/SHA256SUMS");
        std::fs::read_to_string(&path).map_err(|error| Error(format!("could not read {}: {error}", path.display())))
    };
    let sums = read_sums(workspace.target())?;
    let clone_sums = read_sums(&clone.join("target"))?;
    // A failure is harmless: the removal only saves disk space.
    let _ = std::fs::remove_dir_all(&clone);
    if sums == clone_sums {
        return Ok(());
    }
    Err(Error(format!(
        "two runs differ. Commit your changes first, because the clone does not have them.\nhere:\n{sums}clone:\n{clone_sums}"
    )))
}
