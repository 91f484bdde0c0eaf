//! `authmesh client-secret`: prints the secret of an OAuth client, or of a follower.

use std::ffi::OsStr;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use authmesh_core::keyring::{self, RingFile};
use clap::Args;

use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::local_node::LocalNode;
use crate::cli::common::text::sanitize;
use crate::config::{Config, client_name};
use crate::serve::generated_ring_path;

const EXAMPLES: &str = "\
The secret is derived from the key ring, the cluster name and the client name. It is the same on every
node and is not stored anywhere. To rotate a secret, rename the client.

If cluster.key_ring_file is not set, the command uses the key ring that a standalone node generated in
its state directory: --state-dir, $STATE_DIRECTORY or /var/lib/authmesh.

Exit codes:
  0  the secret was printed or written
  2  usage error, or a file could not be read or written

Examples:
  authmesh client-secret billing --config authmesh.toml
  authmesh client-secret orders-api --follower --state-dir state
  curl -u \"billing:$(authmesh client-secret billing)\" --data-urlencode token@token.txt http://127.0.0.1:8400/introspect";

/// Print the secret of an OAuth client or of a follower service
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ClientSecretArgs {
    /// Name of the client, as listed in server.clients
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Print the secret of a follower: a service in server.followers
    #[arg(long)]
    follower: bool,
    /// Configuration file that sets cluster.key_ring_file [env: AUTHMESH_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Find the node's key ring through the directory that was passed to `authmesh serve --state-dir`
    /// [env: AUTHMESH_STATE_DIR, unless another node's configuration file is given]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Use this key ring, and read no configuration
    #[arg(long, value_name = "FILE", requires = "cluster", conflicts_with_all = ["config", "state_dir"])]
    key_ring: Option<PathBuf>,
    /// The value of cluster.name, for --key-ring
    #[arg(long, value_name = "NAME", requires = "key_ring", conflicts_with_all = ["config", "state_dir"])]
    cluster: Option<String>,
    /// Write the secret of each NAME to DIR/NAME.secret instead of printing it
    #[arg(long, value_name = "DIR")]
    output_dir: Option<PathBuf>,
}

/// What a secret is derived from, besides the name.
struct Cluster {
    name: String,
    ring_file: PathBuf,
    config: Option<Config>,
}

pub(crate) fn run(args: &ClientSecretArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    for name in &args.names {
        client_name(name).map_err(|reason| Failure::new(format!("NAME {reason}, without an audience")))?;
    }
    if args.names.len() > 1 && args.output_dir.is_none() {
        return Err(Failure::new("several names need --output-dir"));
    }

    let cluster = find_cluster(args, io)?;
    let ring = RingFile::read(&cluster.ring_file)
        .map_err(|error| Failure::new(error.to_string()))?
        .ring()
        .map_err(Failure::new)?;

    for name in &args.names {
        let secret = if args.follower {
            keyring::follower_secret(&ring, &cluster.name, name)
        } else {
            keyring::client_secret(&ring, &cluster.name, name)
        };
        match &args.output_dir {
            Some(directory) => write_secret(&directory.join(format!("{name}.secret")), &secret)?,
            None => writeln!(io.stdout, "{secret}")?,
        }
        if let Some(config) = &cluster.config
            && let Some(advice) = advice_if_unlisted(config, name, args)
        {
            io.note(&format!("{} {advice}", sanitize(name)))?;
        }
    }
    Ok(Exit::Success)
}

fn advice_if_unlisted(config: &Config, name: &str, args: &ClientSecretArgs) -> Option<String> {
    let mut lists = [
        ("server.clients", &config.server.clients, "without"),
        ("server.followers", &config.server.followers, "with"),
    ];
    if args.follower {
        lists.reverse();
    }
    let wanted = lists[0].0;
    match lists
        .into_iter()
        .find(|(_, list, _)| list.iter().any(|client| client.name == name))
    {
        Some((setting, ..)) if setting == wanted => None,
        Some((setting, _, usage)) => Some(format!(
            "is in {setting}, not in {wanted}, so nodes reject this secret. Run the command {usage} --follower"
        )),
        None => Some(format!(
            "is not in {wanted} yet. Nodes reject the secret until you add the name there"
        )),
    }
}

fn write_secret(path: &Path, secret: &str) -> Result<(), Failure> {
    authmesh_core::internal::replace_file(path, ".tmp", 0o600, |mut file| writeln!(file, "{secret}"))
        .map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))
}

fn find_cluster(args: &ClientSecretArgs, io: &mut Io<'_>) -> Result<Cluster, Failure> {
    if let (Some(name), Some(ring_file)) = (args.cluster.clone(), args.key_ring.clone()) {
        return Ok(Cluster {
            name,
            ring_file,
            config: None,
        });
    }

    let local_node = LocalNode::find(args.state_dir.as_deref(), args.config.as_deref(), None, io)?;
    let (ring_file, name, config) = match local_node {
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
    Ok(Cluster {
        name,
        ring_file,
        config,
    })
}
