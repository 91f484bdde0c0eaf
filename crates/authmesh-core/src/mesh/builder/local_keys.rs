//! Issuers whose keys are in the node's own configuration.

use std::path::PathBuf;

use authmesh_proto::keys::KeyPolicy;

use super::Builder;
use crate::base::error::BuildError;
use crate::setup::key_files::{KeyFile, KeyFiles, keys_of};
use crate::setup::reload::WatchedFiles;
use crate::verify::issuer::LocalKey;
use crate::verify::policy::Rules;

impl Builder {
    /// Adds an issuer whose public key is in a file, as PEM or JWKS: RSA, P-256, P-384 or Ed25519. For a rotation, the
    /// file may have up to four keys. They are tried whatever the token's `kid`, and are not shared with other nodes.
    ///
    /// The node checks the file for changes every 5 s. Once a key is removed, its tokens are rejected. A missing or
    /// empty file has no keys. While the file is unusable in another way, the node keeps its keys and reports the
    /// problem `file_unusable`. [`Builder::start`] fails unless the file has a usable key.
    ///
    /// For keys in memory, pass [`FixedKeys`](crate::memory::FixedKeys) to [`Builder::issuer`].
    pub fn public_key_file(self, issuer: impl Into<String>, path: impl Into<PathBuf>, rules: Rules) -> Self {
        let issuer = issuer.into();
        let files = KeyFiles {
            paths: vec![path.into()],
            secret_encoding: None,
        };
        self.at_start(move |builder| builder.with_key_files("public_key_file", issuer, files, rules))
    }

    pub(super) fn with_key_files(
        self,
        setting: &'static str,
        issuer: String,
        files: KeyFiles,
        rules: Rules,
    ) -> Result<Self, BuildError> {
        let in_use = files
            .read_at_start()
            .map_err(|error| BuildError::new(setting, format!("{issuer}: the setting {error}")))?;
        log_warnings(&issuer, &in_use);

        let builder = self.with_local_keys(&issuer, keys_of(&in_use), rules);
        Ok(builder.after_start(move |mesh| {
            let setting = format!("{setting} of {issuer}");
            let Some(issuer) = mesh.0.shared.issuer(&issuer) else {
                return;
            };
            files.watch(WatchedFiles::of(mesh), setting, in_use, move |files| {
                log_warnings(&issuer.url, files);
                if let Some(node) = issuer.node() {
                    issuer.set_local_keys(&node, &keys_of(files));
                }
            });
        }))
    }

    pub(super) fn with_local_keys(mut self, issuer: &str, keys: Vec<LocalKey>, rules: Rules) -> Self {
        self.verifier.local_keys.insert(issuer.to_owned(), keys);
        self.verifier
            .issuers
            .push((issuer.to_owned(), None, KeyPolicy::default(), rules));
        self
    }
}

/// A file without a key is a normal step of a rotation.
fn log_warnings(issuer: &str, files: &[KeyFile]) {
    let with_keys = files.iter().filter(|file| !file.keys.is_empty());
    for warning in with_keys.filter_map(|file| file.warning.as_ref()) {
        tracing::warn!(target: "authmesh::issuer", issuer, "the issuer {warning}");
    }
}
