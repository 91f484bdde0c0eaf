//! Runs the chaos suite, which injects faults into a cluster of real processes.

use std::hash::{BuildHasher as _, RandomState};

use clap::Args;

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

impl ChaosOptions {
    /// Whether `--only` has the name or the number of the scenario `busy`.
    fn selects_busy(&self) -> bool {
        let words: Vec<&str> = self.arguments.iter().flat_map(|argument| argument.split('=')).collect();
        words.windows(2).any(|pair| matches!(pair, ["--only", "busy" | "46"]))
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
    let runs_scenarios = !options
        .arguments
        .iter()
        .any(|argument| NO_SCENARIO_FLAGS.contains(&argument.as_str()));
    // The suite needs the same external programs as `cargo xtask soak`.
    let tools = if runs_scenarios {
        Tools::prepare(workspace, Task::Soak)?
    } else {
        Tools::installed()?
    };
    if runs_scenarios && tools.lacks(Task::Soak) {
        return Ok(Exit::Unusable);
    }
    // The server is tested as it is shipped: in a release build.
    if runs_scenarios {
        let build_server = ["build", "--release", "--package", "authmesh-server"];
        shell::run(tools.cargo(workspace).args(build_server))?;
    }
    shell::run(tools.cargo(workspace).args(["build", "--workspace", "--bins"]))?;
    // Only the traffic of `busy` is too heavy for a debug build of the suite and its service.
    let program = if options.selects_busy() {
        shell::run(
            tools
                .cargo(workspace)
                .args(["build", "--release", "--package=authmesh-chaos"]),
        )?;
        "release/chaos"
    } else {
        "debug/chaos"
    };
    let mut suite = tools.program(workspace, workspace.target().join(program));
    suite.env("AUTHMESH_BIN", workspace.target().join("release/authmesh"));
    let status = suite.args(&options.arguments).status();
    let status = status.map_err(|error| Error(format!("could not start the chaos suite: {error}")))?;
    Ok(match status.code() {
        Some(0) => Exit::Passed,
        // The caller must first install a tool or correct an argument.
        Some(2) => Exit::Unusable,
        _ => Exit::Failed,
    })
}
