//! Development mode with a real Redis.

use std::sync::Arc;
use std::time::Duration;

use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig};
use tokio::time::Instant;

use crate::config::redis_url;
use crate::output;
use crate::random;
use crate::serve::ServeError;

pub(super) const CLUSTER: &str = "dev";

/// How long to wait for a Redis that starts at the same time, as in a script or a Compose file.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

pub(super) struct DevRedis {
    settings: RedisConfig,
    pub(super) url: String,
    /// The prefix of this run's keys. It is random, so that runs do not see each other's revocations.
    pub(super) prefix: String,
}

impl DevRedis {
    /// Connects once, so that errors appear before any other output.
    pub(super) async fn connect(url: &str) -> Result<Self, ServeError> {
        let fail = |reason: &dyn std::fmt::Display| ServeError::new(format!("--redis: {reason}"));
        redis_url(url).map_err(|reason| fail(&format!("the URL {reason}")))?;
        let prefix = format!("authmesh-dev-{}", random::hex::<4>().map_err(ServeError::new)?);
        let settings = RedisConfig::new(url)
            .map_err(|error| fail(&error))?
            .cluster(CLUSTER)
            .prefix(&prefix);
        wait_until_reachable(&settings, url).await.map_err(|error| {
            fail(&format!(
                "{error}. `redis-server --port 6379 --save ''` starts a local Redis. For a Redis with a \
                 password or a private certificate, use a configuration file: `authmesh serve --config`"
            ))
        })?;
        Ok(Self {
            settings,
            // Safe to print, because `redis_url` rejects a URL with credentials.
            url: url.to_owned(),
            prefix,
        })
    }

    /// Creates a separate adapter for each node, as if it were a separate process.
    pub(super) fn adapter(&self) -> Result<Arc<RedisAdapter>, ServeError> {
        RedisAdapter::lazy(self.settings.clone())
            .map(Arc::new)
            .map_err(ServeError::new)
    }

    /// Explains how to delete the remaining keys from Redis, where the revocation logs deliberately never expire.
    pub(super) fn cleanup_hint(&self) -> String {
        format!(
            "the Redis keys of this run remain in {}. To delete them: redis-cli -u {} --scan --pattern '{}:*' | xargs redis-cli \
             -u {} unlink\n",
            self.url, self.url, self.prefix, self.url
        )
    }
}

async fn wait_until_reachable(settings: &RedisConfig, url: &str) -> Result<(), ConnectError> {
    let deadline = Instant::now() + STARTUP_TIMEOUT;
    let mut is_first = true;
    loop {
        match RedisAdapter::connect(settings.clone()).await {
            Ok(_) => return Ok(()),
            Err(ConnectError::Unavailable(_)) if Instant::now() < deadline => {}
            Err(error) => return Err(error),
        }
        if std::mem::take(&mut is_first) {
            output::print_message(format!(
                "waiting up to {} s for Redis at {url}",
                STARTUP_TIMEOUT.as_secs()
            ));
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}
