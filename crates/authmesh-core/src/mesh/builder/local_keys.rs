//! Issuers whose keys are in a file.

use std::path::PathBuf;
use std::sync::Arc;

use super::Builder;
use crate::base::error::BuildError;
use crate::memory::FixedKeys;
use crate::mesh::handle::AuthMesh;
use crate::setup::public_keys::read_public_keys;
use crate::setup::reload::{WatchedFile, WatchedFiles};
use crate::verify::policy::Rules;

impl Builder {
    /// Adds an issuer whose public key is in a PEM file: RSA, P-256, P-384 or Ed25519. For a rotation, the file may
    /// have up to four keys. They are tried whatever the token's `kid`, and are not shared with other nodes.
    ///
    /// The node checks the file for changes every 5 s. Once a key is removed, its tokens are rejected. While the file
    /// is unusable, the node keeps its keys and reports the problem `file_unusable`. [`Builder::start`] fails if the
    /// file is unusable then.
    pub fn public_key_file(self, issuer: impl Into<String>, path: impl Into<PathBuf>, rules: Rules) -> Self {
        let issuer: String = issuer.into();
        let path: PathBuf = path.into();
        self.at_start(move |builder| {
            let jwks = read_public_keys(&path)
                .map_err(|error| BuildError::new("public_key_file", format!("{} {error}", path.display())))?;
            let keys = Arc::new(FixedKeys::new(jwks.as_str()));
            let file = WatchedFile::new(
                format!("public_key_file of {issuer}"),
                path,
                "public key",
                jwks,
                read_public_keys,
            );
            let builder = builder.issuer(&issuer, Arc::clone(&keys) as _, rules);
            Ok(builder.after_start(move |mesh| watch(mesh, issuer, file, keys)))
        })
    }
}

fn watch(mesh: &AuthMesh, issuer: String, file: WatchedFile<String>, keys: Arc<FixedKeys>) {
    let files = WatchedFiles::of(mesh);
    let mesh = mesh.clone();
    files.watch(file, move |jwks| {
        keys.set(jwks.as_str());
        let mesh = mesh.clone();
        let issuer = issuer.clone();
        tokio::spawn(async move { mesh.refresh_keys(&issuer).await });
        Ok(())
    });
}
