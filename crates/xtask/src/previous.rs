//! Builds the server of the last release, for upgrade tests.

use std::path::PathBuf;

use fs_err as fs;

use crate::Result;
use crate::shell::{self, capture, run};
use crate::tools::Tools;
use crate::workspace::Workspace;

/// The variable in which tests find that server.
pub(crate) const VARIABLE: &str = "AUTHMESH_PREVIOUS_BIN";

/// What counts as the last release until the first tag exists.
const FALLBACK_COMMIT: &str = "0cc8cc2f0eb451bfc9c449b264ecd4ef8ecb98d3";

/// The git revision of the last release: the newest tag `v...` that is reachable from `HEAD`.
fn last_release(workspace: &Workspace, tools: &Tools) -> Result<String> {
    let mut git = tools.program(workspace, "git");
    let tag = capture(git.args(["describe", "--tags", "--match", "v*", "--abbrev=0", "HEAD"]))?;
    Ok(if tag.ok { tag.stdout.trim() } else { FALLBACK_COMMIT }.to_owned())
}

/// Checks out a commit into `previous/sources` in the target directory, replacing what is there. Returns that folder.
fn check_out(workspace: &Workspace, tools: &Tools, commit: &str) -> Result<PathBuf> {
    let sources = workspace.target().join("previous/sources");
    let _ = fs::remove_dir_all(&sources);
    let git = || tools.program(workspace, "git");
    run(git().args(["clone", "--quiet", "--no-checkout", "."]).arg(&sources))?;
    run(git().arg("-C").arg(&sources).args(["checkout", "--quiet", commit]))?;
    Ok(sources)
}

/// Builds the server without optimization, unless an earlier call has done so, and returns its path.
pub(crate) fn build_last_release(workspace: &Workspace, tools: &Tools) -> Result<PathBuf> {
    let commit = last_release(workspace, tools)?;
    let folder = workspace.target().join("previous");
    let program = folder.join(format!("authmesh-{commit}-debug"));
    if program.is_file() {
        return Ok(program);
    }
    fs::create_dir_all(&folder)?;
    let sources = check_out(workspace, tools, &commit)?;
    let build = ["build", "--locked", "--package", "authmesh-server"];
    let target = sources.join("target");
    run(shell::cargo()
        .current_dir(&sources)
        .args(build)
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env("CARGO_TARGET_DIR", &target))?;
    fs::rename(target.join("debug/authmesh"), &program)?;
    // A failure is harmless: the removal only saves disk space.
    let _ = fs::remove_dir_all(&sources);
    Ok(program)
}
