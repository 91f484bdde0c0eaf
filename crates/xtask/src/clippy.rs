//! Lints the Rust code and its documentation. The tools must [compile with clippy](Tools::compile_with_clippy).
//!
//! Compiling takes more than half of CI's time, and `cargo clippy` reuses nothing of a test build. With clippy as the
//! compiler, each crate is type-checked only once. That build is a little slower, because clippy turns off the
//! optimizations of MIR. Rustdoc cannot reuse it, so CI leaves the API documentation to `release-check`.
//!
//! Moving slow tests there instead would reveal their faults only after a merge. An `unsafe impl` of `Send` and `Sync`
//! for a node's state would save about a sixth of the compile time of the core and the server, which is not worth
//! `unsafe` code.

use std::process::Command;

use anyhow::anyhow;
use serde_json::Value;

use crate::Result;
use crate::shell::{self, CommandOutput, capture, command_line};
use crate::tools::Tools;
use crate::workspace::Workspace;

/// Selects every target. `--tests` omits the test programs that `cargo test` does not run by default. `--all-targets`
/// would also compile each library and program without tests a second time, as a benchmark.
const TARGETS: [&[&str]; 2] = [
    &["--lib", "--bins", "--examples", "--tests"],
    &["--test=*", "--bench=*"],
];

/// Lints without generating code.
pub(crate) fn check(workspace: &Workspace, tools: &Tools) -> Result<()> {
    lint_all_targets(|| {
        let mut cargo = cargo_beside_the_tests(workspace, tools);
        cargo.arg("check");
        cargo
    })
}

/// Builds what the tests have not built. Cargo repeats the warnings about the rest.
pub(crate) fn build(workspace: &Workspace, tools: &Tools) -> Result<()> {
    lint_all_targets(|| tools.cargo_build(workspace))
}

/// Reuses the results of [`check`].
pub(crate) fn build_docs(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let mut cargo = cargo_beside_the_tests(workspace, tools);
    cargo.env("RUSTDOCFLAGS", "-D warnings");
    shell::run(cargo.args(["doc", "--workspace", "--no-deps", "--lib"]))
}

/// Cargo with a target directory of its own, so that it can run while tests are built.
fn cargo_beside_the_tests(workspace: &Workspace, tools: &Tools) -> Command {
    let mut cargo = tools.cargo(workspace);
    cargo.env("CARGO_TARGET_DIR", workspace.target().join("lint"));
    cargo
}

fn lint_all_targets(cargo: impl Fn() -> Command) -> Result<()> {
    let mut findings = Vec::new();
    let mut has_built = true;
    for targets in TARGETS {
        let mut cargo = cargo();
        cargo.args(["--workspace", "--keep-going", "--quiet", "--message-format=json"]);
        println!("    $ {}", command_line(cargo.args(targets)));
        let CommandOutput { ok, stdout, stderr } = capture(&mut cargo)?;
        eprint!("{stderr}");
        has_built &= ok;
        for finding in stdout.lines().filter_map(parse_finding) {
            // A library is compiled a second time with its tests.
            if !findings.contains(&finding) {
                println!("{finding}");
                findings.push(finding);
            }
        }
    }
    match (findings.len(), has_built) {
        (0, true) => Ok(()),
        (0, false) => Err(anyhow!("the build failed")),
        (count, _) => Err(anyhow!("warnings and errors: {count}")),
    }
}

/// The text of a warning or an error, from one line of cargo's JSON output.
fn parse_finding(line: &str) -> Option<String> {
    let line: Value = serde_json::from_str(line).ok()?;
    let message = &line["message"];
    let is_finding = matches!(message["level"].as_str()?, "warning" | "error");
    Some(message["rendered"].as_str().filter(|_| is_finding)?.to_owned())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_warning_fails_even_if_nothing_is_compiled_again() {
        let project = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| fs::write(project.path().join(path), text).unwrap();
        write(
            "Cargo.toml",
            "package = { name = 'a', edition = '2024' }\nlib.path = 'lib.rs'\n\
             test = [{ name = 'slow', path = 'slow.rs', test = false }]\n\
             bench = [{ name = 'fast', path = 'fast.rs' }]\n[workspace]\n",
        );
        let lint = || {
            lint_all_targets(|| {
                let mut cargo = shell::cargo();
                cargo
                    .arg("check")
                    .env("CARGO_TARGET_DIR", project.path().join("target"));
                cargo.current_dir(project.path());
                cargo
            })
        };
        write("lib.rs", "fn unused() {}");
        write("slow.rs", "fn unused_in_a_test() {}");
        write("fast.rs", "fn unused_in_a_benchmark() {}");
        for _ in 0..2 {
            assert_eq!(lint().unwrap_err().to_string(), "warnings and errors: 3");
        }
    }
}
