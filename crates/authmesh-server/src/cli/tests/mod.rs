//! Runs whole commands, from the arguments to the exit code, with their own streams and variables.

mod forge;
mod reference;
mod stub;
mod usage;

mod local {
    mod client_secret;
    mod config;
    mod doctor;
    mod dry_run;
    mod explain;
    mod keyring;
    mod manual;
    mod proposal;
    mod verify;
}

mod remote {
    mod broken_config;
    mod bulk;
    mod cache;
    mod issuers;
    mod lists;
    mod measure;
    mod members;
    mod observe;
    mod revocations;
    mod revoke;
    mod status;
    mod tokens;
    mod warm;
}

use std::ffi::OsString;
use std::io::{self, Read};
use std::time::Duration;

use serde_json::Value;

use super::common::io::{Exit, Io, Timer};
use super::{Command, run};

/// The current time in every test: 2026-11-21 12:30:40 UTC.
const NOW: u64 = 1_795_264_240;

const CREDENTIAL: &str = "test-admin-credential";

#[derive(Default)]
struct Cmd {
    args: Vec<String>,
    stdin: Vec<u8>,
    interactive: bool,
    env: Vec<(String, String)>,
}

/// Never sleeps. Each call of `elapsed` advances the time by one second.
#[derive(Default)]
struct FakeTimer(Duration);

impl Timer for FakeTimer {
    fn elapsed(&mut self) -> Duration {
        self.0 += Duration::from_secs(1);
        self.0
    }

    fn pause(&mut self, time: Duration) {
        self.0 += time;
    }
}

#[derive(Debug)]
struct CommandOutput {
    exit: Exit,
    stdout: String,
    stderr: String,
}

fn authmesh(args: &[&str]) -> Cmd {
    Cmd {
        args: args.iter().map(ToString::to_string).collect(),
        ..Cmd::default()
    }
}

/// Runs a command against the admin API at `url`. Returns whether it succeeded, and its standard output.
pub(crate) fn run_at(url: &str, credential: &str, args: &[&str]) -> (bool, String) {
    let output = authmesh(args)
        .env("AUTHMESH_ADMIN_URL", url)
        .env("AUTHMESH_ADMIN_TOKEN", credential)
        .run();
    assert_eq!(output.stderr, "");
    (output.exit == Exit::Success, output.stdout)
}

/// A JSON object with these members added or replaced.
fn with_fields(mut object: Value, changes: Value) -> Value {
    for (name, value) in changes.as_object().unwrap() {
        object[name] = value.clone();
    }
    object
}

impl Cmd {
    fn stdin(mut self, bytes: impl Into<Vec<u8>>) -> Self {
        self.stdin = bytes.into();
        self
    }

    fn terminal_input(self, text: &str) -> Self {
        Self {
            interactive: true,
            ..self.stdin(text)
        }
    }

    fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.into(), value.into()));
        self
    }

    /// Sets the URL of a stub and the credential.
    fn at(self, url: &str) -> Self {
        self.env("AUTHMESH_ADMIN_URL", url)
            .env("AUTHMESH_ADMIN_TOKEN", CREDENTIAL)
    }

    fn run(&self) -> CommandOutput {
        self.run_with_stdin(&mut self.stdin.as_slice())
    }

    fn run_with_stdin(&self, stdin: &mut dyn Read) -> CommandOutput {
        let mut stdout = Vec::new();
        let mut stderr = Vec::new();
        let line = std::iter::once("authmesh")
            .chain(self.args.iter().map(String::as_str))
            .map(OsString::from);
        let exit = match super::common::usage::parse(line) {
            Ok(Command::Tool(tool)) => run(
                tool,
                &mut Io {
                    stdin,
                    stdout: &mut stdout,
                    stderr: &mut stderr,
                    is_stdin_terminal: self.interactive,
                    is_stderr_terminal: false,
                    timer: &mut FakeTimer::default(),
                    env: self.env.clone(),
                    now: NOW,
                },
            ),
            Ok(Command::Serve(_)) => panic!("serve does not return"),
            Err(usage) => {
                let out = if usage.exit == Exit::Success {
                    &mut stdout
                } else {
                    &mut stderr
                };
                out.extend_from_slice(usage.text.as_bytes());
                usage.exit
            }
        };
        CommandOutput {
            exit,
            stdout: String::from_utf8(stdout).unwrap(),
            stderr: String::from_utf8(stderr).unwrap(),
        }
    }
}

impl CommandOutput {
    /// Checks the exit code and the whole standard output.
    #[track_caller]
    fn assert_output(&self, exit: Exit, stdout: &str) -> &Self {
        assert_eq!((self.exit, self.stdout.as_str()), (exit, stdout), "{self:#?}");
        self
    }

    /// Checks the exit code.
    #[track_caller]
    fn assert_exit(&self, exit: Exit) -> &Self {
        assert_eq!(self.exit, exit, "{self:#?}");
        self
    }

    /// Checks that standard output contains this text.
    #[track_caller]
    fn assert_stdout_has(&self, part: &str) -> &Self {
        assert!(self.stdout.contains(part), "{part:?} is not in {self:#?}");
        self
    }

    /// Checks that standard error contains this text.
    #[track_caller]
    fn assert_stderr_has(&self, part: &str) -> &Self {
        assert!(self.stderr.contains(part), "{part:?} is not in {self:#?}");
        self
    }

    /// Parses standard output.
    fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }

    /// Checks for exit code 2, an empty standard output, and this text on standard error.
    #[track_caller]
    fn assert_error(&self, stderr: &str) -> &Self {
        self.assert_output(Exit::Error, "").assert_stderr_has(stderr)
    }

    /// Checks that neither stream contains the secret.
    #[track_caller]
    fn assert_hidden(&self, secret: &str) -> &Self {
        assert!(!self.stdout.contains(secret), "{self:#?}");
        assert!(!self.stderr.contains(secret), "{self:#?}");
        self
    }
}

struct FailingStream(io::ErrorKind);

impl Read for FailingStream {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(self.0.into())
    }
}

impl io::Write for FailingStream {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        Err(self.0.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
