//! `cargo xtask test`: builds and runs the tests.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc;
use std::thread;

use clap::Args;

use crate::artifacts::{BuildArtifacts, Program};
use crate::suite::{self, RunOptions, TestSelection};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, clippy};

/// Arguments of `cargo xtask test`.
#[derive(Debug, Args)]
pub(crate) struct TestOptions {
    #[command(flatten)]
    selection: TestSelection,
    /// Also install the programs for `lint` and `integration`, while the tests compile.
    #[arg(long)]
    install_all: bool,
    /// Run the property tests with this seed instead of the fixed one.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Has no effect. The first release documents it, so scripts may pass it.
    #[arg(long, hide = true)]
    fast: bool,
}

impl TestOptions {
    /// Options for all tests, with a random seed for the property tests. Prints the seed.
    pub(crate) fn with_fresh_seed() -> Self {
        let seed = RandomState::new().hash_one(());
        println!("    to repeat it: cargo xtask test --seed {seed}");
        Self {
            selection: TestSelection {
                filter: None,
                no_skip: true,
                clippy: false,
            },
            install_all: false,
            seed: Some(seed),
            fast: false,
        }
    }
}

/// Cargo's arguments. The excluded packages have their own commands. No selected test starts the `authmesh` binary.
const TARGETS: [&str; 7] = [
    "--workspace",
    "--exclude",
    "authmesh-chaos",
    "--exclude",
    "authmesh-costs",
    "--tests",
    "--keep-going",
];

pub(crate) fn run(workspace: &Workspace, options: &TestOptions) -> Result<Exit> {
    let mut tools = Tools::installed()?;
    if options.selection.clippy {
        tools.compile_with_clippy(workspace)?;
    }
    let run_options = RunOptions {
        filter: options.selection.filter.as_deref(),
        ignored: false,
        parallel_programs: suite::cpu_count() + 1,
        // Most tests wait for servers and timers.
        threads: 2 * suite::cpu_count(),
        server: None,
        previous: None,
        hang_timeout: suite::HANG_TIMEOUT,
        seed: options.seed,
    };
    let mut arguments = TARGETS.to_vec();
    if options.seed.is_some() {
        // A run with an explicit seed searches for new bugs, so it is worth the slower build.
        arguments.push("--config=profile.dev.debug-assertions=true");
    }
    let (sender, programs) = mpsc::channel();
    let mut build_result = Ok(());
    let mut lint_result = None;
    let counts = thread::scope(|scope| {
        scope.spawn(|| {
            // This closure owns the sender, so the channel closes when the build ends, and `suite::run` can return.
            let start_test = move |program: &Program| drop(sender.send(program.clone()));
            build_result = BuildArtifacts::build(workspace, &tools, &arguments, start_test).map(drop);
            if options.selection.clippy && options.selection.filter.is_none() && build_result.is_ok() {
                lint_result = Some(clippy::build(workspace, &tools));
            }
        });
        // The build needs none of the programs, so they are installed in the meantime.
        if options.install_all {
            tools.install_programs(&[Task::Test, Task::Lint, Task::Integration]);
        }
        let tools = Tools::prepare(workspace, Task::Test)?;
        suite::run(&tools, programs.into_iter(), run_options)
    });
    build_result?;
    let mut counts = counts?;
    if let Some(result) = lint_result {
        counts.add_check("clippy", result.into());
    }
    Ok(suite::conclude("test", &counts, !options.selection.no_skip))
}
