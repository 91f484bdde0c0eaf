//! `cargo xtask integration`: runs the tests that need external programs such as nginx, and counts the CPU instructions
//! of a cache hit.

use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use clap::Args;

use crate::machine::cpu_count;
use crate::steps::{Outcome, Steps};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, instructions, shell};

/// Arguments of `cargo xtask integration`.
#[derive(Debug, Args)]
pub(crate) struct IntegrationOptions {
    /// Run only tests whose name contains EXPR.
    #[arg(long, value_name = "EXPR")]
    filter: Option<String>,
    /// Compile with clippy, to reuse the build of `cargo xtask test --clippy`.
    #[arg(long)]
    clippy: bool,
    /// Fail if a step cannot run on this machine.
    #[arg(long)]
    no_skip: bool,
}

/// `harness-parent` is a helper of the tests. The probes cause the cache hits whose instructions are counted:
/// `hit-probe` directly in L1, and `endpoint-probe` through the server's endpoints.
const PROGRAMS: [&str; 5] = [
    "authmesh",
    "authmesh-dist",
    "harness-parent",
    "hit-probe",
    "endpoint-probe",
];

/// The name and the subject of each test target. The slowest come first, because two run at a time.
const TESTS: [(&str, &str); 6] = [
    (
        "integration",
        "the client libraries, the workflows and the test support",
    ),
    ("integration-server", "the server"),
    ("integration-chart", "the Helm chart"),
    ("integration-manual", "the commands of the manual"),
    ("allocations", "the allocations of a cache hit"),
    ("weights", "the memory of a cache entry"),
];

/// Builds the tests and the programs that they start.
pub(crate) fn build(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let mut cargo = tools.cargo_build(workspace);
    // The whole workspace has the same features as `cargo xtask test`, so both share their builds.
    cargo.arg("--workspace");
    cargo.args(PROGRAMS.map(|name| format!("--bin={name}")));
    shell::run(cargo.args(TESTS.map(|(name, _)| format!("--test={name}"))))
}

/// `cargo test` for the test targets that match `name`. Call [`build`] first.
pub(crate) fn cargo_test(workspace: &Workspace, tools: &Tools, name: &str, threads: usize) -> Command {
    let mut cargo = tools.cargo_test(workspace, &["--workspace", "--test", name], threads);
    cargo.env("AUTHMESH_BIN", workspace.debug_program("authmesh"));
    cargo
}

pub(crate) fn run(workspace: &Workspace, options: &IntegrationOptions) -> Result<Exit> {
    let mut tools = Tools::prepare(workspace, Task::Integration)?;
    if options.clippy {
        tools.compile_with_clippy(workspace)?;
    }
    let mut steps = Steps::default();
    steps.run("build", "compile the tests", || build(workspace, &tools).into());
    if steps.any_failed() {
        return Ok(steps.conclude("integration"));
    }

    let next = AtomicUsize::new(0);
    let first_count = OnceLock::new();
    let run_tests = || {
        let mut steps = Steps::default();
        while let Some((name, subject)) = TESTS.get(next.fetch_add(1, Ordering::Relaxed)) {
            // These tests mostly wait for other programs.
            let mut cargo = cargo_test(workspace, &tools, name, 2 * cpu_count());
            steps.run(name, subject, || shell::run(cargo.args(&options.filter)).into());
        }
        // The last test program leaves a core unused.
        if options.filter.is_none() {
            first_count.get_or_init(|| instructions::run(workspace, &tools));
        }
        steps
    };
    thread::scope(|scope| {
        for thread in [scope.spawn(run_tests), scope.spawn(run_tests)] {
            steps.join(thread);
        }
    });
    if let Some(outcome) = first_count.into_inner() {
        steps.run(
            "instructions",
            "a cache hit stays within its limits",
            || match outcome {
                // Under load, a count includes more of the node's periodic work. Only a count without load may fail.
                Outcome::Failed(_) => instructions::run(workspace, &tools),
                outcome => outcome,
            },
        );
    }
    if options.no_skip {
        steps.fail_skipped();
    }
    Ok(steps.conclude("integration"))
}
