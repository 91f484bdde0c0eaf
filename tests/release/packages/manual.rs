//! Follows docs/start/install.md with the packages of the release.

use std::path::{Path, PathBuf};
use std::process::Command;

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::root;

use super::image::Layout;
use crate::chroot::{Root, file};

/// Prints the status of a request with a token.
const PRINT_STATUS: &str = "status -H \"Authorization: Bearer $(token)\" http://127.0.0.1:8400/verify";

/// `sudo` acts in the Debian at `$DEBIAN`. Without systemd as the first process, a shell starts what the unit says.
const SUDO: &str = r#"
cat /etc/hosts > "$DEBIAN/etc/hosts"
cat "$WORLD/authority.pem" >> "$DEBIAN/etc/ssl/certs/ca-certificates.crt"
inside() { env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive chroot "$@"; }
sudo() {
  [ "$1" = systemctl ] || { inside "$DEBIAN" "$@"; return; }
  inside "$DEBIAN" systemctl enable "$4"
  of_unit() { sed -n "s/^$1=//p" "$DEBIAN/usr/lib/systemd/system/$2.service"; }
  server authmesh 8400 <<< "exec chroot --userspec=$(of_unit User "$4"):$(of_unit Group "$4") '$DEBIAN' $(of_unit ExecStart "$4")"
  # The status is degraded until the node has the issuer's keys. Readers type more slowly than that.
  until inside "$DEBIAN" authmesh status --config /etc/authmesh/authmesh.toml > /dev/null; do sleep 0.1; done
}
# Fills in the example that the file contains as a comment.
sudoedit() { sed -i -e 's/^#\[\[issuers/[[issuers/' -e 's/^#url/url/' -e 's/^#audience/audience/' "$DEBIAN$1"; }"#;

#[test]
fn debian_has_the_packages_of_the_quickstart() {
    let install = block("docs/start/quickstart.md", "sudo apt install").text;
    let packages = install.trim().strip_prefix("sudo apt install ").unwrap();
    let root = Root::debian();
    root.run(&["apt-get", "update"]);
    let mut line = vec!["apt-get", "install", "--simulate"];
    line.extend(packages.split(' '));
    root.run(&line);
}

#[tokio::test]
async fn debian_package_is_installed_as_documented() {
    let root = Root::debian();
    let package = file(".deb");
    let packages = root.path().join("target/packages");
    std::fs::create_dir_all(&packages).unwrap();
    std::fs::copy(&package, packages.join(package.file_name().unwrap())).unwrap();
    let reader = Reader::new("debian_package_is_installed_as_documented");
    let printed = reader
        .run(&format!("provider\nDEBIAN={}", root.path().display()))
        .run(SUDO)
        .follow("docs/start/install.md")
        .run(PRINT_STATUS)
        .printed()
        .await;
    assert!(printed.contains("coherent, ready"), "{printed}");
    assert!(printed.ends_with("\n200\n"), "{printed}");
}

/// Runs the `cargo xtask dist` of the page, with the program of the packages that exist, and returns the folder of the
/// results.
fn packages_for_a_registry(scratch: &Path) -> PathBuf {
    let archive = file(&format!("-{}-linux.tar.gz", std::env::consts::ARCH));
    run(Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(scratch));
    let unpacked = archive
        .file_name()
        .unwrap()
        .to_str()
        .unwrap()
        .trim_end_matches(".tar.gz");
    let results = scratch.join("packages");
    let page = block("docs/start/install.md", "skopeo copy").text;
    let line = page.lines().next().unwrap().strip_prefix("cargo ").unwrap();
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(root()).args(line.split(' '));
    cargo.arg("--program").arg(scratch.join(unpacked).join("authmesh"));
    run(cargo.arg("--out").arg(&results));
    results
}

#[tokio::test]
async fn registries_and_helm_take_the_release() {
    for program in ["skopeo", "docker-registry"] {
        authmesh_test_support::tools::require(program);
    }
    let scratch = tempfile::tempdir().unwrap();
    let packages = packages_for_a_registry(scratch.path());
    let image = packages.join(file("-image.tar").file_name().unwrap());
    let digest = Layout::of(&image).index()["digest"].as_str().unwrap().to_owned();
    let reader = Reader::new("registries_and_helm_take_the_release")
        .install("helm3")
        .install("kubectl")
        .run(&format!("mkdir target\nln -s {} target/packages", packages.display()))
        .run("provider\nregistry\nkubernetes")
        .follow("docs/start/install.md")
        .run(&format!("status https://registry.example.com/v2/authmesh/manifests/{digest} -H 'Accept: application/vnd.oci.image.index.v1+json'"))
        .run("kubectl -n auth get pod authmesh-0 -o 'jsonpath={.spec.containers[0].image}'");
    let printed = reader.printed().await;
    assert!(printed.contains("\n200\n"), "{digest} {printed}");
    assert!(printed.ends_with(&digest), "{digest} {printed}");
}
