//! `cargo xtask test`: installs the programs that the tests need, and calls `cargo test`.

use std::process::Command;
use std::sync::Once;
use std::{env, thread};

use clap::Args;

use crate::machine::cpu_count;
use crate::steps::{Outcome, Steps};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, clients, clippy, properties, shell};

/// Starts the name of each ignored test that only `release-check` runs. All other ignored tests need a program.
pub(crate) const LENGTHY_PREFIX: &str = "lengthy_";

/// Arguments of `cargo xtask test`.
#[derive(Debug, Args)]
pub(crate) struct TestOptions {
    /// Run only tests whose name contains EXPR.
    #[arg(long, value_name = "EXPR")]
    filter: Option<String>,
    /// Build and test only this crate, such as authmesh-core.
    #[arg(long, short, value_name = "NAME")]
    package: Option<String>,
    /// Fail if a program or a test file is missing, instead of leaving out its tests.
    #[arg(long)]
    no_skip: bool,
    /// Compile with clippy. Without a filter, also build all other targets, and fail on any warning.
    #[arg(long)]
    clippy: bool,
    /// Leave out the packages for Python, Node.js and Go. `integration` runs all their tests.
    #[arg(long)]
    only_rust: bool,
    /// Also install the programs for `lint` and `integration`, while the tests compile.
    #[arg(long)]
    install_all: bool,
    /// Run only the property tests, with this seed instead of the fixed one.
    #[arg(long, value_name = "N", conflicts_with = "filter")]
    seed: Option<u64>,
}

impl TestOptions {
    fn selects_all(&self) -> bool {
        self.package.is_none() && self.filter.is_none()
    }

    fn cargo_arguments(&self) -> Vec<&str> {
        let mut arguments = match &self.package {
            Some(name) => vec!["--package", name],
            // `integration` and `release-check` run the tests of the excluded package.
            None => vec!["--workspace", "--exclude=authmesh-costs"],
        };
        arguments.push("--tests");
        arguments
    }

    fn cargo_test(&self, workspace: &Workspace, tools: &Tools) -> Command {
        // Most tests wait for servers and timers.
        let mut cargo = tools.cargo_test(workspace, &self.cargo_arguments(), 3 * cpu_count());
        cargo.args(&self.filter);
        cargo
    }
}

pub(crate) fn run(workspace: &Workspace, options: &TestOptions) -> Result<Exit> {
    let mut steps = Steps::default();
    let tools = install_and_build(workspace, options, &mut steps)?;
    if steps.any_failed() {
        return Ok(steps.conclude("test"));
    }

    if let Some(seed) = options.seed {
        let mut cargo = options.cargo_test(workspace, &tools);
        cargo.env("PROPTEST_RNG_SEED", seed.to_string());
        cargo.args(properties::find_tests(workspace)?);
        steps.run("properties", "with other cases", || shell::run(&mut cargo).into());
        return Ok(steps.conclude("test"));
    }

    // Whichever call of `cargo test` ends first is followed by the build of the remaining targets. An earlier build
    // would keep the tests waiting for cargo's lock.
    let lints = Once::new();
    let lint_once = |steps: &mut Steps| {
        if options.selects_all() && options.clippy {
            lints.call_once(|| steps.run("clippy", "no lint fires", || clippy::build(workspace, &tools).into()));
        }
    };
    // `cargo test` runs one test program at a time, so a second call uses the time in which the first waits.
    thread::scope(|scope| {
        let ignored = scope.spawn(|| {
            let mut steps = Steps::default();
            steps.run("ignored tests", "those that need Redis or PostgreSQL", || {
                run_ignored(workspace, &tools, options)
            });
            lint_once(&mut steps);
            steps
        });
        steps.run("tests", "those that need no program", || {
            shell::run(&mut options.cargo_test(workspace, &tools)).into()
        });
        lint_once(&mut steps);
        steps.join(ignored);
    });
    if options.selects_all() && !options.only_rust {
        clients::run_quick_tests(workspace, &tools, &mut steps);
    }

    if options.no_skip {
        steps.fail_skipped();
    }
    Ok(steps.conclude("test"))
}

/// The build needs none of the programs, so they are installed in the meantime.
fn install_and_build(workspace: &Workspace, options: &TestOptions, steps: &mut Steps) -> Result<Tools> {
    let mut compiler = Tools::installed()?;
    if options.clippy {
        compiler.compile_with_clippy(workspace)?;
    }
    let mut tools = thread::scope(|scope| {
        scope.spawn(|| {
            let mut build = compiler.cargo_build(workspace);
            build.args(options.cargo_arguments());
            steps.run("build", "compile the tests", || shell::run(&mut build).into());
        });
        if options.install_all {
            compiler.install_programs(&[Task::Test, Task::Lint, Task::Integration]);
        }
        Tools::prepare(workspace, Task::Test)
    })?;
    if options.clippy {
        tools.compile_with_clippy(workspace)?;
    }
    Ok(tools)
}

fn run_ignored(workspace: &Workspace, tools: &Tools, options: &TestOptions) -> Outcome {
    if !cfg!(target_os = "linux") {
        return Outcome::Skipped("they need Linux".into());
    }
    if tools.lacks(Task::Test) {
        return Outcome::Skipped("install the programs that are listed above".into());
    }
    let mut cargo = options.cargo_test(workspace, tools);
    cargo.args(["--ignored", "--skip", LENGTHY_PREFIX]);
    if env::var_os("JOSE_COOKBOOK_DIR").is_none() && !options.no_skip {
        println!("    JOSE_COOKBOOK_DIR is not set, so the test of the RFCs' examples is left out");
        cargo.args(["--skip", "rfc_examples_are_accepted"]);
    }
    shell::run(&mut cargo).into()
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
        assert_eq!(options.cargo_arguments(), ["--package", "a", "--tests"]);
        assert!(!options.selects_all());
    }
}
