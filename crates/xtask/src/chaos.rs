//! Runs the chaos suite, which injects faults into a cluster of real processes.

use std::hash::{BuildHasher as _, RandomState};

use crate::previous::{self, Profile};
use crate::shell;
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result};

/// Flags with which the suite runs no scenario, so that it needs no server build. `--from` converts an old report.
const NO_SCENARIO_FLAGS: [&str; 4] = ["--help", "-h", "--list", "--from"];

const PREVIOUS_VARIABLE: &str = "AUTHMESH_PREVIOUS_BIN";

pub(crate) fn run_busy(workspace: &Workspace) -> Result<Exit> {
    let seed = RandomState::new().hash_one(());
    let arguments = ["--only=busy".to_owned(), format!("--seed={seed}")];
    println!("    to repeat it: cargo xtask chaos {}", arguments.join(" "));
    run(workspace, &arguments)
}

/// Builds the server and the suite, then runs the suite. Its output and exit code are passed through.
pub(crate) fn run(workspace: &Workspace, arguments: &[String]) -> Result<Exit> {
    let has_flag = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let runs_scenarios = !NO_SCENARIO_FLAGS.iter().any(|flag| has_flag(flag));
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
    if runs_scenarios && has_flag("--all") && std::env::var_os(PREVIOUS_VARIABLE).is_none() {
        let server = previous::build_last_release(workspace, &tools, Profile::Release)?;
        suite.env(PREVIOUS_VARIABLE, server);
    }

    shell::run_suite(suite.args(arguments))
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
