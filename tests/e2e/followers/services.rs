//! Tests services that verify tokens themselves with the usual libraries, as the first packages told them to.

use std::fs;
use std::process::Command;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::client::{http, send};
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::fleet::Program;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::packages::{OLD_FOLDER, Service};
use authmesh_test_support::process::{command, run};
use authmesh_test_support::relay::Relay;
use authmesh_test_support::repository::root;
use authmesh_test_support::tools;
use serde_json::json;

use super::setups::{COMMIT_WITHOUT_CACHE, start_nodes};
use super::{Packages, node, secret};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(3);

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
        let service = Service::spawn(name, |port| {
            let mut run = run(port);
            run.env("AUTHMESH_SECRET", &self.secret);
            run.env("URL", &self.url).env("ISSUER", &self.issuer);
            run
        });
        service.listening().await
    }

    /// Writes an example to a file, and changes only its addresses.
    fn write(&self, file: &str, example: &str, port: &str) {
        let text = example
            .replace("listen(3000", &format!("listen({port}, '127.0.0.1'"))
            .replace("port: 3000", &format!("port: {port}, host: '127.0.0.1'"))
            .replace("http://authmesh:8400", &self.url)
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

    async fn uwsgi(&self, name: &'static str, arguments: &[&str]) -> Service {
        let arguments = [arguments, &["--processes=2"]].concat();
        self.start(name, |port| self.packages.uwsgi(port, &arguments)).await
    }

    /// Services that call `check` themselves, and reject tokens while they are blind.
    async fn without_adapters(&self) -> [Service; 2] {
        let fastify = self.start("Fastify", |_| self.packages.run("without-adapter.mjs"));
        let django = self.gunicorn("Django", &["--preload", "without_adapter:application"]);
        [fastify.await, django.await]
    }
}

/// The programs that the README of a package showed before the packages had a cache.
fn old_examples(package: &str, language: &str) -> Vec<String> {
    let file = format!("{COMMIT_WITHOUT_CACHE}:{OLD_FOLDER}/{package}/README.md");
    let shown = command("git").args(["show", &file]).current_dir(root()).output();
    let Some(shown) = shown.ok().filter(|shown| shown.status.success()) else {
        tools::missing_input(&format!("this clone does not have the commit {COMMIT_WITHOUT_CACHE}"));
    };
    let readme = String::from_utf8(shown.stdout).unwrap();
    let programs = readme
        .split("```")
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    programs.map(str::to_owned).collect()
}

/// Sends each service a valid, an expired, a revoked and a missing token.
async fn assert_tokens_are_checked(services: &[Service], idp: &Idp, node: &Authmesh) {
    let brief = Order {
        ttl: 1,
        ..Order::client("bob")
    };
    let expired = idp.token(brief).await;
    let bob = idp.token(Order::client("bob")).await;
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
async fn old_programs_for_node_run_unchanged() {
    let idp = Idp::start().await;
    let packages = Packages::install();
    let cluster = Cluster::new(&idp, NoRedis);
    let (node, secret) = node(&cluster).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let [express, fastify, unit_test] = old_examples("node", "js").try_into().unwrap();
    launcher.write("unit-test.mjs", &unit_test, "");
    run(&mut packages.run("unit-test.mjs"));
    let services = [
        launcher.node("express5.mjs", &express).await,
        launcher.node("express4/express4.mjs", &express).await,
        launcher.node("old-fastify.mjs", &fastify).await,
        launcher.start("NestJS", |_| packages.run("nest.mjs")).await,
    ];
    assert_tokens_are_checked(&services, &idp, &node).await;
    // The guard of NestJS calls `check`, and the framework responds with the status of the error.
    drop(node);
    services[3].until(&idp.token(Order::client("bob")).await, 503).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_programs_for_python_run_unchanged() {
    let idp = Idp::start().await;
    let packages = Packages::install();
    let cluster = Cluster::new(&idp, NoRedis);
    let (node, secret) = node(&cluster).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let examples: [String; 4] = old_examples("python", "python").try_into().unwrap();
    let files = ["with_fastapi.py", "with_flask.py", "with_starlette.py", "unit_test.py"];
    for (file, example) in files.iter().zip(&examples) {
        launcher.write(file, example, "");
    }
    run(&mut packages.python(&["-m", "unittest", "unit_test"]));
    let gevent = "--worker-class=gevent";
    let flask = "with_flask:app";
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
    let idp = Idp::start().await;
    let packages = Packages::install();
    let cluster = Cluster::new(&idp, NoRedis);
    let (mut node, secret) = node(&cluster).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let services = launcher.without_adapters().await;
    let alice = idp.token(Order::default()).await;
    let bob = idp.token(Order::client("bob")).await;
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
async fn no_revocation_is_missed_while_nodes_behind_a_load_balancer_stop() {
    let cluster = Cluster::with_real_provider().await;
    let packages = Packages::install();
    let idp = &cluster.idp;
    let mut fleet = start_nodes(&cluster, 2, &Program::authmesh()).await;
    let relay = Relay::to(fleet.node(0).address()).await;
    relay.route_to(&[fleet.node(0).address(), fleet.node(1).address()]);
    let launcher = Launcher::new(&packages, relay.url("http"), secret(fleet.node(0)), idp);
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
    fleet.ready(READY_TIMEOUT).await;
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
