//! Runs nginx, Caddy, HAProxy, Envoy, Traefik and a Go service with the snippets of the documentation.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::client::{http, try_send};
use crate::envoy::{Setup, sidecar_config};
use crate::ports::Port;
use crate::process::{self, Process, command, started};
use crate::{eventually, nginx, repository, tools};

const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// Replaces the start of Caddy's global options, to disable the admin API and certificates.
const CADDY_GLOBAL_OPTIONS: &str = "\n{\n\tadmin off\n\tauto_https off\n";

/// Converts the manifests in `snippet.yaml` for Traefik's file provider, as the manual says. The argument is the
/// service's address.
const TRAEFIK_CONVERTER: &str = r#"
import json, sys, yaml
*middlewares, ingress = yaml.safe_load_all(open("snippet.yaml"))
route = ingress["spec"]["routes"][0]
names = [middleware["name"] for middleware in route["middlewares"]]
rule = route["match"].replace("Host(`api.example.com`)", "PathPrefix(`/`)")
url = route["services"][0].get("scheme", "http") + "://" + sys.argv[1]
config = {
    "middlewares": {middleware["metadata"]["name"]: middleware["spec"] for middleware in middlewares},
    "routers": {"service": {"rule": rule, "middlewares": names, "service": "service"}},
    "services": {"service": {"loadBalancer": {"servers": [{"url": url}]}}},
}
json.dump({"http": config}, open("dynamic.yaml", "w"))
"#;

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
    /// `forwardAuth` of Traefik.
    Traefik,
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

    /// Like [`start`](Self::start). Each edit is a string in the proxy's configuration, and its replacement.
    pub async fn start_edited<'a>(
        kind: Kind,
        authmesh: SocketAddr,
        upstream: SocketAddr,
        edits: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Self {
        let make_command: fn(&TempDir, &Port, SocketAddr, SocketAddr) -> Command = match kind {
            Kind::Nginx => {
                |scratch, port, authmesh, upstream| nginx::with_auth(scratch, port, &[authmesh], upstream, "")
            }
            Kind::Caddy => caddy,
            Kind::Haproxy => {
                |scratch, port, authmesh, upstream| haproxy(&repository::read(LUA), scratch, port, authmesh, upstream)
            }
            Kind::Envoy => |scratch, port, authmesh, upstream| envoy("envoy.yaml", scratch, port, authmesh, upstream),
            Kind::EnvoyGrpc => {
                |scratch, port, authmesh, upstream| envoy("envoy-grpc.yaml", scratch, port, authmesh, upstream)
            }
            Kind::Traefik => |scratch, port, authmesh, _| traefik(scratch, port, authmesh),
            Kind::Go => go,
        };
        let edits: Vec<_> = edits.into_iter().collect();
        let gateway = Self::run(&format!("{kind:?}"), |scratch, port| {
            let command = make_command(scratch, port, authmesh, upstream);
            for file in fs::read_dir(scratch.path()).expect("the scratch folder").flatten() {
                if let Ok(text) = fs::read_to_string(file.path()) {
                    let text = edits.iter().fold(text, |text, (old, new)| text.replace(old, new));
                    fs::write(file.path(), text).expect("the edited file");
                }
            }
            if kind == Kind::Traefik {
                let mut convert = Command::new(tools::python());
                convert.args(["-c", TRAEFIK_CONVERTER, &upstream.to_string()]);
                process::run(convert.current_dir(scratch.path()));
            }
            if kind == Kind::Go {
                // Only the standard library is needed, so nothing is downloaded.
                let mut build = tools::go();
                build.args(["build", "-o", "service", "main.go", "middleware.go"]);
                process::run(build.current_dir(scratch.path()).env("GOPROXY", "off"));
            }
            command
        })
        .await;
        if kind == Kind::Traefik {
            // Traefik listens before it has loaded its routes.
            eventually("Traefik has its route", async || {
                let response = try_send(http().get(gateway.url("/"))).await;
                response.is_ok_and(|response| response.status != 404)
            })
            .await;
        }
        gateway
    }

    /// Starts Envoy with another gateway's settings in front of `upstream`. It checks every request with `authmesh`.
    pub async fn envoy_with(setup: &Setup, authmesh: SocketAddr, upstream: SocketAddr) -> Self {
        Self::envoy_edited(setup, authmesh, upstream, |_| {}).await
    }

    /// Like [`envoy_with`](Self::envoy_with), after `edit` has changed Envoy's whole configuration.
    pub async fn envoy_edited(
        setup: &Setup,
        authmesh: SocketAddr,
        upstream: SocketAddr,
        edit: impl Fn(&mut Value),
    ) -> Self {
        Self::run("Envoy", |scratch, port| {
            let mut config = setup.config(port.address(), authmesh, upstream);
            edit(&mut config);
            envoy_command(scratch, &config.to_string())
        })
        .await
    }

    /// Starts Envoy as a service mesh's sidecar in front of `pod`, for this port of a Kubernetes Service.
    pub async fn sidecar(service_port: &Value, pod: SocketAddr) -> Self {
        Self::run("Envoy", |scratch, port| {
            envoy_command(scratch, &sidecar_config(service_port, port.address(), pod).to_string())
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
    pub async fn noop_nginx() -> Self {
        Self::run("Nginx", nginx::noop).await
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
    let config = repository::read("docs/snippets/Caddyfile").replacen("\n{\n", CADDY_GLOBAL_OPTIONS, 1);
    assert!(
        config.contains(CADDY_GLOBAL_OPTIONS),
        "the snippet has no global options"
    );
    fs::write(folder.join("Caddyfile"), config).expect("Caddyfile");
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
    fs::write(
        folder.join("haproxy.cfg"),
        repository::read("docs/snippets/haproxy.cfg"),
    )
    .expect("haproxy.cfg");
    let mut haproxy = command("haproxy");
    haproxy
        .args(["-db", "-f", "haproxy.cfg"])
        .current_dir(folder)
        .env("LISTEN", port.address().to_string())
        .env("AUTHMESH", authmesh.to_string())
        .env("UPSTREAM", upstream.to_string())
        .env("LUA", folder.join("authmesh.lua"));
    haproxy
}

fn traefik(scratch: &TempDir, port: &Port, authmesh: SocketAddr) -> Command {
    let folder = scratch.path();
    let snippet = repository::read("docs/snippets/traefik.yaml");
    let (before, after) = snippet
        .split_once("authmesh.auth.svc:8400")
        .expect("the node's address");
    fs::write(folder.join("snippet.yaml"), format!("{before}{authmesh}{after}")).expect("snippet.yaml");
    let mut traefik = command(tools::conda("traefik"));
    traefik
        .arg(format!("--entrypoints.clients.address={}", port.address()))
        .args(["--providers.file.filename=dynamic.yaml", "--providers.file.watch=false"])
        .args(["--global.checknewversion=false", "--global.sendanonymoususage=false"])
        .current_dir(folder);
    traefik
}

fn go(scratch: &TempDir, port: &Port, authmesh: SocketAddr, upstream: SocketAddr) -> Command {
    let folder = scratch.path();
    let middleware = repository::read("docs/snippets/middleware.go").replace("func main()", "func example()");
    fs::write(folder.join("middleware.go"), middleware).expect("middleware.go");
    fs::write(folder.join("main.go"), GO_MAIN).expect("main.go");
    let mut service = command(folder.join("service"));
    service
        .env("LISTEN", port.address().to_string())
        .env("AUTHMESH", authmesh.to_string())
        .env("UPSTREAM", upstream.to_string());
    service
}

fn envoy(snippet: &str, scratch: &TempDir, port: &Port, authmesh: SocketAddr, upstream: SocketAddr) -> Command {
    let mut config = repository::read(&format!("docs/snippets/{snippet}"));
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
