//! Reads and checks the archive of the container image.

use std::path::Path;
use std::process::Command;

use authmesh_test_support::process::run;
use authmesh_test_support::repository::read;
use aws_lc_rs::digest::{SHA256, digest};
use serde_json::Value;

use crate::chroot::file;

/// An unpacked image layout.
pub(super) struct Layout(tempfile::TempDir);

impl Layout {
    pub(super) fn open() -> Self {
        Self::of(&file("-image.tar"))
    }

    pub(super) fn of(archive: &Path) -> Self {
        let folder = tempfile::tempdir().unwrap();
        run(Command::new("tar").arg("-xf").arg(archive).arg("-C").arg(folder.path()));
        Self(folder)
    }

    fn json(&self, path: &str) -> Value {
        serde_json::from_slice(&std::fs::read(self.0.path().join(path)).unwrap()).unwrap()
    }

    /// Checks a blob against its descriptor, and returns its path.
    fn blob(&self, descriptor: &Value) -> String {
        let name = descriptor["digest"].as_str().unwrap().strip_prefix("sha256:").unwrap();
        let path = format!("blobs/sha256/{name}");
        let bytes = std::fs::read(self.0.path().join(&path)).unwrap();
        let sum = hex::encode(digest(&SHA256, &bytes));
        assert_eq!(
            (sum.as_str(), Some(bytes.len() as u64)),
            (name, descriptor["size"].as_u64())
        );
        path
    }

    /// The descriptor by which a registry knows the image.
    pub(super) fn index(&self) -> Value {
        self.json("index.json")["manifests"][0].clone()
    }

    /// Unpacks the image for this machine, and returns its configuration.
    pub(super) fn unpack(&self, root: &Path) -> Value {
        let here = if cfg!(target_arch = "aarch64") {
            "arm64"
        } else {
            "amd64"
        };
        let index = self.json(&self.blob(&self.index()));
        let manifests = index["manifests"].as_array().unwrap();
        let ours = manifests
            .iter()
            .find(|it| it["platform"]["architecture"] == here)
            .unwrap();
        let manifest = self.json(&self.blob(ours));
        for layer in manifest["layers"].as_array().unwrap() {
            let layer = self.0.path().join(self.blob(layer));
            run(Command::new("tar").arg("-xzpf").arg(layer).arg("-C").arg(root));
        }
        self.json(&self.blob(&manifest["config"]))["config"].clone()
    }
}

pub(super) fn words(list: &Value) -> Vec<&str> {
    list.as_array()
        .unwrap()
        .iter()
        .map(|word| word.as_str().unwrap())
        .collect()
}

/// The linker notes the oldest kernel that the C library supports; `readelf --notes` shows it.
#[test]
fn program_runs_on_the_kernels_of_the_guide() {
    const NOTE: &[u8] = b"\x04\0\0\0\x10\0\0\0\x01\0\0\0GNU\0\0\0\0\0";
    let root = tempfile::tempdir().unwrap();
    let config = Layout::open().unpack(root.path());
    let path = words(&config["Entrypoint"])[0].trim_start_matches('/').to_owned();
    let program = std::fs::read(root.path().join(path)).unwrap();
    let found = program.windows(NOTE.len()).position(|part| part == NOTE);
    let version = found.unwrap() + NOTE.len();
    let expected = format!("kernel {}.{} or newer", program[version], program[version + 4]);
    assert!(read("docs/start/install.md").contains(&expected), "{expected}");
}
