//! Builds binaries and tests with one cargo call, and reads their paths from cargo's JSON messages.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use crate::shell;
use crate::steps::format_duration;
use crate::tools::Tools;
use crate::workspace::Workspace;
use crate::{Error, Result};

/// An executable that cargo has built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Program {
    /// Package folder and target, such as `authmesh-redis/redis`.
    pub(crate) name: String,
    cargo_target: String,
    pub(crate) path: PathBuf,
    /// The package's folder, which `cargo test` would use as the working directory.
    pub(crate) folder: PathBuf,
    is_test: bool,
}

impl Program {
    /// Reads one line of cargo's JSON output. `None` if the line is not about an executable.
    fn from_message(line: &str) -> Option<Self> {
        let artifact: Value = serde_json::from_str(line).ok()?;
        let folder = Path::new(artifact["manifest_path"].as_str()?).parent()?;
        let package = folder.file_name().unwrap_or(folder.as_os_str()).to_string_lossy();
        let cargo_target = artifact["target"]["name"].as_str()?;
        Some(Self {
            name: format!("{package}/{cargo_target}"),
            cargo_target: cargo_target.to_owned(),
            path: artifact["executable"].as_str()?.into(),
            folder: folder.to_owned(),
            is_test: artifact["profile"]["test"] == true,
        })
    }
}

#[derive(Debug)]
pub(crate) struct BuildArtifacts(Vec<Program>);

impl BuildArtifacts {
    /// Runs `cargo build` with `arguments`, and calls `on_test` with each test program as soon as it is built.
    pub(crate) fn build(
        workspace: &Workspace,
        tools: &Tools,
        arguments: &[&str],
        mut on_test: impl FnMut(&Program),
    ) -> Result<Self> {
        let mut command = tools.cargo_build(workspace);
        command.args(arguments);
        command.args(["--message-format", "json-render-diagnostics"]);
        println!("    $ {}", shell::command_line(&command));
        // Cargo writes its progress and diagnostics to stderr, which is not captured, so the user sees them.
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let started = Instant::now();
        let mut cargo = command.spawn().map_err(|error| shell::spawn_error(&command, &error))?;
        let mut programs = Vec::new();
        if let Some(messages) = cargo.stdout.take() {
            let lines = BufReader::new(messages).lines().map_while(std::io::Result::ok);
            for program in lines.filter_map(|line| Program::from_message(&line)) {
                if program.is_test {
                    on_test(&program);
                }
                programs.push(program);
            }
        }
        println!("    the build took {}", format_duration(started.elapsed()));
        match cargo.wait() {
            Ok(status) if status.success() => Ok(Self(programs)),
            Ok(status) => Err(Error(format!("the build failed: {status}"))),
            Err(error) => Err(Error(format!("could not wait for cargo: {error}"))),
        }
    }

    /// The path of a program that is not a test.
    pub(crate) fn program(&self, cargo_target: &str) -> Result<&Path> {
        let mut programs = self.0.iter().filter(|program| !program.is_test);
        programs
            .find(|program| program.cargo_target == cargo_target)
            .map(|program| program.path.as_path())
            .ok_or_else(|| Error(format!("cargo built no program named `{cargo_target}`")))
    }

    pub(crate) fn tests(&self) -> impl Iterator<Item = Program> {
        self.0.iter().filter(|program| program.is_test).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_and_tests_are_read_from_cargo_messages() {
        let messages = concat!(
            "{\"reason\":\"compiler-artifact\",\"manifest_path\":\"/s/crates/a/Cargo.toml\",\"target\":{\"name\":\"authmesh\"},\"profile\":{\"test\":false},\"executable\":null}\n",
            "{\"reason\":\"compiler-artifact\",\"manifest_path\":\"/s/crates/a/Cargo.toml\",\"target\":{\"name\":\"authmesh\"},\"profile\":{\"test\":true},\"executable\":\"/t/deps/authmesh-1\"}\n",
            "{\"reason\":\"build-script-executed\",\"package_id\":\"x\"}\n",
            "{\"reason\":\"compiler-artifact\",\"manifest_path\":\"/s/crates/b/Cargo.toml\",\"target\":{\"name\":\"authmesh\"},\"profile\":{\"test\":false},\"executable\":\"/t/authmesh\"}\n",
            "not JSON\n",
        );
        let artifacts = BuildArtifacts(messages.lines().filter_map(Program::from_message).collect());
        assert_eq!(artifacts.program("authmesh").unwrap(), Path::new("/t/authmesh"));
        assert!(artifacts.program("absent").is_err());
        let tests = artifacts.tests().collect::<Vec<_>>();
        assert_eq!(tests.len(), 1);
        assert_eq!(
            (tests[0].name.as_str(), tests[0].folder.as_path()),
            ("a/authmesh", Path::new("/s/crates/a"))
        );
    }
}
