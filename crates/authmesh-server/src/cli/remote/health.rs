//! `authmesh health`: checks whether a node is ready, for the health checks of containers and services.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::cli::common::endpoint::{Endpoint, TlsArgs, root_cause};
use crate::cli::common::io::{Exit, Failure, Io, runtime};
use crate::cli::common::local_node::LocalNode;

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

/// Check whether a node is ready
#[derive(Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct HealthArgs {
    /// The node's configuration file [env: AUTHMESH_CONFIG] [default: use environment variables only]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Find the node through the directory that was passed to `authmesh serve --state-dir`
    /// [env: AUTHMESH_STATE_DIR, unless a URL or another node's configuration file is given]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Base URL of the node's listener at server.listen, such as https://authmesh.internal:8400
    #[arg(long, value_name = "URL", conflicts_with_all = ["config", "state_dir"])]
    url: Option<String>,
    #[command(flatten)]
    tls: TlsArgs,
}

pub(crate) fn run(args: &HealthArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let url = args.url.as_deref();
    let local_node = LocalNode::find(args.state_dir.as_deref(), args.config.as_deref(), url, io)?;
    let endpoint = match (url, local_node) {
        (Some(url), _) => Endpoint::parse(url)?,
        (None, Some(node)) => Endpoint::of_listener(&node.file.url)?,
        (None, None) => {
            let url = io.read_config(args.config.as_deref())?.listener_url("server")?;
            Endpoint::of_listener(&url.unwrap_or_default())?
        }
    };

    let client = endpoint.client(&args.tls, io)?;
    let url = format!("{}readyz", endpoint.url);
    let result = runtime()?.block_on(async { client.get(&url).timeout(TIMEOUT).send().await });
    match result {
        Ok(response) if response.status().is_success() => {
            writeln!(io.stdout, "ready")?;
            Ok(Exit::Success)
        }
        Ok(response) => {
            let advice = match (response.status().as_u16(), endpoint.url.scheme()) {
                (400, "http") => ". If the node uses TLS, pass --url with https://",
                _ => "",
            };
            io.note(&format!("not ready: {url} returned {}{advice}", response.status()))?;
            Ok(Exit::CheckFailed)
        }
        Err(error) => {
            io.note(&format!("no response from {url}: {}", root_cause(&error)))?;
            Ok(Exit::CheckFailed)
        }
    }
}
