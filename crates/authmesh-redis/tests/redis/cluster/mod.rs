//! The adapter on a real Redis Cluster.

mod conformance;
mod faults;
mod hostile;
mod nodes;
mod notifications;
mod tls;
mod together;
mod tracking;
mod values;

use std::sync::Arc;

use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_tests::redis_cluster::RedisCluster;
use tokio::sync::{Mutex, MutexGuard};

use crate::server::new_cluster;

/// One cluster for all tests, which use it one at a time. It ends with the test process.
static SHARED: Mutex<Option<RedisCluster>> = Mutex::const_new(None);

pub(crate) struct Shared(MutexGuard<'static, Option<RedisCluster>>);

impl std::ops::Deref for Shared {
    type Target = RedisCluster;

    fn deref(&self) -> &RedisCluster {
        self.0.as_ref().expect("the cluster is running")
    }
}

/// The cluster, repaired after the previous test.
pub(crate) async fn shared() -> Shared {
    let mut shared = SHARED.lock().await;
    match &*shared {
        Some(cluster) => cluster.heal().await,
        None => *shared = Some(RedisCluster::start().await),
    }
    Shared(shared)
}

/// Settings with a cluster name that no other test uses.
pub(crate) fn config(cluster: &RedisCluster) -> RedisConfig {
    let urls = cluster.urls();
    let config = RedisConfig::new(&urls[0]).unwrap().seeds(&urls[1..]).unwrap();
    config.cluster(new_cluster())
}

pub(crate) async fn adapter(config: RedisConfig) -> Arc<RedisAdapter> {
    Arc::new(RedisAdapter::connect(config).await.expect("the cluster is usable"))
}
