//! `authmesh config`: checks and prints configurations.

use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use crate::cli::common::args::{CONFIG_VARIABLE, STATE_DIR_VARIABLE};
use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::local_node::LocalNode;
use crate::config::{Config, LoadedConfig, Source, default_file, settings_as_json};
use crate::serve::dry_run;

const EXIT_CODES: &str = "\
Environment variables override the file, as they do for `authmesh serve`. Error messages may name
an issuer or a file. Secrets are never printed.

Exit codes:
  0  the configuration is valid
  1  the configuration has problems
  2  usage error, or the file could not be read

Examples:
  authmesh config check authmesh.toml
  authmesh config print authmesh.toml
  authmesh config default > authmesh.toml";

/// `authmesh config ...`
#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Validate a configuration and report every problem
    Check(FileArgs),
    /// Print the effective configuration and the source of each value
    Print(FileArgs),
    /// Print a commented configuration file with all settings and their defaults
    #[command(after_help = EXIT_CODES)]
    Default,
    /// Print every setting with its type, limits and default as JSON, for tools that generate configuration
    #[command(after_help = EXIT_CODES)]
    Settings,
}

#[derive(Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct FileArgs {
    /// Configuration file [env: AUTHMESH_CONFIG] [default: the file of the node in AUTHMESH_STATE_DIR, otherwise only
    /// environment variables]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// The same as FILE
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    config: Option<PathBuf>,
}

pub(crate) fn run(command: &ConfigCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        ConfigCommand::Check(args) => with_valid_config(args, io, check),
        ConfigCommand::Print(args) => with_valid_config(args, io, |loaded, io| {
            io.stdout.write_all(loaded.print().as_bytes())?;
            Ok(Exit::Success)
        }),
        ConfigCommand::Default => {
            io.stdout.write_all(default_file().as_bytes())?;
            Ok(Exit::Success)
        }
        ConfigCommand::Settings => {
            io.stdout.write_all(settings_as_json().as_bytes())?;
            Ok(Exit::Success)
        }
    }
}

fn check(loaded: &LoadedConfig, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let warnings = match dry_run(&loaded.config, |name| io.var(name).map(str::to_owned)) {
        Ok(warnings) => warnings,
        Err(error) => return print_problems(&locate(loaded, &error.to_string()), 1, io),
    };
    for warning in warnings {
        io.note(&format!("warning: {}", locate(loaded, &warning)))?;
    }

    // Without a key ring file, a node generates a key ring beside its snapshot of revocations.
    let has_ring = loaded.config.cluster.key_ring_file.is_some()
        || loaded.config.revocations.snapshot.is_some()
        || io.var(STATE_DIR_VARIABLE).is_some();
    // The secrets of `server.clients` and `server.followers` are derived from the key ring.
    if !has_ring && loaded.config.server.has_secrets() {
        io.note(
            "warning: cluster.key_ring_file is not set, so server.clients and server.followers work only if \
             the node generates a key ring in its state directory (`serve --state-dir`)",
        )?;
    }

    let setting_count = loaded
        .effective
        .iter()
        .filter(|setting| setting.value.is_some())
        .count();
    writeln!(io.stdout, "no problems: {setting_count} settings are in effect")?;
    let headers = loaded.config.server.identity_headers();
    if !headers.is_empty() {
        writeln!(
            io.stdout,
            "the proxy must overwrite these headers: {}",
            headers.join(", ")
        )?;
    }
    Ok(Exit::Success)
}

/// Loads the configuration and passes it to `show`. If the configuration is invalid, prints its problems instead.
fn with_valid_config(
    args: &FileArgs,
    io: &mut Io<'_>,
    show: impl FnOnce(&LoadedConfig, &mut Io<'_>) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    let env_path = io.var(CONFIG_VARIABLE).map(PathBuf::from);
    let file = args.file.clone().or_else(|| args.config.clone()).or(env_path);
    let node = LocalNode::find_if_started(file.as_deref(), io);
    let file = file.or_else(|| node.as_ref()?.file.config_file.clone());

    match Config::load(file.as_deref(), io.env.iter().cloned()) {
        Ok(mut loaded) => {
            if node.is_some_and(|node| node.file.has_generated_credential) {
                loaded.remove_admin_credential_warning();
            }
            for warning in &loaded.warnings {
                io.note(&format!("warning: {warning}"))?;
            }
            show(&loaded, io)
        }
        Err(problems) if file.as_deref().is_some_and(is_unreadable) => Err(Failure::new(problems.to_string())),
        Err(problems) => {
            let count = problems.iter().len();
            print_problems(&problems, count, io)
        }
    }
}

/// Prints one problem per line without a prefix, so that editors can jump to `file:line`.
fn print_problems(lines: &dyn Display, count: usize, io: &mut Io<'_>) -> Result<Exit, Failure> {
    writeln!(io.stderr, "{lines}")?;
    io.note(&match count {
        1 => "1 problem".to_owned(),
        _ => format!("{count} problems"),
    })?;
    Ok(Exit::CheckFailed)
}

/// If a message begins with the name of a setting, prefixes it with the place where that is set.
fn locate(loaded: &LoadedConfig, message: &str) -> String {
    let setting = message.split([' ', ':']).next().unwrap_or_default();
    let entry = loaded.effective.iter().find(|effective| effective.setting == setting);
    match entry.map(|entry| &entry.source) {
        Some(Source::File { path, line }) => format!("{path}:{line}: {message}"),
        Some(other) => format!("{other}: {message}"),
        None => message.to_owned(),
    }
}

fn is_unreadable(path: &Path) -> bool {
    !fs::metadata(path).is_ok_and(|file| file.is_file()) || fs::File::open(path).is_err()
}
