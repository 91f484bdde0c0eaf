//! What a shared test runs against: a package, which follows a node, or the Rust SDK, which is a node.

use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::packages::Service;
use authmesh_test_support::process::command;
use authmesh_test_support::servers::{Language, ServerSet, Servers};

use super::deployment::Deployment;

const RUST_FRAMEWORKS: [&str; 2] = ["axum", "actix-web"];

pub(super) enum Library {
    Package(Servers),
    Sdk,
}

impl Library {
    pub(super) fn package(language: Language) -> Self {
        Self::Package(Servers::install(language))
    }

    /// Starts one service in each framework. A package reaches the node at `url`.
    pub(super) async fn start_each(&self, set: ServerSet, deployment: &Deployment, url: &str) -> Vec<Service> {
        match self {
            Self::Package(servers) => servers.start_each(set, url, &deployment.secret).await,
            Self::Sdk => self.start_each_api(deployment).await,
        }
    }

    pub(super) async fn start_each_api(&self, deployment: &Deployment) -> Vec<Service> {
        match self {
            Self::Package(servers) => servers.start_each_api(&deployment.url(), &deployment.secret).await,
            Self::Sdk => start_members(RUST_FRAMEWORKS.len(), &deployment.cluster, &deployment.member_variables).await,
        }
    }

    pub(super) async fn start_workers(&self, count: usize, cluster: &Cluster, url: &str, secret: &str) -> Vec<Service> {
        match self {
            Self::Package(servers) => servers.start_workers(count, url, secret).await,
            Self::Sdk => start_members(count, cluster, &[]).await,
        }
    }
}

/// The crate documentation of `authmesh-tower` must list every difference in behavior that depends on this.
pub(super) fn is_sdk(service: &Service) -> bool {
    RUST_FRAMEWORKS.contains(&service.name)
}

async fn start_members(count: usize, cluster: &Cluster, variables: &[(&str, String)]) -> Vec<Service> {
    let mut services = Vec::new();
    for framework in RUST_FRAMEWORKS.into_iter().cycle().take(count) {
        let service = Service::spawn(framework, |port| {
            let mut service = command(env!("CARGO_BIN_EXE_rust-service"));
            service
                .arg(framework)
                .env("AUTHMESH_CLUSTER_NODE", format!("{framework}-{port}"))
                .env("AUTHMESH_CLUSTER_KEY_RING_FILE", cluster.key_ring())
                .env("AUTHMESH_REDIS_URL", cluster.redis.url())
                .env("ISSUER", cluster.idp.issuer())
                .envs(variables.iter().cloned());
            service
        });
        services.push(service.listening().await);
    }
    services
}
