//! Builds earlier versions of the server for upgrade tests and benchmarks, and checks that the last release's public
//! API still exists.

use std::path::{Path, PathBuf};

use crate::shell::{self, capture, run};
use crate::tools::{Tools, make_dir};
use crate::workspace::Workspace;
use crate::{Error, Result};

/// What counts as the last release until the first tag exists.
const FALLBACK_COMMIT: &str = "075099e8d02f79bfcc808064e1890243db9ad02e";

/// The tool that compares the APIs. Its version must support the rustdoc output of current compilers.
const SEMVER_TOOL: &str = "cargo-semver-checks";
const SEMVER_TOOL_VERSION: &str = "0.51.0";

/// The git revision of the last release: the newest tag `v...` that is reachable from `HEAD`.
fn last_release(workspace: &Workspace, tools: &Tools) -> Result<String> {
    let mut git = tools.program(workspace, "git");
    let tag = capture(git.args(["describe", "--tags", "--match", "v*", "--abbrev=0", "HEAD"]))?;
    Ok(if tag.ok { tag.stdout.trim() } else { FALLBACK_COMMIT }.to_owned())
}

/// Checks out a commit into `previous/sources` in the target directory, replacing what is there. Returns that folder.
fn check_out(workspace: &Workspace, tools: &Tools, commit: &str) -> Result<PathBuf> {
    let sources = workspace.target().join("previous/sources");
    let _ = std::fs::remove_dir_all(&sources);
    let git = || tools.program(workspace, "git");
    run(git().args(["clone", "--quiet", "--no-checkout", "."]).arg(&sources))?;
    run(git().arg("-C").arg(&sources).args(["checkout", "--quiet", commit]))?;
    Ok(sources)
}

/// Builds the server of the last release, and returns its path.
pub(crate) fn program(workspace: &Workspace, tools: &Tools) -> Result<PathBuf> {
    build_server(workspace, tools, &last_release(workspace, tools)?, Profile::Debug)
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Profile {
    Debug,
    Release,
}

/// Builds the server of a commit, unless an earlier call has done so, and returns its path.
pub(crate) fn build_server(workspace: &Workspace, tools: &Tools, commit: &str, profile: Profile) -> Result<PathBuf> {
    let (profile_name, profile_folder) = match profile {
        Profile::Debug => ("dev", "debug"),
        Profile::Release => ("release", "release"),
    };
    let folder = workspace.target().join("previous");
    let program = folder.join(format!("authmesh-{commit}-{profile_folder}"));
    if program.is_file() {
        return Ok(program);
    }
    make_dir(&folder)?;
    let sources = check_out(workspace, tools, commit)?;
    let build = ["build", "--locked", "--package", "authmesh-server"];
    let target = sources.join("target");
    run(shell::cargo()
        .current_dir(&sources)
        .args(build)
        .args(["--profile", profile_name])
        .env("CARGO_TARGET_DIR", &target))?;
    std::fs::rename(target.join(profile_folder).join("authmesh"), &program)
        .map_err(|error| Error(format!("could not keep the program of {commit}: {error}")))?;
    // A failure is harmless: the removal only saves disk space.
    let _ = std::fs::remove_dir_all(&sources);
    Ok(program)
}

/// The crates with a stable API. `authmesh-proto` is not one of them, because `authmesh` hides its types.
const PUBLIC_CRATES: [&str; 10] = [
    "authmesh",
    "authmesh-actix",
    "authmesh-core",
    "authmesh-gossip",
    "authmesh-jose",
    "authmesh-oidc",
    "authmesh-ports",
    "authmesh-redis",
    "authmesh-testkit",
    "authmesh-tower",
];

/// Checks that programs that compile with the last release also compile with the working tree.
///
/// Builds the rustdoc JSON here, because cargo-semver-checks would recompile all dependencies for each library.
pub(crate) fn check_api(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let tool = install_tool(workspace, tools)?;
    let folder = workspace.target().join("previous");
    make_dir(&folder)?;
    let old_sources = check_out(workspace, tools, &last_release(workspace, tools)?)?;
    let (old_api, new_api) = (folder.join("api"), folder.join("api-now"));
    write_rustdoc_json(workspace, &old_sources, &old_api)?;
    write_rustdoc_json(workspace, workspace.root(), &new_api)?;
    let _ = std::fs::remove_dir_all(&old_sources);
    let mut result = Ok(());
    for library in PUBLIC_CRATES {
        let file = format!("{}.json", library.replace('-', "_"));
        let mut compare = tools.program(workspace, &tool);
        compare.args(["semver-checks", "--release-type", "minor"]);
        compare.arg("--baseline-rustdoc").arg(old_api.join(&file));
        compare.arg("--current-rustdoc").arg(new_api.join(&file));
        result = result.and(run(&mut compare));
    }
    result
}

/// Writes the rustdoc JSON of the public crates in the checkout `sources` to `folder`.
fn write_rustdoc_json(workspace: &Workspace, sources: &Path, folder: &Path) -> Result<()> {
    let target = workspace.target().join("previous/target");
    let mut doc = shell::cargo();
    doc.current_dir(sources)
        .args(["doc", "--locked", "--no-deps", "--lib", "--all-features"])
        .args(PUBLIC_CRATES.map(|library| format!("--package={library}")))
        .env("CARGO_TARGET_DIR", &target)
        // The format is unstable. The tool and the compiler must know the same version of it.
        .env("RUSTC_BOOTSTRAP", "1")
        .env(
            "RUSTDOCFLAGS",
            "-Z unstable-options --document-private-items --document-hidden-items --output-format=json --cap-lints=allow",
        );
    run(&mut doc)?;
    let _ = std::fs::remove_dir_all(folder);
    std::fs::rename(target.join("doc"), folder)
        .map_err(|error| Error(format!("could not keep {}: {error}", folder.display())))
}

fn install_tool(workspace: &Workspace, tools: &Tools) -> Result<PathBuf> {
    let root = workspace.tools().join(format!("{SEMVER_TOOL}-{SEMVER_TOOL_VERSION}"));
    let tool = root.join("bin").join(SEMVER_TOOL);
    if !tool.is_file() {
        let install = [
            "install",
            "--quiet",
            "--locked",
            "--version",
            SEMVER_TOOL_VERSION,
            SEMVER_TOOL,
        ];
        run(tools.cargo(workspace).args(install).arg("--root").arg(&root))?;
    }
    Ok(tool)
}
