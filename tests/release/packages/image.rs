//! Tests the container image without a container engine.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::read;
use aws_lc_rs::digest::{SHA256, digest};
use serde_json::Value;

use crate::chroot::{Root, file};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The user of the image, which the chart sets as well.
const USER: u64 = 65_532;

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
    let root = Root::empty();
    let config = Layout::open().unpack(root.path());
    let path = words(&config["Entrypoint"])[0].trim_start_matches('/').to_owned();
    let program = std::fs::read(root.path().join(path)).unwrap();
    let found = program.windows(NOTE.len()).position(|part| part == NOTE);
    let version = found.unwrap() + NOTE.len();
    let expected = format!("kernel {}.{} or newer", program[version], program[version + 4]);
    assert!(read("docs/start/install.md").contains(&expected), "{expected}");
}

/// The static program must find hosts and trust certificate authorities by the files of the image.
#[tokio::test(flavor = "multi_thread")]
async fn image_runs_as_its_user_with_a_read_only_root() {
    let root = Root::empty();
    let config = Layout::open().unpack(root.path());
    let idp = MockProvider::start().await;
    let listen = Port::reserve();
    // What a container engine provides.
    let write = |path: &str, text: &str| std::fs::write(root.path().join(path), text).unwrap();
    root.add_devices();
    write("etc/hosts", "127.0.0.1 login.test\n");
    let issuer = idp.issuer().replace("127.0.0.1", "login.test");
    write(
        "etc/authmesh/authmesh.toml",
        &format!(
            "[server]\nlisten = \"{}\"\n[danger]\nallow_http = true\n\
             [[issuers]]\nurl = \"{}\"\naudience = \"orders-api\"\njwks_url = \"{issuer}/jwks\"\n",
            listen.address(),
            idp.issuer()
        ),
    );
    let user = config["User"].as_str().unwrap();
    assert_eq!(user, format!("{USER}:{USER}"));
    let line = [words(&config["Entrypoint"]), words(&config["Cmd"])].concat();
    let mut node = root.start_read_only(user, "var/lib/authmesh", &line);
    node.answering(&listen.url("/readyz"), TIMEOUT).await.unwrap();
    let answer = send(http().get(listen.url("/verify")).bearer_auth(idp.token("alice"))).await;
    answer.expect(200, &node.log());

    let check = words(&config["Healthcheck"]["Test"]);
    assert_eq!(check[0], "CMD");
    assert_eq!(root.run(&check[1..]), "ready\n");
    node.signal("TERM");
    assert!(node.ended(TIMEOUT).await.success(), "{}", node.log());
}
