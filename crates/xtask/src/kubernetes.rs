//! `cargo xtask kubernetes`: runs the scenarios in `tests/kubernetes`.

use clap::Args;

use crate::tools::{Task, Tools};
use crate::workspace::Workspace;
use crate::{Exit, Result, python};

const EXAMPLE: python::Binary = python::Binary {
    variable: "AUTHMESH_EXAMPLE_BIN",
    cargo_target: "--example=service",
    path: "debug/examples/service",
};

/// Arguments of `cargo xtask kubernetes`.
#[derive(Debug, Default, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct KubernetesOptions {
    /// Passed on to the suite, which also prints its own `--help`.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

pub(crate) fn run(workspace: &Workspace, options: &KubernetesOptions) -> Result<Exit> {
    // `Task::Lint` provides Python and pip. The suite installs its other programs itself, or reports them as missing.
    let tools = Tools::prepare(workspace, Task::Lint)?;
    let mut arguments = vec!["tests/kubernetes/run.py".to_owned()];
    arguments.extend_from_slice(&options.arguments);
    python::run_suite(workspace, &tools, &[python::SERVER, EXAMPLE], &arguments)
}
