//! `cargo xtask kubernetes`: runs the scenarios in `tests/kubernetes`.

use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, python};

const EXAMPLE: python::Binary = python::Binary {
    variable: "AUTHMESH_EXAMPLE_BIN",
    cargo_target: "--example=service",
    path: "debug/examples/service",
};

pub(crate) fn run(workspace: &Workspace, arguments: &[String]) -> Result<Exit> {
    // `Task::Lint` provides Python and pip. The suite installs its other programs itself, or reports them as missing.
    let tools = Tools::prepare(workspace, Task::Lint)?;
    let arguments = [&["tests/kubernetes/run.py".to_owned()], arguments].concat();
    python::run_suite(workspace, &tools, &[python::SERVER, EXAMPLE], &arguments)
}
