//! Builds the release packages. A separate crate does the work, so that xtask stays quick to compile.

use crate::shell;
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
