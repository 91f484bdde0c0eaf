//! `cargo xtask integration`: runs the tests that need external programs such as nginx, and counts the CPU instructions
//! of a cache hit.

use std::cmp::Reverse;

use crate::artifacts::{BuildArtifacts, Program};
use crate::suite::{self, RunOptions, TestSelection};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, instructions};

/// Cargo's arguments. `--workspace` makes it use the same features as `cargo xtask test`, so both share their builds.
/// `harness-parent` is a helper of the tests. The probes cause the cache hits whose instructions are counted:
/// `hit-probe` directly in L1, and `endpoint-probe` through the server's endpoints.
pub(crate) const TARGETS: [&str; 11] = [
    "--workspace",
    "--exclude",
    "authmesh-chaos",
    "--bin=authmesh",
    "--bin=authmesh-dist",
    "--bin=harness-parent",
    "--test=integration*",
    "--test=allocations",
    "--test=weights",
    "--bin=hit-probe",
    "--bin=endpoint-probe",
];

pub(crate) fn run(workspace: &Workspace, selection: &TestSelection) -> Result<Exit> {
    let mut tools = Tools::prepare(workspace, Task::Integration)?;
    if selection.clippy {
        tools.compile_with_clippy(workspace)?;
    }
    let build = BuildArtifacts::build(workspace, &tools, &TARGETS, |_| {})?;
    let run_options = RunOptions {
        filter: selection.filter.as_deref(),
        parallel_programs: 2,
        // These tests mostly wait for other programs.
        threads: 2 * suite::cpu_count(),
        server: Some(build.program("authmesh")?),
        previous: None,
        hang_timeout: suite::HANG_TIMEOUT,
        seed: None,
    };
    let mut programs: Vec<Program> = build.tests().collect();
    // The largest program takes the longest, so it starts first.
    programs.sort_by_key(|program| Reverse(program.path.metadata().map_or(0, |file| file.len())));
    let mut counts = suite::run(&tools, programs.into_iter(), run_options)?;
    if selection.filter.is_none() {
        counts.add_check("instructions of a hit", instructions::run(workspace, &tools, &build));
    }
    Ok(suite::conclude("integration", &counts, !selection.no_skip))
}
