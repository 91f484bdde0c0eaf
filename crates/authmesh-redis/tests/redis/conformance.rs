//! The conformance suites of the ports.

use authmesh_conformance::{self as conformance, Abilities, ClusterFactory, Peer};
use authmesh_core::ports::BoxFuture;
use authmesh_redis::RedisConfig;

use crate::hosted::Cloud;
use crate::server::{Server, new_cluster};

pub(crate) const LOG_ENTRIES: usize = 256;
pub(crate) const MEMBERS: usize = 96;

/// One server, on which each cluster has its own name.
struct Redis<'a>(&'a Server, RedisConfig);

impl ClusterFactory for Redis<'_> {
    fn cluster(&self) -> BoxFuture<'_, [Peer; 2]> {
        Box::pin(async {
            let config = self.1.clone().cluster(new_cluster());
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
#[ignore = "needs Redis"]
async fn the_log_in_redis_conforms() {
    let server = Server::start().await;
    conformance::log::suite(&Redis(&server, server.config())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_bus_in_redis_conforms() {
    let server = Server::start().await;
    conformance::bus::suite(&Redis(&server, server.config())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_store_in_redis_conforms() {
    let server = Server::start().await;
    conformance::store::suite(&Redis(&server, server.config())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_members_in_redis_conform() {
    let server = Server::start().await;
    conformance::members::suite(&Redis(&server, server.config())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn signing_keys_in_redis_conform() {
    let server = Server::start().await;
    let adapter = server.adapter(server.config().cluster(new_cluster())).await;
    conformance::key_store::suite(&*adapter).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn all_ports_conform_with_the_restrictions_of_redis_cloud() {
    let cloud = Cloud::without(&["master_replid", "maxmemory_policy"]).await;
    let redis = Redis(&cloud.server, cloud.config());
    conformance::members::suite(&redis).await;
    conformance::log::suite(&redis).await;
    conformance::bus::suite(&redis).await;
    conformance::store::suite(&redis).await;
    conformance::key_store::suite(&*cloud.server.adapter(cloud.config()).await).await;
}
