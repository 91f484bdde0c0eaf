//! Proves that `authmesh-proto` needs no standard library, by importing it into the probe: a `no_std` static library.

use anyhow::{anyhow, bail};

use crate::Result;
use crate::shell::{CommandOutput, capture, command_line};
use crate::steps::Outcome;
use crate::tools::Tools;
use crate::workspace::Workspace;

const PROBE_MANIFEST: &str = "crates/authmesh-proto/probe/Cargo.toml";

/// The compiler's "duplicate lang item" error. It means that std is linked, whose panic handler clashes with the
/// probe's.
const TWO_PANIC_HANDLERS: &str = "error[E0152]";

pub(crate) fn run(workspace: &Workspace, tools: &Tools) -> Outcome {
    let check = || -> Result<()> {
        copy_lock_file(workspace)?;
        let normal_build = build(workspace, tools, &[])?;
        check_build(normal_build.ok, &normal_build.stderr)?;
        let control = build(workspace, tools, &["--features", "control"])?;
        check_control_build(control.ok, &control.stderr)
    };
    check().into()
}

/// Copies the workspace's lock file to the probe, so that it tests the dependency versions that are shipped.
fn copy_lock_file(workspace: &Workspace) -> Result<()> {
    let from = workspace.root().join("Cargo.lock");
    let to = workspace.root().join(PROBE_MANIFEST).with_file_name("Cargo.lock");
    fs_err::copy(from, to)?;
    Ok(())
}

fn build(workspace: &Workspace, tools: &Tools, extra_args: &[&str]) -> Result<CommandOutput> {
    let mut command = tools.cargo(workspace);
    // The compiler finds a second panic handler before it generates any code.
    command
        .args(["check", "--manifest-path", PROBE_MANIFEST, "--target-dir"])
        .arg(workspace.target().join("probe"));
    command.args(extra_args);
    println!("    $ {}", command_line(&command));
    capture(&mut command)
}

fn check_build(ok: bool, stderr: &str) -> Result<()> {
    if ok {
        return Ok(());
    }
    if !stderr.contains(TWO_PANIC_HANDLERS) {
        bail!("the probe did not build, but not because of std:\n{stderr}");
    }
    let culprit = crate_that_imports_std(stderr).unwrap_or("one of its dependencies");
    Err(anyhow!(
        "authmesh-proto depends on std, brought in by {culprit}\n    \
         Look for a missing `#![no_std]` or `default-features = false`:\n    \
         cargo tree --package authmesh-proto --edges normal,features\n{stderr}"
    ))
}

/// The control build links std on purpose, and must fail. Otherwise the probe could not detect std.
fn check_control_build(ok: bool, stderr: &str) -> Result<()> {
    if !ok && stderr.contains(TWO_PANIC_HANDLERS) {
        println!("    the control build, which links std on purpose, failed as expected");
        return Ok(());
    }
    Err(anyhow!(
        "the control build links std but did not fail with E0152, so the probe proves nothing: check that it still has \
         its panic handler\n{stderr}"
    ))
}

/// The crate in the compiler's note "first defined in crate `std` (which `bincode` depends on)".
fn crate_that_imports_std(stderr: &str) -> Option<&str> {
    let (_, rest) = stderr.split_once("defined in crate `std` (which `")?;
    rest.split('`').next()
}

#[cfg(test)]
mod tests {

    use super::*;

    const STD: &str = "error[E0152]: found duplicate lang item `panic_impl`\n   = note: the lang item is first defined \
                       in crate `std` (which `bincode` depends on)\n";

    #[test]
    fn error_names_the_crate_that_brings_std() {
        let error = check_build(false, STD).unwrap_err().to_string();
        assert!(
            error.lines().next().unwrap().ends_with("brought in by bincode"),
            "{error}"
        );
        assert!(error.contains("default-features"), "{error}");
    }

    #[test]
    fn other_build_failures_are_not_blamed_on_std() {
        let error = check_build(false, "error[E0433]: cannot find module")
            .unwrap_err()
            .to_string();
        assert!(error.contains("not because of std"), "{error}");
        assert!(error.contains("E0433"), "{error}");
    }

    #[test]
    fn control_build_must_fail_because_of_std() {
        assert!(check_build(true, "").is_ok());
        assert!(check_control_build(false, STD).is_ok());
        assert!(check_control_build(true, "").is_err());
        assert!(check_control_build(false, "error: no such feature").is_err());
    }
}
