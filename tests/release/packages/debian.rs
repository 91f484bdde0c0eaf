//! Tests the Debian package in a minimal system.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use authmesh_test_support::client::{http, send};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, run};
use authmesh_test_support::tools::previous_binary;

use crate::chroot::{Root, file};

const CONFIGURATION: &str = "/etc/authmesh/authmesh.toml";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A system with the package.
struct System {
    root: Root,
    listen: Port,
}

impl System {
    fn install(&self, package: &Path) {
        let inside = self.root.path().join("authmesh.deb");
        std::fs::copy(package, inside).unwrap();
        // Without systemd, nothing is started.
        self.root.run(&["dpkg", "--install", "/authmesh.deb"]);
    }

    /// Edits the configuration as its comments say.
    fn configure(&self, issuer: &str, admin: &Port) {
        let path = self.root.path().join(&CONFIGURATION[1..]);
        let text = std::fs::read_to_string(&path).unwrap();
        let text = text
            .replace(
                "#[[issuers]]\n#url = \"https://login.example.com\"",
                &format!("[[issuers]]\nurl = \"{issuer}\""),
            )
            .replace("#audience", "audience")
            .replace("127.0.0.1:8400", &self.listen.address().to_string())
            .replace("[admin]\n", &format!("[admin]\nlisten = \"{}\"\n", admin.address()));
        std::fs::write(&path, text + "\n[danger]\nallow_http = true\n").unwrap();
        self.root.run(&["authmesh", "config", "check", CONFIGURATION]);
    }

    /// Runs the command line of the unit as its user.
    async fn start(&self) -> Process {
        let unit = self.root.read("usr/lib/systemd/system/authmesh.service");
        let setting = |name: &str| {
            let line = unit.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_else(|| panic!("{name} is missing in {unit}")).to_owned()
        };
        let user = setting("User=");
        let line = setting("ExecStart=");
        let line: Vec<&str> = line.split(' ').collect();
        let mut node = self.root.start(&format!("{user}:{}", setting("Group=")), &line);
        node.answering(&self.listen.url("/readyz"), TIMEOUT).await.unwrap();
        node
    }

    async fn status(&self, token: &str) -> u16 {
        send(http().get(self.listen.url("/verify")).bearer_auth(token))
            .await
            .status
    }
}

/// The package with a lower version, and with the program in `$AUTHMESH_PREVIOUS_BIN`, if that is set.
fn previous(package: &Path, scratch: &Path) -> PathBuf {
    let folder = scratch.join("older");
    let older = scratch.join("older.deb");
    run(Command::new("dpkg-deb").arg("--raw-extract").arg(package).arg(&folder));
    let control = folder.join("DEBIAN/control");
    let text = std::fs::read_to_string(&control).unwrap();
    std::fs::write(&control, text.replace("\nVersion: ", "\nVersion: 0~before")).unwrap();
    if let Some(program) = previous_binary() {
        std::fs::copy(program, folder.join("usr/bin/authmesh")).unwrap();
    }
    run(Command::new("dpkg-deb").arg("--build").arg(&folder).arg(&older));
    older
}

#[tokio::test(flavor = "multi_thread")]
async fn debian_package_keeps_revocations_through_an_upgrade() {
    let package = file(".deb");
    let scratch = tempfile::tempdir().unwrap();
    let system = System {
        root: Root::debian(),
        listen: Port::reserve(),
    };
    let idp = MockProvider::start().await;
    let admin = Port::reserve();
    system.install(&previous(&package, scratch.path()));
    system.configure(&idp.issuer(), &admin);
    let licenses = system.root.read("usr/share/doc/authmesh/copyright");
    assert!(licenses.contains("It also contains these crates"), "{licenses}");

    let alice = idp.token("alice");
    let bob = idp.token("bob");
    let mut node = system.start().await;
    assert_eq!((system.status(&alice).await, system.status(&bob).await), (200, 200));
    let revoke = ["authmesh", "revoke", "--config", CONFIGURATION, "--subject", "alice"];
    system.root.run(&revoke);
    assert_eq!((system.status(&alice).await, system.status(&bob).await), (401, 200));
    node.signal("TERM");
    assert!(node.ended(TIMEOUT).await.success(), "{}", node.log());

    let secrets = || ["key-ring.toml", "admin-token"].map(|name| system.root.read(&format!("etc/authmesh/{name}")));
    let before = secrets();
    system.install(&package);
    assert_eq!(secrets(), before, "an upgrade keeps the secrets");
    let node = system.start().await;
    assert_eq!(
        (system.status(&alice).await, system.status(&bob).await),
        (401, 200),
        "{}",
        node.log()
    );
    drop(node);

    system.root.run(&["dpkg", "--purge", "authmesh"]);
    for path in ["etc/authmesh", "var/lib/authmesh", "usr/bin/authmesh"] {
        assert!(
            !system.root.path().join(path).exists(),
            "{path} remains after the purge"
        );
    }
}
