//! The files that a running node reloads.

use std::error::Error;
use std::path::Path;

use authmesh_proto::crypto::KeyRing;

use super::AuthMesh;
use crate::base::error::BuildError;
use crate::setup::file::{MAX_REFERENCED_FILE_BYTES, read_text};
use crate::setup::reload::{WatchedFile, WatchedFiles};

impl AuthMesh {
    /// Calls `apply` with the content of a text file now, and within 5 s after each change, until the node shuts down.
    /// Use it to rotate what your code passes as a value, such as a provider's client secret or CA certificates. The
    /// content has at most 4 MiB, and no surrounding white space.
    ///
    /// If a later read or `apply` fails, the node reports the problem `file_unusable` and keeps trying. The error is
    /// logged, so it must not contain a secret. Must be called within the tokio runtime.
    ///
    /// # Errors
    /// When the first read or `apply` fails. The file is not watched then.
    pub fn watch_file(
        &self,
        path: impl AsRef<Path>,
        apply: impl Fn(&str) -> Result<(), Box<dyn Error>> + Send + 'static,
    ) -> Result<(), BuildError> {
        let path = path.as_ref();
        let name = path.display().to_string();
        let read = |path: &Path| read_text(path, MAX_REFERENCED_FILE_BYTES);
        let apply = move |text: &String| apply(text.trim()).map_err(|error| format!("cannot be used: {error}"));
        let content = read(path)
            .and_then(|text| apply(&text).map(|()| text))
            .map_err(|error| BuildError::new("watch_file", format!("{name} {error}")))?;
        self.0
            .files
            .watch(WatchedFile::new(name, path, "content", content, read), apply);
        Ok(())
    }

    pub(crate) fn start_reloading(&self, ring_file: Option<&Path>, ring: KeyRing) {
        let files = self.0.files.clone();
        files.report_to(self);
        if let Some(path) = ring_file {
            let mesh = self.clone();
            files.watch_key_ring("cluster.key_ring_file", path, ring, move |ring| mesh.set_key_ring(ring));
        }
        let shutdown = self.node().tasks.shutdown.clone();
        self.node().tasks.spawn(async move {
            shutdown.cancelled().await;
            files.stop();
        });
    }
}

impl WatchedFiles {
    /// The files that a node watches until it shuts down.
    pub fn of(mesh: &AuthMesh) -> &Self {
        &mesh.0.files
    }

    /// Lists unusable files among the problems of this node.
    pub fn report_to(&self, mesh: &AuthMesh) {
        self.attach(mesh.node());
    }
}
