//! Runs the chaos suite, which injects faults into a cluster of real processes.

use std::hash::{BuildHasher as _, RandomState};

use clap::Args;

use crate::previous::{self, Profile};
use crate::shell;
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Error, Exit, Result};

/// Arguments of `cargo xtask chaos`.
#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct ChaosOptions {
    /// Passed on to the chaos suite, which also prints its own `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Flags with which the suite runs no scenario, so that it needs no server build. `--from` converts an old report.
const NO_SCENARIO_FLAGS: [&str; 4] = ["--help", "-h", "--list", "--from"];

const PREVIOUS_VARIABLE: &str = "AUTHMESH_PREVIOUS_BIN";

impl ChaosOptions {
    fn has_flag(&self, flag: &str) -> bool {
        self.arguments.iter().any(|argument| argument == flag)
    }
}

pub(crate) fn run_busy(workspace: &Workspace) -> Result<Exit> {
    let seed = RandomState::new().hash_one(());
    let arguments = vec!["--only=busy".to_owned(), format!("--seed={seed}")];
    println!("    to repeat it: cargo xtask chaos {}", arguments.join(" "));
    run(workspace, &ChaosOptions { arguments })
}

pub(crate) fn run_all(workspace: &Workspace) -> Result<Exit> {
    run(workspace, &ChaosOptions { arguments: Vec::new() })
}

/// Builds the server and the suite, then runs the suite. Its output and exit code are passed through.
pub(crate) fn run(workspace: &Workspace, options: &ChaosOptions) -> Result<Exit> {
    let runs_scenarios = !NO_SCENARIO_FLAGS.iter().any(|flag| options.has_flag(flag));
    // The suite needs the same external programs as `cargo xtask soak`.
    let tools = if runs_scenarios {
        Tools::prepare(workspace, Task::Soak)?
    } else {
        Tools::installed()?
    };
    if runs_scenarios && tools.lacks(Task::Soak) {
        return Ok(Exit::Unusable);
    }

    let profile = if runs_scenarios {
        build_for_scenarios(workspace, &tools)?;
        "release"
    } else {
        shell::run(tools.cargo(workspace).args(["build", "--workspace", "--bins"]))?;
        "debug"
    };
    let mut suite = tools.program(workspace, workspace.target().join(profile).join("chaos"));
    suite.env("AUTHMESH_BIN", workspace.target().join("release/authmesh"));
    if runs_scenarios && options.has_flag("--all") && std::env::var_os(PREVIOUS_VARIABLE).is_none() {
        let server = previous::build_last_release(workspace, &tools, Profile::Release)?;
        suite.env(PREVIOUS_VARIABLE, server);
    }

    let status = suite.args(&options.arguments).status();
    let status = status.map_err(|error| Error(format!("could not start the chaos suite: {error}")))?;
    Ok(match status.code() {
        Some(0) => Exit::Passed,
        // The caller must first install a tool or correct an argument.
        Some(2) => Exit::Unusable,
        _ => Exit::Failed,
    })
}

/// Whatever the report measures is a release build. Separate builds keep the suite's features out of the server.
fn build_for_scenarios(workspace: &Workspace, tools: &Tools) -> Result<()> {
    for package in ["authmesh-server", "authmesh-chaos"] {
        shell::run(
            tools
                .cargo(workspace)
                .args(["build", "--release", "--package", package]),
        )?;
    }
    // It builds the packages that the workers use.
    shell::run(tools.cargo(workspace).args(["build", "--package", "authmesh-dist"]))
}
