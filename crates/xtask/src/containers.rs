//! Tests the container image in Podman, with a debug build of the server in place of the slow build of a release.

use std::path::{Path, PathBuf};

use fs_err as fs;

use crate::machine::cpu_count;
use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

/// With `--workspace`, cargo reuses the builds of the other test commands.
const TESTS: [&str; 2] = ["--workspace", "--test=soak"];

pub(crate) fn test(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let folder = workspace.target().join("containers");
    let static_server = build_static_server(workspace, tools, &folder)?;
    // This also puts the usual server back in its place.
    let programs = ["--bin=authmesh", "--bin=authmesh-dist"];
    shell::run(tools.cargo_build(workspace).args(TESTS).args(programs))?;

    let packages = folder.join("packages");
    let mut dist = tools.program(workspace, workspace.debug_program("authmesh-dist"));
    shell::run(dist.arg("--program").arg(static_server).arg("--out").arg(&packages))?;

    shell::run(
        tools
            .cargo_test(workspace, &TESTS, cpu_count())
            .arg("containers::")
            .env("AUTHMESH_BIN", workspace.debug_program("authmesh"))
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

    fs::create_dir_all(folder)?;
    let copy = folder.join("authmesh");
    fs::copy(workspace.debug_program("authmesh"), &copy)?;
    Ok(copy)
}
