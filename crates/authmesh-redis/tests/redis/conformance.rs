//! The conformance suites of the ports.

use authmesh_conformance::{self as conformance, Abilities, ClusterFactory, Peer};
use authmesh_core::ports::BoxFuture;

use crate::server::{Server, new_cluster};

pub(crate) const LOG_ENTRIES: usize = 256;
pub(crate) const MEMBERS: usize = 96;

/// One server, on which each cluster has its own name.
struct Redis(Server);

impl ClusterFactory for Redis {
    fn cluster(&self) -> BoxFuture<'_, [Peer; 2]> {
        Box::pin(async {
            let config = self.0.config().cluster(new_cluster());
            let config = config.log_entries(LOG_ENTRIES).members(MEMBERS);
            [
                Peer::of(self.0.adapter(config.clone()).await),
                Peer::of(self.0.adapter(config).await),
            ]
        })
    }

    fn abilities(&self) -> Abilities {
        Abilities {
            log_cap: Some(LOG_ENTRIES),
            member_cap: Some(MEMBERS),
            ..Abilities::default()
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_in_redis_conforms() {
    conformance::log::suite(&Redis(Server::start().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_bus_in_redis_conforms() {
    conformance::bus::suite(&Redis(Server::start().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_store_in_redis_conforms() {
    conformance::store::suite(&Redis(Server::start().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_members_in_redis_conform() {
    conformance::members::suite(&Redis(Server::start().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signing_keys_in_redis_conform() {
    let server = Server::start().await;
    let adapter = server.adapter(server.config().cluster(new_cluster())).await;
    conformance::key_store::suite(&*adapter).await;
}
