//! `authmesh health`: checks whether a node is ready, for the health checks of containers and services.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use reqwest::Client;
use reqwest::redirect::Policy;

use crate::cli::common::client::{connect_address, root_cause};
use crate::cli::common::io::{Exit, Failure, Io, runtime};

/// Shorter than the time that container engines usually allow.
const TIMEOUT: Duration = Duration::from_secs(2);

const AFTER_HELP: &str = "\
The command requests /readyz from the listener at server.listen and needs no credential. A node stays
ready during an outage of Redis or of an issuer.

Exit codes:
  0  the node is ready
  1  the node is not ready, or did not respond
  2  usage error, or the configuration could not be read

Examples:
  authmesh health --config /etc/authmesh/authmesh.toml";

/// Check whether the node on this machine is ready
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct HealthArgs {
    /// The node's configuration file [env: AUTHMESH_CONFIG] [default: use environment variables only]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

pub(crate) fn run(args: &HealthArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let loaded = io.load_config(args.config.as_deref())?;
    let url = format!("http://{}/readyz", connect_address(loaded.config.server.listen));
    let result = runtime()?.block_on(async {
        let client = Client::builder()
            .timeout(TIMEOUT)
            .no_proxy()
            .redirect(Policy::none())
            .build()?;
        client.get(&url).send().await
    });
    match result {
        Ok(response) if response.status().is_success() => {
            writeln!(io.stdout, "ready")?;
            Ok(Exit::Yes)
        }
        Ok(response) => {
            io.note(&format!("not ready: {url} returned {}", response.status()))?;
            Ok(Exit::No)
        }
        Err(error) => {
            io.note(&format!("no response from {url}: {}", root_cause(&error)))?;
            Ok(Exit::No)
        }
    }
}
