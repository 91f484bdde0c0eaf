//! Runs a release without Kubernetes. The chart's scripts for Valkey create a cluster of real servers, a node runs with
//! the rendered configuration and files, and the script of `helm test` checks it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use authmesh_test_support::certificates::Authority;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{NotReady, Process, command, started, try_run};
use authmesh_test_support::tools;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tempfile::TempDir;

use super::cases::{NAME, rendered};
use super::config::Root;
use crate::rendering::Shape;

const READY_TIMEOUT: Duration = Duration::from_secs(30);
const SERVERS: usize = 6;
const JOIN_TIMEOUT: Duration = Duration::from_secs(180);

fn data(shape: &Shape, map: &str, key: &str) -> String {
    shape.one("ConfigMap", map)["data"][key]
        .as_str()
        .expect("a text")
        .to_owned()
}

/// Returns a value of a rendered Secret.
fn secret(shape: &Shape, name: &str, key: &str) -> String {
    let object = shape.one("Secret", name);
    if let Some(text) = object["stringData"][key].as_str() {
        return text.to_owned();
    }
    let coded = object["data"][key]
        .as_str()
        .unwrap_or_else(|| panic!("{name} has no {key}"));
    String::from_utf8(STANDARD.decode(coded).unwrap()).unwrap()
}

/// The files that the Valkey pods mount, and the data folders of the servers.
struct Files {
    folder: TempDir,
    /// The paths of `valkey-server` and `valkey-cli`.
    programs: [PathBuf; 2],
}

impl Files {
    fn of(shape: &Shape) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let name = format!("{NAME}-valkey");
        let at = folder.path();
        for sub in ["valkey", "tls", "config"] {
            fs::create_dir(at.join(sub)).unwrap();
        }
        for key in ["operator-password", "password"] {
            fs::write(at.join("valkey").join(key), secret(shape, &format!("{name}-auth"), key)).unwrap();
        }
        for key in ["tls.crt", "tls.key", "ca.crt"] {
            fs::write(at.join("tls").join(key), secret(shape, &format!("{name}-tls"), key)).unwrap();
        }
        for key in ["start.sh", "manage.sh", "plan.awk"] {
            fs::write(at.join("config").join(key), data(shape, &name, key)).unwrap();
        }
        let programs = ["valkey-server", "valkey-cli"].map(tools::conda);
        Self { folder, programs }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    /// Sets the variables of the scripts.
    fn set_variables(&self, run: &mut Command, peers: &str) {
        run.env("SECRETS", self.folder.path())
            .env("SERVER", &self.programs[0])
            .env("CLI", &self.programs[1])
            .env("PAUSE", "1")
            .env("PEERS", peers);
    }
}

/// Starts a server with the rendered script and configuration.
async fn server(shape: &Shape, files: &Files, index: usize, port: &Port, peers: &str) -> Result<Process, NotReady> {
    let own = files.path(&format!("server-{index}"));
    let data_folder = own.join("data");
    fs::create_dir_all(&data_folder).unwrap();
    let config = data(shape, &format!("{NAME}-valkey"), "valkey.conf")
        .replace("tls-port 6379", &format!("tls-port {}", port.number()))
        .replace("dir /data", &format!("dir {}", data_folder.display()))
        .replace("/run/secrets", &files.folder.path().to_string_lossy())
        // In Kubernetes, each server has a separate address.
        + "\nbind 127.0.0.1\n";
    fs::write(own.join("valkey.conf"), config).unwrap();
    let mut run = command("sh");
    run.arg(files.path("config/start.sh"))
        .env("CONFIG", &own)
        .env("DATA", &data_folder)
        .env("PORT", port.number().to_string())
        .env("ANNOUNCE", "localhost");
    files.set_variables(&mut run, peers);
    let mut process = Process::spawn(&format!("server {index}"), run);
    process.accepting(port.address(), READY_TIMEOUT).await?;
    Ok(process)
}

/// Runs a program. Returns whether it succeeded, and its complete output.
pub(crate) fn output(run: &mut Command) -> (bool, String) {
    let (code, text) = try_run(run, "");
    (code == 0, text)
}

fn start_manager(files: &Files, peers: &str) -> Process {
    let mut run = command("sh");
    run.arg(files.path("config/manage.sh"))
        .env("CONFIG", files.path("config"))
        .env("PRIMARIES", "3");
    files.set_variables(&mut run, peers);
    Process::spawn("manager", run)
}

fn ready(files: &Files, port: &Port, peers: &str) -> bool {
    let mut run = command("sh");
    run.arg(files.path("config/start.sh"))
        .arg("ready")
        .env("PORT", port.number().to_string());
    files.set_variables(&mut run, peers);
    output(&mut run).0
}

/// Waits until the readiness probes of all servers succeed. Restarts a server that ends, like the kubelet.
async fn wait_until_ready(shape: &Shape, files: &Files, servers: &mut [Process], ports: &[Port], manager: &Process) {
    let peers = peers(ports);
    let deadline = Instant::now() + JOIN_TIMEOUT;
    while !ports.iter().all(|port| ready(files, port, &peers)) {
        for (index, process) in servers.iter_mut().enumerate() {
            if !process.is_alive() {
                let started = server(shape, files, index, &ports[index], &peers).await;
                *process = started.unwrap_or_else(|error| panic!("{error}"));
            }
        }
        let logs = || {
            servers
                .iter()
                .chain([manager])
                .map(Process::log)
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert!(Instant::now() < deadline, "a server is not ready:\n{}", logs());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Runs the script of `helm test` with the variables of its pod.
fn helm_test(shape: &Shape, node: &str, variables: &[(&str, &str)], folder: &Path) -> (bool, String) {
    tools::require("curl");
    let script = folder.join("verify.sh");
    fs::write(&script, data(shape, &format!("{NAME}-test"), "verify.sh")).unwrap();
    let pod = shape.one("Pod", &format!("{NAME}-test"));
    let mut run = command("sh");
    run.arg(script);
    for variable in pod["spec"]["containers"][0]["env"].as_array().unwrap() {
        run.env(
            variable["name"].as_str().unwrap(),
            variable["value"].as_str().unwrap_or(""),
        );
    }
    run.env("AUTHMESH_URL", node)
        .env("TOKEN_AUTH", "client_secret_post")
        .envs(variables.iter().copied());
    output(&mut run)
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_with_valkey_verify_tokens() {
    let shape = &rendered().shapes["valkey"];
    let files = Files::of(shape);

    let (mut servers, (ports, _bus_ports)) = started(async || {
        let (ports, bus_ports): (Vec<Port>, Vec<Port>) = (0..SERVERS).map(|_| port_with_bus()).unzip();
        let peers = peers(&ports);
        let mut servers = Vec::new();
        for (index, port) in ports.iter().enumerate() {
            servers.push(server(shape, &files, index, port, &peers).await?);
        }
        Ok((servers, (ports, bus_ports)))
    })
    .await;
    let peers = peers(&ports);
    assert!(
        !ready(&files, &ports[0], &peers),
        "a server without a cluster is not ready"
    );
    let manager = start_manager(&files, &peers);
    wait_until_ready(shape, &files, &mut servers, &ports, &manager).await;

    // Start a node with the files of its pod.
    let idp = Idp::start().await;
    let auth = format!("{NAME}-valkey-auth");
    let tls = format!("{NAME}-valkey-tls");
    let content = |name: &str| {
        Some(match name {
            "key-ring" => secret(shape, &format!("{NAME}-key-ring"), "key-ring"),
            "admin-token" => secret(shape, &format!("{NAME}-admin"), "token"),
            "redis-password" => secret(shape, &auth, "password"),
            "redis-ca.crt" => secret(shape, &tls, "ca.crt"),
            "redis-client.crt" => secret(shape, &tls, "tls.crt"),
            "redis-client.key" => secret(shape, &tls, "tls.key"),
            _ => return None,
        })
    };
    let root = Root::of(shape, content);
    let (mut node, url) = started(async || {
        let listen = Port::reserve();
        let admin = Port::reserve();
        let gossip = Port::reserve();
        let urls: Vec<String> = ports
            .iter()
            .take(3)
            .map(|port| format!("rediss://localhost:{}", port.number()))
            .collect();
        let mut config = String::new();
        for line in root.text(shape.config()).lines() {
            let line = match line {
                "listen = \"0.0.0.0:8400\"" => format!("listen = \"{}\"", listen.address()),
                "listen = \"127.0.0.1:8500\"" => format!("listen = \"{}\"", admin.address()),
                "bind = \"0.0.0.0:7946\"" => format!("bind = \"{}\"", gossip.address()),
                line if line.starts_with("seeds = ") => format!("seeds = [\"{}\"]", gossip.address()),
                line if line.starts_with("url = [\"rediss://") => format!("url = {urls:?}"),
                "url = \"https://login.example.com\"" => format!("url = \"{}\"", idp.issuer()),
                line => line.to_owned(),
            };
            config.push_str(&line);
            config.push('\n');
        }
        config.push_str("\n[danger]\nallow_http = true\n");
        fs::write(root.path("/etc/authmesh/authmesh.toml"), config).unwrap();
        let (_, container) = shape.node();
        let mut run = command(tools::authmesh_binary());
        for argument in container["args"].as_array().unwrap() {
            run.arg(argument.as_str().unwrap());
        }
        let variables = root.variables(container, "127.0.0.1").into_iter();
        for (name, value) in variables.filter(|(name, _)| name != "POD_IP") {
            match name.as_str() {
                "AUTHMESH_GOSSIP_ADVERTISE" => run.env(name, format!("127.0.0.1:{}", gossip.number())),
                _ => run.env(name, value),
            };
        }
        // Six servers share this machine with other tests, so a TLS handshake can take longer than the default of 1 s.
        run.env("AUTHMESH_REDIS_CONNECT_TIMEOUT", "10s");
        run.env("AUTHMESH_REDIS_RESPONSE_TIMEOUT", "10s");
        let mut process = Process::spawn("authmesh", run);
        let url = format!("http://{}", listen.address());
        process.answering(&format!("{url}/readyz"), JOIN_TIMEOUT).await?;
        Ok((process, (url, [listen, admin, gossip])))
    })
    .await;
    let url = &url.0;

    // Run `helm test` with a client, without a token, with a valid token, and with an invalid one.
    let folder = tempfile::tempdir().unwrap();
    let given = |name: &str, text: &str| {
        fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).to_string_lossy().into_owned()
    };
    let credentials = folder.path().to_string_lossy().into_owned();
    given("client-id", "alice");
    given("client-secret", "alice-test-secret");
    let token_url = format!("{}/token", idp.issuer());
    let test = |node: &str, variables: &[(&str, &str)]| helm_test(shape, node, variables, folder.path());
    let client = [
        ("TOKEN_URL", &*token_url),
        ("CREDENTIALS", &*credentials),
        ("TOKEN_RESOURCE", "urn:orders-api"),
    ];
    let (good, text) = test(url, &client);
    assert!(good, "{text}");
    assert!(text.contains("verified twice"), "{text}");
    assert!(
        !text.contains("alice-test-secret"),
        "the output contains a secret: {text}"
    );
    assert!(!text.contains("eyJ"), "the output contains a secret: {text}");

    let nothing = [("TOKEN_URL", ""), ("TOKEN", "/nowhere")];
    let (good, text) = test(url, &nothing);
    assert!(good, "{text}");
    assert!(text.contains("no token was given"), "{text}");

    let token = given("token", &idp.token(Order::default()).await);
    let (good, text) = test(url, &[("TOKEN_URL", ""), ("TOKEN", &*token)]);
    assert!(good, "{text}");
    assert!(text.contains("verified twice"), "{text}");

    let token = given("other", &idp.token(Order::audience("billing-api")).await);
    let (good, text) = test(url, &[("TOKEN_URL", ""), ("TOKEN", &*token)]);
    assert!(!good, "{text}");
    assert!(text.contains("FAILED"), "{text}");
    assert!(text.contains("401"), "{text}");
    let (good, text) = test(&Port::reserve().url(""), &[("READY_SECONDS", "0")]);
    assert!(!good, "{text}");
    assert!(text.contains("no node is ready"), "{text}");

    // A Valkey pod moves to another machine and loses its emptyDir.
    servers[4].kill();
    fs::remove_dir_all(files.path("server-4/data")).unwrap();
    wait_until_ready(shape, &files, &mut servers, &ports, &manager).await;

    // Run a command from the notes.
    let mut status = command(tools::authmesh_binary());
    status
        .args(["status", "--config"])
        .arg(root.path("/etc/authmesh/authmesh.toml"));
    let (good, text) = output(&mut status);
    assert!(good, "{text}");
    assert!(text.contains("orders-authmesh-0"), "{text}");

    // Stop the node like the kubelet.
    node.signal("TERM");
    let ended = node.ended(Duration::from_secs(20)).await;
    assert!(ended.success(), "{ended}");

    // Replace the authority and all certificates. Then, servers must only accept the new ones.
    let authority = Authority::new();
    let signed = authority.sign("valkey");
    for (name, path) in [
        ("ca.crt", authority.certificate()),
        ("tls.crt", &signed.certificate),
        ("tls.key", &signed.key),
    ] {
        fs::copy(path, files.path("tls").join(name)).unwrap();
    }
    wait_until_ready(shape, &files, &mut servers, &ports, &manager).await;
    drop(servers);
}

/// Reserves a port, and the port of its cluster bus, which is 10,000 higher.
fn port_with_bus() -> (Port, Port) {
    // Keep unsuitable ports reserved, to get different ones.
    let mut unsuitable = Vec::new();
    loop {
        let port = Port::reserve();
        match port.number().checked_add(10_000).and_then(Port::try_reserve) {
            Some(bus) => return (port, bus),
            None => unsuitable.push(port),
        }
    }
}

fn peers(ports: &[Port]) -> String {
    let peers: Vec<String> = ports.iter().map(|port| port.address().to_string()).collect();
    peers.join(" ")
}
