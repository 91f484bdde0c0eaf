//! Tests services that verify tokens themselves, and servers that fork after they have loaded the package.

use std::process::Command;
use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::{Cluster, NoRedis};
use authmesh_test_support::fleet::Program;
use authmesh_test_support::idp::{Idp, Order};
use authmesh_test_support::packages::Service;
use authmesh_test_support::relay::Relay;
use serde_json::json;

use super::setups::start_nodes;
use super::{NAME, Packages, node, secret};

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
            run.env("AUTHMESH_URL", &self.url).env("AUTHMESH_CLIENT", NAME);
            run
        });
        service.listening().await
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

#[tokio::test(flavor = "multi_thread")]
async fn every_forked_worker_rejects_a_signed_out_user() {
    let idp = Idp::start().await;
    let packages = Packages::install();
    let cluster = Cluster::new(&idp, NoRedis);
    let (node, secret) = node(&cluster).await;
    let launcher = Launcher::new(&packages, format!("http://{}", node.address()), secret, &idp);
    let app = "service_wsgi:app";
    let gevent = ["--worker-class=gevent", "--preload", app];
    let services = [
        launcher.uwsgi("uWSGI", &["--module", app, "--enable-threads"]).await,
        launcher.uwsgi("uWSGI without threads", &["--module", app]).await,
        launcher.gunicorn("preloaded gevent", &gevent).await,
    ];
    let alice = idp.token(Order::default()).await;
    let bob = idp.token(Order::client("bob")).await;
    for service in &services {
        service.until(&alice, 200).await;
    }
    node.revoke(&json!({ "subject": "alice", "why": "a test" })).await;
    // After one lease, no worker may accept the token, not even one that has been idle since it was forked.
    tokio::time::sleep(LEASE).await;
    for service in &services {
        for _ in 0..10 {
            service.get(Some(&alice)).await.expect(401, service.name);
        }
        service.until(&bob, 200).await;
    }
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
