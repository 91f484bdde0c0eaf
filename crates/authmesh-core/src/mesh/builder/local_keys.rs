//! Issuers whose keys are in the node's own configuration.

use std::path::PathBuf;

use authmesh_proto::keys::KeyPolicy;

use super::Builder;
use crate::base::error::BuildError;
use crate::setup::key_files::{KeyFiles, keys_of};
use crate::setup::reload::WatchedFiles;
use crate::setup::secrets::secret_warning;
use crate::verify::issuer::LocalKey;
use crate::verify::policy::Rules;

impl Builder {
    /// Adds an issuer whose public key is in a file, as PEM or JWKS: RSA, P-256, P-384 or Ed25519. For a rotation, the
    /// file may have up to four keys. They are tried whatever the token's `kid`, and are not shared with other nodes.
    ///
    /// The node checks the file for changes every 5 s. Once a key is removed, its tokens are rejected. A missing or
    /// empty file has no keys. While the file is unusable in another way, the node keeps its keys and reports the
    /// problem `file_unusable`. [`Builder::start`] fails unless the file has a usable key.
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
        let builder = self.with_local_keys(&issuer, keys_of(&in_use), rules);
        Ok(builder.after_start(move |mesh| {
            let setting = format!("{setting} of {issuer}");
            let Some(issuer) = mesh.0.shared.issuer(&issuer) else {
                return;
            };
            files.watch(WatchedFiles::of(mesh), setting, in_use, move |keys| {
                warn_of_secrets(&issuer.url, keys);
                if let Some(node) = issuer.node() {
                    issuer.set_local_keys(&node, keys);
                }
            });
        }))
    }

    pub(super) fn with_local_keys(mut self, issuer: &str, keys: Vec<LocalKey>, rules: Rules) -> Self {
        warn_of_secrets(issuer, &keys);
        self.local_keys.insert(issuer.to_owned(), keys);
        self.issuers
            .push((issuer.to_owned(), None, KeyPolicy::default(), rules));
        self
    }
}

fn warn_of_secrets(issuer: &str, keys: &[LocalKey]) {
    for key in keys {
        if let LocalKey::Secret(secret) = key
            && let Some(warning) = secret_warning(secret)
        {
            tracing::warn!(target: "authmesh::issuer", issuer, "the issuer {warning}");
        }
    }
}
