//! Input, output and exit codes of the commands.

use std::io::{self, IsTerminal as _, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use authmesh_core::VerifyError;
use authmesh_core::internal::text;
use authmesh_core::proto::time::Unix;
use tokio::runtime::Runtime;

use super::text::sanitize;
use crate::config::{DraftConfig, LoadedConfig, Problems, process_environment};

/// Size limit for input that contains one token.
pub(crate) const MAX_INPUT_BYTES: u64 = 1024 * 1024;

const MAX_PROMPT_REPLY_BYTES: u64 = 64;

/// The exit code of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Code 0: accepted, committed, no problems.
    Success,
    /// Code 1: rejected, or problems were found.
    CheckFailed,
    /// Code 2: could not decide, or wrong usage.
    Error,
    /// Code 3: the command succeeded, but probably revoked no token.
    Warning,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        match exit {
            Exit::Success => Self::SUCCESS,
            Exit::CheckFailed => Self::from(1),
            Exit::Error => Self::from(2),
            Exit::Warning => Self::from(3),
        }
    }
}

/// An error that ends a command with exit code 2.
#[derive(Debug)]
pub(crate) enum Failure {
    /// What was wrong, where, and what to do. Safe to print to a terminal.
    Message(String),
    /// Writing the output failed, for example because of a closed pipe or a full disk.
    Output(io::Error),
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self::Message(message.into())
    }
}

/// Lets `?` report write errors. Callers must handle read errors themselves.
impl From<Problems> for Failure {
    fn from(problems: Problems) -> Self {
        Self::new(problems.to_string())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

/// The clock for retries and progress lines, which tests replace.
pub(crate) trait Timer {
    /// The time since the command began.
    fn elapsed(&mut self) -> Duration;
    fn pause(&mut self, time: Duration);
}

struct SystemTimer(Instant);

impl Timer for SystemTimer {
    fn elapsed(&mut self) -> Duration {
        self.0.elapsed()
    }

    fn pause(&mut self, time: Duration) {
        std::thread::sleep(time);
    }
}

/// The environment of a command. It has no `Debug`, because `env` may contain the admin credential.
pub(crate) struct Io<'a> {
    pub(crate) stdin: &'a mut dyn Read,
    pub(crate) stdout: &'a mut dyn Write,
    pub(crate) stderr: &'a mut dyn Write,
    pub(crate) is_stdin_terminal: bool,
    pub(crate) is_stderr_terminal: bool,
    pub(crate) timer: &'a mut dyn Timer,
    /// The environment variables, as names and values.
    pub(crate) env: Vec<(String, String)>,
    /// Start time of the command, in seconds since the Unix epoch.
    pub(crate) now: Unix,
}

/// Reads an environment variable without the quotes that Docker's `--env-file` leaves. `None` if unset or empty.
pub(crate) fn find_variable<'a>(env: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let (_, value) = env.iter().find(|(key, _)| key == name)?;
    Some(text::unquote(value)).filter(|value| !value.is_empty())
}

impl Io<'_> {
    /// Runs `f` with the streams and variables of this process.
    pub(crate) fn with_process<T>(f: impl FnOnce(&mut Io<'_>) -> T) -> T {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        f(&mut Io {
            stdin: &mut io::stdin().lock(),
            stdout: &mut io::stdout().lock(),
            stderr: &mut io::stderr().lock(),
            is_stdin_terminal: io::stdin().is_terminal(),
            is_stderr_terminal: io::stderr().is_terminal(),
            timer: &mut SystemTimer(Instant::now()),
            env: process_environment().collect(),
            now: now.map_or(0, |since| since.as_secs()),
        })
    }

    /// See [`find_variable`].
    pub(crate) fn var(&self, name: &str) -> Option<&str> {
        find_variable(&self.env, name)
    }

    /// Loads the configuration from the environment and from `file`, or else from the file in `AUTHMESH_CONFIG`.
    pub(crate) fn load_config(&self, file: Option<&Path>) -> Result<LoadedConfig, Failure> {
        Ok(self.read_config(file)?.into_complete()?)
    }

    /// Like [`Self::load_config`], for commands that need only a few settings.
    pub(crate) fn read_config(&self, file: Option<&Path>) -> Result<DraftConfig, Problems> {
        DraftConfig::read(file, self.env.iter().cloned())
    }

    /// Prints a message to standard error.
    pub(crate) fn note(&mut self, message: &str) -> io::Result<()> {
        writeln!(self.stderr, "authmesh: {message}")
    }

    /// Prints a failure to standard error and returns the exit code.
    pub(crate) fn finish(&mut self, result: Result<Exit, Failure>) -> Exit {
        let result = result.and_then(|exit| {
            self.stdout.flush()?;
            Ok(exit)
        });
        // If standard error is closed too, only the exit code remains.
        let write_result = match result {
            Ok(exit) => return exit,
            Err(Failure::Message(message)) => self.note(&message),
            Err(Failure::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            Err(Failure::Output(error)) => {
                self.note(&format!("could not write the output: {}", sanitize(&error.to_string())))
            }
        };
        drop(write_result);
        Exit::Error
    }

    /// Reads a token from standard input, and removes surrounding text that is often copied with it. The inner `Err`
    /// rejects input that is too long for a token.
    pub(crate) fn read_token(&mut self) -> Result<Result<Token, TokenRejection>, Failure> {
        if self.is_stdin_terminal {
            // Terminals truncate lines after 4,095 bytes.
            self.note(
                "type or paste the token, then press Enter and Ctrl-D. If the token is longer than 4,000 characters, \
                 redirect a file instead.",
            )?;
        }
        let bytes = read_up_to(&mut *self.stdin, MAX_INPUT_BYTES + 1)
            .map_err(|error| Failure::new(format!("cannot read standard input: {}", sanitize(&error.to_string()))))?;
        if bytes.len() as u64 > MAX_INPUT_BYTES {
            return Ok(Err(TokenRejection {
                code: "too_large",
                reason: format!("standard input has more than {MAX_INPUT_BYTES} bytes, which is too long for a token"),
            }));
        }
        match extract_token(&bytes) {
            Ok(token) => Ok(Ok(token)),
            Err(reason) => Err(Failure::new(format!("standard input {reason}"))),
        }
    }

    /// Prompts the user, and returns whether they typed `yes`.
    pub(crate) fn confirm(&mut self, prompt: &str) -> Result<bool, Failure> {
        write!(self.stderr, "{prompt} Type yes to continue: ")?;
        self.stderr.flush()?;
        let mut reply = Vec::new();
        let mut byte = [0];
        while reply.len() as u64 <= MAX_PROMPT_REPLY_BYTES {
            match self.stdin.read(&mut byte) {
                Ok(0) => break,
                Ok(_) if byte == *b"\n" => break,
                Ok(_) => reply.extend_from_slice(&byte),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Ok(false),
            }
        }
        Ok(reply.trim_ascii() == b"yes")
    }
}

pub(crate) fn runtime() -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::new(format!("could not start the runtime: {}", sanitize(&error.to_string()))))
}

pub(crate) fn read_up_to(reader: impl Read, limit: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Extracts a token from pasted text. The error omits the input and continues a sentence such as "standard input ...".
pub(crate) fn extract_token(bytes: &[u8]) -> Result<Token, String> {
    let text = text::decode(bytes).map_err(|error| error.to_string())?;
    text::token(&text).map(Token)
}

/// A token. It has neither `Debug` nor `Display`, so that it cannot be printed by accident.
pub(crate) struct Token(String);

impl Token {
    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }

    pub(crate) fn as_text(&self) -> &str {
        &self.0
    }

    pub(crate) fn into_text(self) -> String {
        self.0
    }
}

/// Why a token is rejected: a stable error code and a description.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TokenRejection {
    pub(crate) code: &'static str,
    pub(crate) reason: String,
}

impl From<VerifyError> for TokenRejection {
    fn from(error: VerifyError) -> Self {
        Self {
            code: error.code(),
            reason: error.to_string(),
        }
    }
}
