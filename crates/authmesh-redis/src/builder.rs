//! The builder's `redis` methods.

use std::sync::Arc;

use authmesh_core::setup::reload::WatchedFiles;
use authmesh_core::{BuildError, Builder};

use crate::{ConnectError, RedisAdapter, RedisConfig, files};

/// Adds the Redis methods to [`Builder`].
///
/// ```no_run
/// # use authmesh_core as authmesh;
/// use authmesh_redis::WithRedis as _;
///
/// # fn doc(builder: authmesh::Builder) -> authmesh::Builder {
/// builder.cluster("orders").key_ring_file("/etc/authmesh/ring.toml").redis("rediss://redis.internal:6379")
/// # }
/// ```
pub trait WithRedis: Sized {
    /// Joins the cluster through one Redis server, or any node of a Redis Cluster: `redis://`, or `rediss://` for TLS.
    /// The node also starts while Redis is unavailable. [`Builder::start`] reports an invalid URL.
    fn redis(self, url: impl Into<String>) -> Self;

    /// Joins through Redis with custom settings. The builder's cluster name replaces [`RedisConfig::cluster`].
    fn redis_with(self, settings: RedisConfig) -> Self;
}

impl WithRedis for Builder {
    fn redis(self, url: impl Into<String>) -> Self {
        let url = url.into();
        self.at_start(move |builder| join(builder, RedisConfig::new(&url)))
    }

    fn redis_with(self, settings: RedisConfig) -> Self {
        self.at_start(move |builder| join(builder, Ok(settings)))
    }
}

fn join(builder: Builder, settings: Result<RedisConfig, ConnectError>) -> Result<Builder, BuildError> {
    let to_error = |error: ConnectError| BuildError::new("redis", error.to_string());
    let settings = settings.map_err(to_error)?.cluster(builder.cluster_name());
    let adapter = RedisAdapter::lazy(settings.clone()).map_err(to_error)?;
    let builder = builder.join(Arc::new(adapter));
    Ok(builder.after_start(move |mesh| files::watch(&settings, WatchedFiles::of(mesh))))
}
