//! `authmesh client-secret`: prints the secret of an OAuth client, or of a follower (a service that subscribes to the
//! stream of revocations).

use std::ffi::OsStr;
use std::path::PathBuf;

use authmesh_core::keyring::{self, RingFile};
use clap::Args;

use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::sanitize;
use crate::config::client_name;
use crate::serve::generated_ring_path;

const EXAMPLES: &str = "\
The secret is derived from the key ring, the cluster name and the client name. It is the same on every
node and is not stored anywhere. To rotate a secret, rename the client.

If cluster.key_ring_file is not set, the command uses the key ring that a standalone node generated in
$STATE_DIRECTORY or /var/lib/authmesh.

Exit codes:
  0  the secret was printed
  2  usage error, or the configuration or its key ring could not be read

Examples:
  authmesh client-secret billing --config authmesh.toml
  authmesh client-secret orders-api --follower --config authmesh.toml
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
}

pub(crate) fn run(args: &ClientSecretArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    client_name(&args.name).map_err(|reason| Failure::new(format!("NAME {reason}, without an audience")))?;
    let config = io.load_config(args.config.as_deref())?.config;
    let generated_path = generated_ring_path(&config, io.var("STATE_DIRECTORY").map(OsStr::new));
    // Keep a path that this user cannot access, so that reading it reports the permission error.
    let generated_path = Some(&generated_path).filter(|path| path.try_exists().unwrap_or(true));
    let Some(ring) = config.cluster.key_ring_file.as_ref().or(generated_path) else {
        return Err(Failure::new(
            "the configuration has no cluster.key_ring_file, and the secret is derived from the key ring. Create a \
             key ring with `authmesh keyring generate FILE`, or set STATE_DIRECTORY to the state directory of a node \
             that generated its own",
        ));
    };
    let ring = RingFile::read(ring).map_err(|error| Failure::new(error.to_string()))?;
    let ring = ring.ring().map_err(Failure::new)?;
    let (secret, setting, is_listed) = match args.follower {
        false => (
            keyring::client_secret(&ring, &config.cluster.name, &args.name),
            "server.clients",
            config.server.clients.iter().any(|client| client.name == args.name),
        ),
        true => (
            keyring::follower_secret(&ring, &config.cluster.name, &args.name),
            "server.followers",
            config
                .server
                .followers
                .iter()
                .any(|follower| follower.name == args.name),
        ),
    };
    writeln!(io.stdout, "{secret}")?;
    if !is_listed {
        io.note(&format!(
            "{} is not in {setting} yet. Nodes reject the secret until you add the name there",
            sanitize(&args.name)
        ))?;
    }
    Ok(Exit::Yes)
}
