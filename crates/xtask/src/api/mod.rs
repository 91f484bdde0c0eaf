//! `cargo xtask api`: checks that programs that compile with the last release also compile with the working tree.
//!
//! cargo-semver-checks compares the items that each crate defines. It does not follow a re-export into another crate,
//! so [`paths`] checks those. [`list`] detects additions.

mod hidden;
pub(crate) mod list;
mod paths;
mod sources;

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::shell::{self, run as run_command};
use crate::steps::Steps;
use crate::tools::{Tools, make_dir};
use crate::workspace::Workspace;
use crate::{Error, Exit, Result, previous};

/// Its version must support the rustdoc output of current compilers.
const SEMVER_TOOL: &str = "cargo-semver-checks";
const SEMVER_TOOL_VERSION: &str = "0.51.0";

/// Has no stable API, so that the protocol's names can improve. The compiler checks those of its types that users see:
/// `tests/compat` names them. [`paths`] still checks the re-exports of other crates.
const UNSTABLE_CRATE: &str = "authmesh_proto";

/// Arguments of `cargo xtask api`.
#[derive(Debug, Default, Args)]
pub(crate) struct ApiOptions {
    /// Only rewrite the list of public items, tests/compat/public-api.txt.
    #[arg(long)]
    update_list: bool,
}

pub(crate) fn run(workspace: &Workspace, options: &ApiOptions) -> Result<Exit> {
    if options.update_list {
        list::update(workspace)?;
        return Ok(Exit::Passed);
    }

    let tools = Tools::installed()?;
    let tool = tools.install_crate(workspace, SEMVER_TOOL, SEMVER_TOOL_VERSION)?;
    let old_folder = document_last_release(workspace, &tools)?;
    let new_folder = document(workspace, &build_folder(workspace))?;
    let old = paths::Docs::read(&old_folder)?;
    let new = paths::Docs::read(&new_folder)?;
    // `new` still has the items hidden, as rustdoc's readers see them.
    reveal_stable_items(&new_folder, &new)?;
    let mut steps = Steps::default();
    steps.run("facade", "the crate authmesh shows every documented item", || {
        match new.paths_hidden_by_facade().as_slice() {
            [] => Ok(()),
            hidden => Err(Error(format!(
                "list these in crates/authmesh/src/lib.rs: {}",
                hidden.join(", ")
            ))),
        }
        .into()
    });
    steps.run(
        "paths",
        "every public path exists, including hidden ones and re-exports",
        || {
            let mut missing = old.paths_missing_from(&new);
            missing.retain(|path| is_promised(path));
            match missing.as_slice() {
                [] => Ok(()),
                missing => Err(Error(format!("these paths are gone: {}", missing.join(", ")))),
            }
            .into()
        },
    );
    steps.run("list", "the list of public items has every path", || {
        list::check_contains(workspace, new.paths(paths::Selection::All)).into()
    });
    steps.run("items", "the items of each crate are compatible", || {
        let is_incompatible = |name: &&str| {
            let file = format!("{name}.json");
            let mut compare = tools.program(workspace, &tool);
            compare.args(["semver-checks", "--release-type", "minor"]);
            compare.arg("--baseline-rustdoc").arg(old_folder.join(&file));
            compare.arg("--current-rustdoc").arg(new_folder.join(&file));
            run_command(&mut compare).is_err()
        };
        let stable_crates = old.crate_names().filter(|name| *name != UNSTABLE_CRATE);
        match stable_crates.filter(is_incompatible).collect::<Vec<_>>().as_slice() {
            [] => Ok(()),
            crates => Err(Error(format!("see above for {}", crates.join(", ")))),
        }
        .into()
    });
    println!("\n{}", steps.summary("api"));
    Ok(if steps.any_failed() { Exit::Failed } else { Exit::Passed })
}

/// Whether users may rely on a public path. The module `internal` of a crate is only for our other crates.
fn is_promised(path: &str) -> bool {
    match path.split("::").collect::<Vec<_>>()[..] {
        ["authmesh", ..] => true,
        [UNSTABLE_CRATE, ..] | [_, "internal", ..] => false,
        _ => true,
    }
}

fn reveal_stable_items(folder: &Path, docs: &paths::Docs) -> Result<()> {
    docs.crate_names()
        .try_for_each(|name| hidden::reveal_stable_items(&folder.join(format!("{name}.json"))))
}

/// The target directory for both versions, so that their dependencies are compiled once.
fn build_folder(workspace: &Workspace) -> PathBuf {
    workspace.target().join("previous/target")
}

/// Returns the folder with the rustdoc JSON of the last release. Reuses that of an earlier run with the same compiler.
fn document_last_release(workspace: &Workspace, tools: &Tools) -> Result<PathBuf> {
    let release = previous::last_release(workspace, tools)?;
    let version = shell::capture(shell::cargo().arg("--version"))?.stdout;
    let version = version.split_whitespace().nth(1).unwrap_or_default();
    let folder = workspace.target().join(format!("previous/api-{release}-{version}"));
    if folder.is_dir() {
        return Ok(folder);
    }
    let target = build_folder(workspace);
    make_dir(&target)?;
    let sources = previous::check_out(workspace, tools, &release)?;
    let old_workspace = Workspace::containing(&sources)?;
    let docs = document(&old_workspace, &target)?;
    reveal_stable_items(&docs, &paths::Docs::read(&docs)?)?;
    // Cargo tells the two checkouts apart only by the times of their files, and would take these builds for current.
    let mut clean = cargo_for_public_crates("clean", &old_workspace, &target);
    run_command(&mut clean)?;
    fs::rename(docs, &folder).map_err(|error| Error(format!("could not keep {}: {error}", folder.display())))?;
    // A failure is harmless: the removal only saves disk space.
    let _ = fs::remove_dir_all(&sources);
    Ok(folder)
}

/// Writes the rustdoc JSON of all public crates, and returns its folder. cargo-semver-checks could do that itself, but
/// would compile the dependencies again for each crate.
fn document(workspace: &Workspace, target: &Path) -> Result<PathBuf> {
    let folder = target.join("doc");
    // It may have the file of a crate that no longer exists.
    let _ = fs::remove_dir_all(&folder);
    let mut doc = cargo_for_public_crates("doc", workspace, target);
    doc.args(["--no-deps", "--lib", "--all-features"])
        // The format is unstable. The tool and the compiler must know the same version of it.
        .env("RUSTC_BOOTSTRAP", "1")
        .env(
            "RUSTDOCFLAGS",
            "-Z unstable-options --document-private-items --document-hidden-items --output-format=json --cap-lints=allow",
        );
    run_command(&mut doc)?;
    Ok(folder)
}

fn cargo_for_public_crates(subcommand: &str, workspace: &Workspace, target: &Path) -> std::process::Command {
    let mut cargo = shell::cargo();
    cargo.current_dir(workspace.root()).env("CARGO_TARGET_DIR", target);
    cargo.args([subcommand, "--locked"]);
    cargo.args(workspace.public_crates().iter().map(|name| format!("--package={name}")));
    cargo
}
