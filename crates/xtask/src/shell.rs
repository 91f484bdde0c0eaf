//! Runs other programs. They get no standard input, because there may be no one to answer a prompt.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use crate::{Error, Result};

#[derive(Debug)]
pub(crate) struct CommandOutput {
    /// Whether the program exited with code 0.
    pub(crate) ok: bool,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// The same cargo that runs this program.
pub(crate) fn cargo() -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` sets variables that describe the xtask package. If the child inherited them, build scripts that watch
    // these variables would run again.
    for (name, _) in env::vars_os() {
        let is_package_var = name.to_str().is_some_and(|name| {
            name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") || name == "CARGO_BIN_NAME"
        });
        if is_package_var {
            command.env_remove(name);
        }
    }
    command
}

pub(crate) fn program(name: impl Into<OsString>) -> Command {
    Command::new(name.into())
}

/// The command line as a user would type it, without environment variables.
pub(crate) fn command_line(command: &Command) -> String {
    let program = PathBuf::from(command.get_program());
    let program = program.file_name().unwrap_or(command.get_program());
    let mut line = program.to_string_lossy().into_owned();
    for argument in command.get_args() {
        let argument = argument.to_string_lossy();
        line.push(' ');
        if argument.is_empty() || argument.contains(|c: char| c.is_whitespace() || c == '"') {
            line.push_str(&format!("{argument:?}"));
        } else {
            line.push_str(&argument);
        }
    }
    line
}

pub(crate) fn spawn_error(command: &Command, error: &std::io::Error) -> Error {
    Error(format!("could not start `{}`: {error}", command_line(command)))
}

/// Prints and runs a command, and passes its output through. Fails unless it exits with code 0.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    println!("    $ {}", command_line(command));
    let status = command
        .stdin(Stdio::null())
        .status()
        .map_err(|e| spawn_error(command, &e))?;
    if status.success() {
        Ok(())
    } else {
        Err(Error(format!("`{}` failed: {status}", command_line(command))))
    }
}

/// Runs a command and captures its output. Fails only if it cannot be started.
pub(crate) fn capture(command: &mut Command) -> Result<CommandOutput> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|e| spawn_error(command, &e))?;
    Ok(CommandOutput {
        ok: output.status.success(),
        stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    })
}

pub(crate) fn run_with_timeout(command: &mut Command, timeout: Duration) -> Result<()> {
    println!("    $ {}", command_line(command));
    let mut child = command
        .stdin(Stdio::null())
        .spawn()
        .map_err(|e| spawn_error(command, &e))?;
    let started = Instant::now();
    loop {
        match child.try_wait() {
            Ok(Some(status)) if status.success() => return Ok(()),
            Ok(Some(status)) => return Err(Error(format!("`{}` failed: {status}", command_line(command)))),
            Ok(None) if started.elapsed() < timeout => thread::sleep(Duration::from_millis(50)),
            Ok(None) => {
                // `kill` fails if the child has just exited. Either way, `wait` reaps it.
                let _ = child.kill();
                let _ = child.wait();
                return Err(Error(format!(
                    "`{}` did not finish within {} s",
                    command_line(command),
                    timeout.as_secs()
                )));
            }
            Err(e) => return Err(Error(format!("could not wait for `{}`: {e}", command_line(command)))),
        }
    }
}

pub(crate) fn succeeds(command: &mut Command) -> bool {
    capture(command).is_ok_and(|captured| captured.ok)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn command_lines_are_quoted_where_needed() {
        let mut command = program("/usr/bin/cargo");
        command.args(["test", "--", "two words", ""]);
        assert_eq!(command_line(&command), r#"cargo test -- "two words" """#);
    }

    #[test]
    fn error_names_the_missing_program() {
        let error = run(&mut program("authmesh-no-such-program")).unwrap_err();
        assert!(error.to_string().contains("authmesh-no-such-program"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn program_that_hangs_is_killed() {
        let mut command = program("sleep");
        command.arg("600");
        let started = Instant::now();
        let error = run_with_timeout(&mut command, Duration::from_millis(100)).unwrap_err();
        assert!(error.to_string().contains("did not finish"), "{error}");
        assert!(started.elapsed() < Duration::from_secs(300), "it was not killed");
    }

    #[cfg(unix)]
    #[test]
    fn exit_codes_other_than_zero_are_errors() {
        assert!(run(&mut program("false")).is_err());
        assert!(run_with_timeout(&mut program("false"), Duration::from_secs(60)).is_err());
        assert!(run(&mut program("true")).is_ok());
        assert!(run_with_timeout(&mut program("true"), Duration::from_secs(60)).is_ok());
    }
}
