//! Runs the tests of the packages for Python, Node.js and Go, with the usual command of each language.

use std::path::Path;
use std::process::Command;

use crate::Result;
use crate::shell::{self, capture};
use crate::steps::{Outcome, Steps};
use crate::tools::Tools;
use crate::workspace::Workspace;

struct Client {
    folder: &'static str,
    /// Each program that the tests need, with the argument that prints its version, and its oldest version.
    needs: &'static [(&'static str, &'static str, [u32; 2])],
    /// The argument for `tests/support/tools/libraries.py`, if the tests import libraries.
    libraries: Option<&'static str>,
    command: &'static [&'static str],
}

const PYTHON: Client = Client {
    folder: "clients/python",
    needs: &[("python3", "--version", [3, 9])],
    libraries: Some("python"),
    command: &["python3", "-m", "unittest", "tests"],
};

const NODE: Client = Client {
    folder: "clients/node",
    needs: &[
        ("node", "--version", [18, 19]),
        ("npm", "--version", [7, 0]),
        PYTHON.needs[0],
    ],
    libraries: Some("node"),
    command: &["npm", "test"],
};

const GO: Client = Client {
    folder: "clients/go",
    needs: &[("go", "version", [1, 24])],
    libraries: None,
    command: &["go", "test", "-short", "-vet=off", "./..."],
};

impl Client {
    fn test_command(&self, workspace: &Workspace, tools: &Tools) -> Command {
        let mut command = tools.program_in(&workspace.root().join(self.folder), self.command[0]);
        command.args(&self.command[1..]);
        command
    }

    fn run_quick_tests(&self, workspace: &Workspace, tools: &Tools) -> Result<Outcome> {
        for &(program, argument, oldest @ [major, minor]) in self.needs {
            if shell::version(tools.program(workspace, program).arg(argument)) < Some(oldest) {
                let reason = format!("`{program}` {major}.{minor} or newer is not installed");
                return Ok(Outcome::Skipped(reason));
            }
        }
        if let Some(language) = self.libraries {
            let mut python = tools.program(workspace, "python3");
            let output = capture(python.args(["tests/support/tools/libraries.py", language]))?;
            if !output.ok {
                return Ok(Outcome::Skipped(output.stderr.trim().to_owned()));
            }
        }
        Ok(shell::run(self.test_command(workspace, tools).env("AUTHMESH_QUICK", "1")).into())
    }
}

/// Runs the tests that need no node. Each package is one step, which is skipped if its language is missing.
pub(crate) fn run_quick_tests(workspace: &Workspace, tools: &Tools, steps: &mut Steps) {
    for client in [PYTHON, NODE, GO] {
        steps.run(client.folder, "the tests that need no node", || {
            client.run_quick_tests(workspace, tools).unwrap_or_else(Outcome::from)
        });
    }
}

/// Runs all tests with the oldest and the newest Python and Node.js. A failed run does not stop the others.
pub(crate) fn test_runtimes(workspace: &Workspace, tools: &Tools, server: &Path) -> Result<()> {
    let runs = [
        (PYTHON, "python-oldest"),
        (PYTHON, "python-newest"),
        (NODE, "node-oldest"),
        (NODE, "node-newest"),
    ];
    let results = runs.iter().map(|(client, runtime)| {
        println!("    {runtime}");
        let tools = tools.with_conda_program(workspace, runtime)?;
        shell::run(client.test_command(workspace, &tools).env("AUTHMESH_BIN", server))
    });
    results.fold(Ok(()), Result::and)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_or_old_language_skips_the_tests() {
        let workspace = Workspace::find().unwrap();
        let run = |needs, command| {
            let client = Client { needs, command, ..GO };
            let outcome = client.run_quick_tests(&workspace, &Tools::installed().unwrap());
            outcome.unwrap().label()
        };
        assert_eq!(run(&[("no-such-language", "", [1, 0])], &["false"]), "skipped");
        assert_eq!(run(&[("echo", "1.9", [1, 24])], &["false"]), "skipped");
        assert_eq!(run(&[("echo", "1.24", [1, 24])], &["false"]), "FAILED");
        assert_eq!(run(&[("echo", "2.0", [1, 24])], &["true"]), "ok");
    }
}
