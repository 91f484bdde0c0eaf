//! Runs each fuzz target for a short time. The corpora stay on disk, so that each run continues the last one.
//!
//! Targets include private parsers with `#[path]`, because public entry points would widen the SDK's API. They sign or
//! encrypt their input, so that mutations reach the parser. They depend on libFuzzer only under `cfg(fuzzing)`, so CI
//! can lint them without a C++ compiler. Sanitizers are off, because they need a nightly compiler and our code has no
//! `unsafe`.

use std::process::Command;

use anyhow::{anyhow, ensure};

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

const CARGO_FUZZ_VERSION: &str = "0.13.2";
const SECONDS_PER_TARGET: u32 = 10;

/// Runs the targets in `tests/fuzz`.
pub(crate) fn run_rust(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let program = tools.install_crate(workspace, "cargo-fuzz", CARGO_FUZZ_VERSION, None)?;
    let cargo_fuzz = |subcommand: &str| {
        let mut command = tools.program_in(&workspace.root().join("tests/fuzz"), &program);
        command
            .args([subcommand, "--fuzz-dir=."])
            .env_remove("RUSTC_WORKSPACE_WRAPPER");
        command
    };
    run_targets(cargo_fuzz("list"), |target| {
        let mut command = cargo_fuzz("run");
        // Sanitizers need a nightly compiler, and the parsers have no unsafe code.
        command.args(["--dev", "--sanitizer=none", target, "--"]);
        command.args(["-timeout=20", "-verbosity=0", "-print_funcs=0", "-print_final_stats=1"]);
        command.arg(format!("-max_total_time={SECONDS_PER_TARGET}"));
        command
    })
}

/// Runs the targets of the Go package.
pub(crate) fn run_go(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let go_test = |argument: &str| {
        let mut command = tools.program_in(&workspace.root().join("clients/go"), "go");
        command.args(["test", argument]);
        command
    };
    run_targets(go_test("-list=^Fuzz"), |target| {
        let mut command = go_test(&format!("-fuzz=^{target}$"));
        // By default, Go spends up to a minute on shortening each new input.
        command.args(["-run=^$", "-fuzzminimizetime=10x"]);
        command.arg(format!("-fuzztime={SECONDS_PER_TARGET}s"));
        command
    })
}

/// Runs each target that `list` prints. A finding does not stop the other targets.
fn run_targets(mut list: Command, fuzz: impl Fn(&str) -> Command) -> Result<()> {
    let output = shell::read(&mut list)?;
    // Go ends its list with a summary.
    let mut targets: Vec<_> = output.lines().filter(|line| !line.contains(' ')).collect();
    ensure!(!targets.is_empty(), "`{}` lists no target", shell::command_line(&list));
    targets.retain(|target| shell::run(&mut fuzz(target)).is_err());
    match targets.as_slice() {
        [] => Ok(()),
        failed => Err(anyhow!("see above for {}", failed.join(", "))),
    }
}
