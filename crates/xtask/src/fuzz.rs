//! Runs each fuzz target for a short time. The corpora stay on disk, so that each run continues the last one.
//!
//! Targets include private parsers with `#[path]`, because public entry points would widen the SDK's API. They sign or
//! encrypt their input, so that mutations reach the parser. libFuzzer is a feature, so CI can lint them without a C++
//! compiler. Sanitizers are off, because they need a nightly compiler and our code has no `unsafe`.

use std::process::Command;

use anyhow::{anyhow, ensure};
use fs_err as fs;

use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Result, shell};

const SECONDS_PER_TARGET: u32 = 10;

/// Runs the targets in `tests/fuzz`. Only our own crates get coverage counters, because cargo-fuzz would compile every
/// dependency again.
pub(crate) fn run_rust(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let folder = workspace.root().join("tests/fuzz");
    let targets: Vec<&str> = workspace.programs_of("authmesh-fuzz").collect();
    let mut build = tools.cargo_build(workspace);
    build.args(["--workspace", "--features=authmesh-fuzz/libfuzzer"]);
    build.env("RUSTC_WORKSPACE_WRAPPER", folder.join("instrument.sh"));
    shell::run(build.args(targets.iter().map(|target| format!("--bin={target}"))))?;

    fs::create_dir_all(folder.join("artifacts"))?;
    run_targets(targets, |target| {
        let corpus = folder.join("corpus").join(target);
        fs::create_dir_all(&corpus)?;
        let mut command = tools.program_in(&folder, workspace.debug_program(target));
        command.args(["-timeout=20", "-verbosity=0", "-print_funcs=0", "-print_final_stats=1"]);
        command.arg(format!("-artifact_prefix=artifacts/{target}-"));
        command.arg(format!("-max_total_time={SECONDS_PER_TARGET}")).arg(corpus);
        Ok(command)
    })
}

/// Runs the targets of the Go package.
pub(crate) fn run_go(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let go_test = |argument: &str| {
        let mut command = tools.program_in(&workspace.root().join("clients/go"), "go");
        command.args(["test", argument]);
        command
    };
    let list = shell::read(&mut go_test("-list=^Fuzz"))?;
    // Go ends its list with a summary.
    run_targets(list.lines().filter(|line| !line.contains(' ')).collect(), |target| {
        let mut command = go_test(&format!("-fuzz=^{target}$"));
        // By default, Go spends up to a minute on shortening each new input.
        command.args(["-run=^$", "-fuzzminimizetime=10x"]);
        command.arg(format!("-fuzztime={SECONDS_PER_TARGET}s"));
        Ok(command)
    })
}

/// A finding does not stop the other targets.
fn run_targets(mut targets: Vec<&str>, fuzz: impl Fn(&str) -> Result<Command>) -> Result<()> {
    ensure!(!targets.is_empty(), "found no fuzz target");
    targets.retain(|target| {
        let result = fuzz(target).and_then(|mut command| shell::run(&mut command));
        result.inspect_err(|error| println!("    {error:#}")).is_err()
    });
    match targets.as_slice() {
        [] => Ok(()),
        failed => Err(anyhow!("see above for {}", failed.join(", "))),
    }
}
