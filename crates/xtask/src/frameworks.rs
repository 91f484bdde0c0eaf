//! `cargo xtask frameworks`: runs the packages' behavior tests in the frameworks that would make CI slow.

use crate::machine::cpu_count;
use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, integration, shell};

pub(crate) fn run(workspace: &Workspace) -> Result<Exit> {
    let tools = Tools::prepare(workspace, Task::Integration)?;
    integration::build(workspace, &tools)?;
    let mut cargo = integration::cargo_test(workspace, &tools, "integration", cpu_count());
    shell::run(cargo.args(["--ignored", "followers::cache::frameworks::"]))?;
    Ok(Exit::Passed)
}
