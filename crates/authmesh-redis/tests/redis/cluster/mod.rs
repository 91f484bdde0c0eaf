//! The adapter on a real Redis Cluster.

mod batches;
mod conformance;
mod faults;
mod hostile;
mod nodes;
mod renewal;
mod tls;
mod tracking;
mod values;

use std::sync::Arc;
use std::time::Duration;

use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::redis_cluster::RedisCluster;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::server::{new_cluster, patient};

/// The clusters that no test uses now. They end with the test process.
static IDLE: Mutex<Vec<RedisCluster>> = Mutex::new(Vec::new());
/// One permit for each cluster that may run. The tests mostly wait for timeouts, but a cluster takes seconds to start.
static PERMITS: Semaphore = Semaphore::const_new(3);

/// A cluster that one test uses alone, and then leaves to the next.
pub(crate) struct ClusterLoan {
    /// `None` only while this value is dropped.
    cluster: Option<RedisCluster>,
    _permit: SemaphorePermit<'static>,
}

impl std::ops::Deref for ClusterLoan {
    type Target = RedisCluster;

    fn deref(&self) -> &RedisCluster {
        self.cluster.as_ref().expect("the cluster is running")
    }
}

impl Drop for ClusterLoan {
    fn drop(&mut self) {
        IDLE.lock().extend(self.cluster.take());
    }
}

/// A new cluster, or one that is repaired after its previous test.
pub(crate) async fn shared() -> ClusterLoan {
    let permit = PERMITS.acquire().await.unwrap();
    let idle = IDLE.lock().pop();
    let cluster = match idle {
        Some(cluster) => {
            cluster.heal().await;
            cluster
        }
        None => RedisCluster::start().await,
    };
    ClusterLoan {
        cluster: Some(cluster),
        _permit: permit,
    }
}

/// Settings with a cluster name that no other test uses.
pub(crate) fn config(cluster: &RedisCluster) -> RedisConfig {
    let urls = cluster.urls();
    let config = RedisConfig::new(&urls[0]).unwrap().seeds(&urls[1..]).unwrap();
    config.cluster(new_cluster())
}

/// Commits wait until the replica has confirmed them, which takes longer than the default on a busy machine.
pub(crate) fn replicating_config(cluster: &RedisCluster) -> RedisConfig {
    patient(config(cluster)).replica_wait(Duration::from_secs(30))
}

pub(crate) async fn adapter(config: RedisConfig) -> Arc<RedisAdapter> {
    Arc::new(RedisAdapter::connect(config).await.expect("the cluster is usable"))
}
