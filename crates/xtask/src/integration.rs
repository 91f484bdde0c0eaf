//! `cargo xtask integration`: runs the tests that need external programs such as nginx, and counts the CPU instructions
//! of a cache hit.

use std::cmp::Reverse;
use std::panic::resume_unwind;
use std::sync::mpsc;
use std::time::Instant;
use std::{iter, thread};

use crate::artifacts::{BuildArtifacts, Program};
use crate::steps::Outcome;
use crate::suite::{self, RunOptions, TestSelection};
use crate::times::Times;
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
    let started = Instant::now();
    let build = BuildArtifacts::build(workspace, &tools, &TARGETS, |_| {})?;
    let built = Instant::now();
    let run_options = RunOptions {
        filter: selection.filter.as_deref(),
        ignored: false,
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
    // The instructions are counted beside the last program, which leaves a core unused.
    let (report_free_slot, free_slot) = mpsc::channel();
    let queue = programs.into_iter().chain(iter::from_fn(move || {
        let _ = report_free_slot.send(());
        None
    }));
    let count_instructions = || instructions::run(workspace, &tools, &build);
    let (counts, instructions) = thread::scope(|scope| {
        let tests = scope.spawn(|| suite::run(&tools, queue, run_options));
        let should_count = selection.filter.is_none() && free_slot.recv().is_ok();
        let instructions = should_count.then(count_instructions);
        (tests.join().unwrap_or_else(|panic| resume_unwind(panic)), instructions)
    });
    let mut counts = counts?;
    if let Some(mut outcome) = instructions {
        // Under load, a count includes more of the node's periodic work. Only a count without load may fail.
        if matches!(outcome, Outcome::Failed(_)) {
            outcome = count_instructions();
        }
        counts.add_check("instructions of a hit", outcome);
    }

    let times = Times {
        compiling: built - started,
        overlaps: false,
        testing: built.elapsed(),
    };
    times.report("integration", selection.times.as_deref())?;
    Ok(suite::conclude("integration", &counts, !selection.no_skip))
}
