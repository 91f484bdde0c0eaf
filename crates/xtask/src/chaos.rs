//! Runs the chaos suite, which injects faults into a cluster of real processes.

use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, optimized, previous, shell};

/// Flags with which the suite runs no scenario, so that it needs no server build. `--from` converts an old report.
const NO_SCENARIO_FLAGS: [&str; 4] = ["--help", "-h", "--list", "--from"];

/// `authmesh-dist` builds the packages that the workers use.
pub(crate) const PROGRAMS: [&str; 4] = ["chaos", "authmesh", "authmesh-embedded", "authmesh-dist"];

/// Builds the server and the suite, then runs the suite. Its output and exit code are passed through.
pub(crate) fn run(workspace: &Workspace, arguments: &[String]) -> Result<Exit> {
    let has_flag = |flag: &str| arguments.iter().any(|argument| argument == flag);
    if NO_SCENARIO_FLAGS.into_iter().any(has_flag) {
        let mut cargo = Tools::installed()?.cargo(workspace);
        return shell::run_suite(
            cargo
                .args(["run", "--package=authmesh-chaos", "--bin=chaos", "--"])
                .args(arguments),
        );
    }

    let tools = Tools::prepare(workspace, Task::Release)?;
    if tools.lacks(Task::Release) {
        return Ok(Exit::Unusable);
    }
    let [suite, server, ..] = optimized::build(workspace, &tools, PROGRAMS)?;
    let mut suite = tools.program(workspace, suite);
    if has_flag("--all") {
        suite.env(previous::VARIABLE, previous::build_last_release(workspace, &tools)?);
    }
    shell::run_suite(suite.env("AUTHMESH_BIN", server).args(arguments))
}
