//! Tests the container image in Podman, with a debug build of the server in place of the slow build of a release.

use std::fs;
use std::path::{Path, PathBuf};

use crate::artifacts::BuildArtifacts;
use crate::tools::{Tools, make_dir};
use crate::workspace::Workspace;
use crate::{Error, Result, shell};

/// With `--workspace`, cargo reuses the builds of the other test commands.
const TARGETS: [&str; 4] = ["--workspace", "--bin=authmesh", "--bin=authmesh-dist", "--test=soak"];
const TEST_PROGRAM: &str = "release/soak";

pub(crate) fn test(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let folder = workspace.target().join("containers");
    let static_server = build_static_server(workspace, tools, &folder)?;
    // This also puts the usual server back in its place.
    let artifacts = BuildArtifacts::build(workspace, tools, &TARGETS, |_| {})?;

    let packages = folder.join("packages");
    let mut dist = tools.program(workspace, artifacts.program("authmesh-dist")?);
    shell::run(dist.arg("--program").arg(static_server).arg("--out").arg(&packages))?;

    let tests = artifacts
        .tests()
        .find(|program| program.name == TEST_PROGRAM)
        .ok_or_else(|| Error(format!("cargo did not build the tests {TEST_PROGRAM}")))?;
    shell::run(
        tools
            .program_in(&tests.folder, &tests.path)
            .arg("containers::")
            .env("AUTHMESH_BIN", artifacts.program("authmesh")?)
            .env("AUTHMESH_DIST", packages),
    )
}

/// Links the server statically, and returns the path of a copy in `folder`.
fn build_static_server(workspace: &Workspace, tools: &Tools, folder: &Path) -> Result<PathBuf> {
    // `cargo rustc` passes the flags only to the binary. Macros and build scripts must be linked dynamically.
    shell::run(
        tools
            .cargo(workspace)
            .args(["rustc", "--locked", "--package=authmesh-server", "--bin=authmesh"])
            .args(["--", "-Ctarget-feature=+crt-static", "-Cstrip=symbols"]),
    )?;

    make_dir(folder)?;
    let built = workspace.target().join("debug/authmesh");
    let copy = folder.join("authmesh");
    fs::copy(&built, &copy).map_err(|error| Error(format!("could not copy {}: {error}", built.display())))?;
    Ok(copy)
}
