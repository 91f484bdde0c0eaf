//! Builds the server of the last release, for upgrade tests.

use std::path::PathBuf;

use fs_err as fs;

use crate::Result;
use crate::shell::{self, capture, run};
use crate::tools::Tools;
use crate::workspace::Workspace;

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

#[derive(Debug, Clone, Copy)]
pub(crate) enum Profile {
    Debug,
    Release,
}

/// Builds the server, unless an earlier call has done so, and returns its path.
pub(crate) fn build_last_release(workspace: &Workspace, tools: &Tools, profile: Profile) -> Result<PathBuf> {
    let commit = last_release(workspace, tools)?;
    let (profile_name, profile_folder) = match profile {
        Profile::Debug => ("dev", "debug"),
        Profile::Release => ("release", "release"),
    };
    let folder = workspace.target().join("previous");
    let program = folder.join(format!("authmesh-{commit}-{profile_folder}"));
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
        .args(["--profile", profile_name])
        .env("CARGO_TARGET_DIR", &target))?;
    fs::rename(target.join(profile_folder).join("authmesh"), &program)?;
    // A failure is harmless: the removal only saves disk space.
    let _ = fs::remove_dir_all(&sources);
    Ok(program)
}
