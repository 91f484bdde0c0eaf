//! The commands of the `authmesh` binary.
//!
//! The help text of each command lists its exit codes, and [`Exit`] says what they mean in general.
//!
//! Rules for all commands:
//! - Tokens and credentials never come from arguments, because every user can see those in the process list.
//! - Output never contains a token, a credential, or an argument that might be one.
//! - Untrusted text is sanitized for terminals before it is printed ([`common::text::sanitize`]).
//! - Commands get their streams, environment and time from [`Io`], so that tests can run them in-process.

/// Code that several commands share.
mod common {
    pub(super) mod args;
    pub(super) mod bare_config;
    pub(super) mod client;
    pub(super) mod endpoint;
    pub(super) mod help;
    pub(super) mod input_file;
    pub(super) mod io;
    pub(super) mod local_node;
    pub(super) mod target;
    pub(super) mod text;
    pub(super) mod usage;
}

/// Commands that start from local files: a configuration, a key ring, a JWKS or a token.
mod local {
    pub(super) mod client_secret;
    pub(super) mod config;
    pub(super) mod doctor;
    pub(super) mod keyring;
    pub(super) mod manual;
    pub(super) mod presets;
    pub(super) mod token;
}

/// Commands that call a running node.
mod remote {
    pub(super) mod cache;
    pub(super) mod health;
    pub(super) mod measure;
    pub(super) mod members;
    pub(super) mod observe;
    pub(super) mod problems;
    pub(super) mod revocations;
    pub(super) mod revoke;
    mod services;
    pub(super) mod status;
    pub(super) mod tokens;
    pub(super) mod warm;
}

mod serve;
#[cfg(test)]
pub(crate) mod tests;

pub use remote::revoke::json::is_json;
pub use remote::revoke::list::{List, read as read_list};

use std::process::ExitCode;

use clap::{ColorChoice, Parser, Subcommand};

use self::common::io::{Exit, Io};
use self::common::usage;
use self::local::{client_secret, config, doctor, keyring, manual, presets, token};
use self::remote::{cache, health, measure, members, observe, revocations, revoke, status, tokens, warm};
use crate::signals::Signals;

/// Includes the commit and its date if the binary was built from a Git clone.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("AUTHMESH_COMMIT"));

const EXAMPLES: &str = "\
Examples:
  authmesh serve --dev --nodes 3
  authmesh token verify --jwks keys.json --audience orders-api - < token.txt
  authmesh token explain < token.txt
  authmesh revoke --subject alice --why \"password changed\"
  authmesh status

Commands read tokens from standard input, and the admin credential from AUTHMESH_ADMIN_TOKEN or a file.
They never accept a secret as an argument, because other users can see arguments in the process list.";

/// A distributed, cluster-aware auth cache with cluster-wide revocation
#[derive(Parser)]
#[command(name = "authmesh", version = VERSION, color = ColorChoice::Never, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[allow(clippy::large_enum_variant, reason = "created only once per process")]
#[derive(Subcommand)]
enum Command {
    /// Run a node that serves forward auth and the admin API
    Serve(serve::ServeArgs),
    #[command(flatten)]
    Tool(Tool),
}

/// Commands other than `serve`.
#[derive(Subcommand)]
enum Tool {
    /// Verify a token, or explain why a node accepts or rejects it
    #[command(subcommand)]
    Token(token::TokenCommand),
    Revoke(Box<revoke::RevokeArgs>),
    /// List revocations, or find the revocations that apply to an ID or token
    #[command(subcommand)]
    Revocations(revocations::RevocationsCommand),
    /// List the members of the cluster, or remove a crashed member
    #[command(subcommand)]
    Members(members::MembersCommand),
    Status(status::StatusArgs),
    Observe(observe::ObserveArgs),
    Measure(measure::MeasureArgs),
    /// Validate or print a configuration
    #[command(subcommand)]
    Config(config::ConfigCommand),
    Doctor(doctor::DoctorArgs),
    Warm(warm::WarmArgs),
    /// Clear, limit or disable the token cache
    #[command(subcommand)]
    Cache(cache::CacheCommand),
    Presets(presets::PresetsArgs),
    ClientSecret(client_secret::ClientSecretArgs),
    /// Manage token records: API keys, sessions, signing keys
    #[command(subcommand)]
    Tokens(tokens::TokensCommand),
    /// Create and rotate the key ring: the secret keys that the nodes of a cluster share
    #[command(subcommand)]
    Keyring(keyring::KeyringCommand),
    Health(health::HealthArgs),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
}

pub(crate) fn main(signals: &Signals) -> ExitCode {
    let command = match usage::parse(std::env::args_os()) {
        Ok(command) => command,
        Err(output) => return output.print().into(),
    };
    match command {
        Command::Serve(args) => serve::run(&args, signals),
        Command::Tool(tool) => Io::with_process(|io| run(tool, io)).into(),
    }
}

fn run(tool: Tool, io: &mut Io<'_>) -> Exit {
    let result = match tool {
        Tool::Token(command) => token::run(&command, io),
        Tool::Revoke(args) => revoke::run(&args, io),
        Tool::Revocations(command) => revocations::run(&command, io),
        Tool::Members(command) => members::run(&command, io),
        Tool::Status(args) => status::run(&args, io),
        Tool::Observe(args) => observe::run(&args, io),
        Tool::Measure(args) => measure::run(&args, io),
        Tool::Config(command) => config::run(&command, io),
        Tool::Doctor(args) => doctor::run(&args, io),
        Tool::Warm(args) => warm::run(&args, io),
        Tool::Cache(command) => cache::run(&command, io),
        Tool::Presets(args) => presets::run(&args, io),
        Tool::ClientSecret(args) => client_secret::run(&args, io),
        Tool::Tokens(command) => tokens::run(&command, io),
        Tool::Keyring(command) => keyring::run(&command, io),
        Tool::Health(args) => health::run(&args, io),
        Tool::Completions(args) => manual::print_completions(&args, io),
        Tool::Man(args) => manual::write_man_pages(&args),
    };
    io.finish(result)
}
