//! Finds a node on this machine by its state directory.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::args::{CONFIG_VARIABLE, STATE_DIR_VARIABLE};
use super::endpoint::Endpoint;
use super::io::{Failure, Io};
use super::text::{path_name, sanitize};
use crate::config::LoadedConfig;
use crate::serve::{GENERATED_CREDENTIAL_FILE, NodeFile};

/// The node that was last started with a state directory.
pub(crate) struct LocalNode {
    state_dir: PathBuf,
    pub(crate) file: NodeFile,
    /// The variable has named the directory, and not the option.
    pub(crate) is_from_variable: bool,
}

impl LocalNode {
    /// Finds the node of the option `--state-dir`, or else that of the variable. The variable does not count beside a
    /// URL or the configuration file of another node, because the command would then act on a node that was not meant.
    pub(crate) fn find(
        option: Option<&Path>,
        config: Option<&Path>,
        url: Option<&str>,
        io: &mut Io<'_>,
    ) -> Result<Option<Self>, Failure> {
        if let Some(state_dir) = option {
            return Self::read(state_dir, "the path").map(Some);
        }
        let Some(state_dir) = io.var(STATE_DIR_VARIABLE).filter(|_| url.is_none()) else {
            return Ok(None);
        };

        let node = Self::read(Path::new(state_dir), STATE_DIR_VARIABLE);
        match (node, config.or_else(|| io.var(CONFIG_VARIABLE).map(Path::new))) {
            (Ok(node), Some(config)) => Ok(node.was_started_with(config).then_some(node)),
            // The file may be all that the command needs, so a sign-out must not fail here.
            (Err(Failure::Message(cause)), Some(_)) => {
                io.note(&format!("warning: using only the configuration file: {cause}"))?;
                Ok(None)
            }
            (node, _) => node.map(Some),
        }
    }

    /// The node of the variable, for commands that also work before its first start.
    pub(crate) fn find_if_started(config: Option<&Path>, io: &Io<'_>) -> Option<Self> {
        let node = Self::read(Path::new(io.var(STATE_DIR_VARIABLE)?), STATE_DIR_VARIABLE).ok()?;
        config
            .is_none_or(|config| node.was_started_with(config))
            .then_some(node)
    }

    fn read(state_dir: &Path, source: &str) -> Result<Self, Failure> {
        let file = NodeFile::read(state_dir).map_err(|error| match error.kind() {
            ErrorKind::NotFound => Failure::new(format!(
                "no node has been started with --state-dir {}. Check {source}, or start one with `authmesh serve`",
                path_name(state_dir)
            )),
            _ => unreadable(state_dir, &error),
        })?;
        let state_dir = state_dir.to_owned();
        Ok(Self {
            state_dir,
            file,
            is_from_variable: source == STATE_DIR_VARIABLE,
        })
    }

    fn was_started_with(&self, config: &Path) -> bool {
        let own = self.file.config_file.as_ref().and_then(|own| own.canonicalize().ok());
        own.is_some() && own == config.canonicalize().ok()
    }

    /// Loads the node's configuration, or the one in `file`, with the key ring that the node uses.
    pub(crate) fn load_config(&self, file: Option<&Path>, io: &Io<'_>) -> Result<LoadedConfig, Failure> {
        let mut loaded = io.load_config(file.or(self.file.config_file.as_deref()))?;
        let ring = &mut loaded.config.cluster.key_ring_file;
        *ring = ring.take().or_else(|| self.file.key_ring_file.clone());
        if self.file.has_generated_credential {
            loaded.remove_admin_credential_warning();
        }
        Ok(loaded)
    }

    pub(crate) fn admin_api(&self) -> Result<Endpoint, Failure> {
        let Some(url) = &self.file.admin_url else {
            return Err(Failure::new(format!(
                "the node with --state-dir {} has no admin API. Check admin.listen, and the node's log of its start",
                path_name(&self.state_dir)
            )));
        };
        Endpoint::of_listener(url)
    }

    pub(crate) fn generated_credential(&self) -> Result<Option<String>, Failure> {
        let credential = self
            .file
            .has_generated_credential
            .then(|| std::fs::read_to_string(self.state_dir.join(GENERATED_CREDENTIAL_FILE)))
            .transpose()
            .map_err(|error| unreadable(&self.state_dir, &error))?
            .map(|text| text.trim().to_owned());
        Ok(credential)
    }
}

fn unreadable(state_dir: &Path, error: &std::io::Error) -> Failure {
    let advice = match error.kind() {
        ErrorKind::PermissionDenied => ". Run the command as the user that runs the node",
        _ => "",
    };
    let path = path_name(state_dir);
    let error = sanitize(&error.to_string());
    Failure::new(format!("cannot read the files in --state-dir {path}: {error}{advice}"))
}
