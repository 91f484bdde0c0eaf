//! `cargo xtask test`: builds and runs the tests.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::artifacts::{BuildArtifacts, Program};
use crate::libtest::Counts;
use crate::suite::{self, RunOptions, TestSelection};
use crate::times::Times;
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, clients, clippy};

/// Arguments of `cargo xtask test`.
#[derive(Debug, Args)]
pub(crate) struct TestOptions {
    #[command(flatten)]
    selection: TestSelection,
    /// Build and test only this crate, such as authmesh-core.
    #[arg(long, short, value_name = "NAME")]
    package: Option<String>,
    /// Leave out the packages for Python, Node.js and Go. `integration` runs all their tests.
    #[arg(long)]
    only_rust: bool,
    /// Also install the programs for `lint` and `integration`, while the tests compile.
    #[arg(long)]
    install_all: bool,
    /// Run the property tests with this seed instead of the fixed one.
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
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
                times: None,
            },
            package: None,
            only_rust: true,
            install_all: false,
            seed: Some(seed),
        }
    }

    fn selects_all(&self) -> bool {
        self.package.is_none() && self.selection.filter.is_none()
    }

    fn cargo_arguments(&self) -> Vec<&str> {
        let mut arguments = match &self.package {
            Some(name) => vec!["--package", name],
            // The excluded packages have their own commands. No selected test starts the `authmesh` binary.
            None => vec!["--workspace", "--exclude=authmesh-chaos", "--exclude=authmesh-costs"],
        };
        arguments.extend(["--tests", "--keep-going"]);
        if self.seed.is_some() {
            // A run with an explicit seed searches for new bugs, so it is worth the slower build.
            arguments.push("--config=profile.dev.debug-assertions=true");
        }
        arguments
    }
}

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
    let arguments = options.cargo_arguments();
    let (sender, programs) = mpsc::channel();
    let mut build_result = Ok(());
    let mut lint_result = None;
    let mut client_counts = Counts::default();
    let started = Instant::now();
    let mut compiling = Duration::ZERO;
    let counts = thread::scope(|scope| {
        scope.spawn(|| {
            // This closure owns the sender, so the channel closes when the build ends, and `suite::run` can return.
            let start_test = move |program: &Program| drop(sender.send(program.clone()));
            build_result = BuildArtifacts::build(workspace, &tools, &arguments, start_test).map(drop);
            let checks_all = build_result.is_ok() && options.selects_all();
            if checks_all && options.selection.clippy {
                lint_result = Some(clippy::build(workspace, &tools));
            }
            compiling = started.elapsed();
            if checks_all && !options.only_rust {
                client_counts = clients::run_quick_tests(workspace, &tools);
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
    let times = Times {
        compiling,
        overlaps: true,
        testing: started.elapsed().saturating_sub(compiling),
    };
    times.report("test", options.selection.times.as_deref())?;

    counts.add(client_counts);
    if let Some(result) = lint_result {
        counts.add_check("clippy", result.into());
    }
    Ok(suite::conclude("test", &counts, !options.selection.no_skip))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use crate::{Cli, Command};

    #[test]
    fn a_package_is_built_without_the_rest_of_the_workspace() {
        let Command::Test(options) = Cli::parse_from(["xtask", "test", "--package", "a"]).command else {
            panic!("another command");
        };
        assert_eq!(options.cargo_arguments(), ["--package", "a", "--tests", "--keep-going"]);
        assert!(!options.selects_all());
    }
}
