//! Runs and lints the test suites that are written in Python.

use std::env;
use std::path::PathBuf;

use crate::shell;
use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Exit, Result};

/// The folders that `cargo xtask lint` checks. Their settings are in `tests/pyproject.toml`.
const LINTED_FOLDERS: &[&str] = &[
    "tests/support/tools",
    "tests/providers",
    "tests/kubernetes",
    "tests/benches/interfaces/clients",
];

/// A program that a suite runs.
pub(crate) struct Binary {
    /// The variable in which the suite finds it.
    pub(crate) variable: &'static str,
    /// The option that makes Cargo build it.
    pub(crate) cargo_target: &'static str,
    /// Its path in the target directory.
    pub(crate) path: &'static str,
}

pub(crate) const SERVER: Binary = Binary {
    variable: "AUTHMESH_BIN",
    cargo_target: "--bin=authmesh",
    path: "debug/authmesh",
};

/// Calls Python with `arguments` in the workspace root, and passes its output and exit code through.
///
/// Builds each of `binaries` first, unless the caller has set its variable.
pub(crate) fn run_suite(
    workspace: &Workspace,
    tools: &Tools,
    binaries: &[Binary],
    arguments: &[String],
) -> Result<Exit> {
    let mut suite = tools.program(workspace, prepare_venv(workspace, tools)?);
    for binary in binaries.iter().filter(|binary| env::var_os(binary.variable).is_none()) {
        // The whole workspace is selected so that the build shares its features, and thus its cache, with the tests.
        shell::run(
            tools
                .cargo(workspace)
                .args(["build", "--workspace", binary.cargo_target]),
        )?;
        suite.env(binary.variable, workspace.target().join(binary.path));
    }
    shell::run_suite(suite.args(arguments))
}

/// Checks formatting, lints and types. A failed check does not stop the others.
pub(crate) fn lint(workspace: &Workspace, tools: &Tools) -> Result<()> {
    let python = prepare_venv(workspace, tools)?;
    let check = |tool: &[&str], folders: &[&str]| {
        let mut command = tools.program(workspace, &python);
        command
            .env("RUFF_NO_CACHE", "true")
            .env("MYPY_CACHE_DIR", workspace.tools().join("mypy-cache"));
        shell::run(command.arg("-m").args(tool).args(folders))
    };
    let style = check(&["ruff", "check"], LINTED_FOLDERS).and(check(&["ruff", "format", "--check"], LINTED_FOLDERS));
    // One folder at a time, because two suites may have modules of the same name.
    let types = LINTED_FOLDERS
        .iter()
        .map(|folder| check(&["mypy", "--config-file=tests/pyproject.toml"], &[folder]));
    types.fold(style, Result::and)
}

/// Returns a Python with the packages of `tests/support/tools/suite-requirements.txt`. Only the first call needs the network.
fn prepare_venv(workspace: &Workspace, tools: &Tools) -> Result<PathBuf> {
    let environment = workspace.tools().join("python-suites");
    let python = environment.join("bin/python");
    if !environment.join("bin/pip").exists() {
        let mut system_python = tools.program(workspace, "python3");
        shell::run(system_python.args(["-m", "venv"]).arg(&environment))?;
    }
    let mut pip = tools.program(workspace, &python);
    pip.args(["-m", "pip", "install", "--disable-pip-version-check", "--quiet", "--no-compile"])
        // Wheels run no scripts when they are installed.
        .args(["--only-binary=:all:", "--requirement=tests/support/tools/suite-requirements.txt"]);
    shell::run(&mut pip)?;
    Ok(python)
}
