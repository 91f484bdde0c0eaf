//! Two nodes, of which services can at first reach only node 0.

use std::net::SocketAddr;
use std::sync::Arc;

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::Fleet;
use authmesh_test_support::packages::Service;
use authmesh_test_support::ports::Port;
use authmesh_test_support::process::{command, run};
use authmesh_test_support::relay::Relay;
use authmesh_test_support::repository::root;
use authmesh_test_support::servers::{Servers, start_all};
use authmesh_test_support::tools;
use serde_json::json;

use super::deployment::{READY_TIMEOUT, cache, until_status};
use crate::followers::secret;
use crate::followers::setups::{COMMIT_OF_LAST_RELEASE, previous_packages};

pub(super) const FOLLOWERS: &str = "followers = [\"orders-api\"]\nfollowers_may_sign_out = [\"orders-api\"]\n";

pub(super) struct Pair {
    pub(super) fleet: Fleet,
    pub(super) cluster: Cluster,
    pub(super) secret: String,
    pub(super) servers: [Servers; 3],
    /// From the services to node 1.
    to_second: Relay,
    /// From node 0 to Redis.
    to_redis: Relay,
    closed_port: Port,
}

impl Pair {
    pub(super) async fn start() -> Self {
        Self::start_with(Servers::install_all()).await
    }

    /// Current nodes for the packages of the previous release.
    pub(super) async fn with_previous_packages() -> Self {
        let packages = Arc::new(previous_packages());
        let go = Arc::new(tempfile::tempdir().unwrap());
        let mut git = command("git");
        git.args(["archive", &format!("{COMMIT_OF_LAST_RELEASE}:clients/go"), "--output"]);
        run(git.arg(go.path().join("go.tar")).current_dir(root()));
        run(command("tar").args(["-xf", "go.tar"]).current_dir(&*go));
        run(tools::go().args(["build", "./internal/testservice"]).current_dir(&*go));
        Self::start_with([
            Servers::Python(Arc::clone(&packages)),
            Servers::Node(packages),
            Servers::Go(go),
        ])
        .await
    }

    async fn start_with(servers: [Servers; 3]) -> Self {
        let cluster = Cluster::start().await;
        let to_redis = Relay::to(cluster.redis.address()).await;
        let redis_urls = [[to_redis.url("redis")], [cluster.redis.url()]];
        let config = |site: &NodeSite| {
            let node = cluster.node(&format!("n{}", site.index)).redis(&redis_urls[site.index]);
            node.log_level("info").server(FOLLOWERS).config(site)
        };
        let mut fleet = Fleet::start(2, config).await;
        fleet.ready(READY_TIMEOUT).await;
        let closed_port = Port::reserve();
        Self {
            secret: secret(fleet.node(0)),
            to_second: Relay::to(closed_port.address()).await,
            fleet,
            cluster,
            servers,
            to_redis,
            closed_port,
        }
    }

    /// The addresses of both nodes, for a service.
    pub(super) fn urls(&self) -> String {
        self.urls_via(self.fleet.node(0).address())
    }

    /// Like [`Self::urls`], with another address for node 0.
    pub(super) fn urls_via(&self, first: SocketAddr) -> String {
        format!("http://{first},{}", self.to_second.url("http"))
    }

    /// Starts services of all packages, which follow node 0.
    pub(super) async fn services(&self) -> Vec<Service> {
        start_all(&self.servers, &self.urls(), &self.secret).await
    }

    /// Returns a new token that all services have cached.
    pub(super) async fn cached_token(&self, services: &[Service], subject: &str) -> String {
        until_status(services, "coherent", true).await;
        let token = self.cluster.idp.token(subject);
        for service in services {
            cache(service, &token).await;
        }
        token
    }

    pub(super) fn open_second_node(&self) {
        self.to_second.route_to(&[self.fleet.node(1).address()]);
    }

    /// Cuts node 0 off from Redis, and waits until the services follow node 1.
    pub(super) async fn blind_first_node(&self, services: &[Service]) {
        let sentinel = self.cached_token(services, "sentinel").await;
        self.open_second_node();
        self.to_redis.route_to(&[self.closed_port.address()]);
        self.to_redis.stall_connections();
        eventually("node 0 is blind", async || {
            self.fleet.node(0).admin_json("/v1/health").await["coherent"] == false
        })
        .await;
        self.until_following(services, &sentinel).await;
    }

    /// Revokes a cached token at node 1, and waits until a stream has brought that to each service.
    pub(super) async fn until_following(&self, services: &[Service], cached: &str) {
        self.fleet.node(1).revoke(&json!({ "token": cached })).await;
        for service in services {
            service.until(cached, 401).await;
        }
        until_status(services, "coherent", true).await;
    }

    /// Runs a command of the CLI, which must succeed.
    pub(super) fn command(&self, node: usize, arguments: &[&str]) {
        let (code, output, errors) = self.fleet.node(node).command(arguments);
        assert_eq!(code, 0, "{arguments:?}: {output}{errors}");
    }
}
