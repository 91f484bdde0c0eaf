//! Runs nginx, Caddy, HAProxy, Envoy and a Go service with the snippets of the documentation.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::envoy::Setup;
use crate::ports::Port;
use crate::process::{self, Process, command, started};
use crate::{chart, nginx, tools};

const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The rest of Caddy's configuration, which disables the admin API and certificates.
const CADDY_BASE_CONFIG: &str = "{\n\tadmin off\n\tauto_https off\n}\n\nimport snippet\n";

/// Replaces `main` of the Go middleware. The service sees exactly the request that a handler would see.
const GO_MAIN: &str = r#"package main

import (
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
)

func main() {
	verifyURL = "http://" + os.Getenv("AUTHMESH") + "/verify"
	handler := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: os.Getenv("UPSTREAM")})
	log.Fatal(http.ListenAndServe(os.Getenv("LISTEN"), protect(handler)))
}
"#;

/// Path of the Lua action for HAProxy in the repository.
pub const LUA: &str = "docs/snippets/authmesh.lua";

/// The proxy program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `auth_request` of nginx.
    Nginx,
    /// `forward_auth` of Caddy.
    Caddy,
    /// A Lua action of HAProxy.
    Haproxy,
    /// `ext_authz` of Envoy, over HTTP.
    Envoy,
    /// `ext_authz` of Envoy, over gRPC.
    EnvoyGrpc,
    /// The Go middleware, in front of a handler that forwards requests.
    Go,
}

/// A running proxy.
#[derive(Debug)]
pub struct Gateway {
    process: Process,
    port: Port,
    _scratch: TempDir,
}

impl Gateway {
    /// Starts a proxy in front of the service at `upstream`. The proxy checks every request with the node at
    /// `authmesh`.
    pub async fn start(kind: Kind, authmesh: SocketAddr, upstream: SocketAddr) -> Self {
        Self::start_edited(kind, authmesh, upstream, None).await
    }

    /// Like [`start`](Self::start). `edit` is a string in the proxy's configuration, and its replacement.
    pub async fn start_edited(
        kind: Kind,
        authmesh: SocketAddr,
        upstream: SocketAddr,
        edit: Option<(&str, &str)>,
    ) -> Self {
        let make_command: fn(&TempDir, &Port, SocketAddr, SocketAddr) -> Command = match kind {
            Kind::Nginx => {
                |scratch, port, authmesh, upstream| nginx::with_auth(scratch, port, &[authmesh], upstream, "")
            }
            Kind::Caddy => caddy,
            Kind::Haproxy => {
                |scratch, port, authmesh, upstream| haproxy(&chart::read(LUA), scratch, port, authmesh, upstream)
            }
            Kind::Envoy => |scratch, port, authmesh, upstream| envoy("envoy.yaml", scratch, port, authmesh, upstream),
            Kind::EnvoyGrpc => {
                |scratch, port, authmesh, upstream| envoy("envoy-grpc.yaml", scratch, port, authmesh, upstream)
            }
            Kind::Go => go,
        };
        Self::run(&format!("{kind:?}"), |scratch, port| {
            let command = make_command(scratch, port, authmesh, upstream);
            for file in fs::read_dir(scratch.path()).expect("the scratch folder").flatten() {
                if let (Some((old, new)), Ok(text)) = (edit, fs::read_to_string(file.path())) {
                    fs::write(file.path(), text.replace(old, new)).expect("the edited file");
                }
            }
            command
        })
        .await
    }

    /// Starts Envoy with another gateway's settings in front of `upstream`. It checks every request with `authmesh`.
    pub async fn like(setup: &Setup, authmesh: SocketAddr, upstream: SocketAddr) -> Self {
        Self::run("Envoy", |scratch, port| {
            envoy_command(scratch, &setup.config(port.address(), authmesh, upstream).to_string())
        })
        .await
    }

    /// Starts HAProxy with this text in place of `authmesh.lua`.
    pub async fn haproxy(lua: &str, authmesh: SocketAddr, upstream: SocketAddr) -> Self {
        Self::run("Haproxy", |scratch, port| {
            haproxy(lua, scratch, port, authmesh, upstream)
        })
        .await
    }

    /// Starts nginx in front of `upstream`, checking requests with these two nodes. Unless `servers` is empty, it
    /// replaces the snippet's `server` block.
    pub async fn nginx(nodes: [SocketAddr; 2], upstream: SocketAddr, servers: &str) -> Self {
        Self::run("Nginx", |scratch, port| {
            nginx::with_auth(scratch, port, &nodes, upstream, servers)
        })
        .await
    }

    /// Starts nginx in front of `upstream`, without authentication.
    pub async fn plain_nginx(upstream: SocketAddr) -> Self {
        Self::run("Nginx", |scratch, port| nginx::plain(scratch, port, upstream)).await
    }

    /// Starts nginx as a no-op auth server, which returns 200 to every request.
    pub async fn bare_nginx() -> Self {
        Self::run("Nginx", nginx::bare).await
    }

    /// Starts the proxy that `make_command` configures for a scratch folder and a port, and waits until it listens.
    pub(crate) async fn run(name: &str, make_command: impl Fn(&TempDir, &Port) -> Command) -> Self {
        started(async || {
            let scratch = tempfile::tempdir().expect("a scratch folder");
            let port = Port::reserve();
            let mut process = Process::spawn(name, make_command(&scratch, &port));
            process.accepting(port.address(), READY_TIMEOUT).await?;
            Ok(Self {
                process,
                port,
                _scratch: scratch,
            })
        })
        .await
    }

    /// Address for clients.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Returns a URL at the proxy. `path` must begin with a slash.
    pub fn url(&self, path: &str) -> String {
        self.port.url(path)
    }

    /// The process ID.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// The log of the proxy.
    pub fn log(&self) -> String {
        self.process.log()
    }
}

fn caddy(scratch: &TempDir, port: &Port, authmesh: SocketAddr, upstream: SocketAddr) -> Command {
    tools::require("caddy");
    let folder = scratch.path();
    fs::write(folder.join("snippet"), chart::read("docs/snippets/Caddyfile")).expect("the snippet");
    fs::write(folder.join("Caddyfile"), CADDY_BASE_CONFIG).expect("Caddyfile");
    let mut caddy = command("caddy");
    caddy
        .args(["run", "--config", "Caddyfile", "--adapter", "caddyfile"])
        .current_dir(folder)
        .env("HOME", folder)
        .env("XDG_CONFIG_HOME", folder)
        .env("XDG_DATA_HOME", folder)
        .env("LISTEN", format!("http://{}", port.address()))
        .env("AUTHMESH", authmesh.to_string())
        .env("UPSTREAM", upstream.to_string());
    caddy
}

fn haproxy(lua: &str, scratch: &TempDir, port: &Port, authmesh: SocketAddr, upstream: SocketAddr) -> Command {
    tools::require("haproxy");
    let folder = scratch.path();
    fs::write(folder.join("authmesh.lua"), lua).expect("authmesh.lua");
    let mut haproxy = command("haproxy");
    haproxy
        .arg("-db")
        .arg("-f")
        .arg(chart::root().join("docs/snippets/haproxy.cfg"))
        .current_dir(folder)
        .env("LISTEN", port.address().to_string())
        .env("AUTHMESH", authmesh.to_string())
        .env("UPSTREAM", upstream.to_string())
        .env("LUA", folder.join("authmesh.lua"));
    haproxy
}

fn go(scratch: &TempDir, port: &Port, authmesh: SocketAddr, upstream: SocketAddr) -> Command {
    tools::require("go");
    let folder = scratch.path();
    let middleware = chart::read("docs/snippets/middleware.go").replace("func main()", "func example()");
    fs::write(folder.join("middleware.go"), middleware).expect("middleware.go");
    fs::write(folder.join("main.go"), GO_MAIN).expect("main.go");
    let mut build = Command::new("go");
    // Only the standard library is needed, so nothing is downloaded.
    build
        .args(["build", "-o", "service", "main.go", "middleware.go"])
        .current_dir(folder)
        .env("GOCACHE", tools::target_dir().join("tools/go-cache"))
        .env("GOPROXY", "off");
    process::run(&mut build);
    let mut service = command(folder.join("service"));
    service
        .env("LISTEN", port.address().to_string())
        .env("AUTHMESH", authmesh.to_string())
        .env("UPSTREAM", upstream.to_string());
    service
}

fn envoy(snippet: &str, scratch: &TempDir, port: &Port, authmesh: SocketAddr, upstream: SocketAddr) -> Command {
    let mut config = chart::read(&format!("docs/snippets/{snippet}"));
    for (name, address) in [
        ("LISTEN", port.address()),
        ("AUTHMESH", authmesh),
        ("UPSTREAM", upstream),
    ] {
        config = config
            .replace(&format!("${{{name}_HOST}}"), &address.ip().to_string())
            .replace(&format!("${{{name}_PORT}}"), &address.port().to_string());
    }
    envoy_command(scratch, &config)
}

/// `config` is YAML or JSON, which is valid YAML too.
fn envoy_command(scratch: &TempDir, config: &str) -> Command {
    let folder = scratch.path();
    fs::write(folder.join("envoy.yaml"), config).expect("envoy.yaml");
    let mut envoy = command(tools::envoy());
    envoy
        .args(["-c", "envoy.yaml", "--concurrency", "1", "--log-level", "warn"])
        // Otherwise, several processes on one machine would share memory.
        .arg("--disable-hot-restart")
        .current_dir(folder);
    envoy
}
