//! Runs other programs. They get no standard input, because there may be no one to answer a prompt.

use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context as _, Result, bail, ensure};

use crate::Exit;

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

fn start_error(command: &Command) -> String {
    format!("could not start `{}`", command_line(command))
}

/// Prints and runs a command, and passes its output through. Fails unless it exits with code 0.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    println!("    $ {}", command_line(command));
    let status = command
        .stdin(Stdio::null())
        .status()
        .with_context(|| start_error(command))?;
    check_status(command, status)
}

fn check_status(command: &Command, status: ExitStatus) -> Result<()> {
    ensure!(status.success(), "`{}` failed: {status}", command_line(command));
    Ok(())
}

/// Runs a suite with this program's input and output, and translates its exit code.
pub(crate) fn run_suite(command: &mut Command) -> Result<Exit> {
    Ok(match command.status().with_context(|| start_error(command))?.code() {
        Some(0) => Exit::Passed,
        // 2 is the usual code for wrong usage. pytest uses 4 for that, and 5 if the arguments select no test.
        Some(2 | 4 | 5) => Exit::Unusable,
        _ => Exit::Failed,
    })
}

/// Returns the standard output of a command. Fails with its standard error unless it exits with code 0.
pub(crate) fn read(command: &mut Command) -> Result<String> {
    let CommandOutput { ok, stdout, stderr } = capture(command)?;
    ensure!(ok, "`{}` failed: {}", command_line(command), stderr.trim());
    Ok(stdout)
}

/// Runs a command and captures its output. Fails only if it cannot be started.
pub(crate) fn capture(command: &mut Command) -> Result<CommandOutput> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| start_error(command))?;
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
        .with_context(|| start_error(command))?;
    let started = Instant::now();
    loop {
        match child.try_wait()? {
            Some(status) => return check_status(command, status),
            None if started.elapsed() < timeout => thread::sleep(Duration::from_millis(50)),
            None => {
                // `kill` fails if the child has just exited. Either way, `wait` reaps it.
                let _ = child.kill();
                let _ = child.wait();
                bail!("`{}` did not finish within {timeout:?}", command_line(command));
            }
        }
    }
}

/// The major and the minor version that a command prints. `None` if it cannot run, which compares as the oldest.
pub(crate) fn version(command: &mut Command) -> Option<[u32; 2]> {
    parse_version(&read(command).ok()?)
}

fn parse_version(text: &str) -> Option<[u32; 2]> {
    let mut numbers = text.split(|c: char| !c.is_ascii_digit()).flat_map(str::parse);
    Some([numbers.next()?, numbers.next()?])
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn command_lines_are_quoted_where_needed() {
        let mut command = Command::new("/usr/bin/cargo");
        command.args(["test", "--", "two words", ""]);
        assert_eq!(command_line(&command), r#"cargo test -- "two words" """#);
    }

    #[test]
    fn the_version_of_each_program_is_parsed() {
        assert_eq!(parse_version("Python 3.11.7\n"), Some([3, 11]));
        assert_eq!(parse_version("v20.9.2\n"), Some([20, 9]));
        assert_eq!(parse_version("go version go1.26rc1 linux/amd64"), Some([1, 26]));
        assert_eq!(parse_version("rustc 1.80.1 (3f5fd8dd4 2024-08-06)"), Some([1, 80]));
        assert_eq!(parse_version(""), None);
    }

    #[test]
    fn error_names_the_missing_program() {
        let error = run(&mut Command::new("authmesh-no-such-program")).unwrap_err();
        assert!(error.to_string().contains("authmesh-no-such-program"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn program_that_hangs_is_killed() {
        let mut command = Command::new("sleep");
        command.arg("600");
        let started = Instant::now();
        let error = run_with_timeout(&mut command, Duration::from_millis(100)).unwrap_err();
        assert!(error.to_string().contains("did not finish"), "{error}");
        assert!(started.elapsed() < Duration::from_secs(300), "it was not killed");
    }

    #[cfg(unix)]
    #[test]
    fn exit_codes_other_than_zero_are_errors() {
        assert!(run(&mut Command::new("false")).is_err());
        assert!(run_with_timeout(&mut Command::new("false"), Duration::from_secs(60)).is_err());
        assert!(run(&mut Command::new("true")).is_ok());
        assert!(run_with_timeout(&mut Command::new("true"), Duration::from_secs(60)).is_ok());
    }
}
