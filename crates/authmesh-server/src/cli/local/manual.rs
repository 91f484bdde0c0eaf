//! `authmesh completions` and `authmesh man`: generate shell completions and man pages from the clap definition.

use std::path::PathBuf;

use clap::{Args, CommandFactory as _};
use clap_complete::Shell;

use crate::cli::Cli;
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{path_name, sanitize};

const COMPLETIONS_HELP: &str = "\
Exit codes:
  0  the script was printed
  2  usage error

Examples:
  authmesh completions bash > ~/.local/share/bash-completion/completions/authmesh
  authmesh completions fish > ~/.config/fish/completions/authmesh.fish
  authmesh completions zsh > \"${fpath[1]}/_authmesh\"";

/// Print a shell completion script
#[derive(Args)]
#[command(after_help = COMPLETIONS_HELP)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate the script for
    #[arg(value_name = "SHELL")]
    shell: Shell,
}

const MAN_HELP: &str = "\
Exit codes:
  0  the pages were written
  2  usage error, or the directory is not writable

Examples:
  authmesh man ~/.local/share/man/man1
  man authmesh-serve";

/// Write a man page for each command to a directory
#[derive(Args)]
#[command(after_help = MAN_HELP)]
pub(crate) struct ManArgs {
    /// Output directory, created if it does not exist
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn print_completions(args: &CompletionsArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    // The generator panics on a write error, so write to a buffer first.
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "authmesh", &mut text);
    io.stdout.write_all(&text)?;
    Ok(Exit::Success)
}

pub(crate) fn write_man_pages(args: &ManArgs) -> Result<Exit, Failure> {
    let result = std::fs::create_dir_all(&args.directory)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), &args.directory));
    match result {
        Ok(()) => Ok(Exit::Success),
        Err(error) => Err(Failure::new(format!(
            "cannot write the man pages to {}: {}",
            path_name(&args.directory),
            sanitize(&error.to_string())
        ))),
    }
}
