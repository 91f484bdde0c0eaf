//! Parses the command line, and removes secrets from error messages.

use std::ffi::OsString;
use std::io::{self, Write};

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _};

use super::bare_config::parse_with_config_fallback;
use super::help::grouped_command;
use super::io::Exit;
use super::text::{HIDDEN, looks_like_token};
use crate::cli::{Cli, Command};

/// Longer arguments are redacted. Misspelled options and commands are shorter, so they are still shown.
const MAX_SHOWN_BYTES: usize = 48;

/// The output for a command line that runs no command: help, the version, or an error.
#[derive(Debug)]
pub(crate) struct UsageOutput {
    pub(crate) text: String,
    pub(crate) exit: Exit,
}

impl UsageOutput {
    /// Prints help to standard output and errors to standard error.
    pub(crate) fn print(&self) -> Exit {
        // Ignore closed pipes.
        let _ = match self.exit {
            Exit::Success => io::stdout().write_all(self.text.as_bytes()),
            _ => io::stderr().write_all(self.text.as_bytes()),
        };
        self.exit
    }
}

/// `args` includes the program name.
pub(in crate::cli) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, UsageOutput> {
    let args: Vec<OsString> = args.into_iter().collect();
    let error = match parse_with_config_fallback(&attach_hyphen_values(&args), parse_without_fallback) {
        Ok(cli) => return Ok(cli.command),
        Err(error) => error,
    };
    let text = error.render().to_string();
    Err(match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => UsageOutput {
            text,
            exit: Exit::Success,
        },
        _ => UsageOutput {
            text: redact(text, &args),
            exit: Exit::Error,
        },
    })
}

fn parse_without_fallback(args: &[OsString]) -> Result<Cli, clap::Error> {
    Cli::from_arg_matches_mut(&mut grouped_command().try_get_matches_from(args)?)
}

/// Rewrites `--session -x1` as `--session=-x1`, because IDs in base64url can start with a hyphen. With clap's
/// `allow_hyphen_values`, the next option would fill a missing value: `--subject $UNSET --yes` would revoke "--yes".
fn attach_hyphen_values(args: &[OsString]) -> Vec<OsString> {
    let root = Cli::command();
    let mut command = &root;
    let mut rewritten = Vec::with_capacity(args.len());
    let mut args = args.iter().peekable();
    while let Some(arg) = args.next() {
        let mut arg = arg.clone();
        let text = arg.to_string_lossy();
        let needs_value = find_option(command, &text).is_some_and(|option| option.get_action().takes_values());
        if needs_value && !text.contains('=') {
            if let Some(value) = args.next_if(|next| is_value(command, next)) {
                arg.push("=");
                arg.push(value);
            }
        } else if let Some(subcommand) = command.find_subcommand(&arg) {
            command = subcommand;
        }
        rewritten.push(arg);
    }
    rewritten
}

/// Whether `arg` can be the value of the option before it.
fn is_value(command: &clap::Command, arg: &OsString) -> bool {
    let text = arg.to_string_lossy();
    !matches!(&*text, "--" | "-h" | "--help") && find_option(command, &text).is_none()
}

/// The option that an argument such as `--name` or `--name=value` sets.
fn find_option<'a>(command: &'a clap::Command, arg: &str) -> Option<&'a clap::Arg> {
    let name = arg.strip_prefix("--")?.split('=').next()?;
    command.get_arguments().find(|option| option.get_long() == Some(name))
}

/// Removes arguments that might be tokens or credentials from `text`. The parser repeats unknown arguments, and
/// standard error often ends up in logs.
fn redact(mut text: String, args: &[OsString]) -> String {
    for arg in args.iter().skip(1) {
        let arg = arg.to_string_lossy();
        let value = arg.split_once('=').map(|(_, value)| value);
        for part in [Some(&*arg), value].into_iter().flatten() {
            if part.len() > MAX_SHOWN_BYTES || looks_like_token(part) {
                text = text.replace(part, HIDDEN);
            }
        }
    }
    text
}
