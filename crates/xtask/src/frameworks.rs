//! `cargo xtask frameworks`: runs the packages' behavior tests in the frameworks that would make CI slow.

use crate::artifacts::BuildArtifacts;
use crate::suite::{self, RunOptions};
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, integration};

pub(crate) fn run(workspace: &Workspace) -> Result<Exit> {
    let tools = Tools::prepare(workspace, Task::Integration)?;
    let build = BuildArtifacts::build(workspace, &tools, &integration::TARGETS, |_| {})?;
    let run_options = RunOptions {
        filter: Some("followers::cache::frameworks::"),
        ignored: true,
        parallel_programs: 1,
        threads: suite::cpu_count(),
        server: Some(build.program("authmesh")?),
        previous: None,
        hang_timeout: suite::HANG_TIMEOUT,
        seed: None,
    };
    let counts = suite::run(&tools, build.tests(), run_options)?;
    let may_skip = false;
    Ok(suite::conclude("frameworks", &counts, may_skip))
}
