//! Runs nginx with the manual's configuration for followers.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use authmesh_test_support::manual::block;
use authmesh_test_support::process::{Process, command};
use authmesh_test_support::tools;

/// The manual's configuration, with this name for the upstream and these addresses.
pub(super) fn layer(name: &str, listen: &str, servers: [SocketAddr; 2]) -> String {
    block("docs/services/libraries.md", "max_fails")
        .text
        .replace("authmesh_stream", name)
        .replace("listen 8400", &format!("listen {listen}"))
        .replace("10.0.0.11:8400", &servers[0].to_string())
        .replace("10.0.0.12:8400", &servers[1].to_string())
}

/// Starts nginx in `folder`, and waits until it listens on `address`.
pub(super) async fn start(folder: &Path, layers: &str, address: SocketAddr) -> Process {
    tools::require("nginx");
    let folders = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};"));
    let folders = folders.concat();
    let config =
        format!("daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {folders} {layers} }}");
    std::fs::write(folder.join("nginx.conf"), config).unwrap();
    let mut nginx = command("nginx");
    nginx.arg("-p").arg(folder).args(["-c", "nginx.conf", "-e", "stderr"]);
    let mut nginx = Process::spawn("nginx", nginx);
    nginx.accepting(address, Duration::from_secs(60)).await.unwrap();
    nginx
}
