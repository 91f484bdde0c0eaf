//! Tests services that check tokens with the usual libraries, in the usual frameworks.

use std::fs;
use std::process::Command;
use std::time::Duration;

use authmesh_tests::authmesh::Authmesh;
use authmesh_tests::client::{Answer, http, send};
use authmesh_tests::fleet::Program;
use authmesh_tests::idp::{Idp, Order};
use authmesh_tests::ports::Port;
use authmesh_tests::process::{Process, command, run};
use authmesh_tests::redis_server::RedisServer;
use authmesh_tests::{eventually, tools};
use serde_json::json;

use super::relay::Relay;
use super::setups::start_nodes;
use super::{Packages, examples, node, secret};

const READY_WITHIN: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(3);

struct Service {
    name: &'static str,
    port: Port,
    _process: Process,
}

impl Service {
    async fn get(&self, token: Option<&str>) -> Answer {
        let request = http().get(self.port.url("/orders"));
        match token {
            Some(token) => send(request.bearer_auth(token)).await,
            None => send(request).await,
        }
    }

    /// Waits for a status, because a revocation takes a moment to arrive, and a service on a busy machine may be blind.
    async fn until(&self, token: &str, status: u16) -> Answer {
        let mut found = None;
        eventually(&format!("{} responds with {status}", self.name), async || {
            found = Some(self.get(Some(token)).await).filter(|answer| answer.status == status);
            found.is_some()
        })
        .await;
        found.unwrap()
    }
}

/// What services need to know to follow a node.
struct Launcher<'a> {
    packages: &'a Packages,
    url: String,
    secret: String,
    issuer: String,
}

impl<'a> Launcher<'a> {
    fn new(packages: &'a Packages, url: String, secret: String, idp: &Idp) -> Self {
        Self {
            packages,
            url,
            secret,
            issuer: idp.issuer(),
        }
    }

    /// Starts the command that `run` returns for a port number.
    async fn start(&self, name: &'static str, run: impl FnOnce(&str) -> Command) -> Service {
        let port = Port::reserve();
        let number = port.number().to_string();
        let mut run = run(&number);
        run.env("AUTHMESH_SECRET", &self.secret).env("PORT", number);
        run.env("URL", &self.url).env("ISSUER", &self.issuer);
        let mut process = Process::spawn(name, run);
        let started = process.accepting(port.address(), READY_WITHIN).await;
        started.unwrap_or_else(|error| panic!("{error}\n{}", process.log()));
        Service {
            name,
            port,
            _process: process,
        }
    }

    /// Writes an example to a file, and changes only its addresses.
    fn write(&self, file: &str, example: &str, port: &str) {
        let text = example
            .replace("listen(3000", &format!("listen({port}, '127.0.0.1'"))
            .replace("http://127.0.0.1:8400", &self.url)
            .replace("https://login.example.com", &self.issuer);
        fs::write(self.packages.app().join(file), text).unwrap();
    }

    async fn node(&self, file: &'static str, example: &str) -> Service {
        self.start(file, |port| {
            self.write(file, example, port);
            self.packages.run(file)
        })
        .await
    }

    async fn uvicorn(&self, app: &'static str) -> Service {
        self.start(app, |port| {
            self.packages.python(&["-m", "uvicorn", app, "--port", port])
        })
        .await
    }

    async fn gunicorn(&self, name: &'static str, arguments: &[&str]) -> Service {
        self.start(name, |port| {
            let mut gunicorn = self.packages.python(&["-m", "gunicorn", "--workers=2"]);
            gunicorn.arg(format!("--bind=127.0.0.1:{port}")).args(arguments);
            gunicorn
        })
        .await
    }

    /// Debian's uWSGI, which embeds the system's Python and gets the libraries of the tests' Python.
    async fn uwsgi(&self, name: &'static str, arguments: &[&str]) -> Service {
        tools::require("uwsgi_python3");
        let script = "import sysconfig; print(sysconfig.get_path('purelib'), end='')";
        let libraries = run(&mut self.packages.python(&["-c", script]));
        self.start(name, |port| {
            let mut uwsgi = command("uwsgi_python3");
            uwsgi.args(["--master", "--processes=2", "--no-orphans", "--need-app"]);
            uwsgi.arg(format!("--http-socket=127.0.0.1:{port}")).args(arguments);
            uwsgi.arg("--pythonpath").arg(self.packages.site());
            uwsgi.arg("--pythonpath").arg(libraries);
            uwsgi.current_dir(self.packages.app());
            uwsgi
        })
        .await
    }

    /// Services that call `check` themselves, and reject tokens while they are blind.
    async fn without_adapters(&self) -> [Service; 2] {
        let fastify = self.start("Fastify", |_| self.packages.run("without-adapter.mjs"));
        let django = self.gunicorn("Django", &["--preload", "without_adapter:application"]);
        [fastify.await, django.await]
    }
}

/// Sends each service a valid, an expired, a revoked and a missing token.
async fn assert_tokens_are_checked(services: &[Service], idp: &Idp, node: &Authmesh) {
    let brief = Order {
        ttl: 1,
        ..Order::client("bob")
    };
    let (expired, bob) = (idp.token(brief).await, idp.token(Order::client("bob")).await);
    let alice = idp.token(Order::default()).await;
    for service in services {
        service.until(&alice, 200).await;
    }
    node.revoke(&json!({ "subject": "alice", "why": "a test" })).await;
    let revoked_at = tokio::time::Instant::now();
    for service in services {
        for (token, description) in [(&alice, "is revoked"), (&expired, "has expired")] {
            let answer = service.until(token, 401).await;
            let challenge = answer.header("www-authenticate");
            assert!(challenge.contains(description), "{}: {answer:?}", service.name);
        }
        let answer = service.get(None).await;
        assert_eq!(answer.expect(401, service.name).header("www-authenticate"), "Bearer");
        assert!(service.until(&bob, 200).await.body.contains("orders"));
    }
    // After one lease, no worker may accept the token, not even one that has been idle since it was forked.
    tokio::time::sleep_until(revoked_at + LEASE).await;
    for service in services {
        for _ in 0..10 {
            service.get(Some(&alice)).await.expect(401, service.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_node_run_as_printed() {
    let (idp, packages, folder) = (Idp::start().await, Packages::install(), tempfile::tempdir().unwrap());
    let (node, secret) = node(&idp.issuer(), folder.path()).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let [express, unit_test] = examples("node").try_into().unwrap();
    launcher.write("unit-test.mjs", &unit_test, "");
    run(&mut packages.run("unit-test.mjs"));
    // In this folder, `express` is version 4.
    let modules = packages.app().join("old/node_modules");
    fs::create_dir_all(&modules).unwrap();
    std::os::unix::fs::symlink(packages.node_modules().join("express4"), modules.join("express")).unwrap();
    let services = [
        launcher.node("express5.mjs", &express).await,
        launcher.node("old/express4.mjs", &express).await,
        launcher.start("Fastify", |_| packages.run("fastify.mjs")).await,
        launcher.start("NestJS", |_| packages.run("nest.mjs")).await,
    ];
    assert_tokens_are_checked(&services, &idp, &node).await;
    // The guard of NestJS calls `check`, and the framework responds with the status of the error.
    drop(node);
    services[3].until(&idp.token(Order::client("bob")).await, 503).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_for_python_run_as_printed() {
    let (idp, packages, folder) = (Idp::start().await, Packages::install(), tempfile::tempdir().unwrap());
    let (node, secret) = node(&idp.issuer(), folder.path()).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let [fastapi, flask, unit_test] = examples("python").try_into().unwrap();
    // The page says to keep `mesh` and `verify` for Flask.
    let (shared, _) = fastapi.split_once("app = ").unwrap();
    let shared: String = shared
        .split_inclusive('\n')
        .filter(|line| !line.contains("fastapi"))
        .collect();
    launcher.write("with_fastapi.py", &fastapi, "");
    launcher.write("with_flask.py", &format!("{shared}{flask}"), "");
    launcher.write("unit_test.py", &unit_test, "");
    run(&mut packages.python(&["-m", "unittest", "unit_test"]));
    let (gevent, flask) = ("--worker-class=gevent", "with_flask:app");
    let services = [
        launcher.uvicorn("with_fastapi:app").await,
        launcher.uvicorn("with_starlette:app").await,
        launcher.uwsgi("uWSGI", &["--module", flask, "--enable-threads"]).await,
        launcher.uwsgi("uWSGI without threads", &["--module", flask]).await,
        launcher.gunicorn("gevent", &[gevent, flask]).await,
        launcher
            .gunicorn("preloaded gevent", &[gevent, "--preload", flask])
            .await,
    ];
    assert_tokens_are_checked(&services, &idp, &node).await;
    send(http().get(services[2].port.url("/healthz")))
        .await
        .expect(200, "a public path");
}

#[tokio::test(flavor = "multi_thread")]
async fn services_without_an_adapter_reject_a_signed_out_user() {
    let (idp, packages, folder) = (Idp::start().await, Packages::install(), tempfile::tempdir().unwrap());
    let (mut node, secret) = node(&idp.issuer(), folder.path()).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let services = launcher.without_adapters().await;
    let (alice, bob) = (idp.token(Order::default()).await, idp.token(Order::client("bob")).await);
    for service in &services {
        service.until(&alice, 200).await;
    }
    node.revoke(&json!({ "subject": "alice", "why": "a test" })).await;
    for service in &services {
        assert!(service.until(&alice, 401).await.has("www-authenticate"));
        service.until(&bob, 200).await;
    }
    node.process().kill();
    for service in &services {
        assert!(service.until(&bob, 503).await.has("retry-after"));
        // This revocation is known.
        service.until(&alice, 401).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_revocation_is_missed_while_nodes_behind_a_balancer_end() {
    let (idp, packages, folder) = (Idp::start().await, Packages::install(), tempfile::tempdir().unwrap());
    let redis = RedisServer::start(&[]).await;
    let mut fleet = start_nodes(2, &Program::authmesh(), &idp.issuer(), &redis, folder.path()).await;
    let relay = Relay::start(vec![fleet.node(0).address(), fleet.node(1).address()]).await;
    let launcher = Launcher::new(&packages, relay.url(), secret(fleet.node(0)), &idp);
    let services = launcher.without_adapters().await;
    let revoke = async |node: &Authmesh| {
        let mut tokens = Vec::new();
        for _ in 0..10 {
            let token = idp.token(Order::default()).await;
            node.revoke(&json!({ "token": token, "why": "a test" })).await;
            tokens.push(token);
        }
        tokens
    };
    let mut revoked = revoke(fleet.node(1)).await;
    fleet.kill(0);
    revoked.extend(revoke(fleet.node(1)).await);
    fleet.restart(0).await;
    fleet.ready(READY_WITHIN).await;
    fleet.kill(1);
    revoked.extend(revoke(fleet.node(0)).await);
    let valid = idp.token(Order::default()).await;
    for service in &services {
        service.until(&valid, 200).await;
        for token in &revoked {
            service.until(token, 401).await;
        }
    }
}
