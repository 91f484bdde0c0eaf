//! Tests the program under a service manager: it reports its start, SIGTERM always stops it gracefully, and SIGHUP
//! never stops it.

#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{Process, command};
use authmesh_test_support::repository::read;
use authmesh_test_support::tools::authmesh_binary;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a node with an unreachable issuer and additional settings.
fn node(listen: &Port, more: &[(&str, &str)]) -> Process {
    let unreachable = Port::reserve();
    let mut serve = command(authmesh_binary());
    serve
        .arg("serve")
        .env("AUTHMESH_SERVER_LISTEN", listen.address().to_string())
        .env("AUTHMESH_ISSUERS_0_URL", unreachable.url(""))
        .env("AUTHMESH_ISSUERS_0_AUDIENCE", "orders-api")
        .env("AUTHMESH_DANGER_ALLOW_HTTP", "true");
    serve.envs(more.iter().copied());
    Process::spawn("authmesh", serve)
}

#[tokio::test]
async fn sigterm_stops_nodes_that_wait_for_redis() {
    let folder = tempfile::tempdir().unwrap();
    let ring = key_ring(folder.path());
    let listen = Port::reserve();
    let redis = Port::reserve();
    let redis = format!("redis://{}", redis.address());
    let more = [
        ("AUTHMESH_REDIS_URL", &*redis),
        ("AUTHMESH_CLUSTER_KEY_RING_FILE", ring.to_str().unwrap()),
    ];
    let mut node = node(&listen, &more);
    // The node listens before it connects to Redis.
    node.accepting(listen.address(), TIMEOUT).await.unwrap();
    node.signal("TERM");
    let ended = node.ended(TIMEOUT).await;
    assert_eq!(ended.code(), Some(0), "{}", node.log());
}

#[tokio::test]
async fn sighup_does_not_stop_nodes() {
    let listen = Port::reserve();
    let mut node = node(&listen, &[]);
    node.accepting(listen.address(), TIMEOUT).await.unwrap();
    node.signal("HUP");
    let url = listen.url("/livez");
    node.answering(&url, TIMEOUT).await.unwrap();
    node.signal("HUP");
    node.answering(&url, TIMEOUT).await.unwrap();
    node.signal("TERM");
    assert_eq!(node.ended(TIMEOUT).await.code(), Some(0), "{}", node.log());
}

const UNIT: &str = "crates/authmesh-dist/debian/authmesh.service";

#[tokio::test]
async fn systemd_learns_whether_the_node_has_started() {
    assert!(read(UNIT).contains("\nType=notify\n"));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify").to_str().unwrap().to_owned();
    for (variable, address) in [
        (path.clone(), SocketAddr::from_pathname(&path)),
        #[cfg(target_os = "linux")]
        (format!("@{path}"), SocketAddr::from_abstract_name(&path)),
    ] {
        let systemd = UnixDatagram::bind_addr(&address.unwrap()).unwrap();
        let listen = Port::reserve();
        let mut message = [0; 64];

        let invalid = [("NOTIFY_SOCKET", &*variable), ("AUTHMESH_REDIS_URL", "no URL")];
        let exit = node(&listen, &invalid).ended(Duration::from_secs(60)).await;
        assert_eq!(exit.code(), Some(2));
        systemd.set_nonblocking(true).unwrap();
        assert!(systemd.recv(&mut message).is_err(), "a failed start was reported");

        let running = node(&listen, &[("NOTIFY_SOCKET", &variable)]);
        systemd.set_nonblocking(false).unwrap();
        systemd.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let length = systemd.recv(&mut message);
        let length = length.unwrap_or_else(|error| panic!("{error}\n{}", running.log()));
        assert_eq!(&message[..length], b"READY=1");
        std::net::TcpStream::connect(listen.address()).unwrap();
    }
}

/// /bin/kill belongs to procps, on which the package does not depend.
#[tokio::test]
async fn reloading_needs_only_the_shell() {
    let unit = read(UNIT);
    let reload = unit.lines().find_map(|line| line.strip_prefix("ExecReload=")).unwrap();
    assert!(reload.starts_with("/bin/sh "), "{reload}");
    // `nohup` makes all child processes ignore SIGHUP, so restore the signal's default action.
    let mut sleep = command("env");
    sleep.args(["--default-signal=HUP", "sh", "-c", "echo started; exec sleep 600"]);
    let mut process = Process::spawn("sleep", sleep);
    let has_started = |log: &str| log.contains("started").then_some(());
    process.printed("started", TIMEOUT, has_started).await.unwrap();
    // systemd reads `$$` as one dollar sign, and splits these words as a shell does.
    let reload = reload.replace("$$", "$").replace("$MAINPID", &process.id().to_string());
    let status = std::process::Command::new("/bin/sh")
        .args(["-c", &reload])
        .env("PATH", "")
        .status();
    assert!(status.unwrap().success());
    let exit = process.ended(Duration::from_secs(60)).await;
    assert_eq!(std::os::unix::process::ExitStatusExt::signal(&exit), Some(1), "SIGHUP");
}
