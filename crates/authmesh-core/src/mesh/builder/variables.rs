//! Takes the node's identity and storage from the server's environment variables.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use super::Builder;
use crate::base::error::BuildError;
use crate::base::keyring::RingFile;
use crate::cluster::snapshot::Snapshot;
use crate::setup::redis_note::{NoteSettings, user_state_dir};
use crate::setup::variables::Variables;
use crate::setup::{file, host, values};

const KEY_RING_FILE: &str = "AUTHMESH_CLUSTER_KEY_RING_FILE";
const REDIS_URL: &str = "AUTHMESH_REDIS_URL";
const GOSSIP_EXPECT: &str = "AUTHMESH_GOSSIP_EXPECT";

impl Variables {
    /// Applies every variable that is not an adapter's. The adapters must have read theirs before.
    pub fn configure(mut self, builder: Builder) -> Result<Builder, BuildError> {
        let mut builder = self.configure_cluster(builder)?;
        let existing = self.flag("AUTHMESH_CLUSTER_EXISTING")?;
        let ring_file = self.file(KEY_RING_FILE, |path| {
            // This error omits the path, which may be the key ring itself by mistake.
            file::check_readable(path)?;
            RingFile::read(path).map(drop).map_err(|error| error.to_string())
        })?;
        let urls = self.list(REDIS_URL)?;
        let has_gossip = self.address("AUTHMESH_GOSSIP_BIND")?.is_some();
        let expect = self.count(GOSSIP_EXPECT, 1..=1024)?;
        builder.snapshot = self.snapshot(builder.snapshot.take())?;
        // First, because a misspelled variable explains why another is missing.
        self.reject_unknown()?;

        let problem = "is missing: set it to the path of the key ring that the other nodes use";
        let ring_file = ring_file.ok_or_else(|| BuildError::new(KEY_RING_FILE, problem))?;
        if !urls.is_empty() {
            // The node finds the others in Redis, and need not wait for them.
            builder.gossip_config.expect = 1;
        } else if has_gossip {
            let problem = "is missing: without Redis, set the initial number of nodes, as on the other nodes";
            builder.gossip_config.expect = expect.ok_or_else(|| BuildError::new(GOSSIP_EXPECT, problem))?;
        } else {
            let problem =
                "is missing, and so is AUTHMESH_GOSSIP_BIND. Without either, this node would miss every sign-out";
            return Err(BuildError::new(REDIS_URL, problem));
        }
        if let Some(existing) = existing {
            builder = builder.existing_cluster(existing);
        }
        builder.redis_note = user_state_dir(|name| self.peek(name).map(OsString::from)).map(|folder| NoteSettings {
            folder,
            urls,
            prefix: self.peek("AUTHMESH_REDIS_PREFIX").unwrap_or("authmesh").to_owned(),
            existing,
        });
        Ok(builder.key_ring_file(ring_file))
    }

    fn configure_cluster(&mut self, mut builder: Builder) -> Result<Builder, BuildError> {
        if let Some(name) = self.string("AUTHMESH_CLUSTER_NAME", values::cluster_name)? {
            builder = builder.cluster(name);
        }
        let name = self
            .string("AUTHMESH_CLUSTER_NODE", values::node_name)?
            .or(builder.node.name.take());
        builder = builder.name(name.unwrap_or_else(|| host::node_name(self.peek("HOSTNAME"))));
        if let Some(unique) = self.flag("AUTHMESH_CLUSTER_UNIQUE_NAMES")? {
            builder = builder.unique_names(unique);
        }
        let when_blind = self.parse("AUTHMESH_CLUSTER_WHEN_BLIND", |value: &str| {
            values::parse_when_blind(&value.to_ascii_lowercase())
        })?;
        if let Some(when_blind) = when_blind {
            // A later call of `policy` for another field must not undo the operator's choice.
            builder = builder.at_start(move |mut builder| {
                builder.verifier.policy.when_blind = when_blind;
                Ok(builder)
            });
        }
        Ok(builder)
    }

    /// A variable takes precedence over the program's own path, and that over the state directory.
    fn snapshot(&mut self, own: Option<PathBuf>) -> Result<Option<PathBuf>, BuildError> {
        let check = |path: &Path| Snapshot::new(path).map(drop).map_err(|error| error.problem);
        if let Some(path) = self.file("AUTHMESH_REVOCATIONS_SNAPSHOT", check)?.or(own) {
            return Ok(Some(path));
        }
        let Some(folder) = host::state_dir(self.peek("STATE_DIRECTORY").map(OsStr::new)) else {
            return Ok(None);
        };
        let path = folder.join(host::SNAPSHOT_FILE);
        check(&path).map_err(|problem| BuildError::new("STATE_DIRECTORY", problem))?;
        Ok(Some(path))
    }
}
