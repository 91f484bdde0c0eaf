//! Runs a Redis server, which tests can suspend, kill and restart.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::ports::Port;
use crate::process::{self, NotReady, Process, command, started};
use crate::tools;

/// The name under which Sentinels monitor their primary.
pub const SENTINEL_PRIMARY: &str = "main";
const READY_TIMEOUT: Duration = Duration::from_secs(10);

/// A running `redis-server` on a loopback port, without persistence.
#[derive(Debug)]
pub struct RedisServer {
    process: Process,
    /// The folder for data from a primary, if the server becomes a replica.
    folder: TempDir,
    port: Port,
    arguments: Vec<String>,
}

impl RedisServer {
    /// Starts a server with additional arguments, such as `["--maxmemory-policy", "allkeys-lru"]`.
    pub async fn start(arguments: &[&str]) -> Self {
        tools::require("redis-server");
        tools::require("redis-cli");
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        started(async || {
            let port = Port::reserve();
            let folder = TempDir::new().expect("could not create a folder");
            let process = launch(&port, &folder, &arguments).await?;
            Ok(Self {
                process,
                folder,
                port,
                arguments: arguments.clone(),
            })
        })
        .await
    }

    /// Starts a Sentinel that monitors `primary` as [`SENTINEL_PRIMARY`].
    pub async fn start_sentinel(primary: SocketAddr, quorum: usize, arguments: &[&str]) -> Self {
        let monitor = format!(
            "--sentinel monitor {SENTINEL_PRIMARY} {} {} {quorum}",
            primary.ip(),
            primary.port()
        );
        let mut all: Vec<&str> = monitor.split(' ').collect();
        all.extend_from_slice(arguments);
        Self::start(&all).await
    }

    /// The ID of the server's process.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Address of the server.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// `redis://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("redis://{}", self.port.address())
    }

    /// Suspends the server. Its connections remain open, but it does not respond.
    pub fn freeze(&self) {
        self.process.signal("STOP");
    }

    /// Resumes the server after [`RedisServer::freeze`].
    pub fn thaw(&self) {
        self.process.signal("CONT");
    }

    /// Kills the server.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts the server on the same port and without data, after [`RedisServer::kill`].
    pub async fn restart(&mut self) {
        // The server would load data from its old folder.
        self.folder = TempDir::new().expect("could not create a folder");
        self.restart_with_dump().await;
    }

    /// Like [`RedisServer::restart`], but with the data of the last `SAVE`.
    pub async fn restart_with_dump(&mut self) {
        self.process = launch(&self.port, &self.folder, &self.arguments)
            .await
            .unwrap_or_else(|error| panic!("{error}"));
    }

    /// Runs a command with `redis-cli`, and returns the output.
    pub fn cli(&self, words: &[&str]) -> String {
        let port = self.port.number().to_string();
        let mut cli = Command::new("redis-cli");
        process::run(cli.args(["-p", &port]).args(words)).trim().to_owned()
    }
}

async fn launch(port: &Port, folder: &TempDir, arguments: &[String]) -> Result<Process, NotReady> {
    let mut redis = command("redis-server");
    if arguments.iter().any(|argument| argument == "--sentinel") {
        // A Sentinel keeps its state in its configuration file.
        let file = folder.path().join("sentinel.conf");
        std::fs::write(&file, "").expect("could not create a file");
        redis.arg(file);
    }
    redis
        .args(["--bind", "127.0.0.1", "--port", &port.number().to_string()])
        .arg("--dir")
        .arg(folder.path())
        .args(["--save", "", "--appendonly", "no", "--daemonize", "no"])
        .args(arguments);
    let mut process = Process::spawn("redis-server", redis);
    process.accepting(port.address(), READY_TIMEOUT).await?;

    // Redis opens its TLS port after the plain one.
    if let Some(tls_port) = arguments.iter().skip_while(|argument| *argument != "--tls-port").nth(1) {
        let address = SocketAddr::new(port.address().ip(), tls_port.parse().expect("a port number"));
        process.accepting(address, READY_TIMEOUT).await?;
    }
    Ok(process)
}
