//! The conformance suites of the ports, on a cluster.

use authmesh_conformance::{self as conformance, Abilities, ClusterFactory, Peer};
use authmesh_core::ports::BoxFuture;

use super::{ClusterLoan, adapter, config, shared};
use crate::conformance::{LOG_ENTRIES, MEMBERS};
use crate::fixture::patient;

struct Cluster(ClusterLoan);

impl ClusterFactory for Cluster {
    fn cluster(&self) -> BoxFuture<'_, [Peer; 2]> {
        Box::pin(async {
            let config = patient(config(&self.0)).log_entries(LOG_ENTRIES).members(MEMBERS);
            [Peer::of(adapter(config.clone()).await), Peer::of(adapter(config).await)]
        })
    }

    fn abilities(&self) -> Abilities {
        Abilities {
            log_cap: Some(LOG_ENTRIES),
            member_cap: Some(MEMBERS),
            replicas: 1,
            ..Abilities::default()
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_log_in_a_cluster_conforms() {
    conformance::log::suite(&Cluster(shared().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_bus_in_a_cluster_conforms() {
    conformance::bus::suite(&Cluster(shared().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_store_in_a_cluster_conforms() {
    conformance::store::suite(&Cluster(shared().await)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn the_members_in_a_cluster_conform() {
    conformance::members::suite(&Cluster(shared().await)).await;
}
