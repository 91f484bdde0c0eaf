//! `authmesh client-secret`: prints the secret of an OAuth client, or of a follower.

use std::ffi::OsStr;
use std::path::PathBuf;

use authmesh_core::keyring::{self, RingFile};
use clap::Args;

use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::local_node::LocalNode;
use crate::cli::common::text::sanitize;
use crate::config::client_name;
use crate::serve::generated_ring_path;

const EXAMPLES: &str = "\
The secret is derived from the key ring, the cluster name and the client name. It is the same on every
node and is not stored anywhere. To rotate a secret, rename the client.

If cluster.key_ring_file is not set, the command uses the key ring that a standalone node generated in
its state directory: --state-dir, $STATE_DIRECTORY or /var/lib/authmesh.

Exit codes:
  0  the secret was printed
  2  usage error, or the configuration or its key ring could not be read

Examples:
  authmesh client-secret billing --config authmesh.toml
  authmesh client-secret orders-api --follower --state-dir state
  curl -u \"billing:$(authmesh client-secret billing)\" --data-urlencode token@token.txt http://127.0.0.1:8400/introspect";

/// Print the secret of an OAuth client or of a follower service
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ClientSecretArgs {
    /// Name of the client, as listed in server.clients
    #[arg(value_name = "NAME")]
    name: String,
    /// Print the secret of a follower: a service in server.followers
    #[arg(long)]
    follower: bool,
    /// Configuration file that sets cluster.key_ring_file [env: AUTHMESH_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Find the node's key ring through the directory that was passed to `authmesh serve --state-dir`
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
}

pub(crate) fn run(args: &ClientSecretArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    client_name(&args.name).map_err(|reason| Failure::new(format!("NAME {reason}, without an audience")))?;
    let (ring_file, cluster, config) = match LocalNode::find(args.state_dir.as_deref())? {
        Some(node) => {
            // A node that is configured by variables has no configuration that this command could read.
            let config = node.load_config(args.config.as_deref(), io).ok();
            (
                node.file.key_ring_file,
                node.file.cluster,
                config.map(|loaded| loaded.config),
            )
        }
        None => {
            let config = io.load_config(args.config.as_deref())?.config;
            let generated_path = generated_ring_path(&config, io.var("STATE_DIRECTORY").map(OsStr::new));
            // Keep a path that this user cannot access, so that reading it reports the permission error.
            let generated_path = Some(generated_path).filter(|path| path.try_exists().unwrap_or(true));
            let ring_file = config.cluster.key_ring_file.clone().or(generated_path);
            (ring_file, config.cluster.name.clone(), Some(config))
        }
    };
    let Some(ring_file) = ring_file else {
        return Err(Failure::new(
            "the configuration has no cluster.key_ring_file, and the secret is derived from the key ring. Create a \
             key ring with `authmesh keyring generate FILE`, or pass --state-dir for a node that generated its own",
        ));
    };
    let ring = RingFile::read(&ring_file).map_err(|error| Failure::new(error.to_string()))?;
    let ring = ring.ring().map_err(Failure::new)?;
    let server = config.map(|config| config.server);
    let (secret, setting, listed) = match args.follower {
        false => (
            keyring::client_secret(&ring, &cluster, &args.name),
            "server.clients",
            server.map(|server| server.clients),
        ),
        true => (
            keyring::follower_secret(&ring, &cluster, &args.name),
            "server.followers",
            server.map(|server| server.followers),
        ),
    };
    writeln!(io.stdout, "{secret}")?;
    if listed.is_some_and(|listed| listed.iter().all(|client| client.name != args.name)) {
        io.note(&format!(
            "{} is not in {setting} yet. Nodes reject the secret until you add the name there",
            sanitize(&args.name)
        ))?;
    }
    Ok(Exit::Success)
}
