//! The file in the state directory through which the CLI finds a node (`--state-dir`). The node writes it at each start.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use authmesh_core::jose::json::deserialize;
use serde::{Deserialize, Serialize};

use crate::config::{Config, local_url};

const FILE_NAME: &str = "node.json";

/// What the CLI needs to know about a node. It contains no secrets, and its paths are absolute.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeFile {
    pub(crate) url: String,
    /// `None` if the admin API is disabled.
    pub(crate) admin_url: Option<String>,
    /// Whether the admin credential is the one in the state directory, and not a configured one.
    pub(crate) has_generated_credential: bool,
    /// `admin.token_file`, so that commands also work while the configuration file is invalid.
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) cluster: String,
    pub(crate) key_ring_file: Option<PathBuf>,
    pub(crate) config_file: Option<PathBuf>,
}

impl NodeFile {
    /// `address` and `admin` are the bound addresses, which differ from the configured ones if their port is 0.
    pub(crate) fn new(
        config: &Config,
        config_file: Option<&Path>,
        address: SocketAddr,
        admin: Option<SocketAddr>,
        has_generated_credential: bool,
    ) -> Self {
        let absolute = |path: Option<&Path>| std::path::absolute(path?).ok();
        Self {
            url: local_url(address, config.uses_tls("server")),
            admin_url: admin.map(|admin| local_url(admin, config.uses_tls("admin"))),
            has_generated_credential,
            token_file: absolute(config.admin.token_file.as_deref()),
            cluster: config.cluster.name.clone(),
            key_ring_file: absolute(config.cluster.key_ring_file.as_deref()),
            config_file: absolute(config_file),
        }
    }

    pub(crate) fn write(&self, state_dir: &Path) -> io::Result<()> {
        let temp_path = state_dir.join(format!("{FILE_NAME}.new"));
        let mut file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&temp_path)?;
        file.write_all(&serde_json::to_vec_pretty(self)?)?;
        fs::rename(temp_path, state_dir.join(FILE_NAME))
    }

    pub(crate) fn read(state_dir: &Path) -> io::Result<Self> {
        deserialize(&fs::read(state_dir.join(FILE_NAME))?).map_err(io::Error::other)
    }
}
