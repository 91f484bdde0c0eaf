//! `authmesh serve`: starts the server or development mode, and turns the result into an exit code.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use super::common::args::STATE_DIR_VARIABLE;
use super::common::io::find_variable;
use crate::config;
use crate::serve::{self, ConfigSource, ServeError, StopReason};
use crate::signals::Signals;
use crate::{dev, files, output};

/// The exit code of a node that was removed from the cluster, for example by `authmesh members forget`.
const EXIT_FORGOTTEN: u8 = 3;

/// Runs a node, which serves forward auth, the admin API and metrics.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  authmesh serve --dev --nodes 3                       Start a local cluster and print commands to try
  authmesh serve --dev --redis redis://127.0.0.1:6379  Run in development mode with a real Redis
  authmesh serve --config authmesh.toml                Run in production (`authmesh config default` prints a template)
  authmesh serve authmesh.toml --state-dir state       Run a single node that keeps its revocations on disk

The node applies new routes, audiences, clients and followers when the configuration file changes, and on SIGHUP.

Exit codes:
  0  The server stopped on request.
  2  The server could not start. Standard error has the reason.
  3  The other nodes have forgotten this node. Restart it.")]
pub(super) struct ServeArgs {
    /// Configuration file (TOML) [env: AUTHMESH_CONFIG]. Every setting can be overridden by an AUTHMESH_... variable.
    #[arg(long, value_name = "FILE", conflicts_with = "dev")]
    config: Option<PathBuf>,
    /// Directory in which the node keeps its revocations, its key ring and its admin credential. It is created if
    /// necessary. Other commands find the node with the same option. [env: AUTHMESH_STATE_DIR]
    #[arg(long, value_name = "DIR", conflicts_with = "dev")]
    state_dir: Option<PathBuf>,
    /// Run in development mode, with an embedded identity provider, an in-memory cluster and temporary keys. Listens on
    /// loopback only.
    #[arg(long)]
    dev: bool,
    /// Number of nodes to run in this process (development mode only).
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=26), requires = "dev")]
    nodes: u16,
    /// Port of the first node (development mode only). The admin APIs start at PORT+100, and the identity provider uses
    /// PORT+200. 0 selects free ports.
    #[arg(long, value_name = "PORT", default_value_t = 8400, requires = "dev")]
    port_base: u16,
    /// Also connect the nodes by SWIM gossip, on free ports (development mode only). This is the default with more than
    /// one node
    #[arg(long, requires = "dev", overrides_with = "no_gossip")]
    gossip: bool,
    /// Disable gossip, so that the nodes communicate only through shared memory or Redis (development mode only)
    #[arg(long, requires = "dev", overrides_with = "gossip")]
    no_gossip: bool,
    /// URL of a Redis server for the nodes to share, such as redis://127.0.0.1:6379 (development mode only). The Redis
    /// server must not require a password. Each run uses its own key prefix. Default: shared memory instead of Redis.
    #[arg(long, value_name = "URL", requires = "dev")]
    redis: Option<String>,
}

#[must_use]
pub(super) fn run(args: &ServeArgs, signals: &Signals) -> ExitCode {
    if let Err(error) = output::start() {
        eprintln!("authmesh: could not start the logging thread: {error}");
        return ExitCode::from(2);
    }
    let max_open_files = files::raise_limit();
    let mut flush_timeout = output::FLUSH_TIMEOUT;
    let code = match run_until_stopped(args, max_open_files, signals) {
        Ok(StopReason::Signal) => ExitCode::SUCCESS,
        Ok(StopReason::RemovedFromCluster) => {
            output::print_message(
                "the other nodes have forgotten this node, so it cannot become coherent again: restart it to join the \
                 cluster as a new member",
            );
            ExitCode::from(EXIT_FORGOTTEN)
        }
        Err(error) => {
            output::print_message(error);
            // The error must not be lost, but writing to standard error may block. So wait without a limit, provided
            // that a signal now kills the process instead of starting a graceful stop.
            if signals.disable_graceful_stop() {
                flush_timeout = Duration::MAX;
            }
            ExitCode::from(2)
        }
    };
    output::finish(flush_timeout);
    code
}

fn run_until_stopped(args: &ServeArgs, max_open_files: usize, signals: &Signals) -> Result<StopReason, ServeError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|error| ServeError::new(format!("could not start the runtime: {error}")))?;

    runtime.block_on(async {
        if args.dev {
            serve::logging::init_for_dev();
            let gossip = args.gossip || (args.nodes > 1 && !args.no_gossip);
            return dev::run(args.nodes, args.port_base, args.redis.as_deref(), gossip, signals)
                .await
                .map(|()| StopReason::Signal);
        }

        let env: Vec<_> = config::process_environment().collect();
        let default_state_dir = find_variable(&env, STATE_DIR_VARIABLE).map(PathBuf::from);
        let source = ConfigSource {
            file: args.config.clone(),
            env,
            state_dir: args.state_dir.clone().or(default_state_dir),
        };
        serve::run(source, max_open_files, signals).await
    })
}
