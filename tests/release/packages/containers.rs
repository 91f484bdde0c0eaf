//! Runs the container image in Podman, with the commands of docs/start/install.md.

use std::process::Command;

use authmesh_manual_tests::Reader;
use authmesh_test_support::manual::block;
use authmesh_test_support::process::run;
use authmesh_test_support::repository::read;
use authmesh_test_support::tools;
use tempfile::TempDir;

use crate::chroot::file;
use crate::image::{Layout, words};

const PAGE: &str = "docs/start/install.md";

/// Defines `verify`, which waits until the node is ready, and prints the status of a request with one token of alice.
const VERIFY: &str = r#"
alice=$(token)
verify() {
  # Podman opens the port before the server runs.
  until [ "$(status --max-time 2 http://127.0.0.1:8400/readyz)" = 200 ]; do
    kill -0 "${servers[authmesh]}"
    sleep 0.1
  done
  status -H "Authorization: Bearer $alice" http://127.0.0.1:8400/verify
}"#;

/// Stops and removes the container, and prints its exit code.
const REMOVE: &str = r"
docker stop --time 60 authmesh > /dev/null
docker container inspect --format 'exit code {{.State.ExitCode}}' authmesh
docker rm authmesh > /dev/null";

/// Starts a container that has a configuration file, and no variables.
const RUN_WITH_FILE: &str = r#"
cat > mounted.toml << END
[server]
listen = "0.0.0.0:8400"
[[issuers]]
url = "https://login.example.com"
audience = "orders-api"
END
chmod 644 mounted.toml
docker load --input target/packages/*-image.tar > /dev/null
server authmesh 8400 <<< 'docker run --name authmesh --read-only --publish 127.0.0.1:8400:8400 \
  --volume authmesh:/var/lib/authmesh --volume ./mounted.toml:/etc/authmesh/authmesh.toml \
  --health-cmd "$HEALTH_CMD" "$(docker images --quiet)"'"#;

/// A reader who has built the packages, and whose Podman keeps images and volumes in `storage`.
fn reader(test: &'static str, storage: &TempDir) -> Reader {
    for program in ["podman", "runc", "iptables"] {
        tools::require(program);
    }
    if run(Command::new("id").arg("-u")).trim() != "0" {
        tools::missing("Podman needs root to create the network of a container");
    }

    let image = file("-image.tar").canonicalize().unwrap();
    Reader::new(test)
        .run(&format!(
            "mkdir -p target/packages\nln -s '{}' target/packages",
            image.display()
        ))
        .run(&format!("provider\nSTORAGE='{}'", storage.path().display()))
        .run(include_str!("podman.sh"))
        .run(VERIFY)
}

/// A folder on a disk. The server keeps no state on a tmpfs, which `/tmp` may be.
fn storage() -> TempDir {
    tempfile::tempdir_in(tools::target_dir()).unwrap()
}

#[tokio::test]
async fn image_runs_as_documented() {
    let storage = storage();
    let printed = reader("image_runs_as_documented", &storage)
        .run(&start_as_documented())
        .run("verify")
        .run(&block(PAGE, "docker exec").text)
        .run("verify")
        .run(REMOVE)
        // Only the volume is left of the first container.
        .run(&start_as_documented())
        .run("verify")
        .printed()
        .await;

    assert!(printed.starts_with("200\n"), "{printed}");
    assert!(printed.contains("state    committed"), "{printed}");
    assert!(printed.ends_with("\n401\nexit code 0\n401\n"), "{printed}");
}

fn start_as_documented() -> String {
    let commands = block(PAGE, "docker run").text;
    format!("server authmesh 8400 <<'COMMANDS'\n{commands}COMMANDS")
}

#[tokio::test]
async fn image_is_healthy_as_its_user_with_a_mounted_configuration() {
    let unpacked = tempfile::tempdir().unwrap();
    let config = Layout::open().unpack(unpacked.path());
    let docker_check = words(&config["Healthcheck"]["Test"]);
    assert_eq!(docker_check[0], "CMD");

    let page = read(PAGE);
    let podman_check = page
        .split('`')
        .find_map(|code| code.strip_prefix("--health-cmd "))
        .unwrap();

    let storage = storage();
    let printed = reader("image_is_healthy_as_its_user_with_a_mounted_configuration", &storage)
        .run(&format!("HEALTH_CMD={podman_check}"))
        .run(RUN_WITH_FILE)
        .run("verify")
        .run("docker healthcheck run authmesh")
        .run(&format!("docker exec authmesh {}", docker_check[1..].join(" ")))
        .run("docker container inspect --format '{{.Config.User}}' authmesh")
        .printed()
        .await;

    // The chart sets the same user.
    assert_eq!(printed, "200\nready\n65532:65532\n");
}
