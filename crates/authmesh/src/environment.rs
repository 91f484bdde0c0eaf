//! Joins the cluster that the server's environment variables describe.
//!
//! The SDK shares only the server's parsers for values, because most of its configuration engine concerns listeners and
//! routes. No other call of the SDK enables the note about Redis. A library should not write to the home directory
//! unasked, and tests with a fresh Redis would stay unready.

use authmesh_core::setup::variables::{Variables, process_environment};
use authmesh_core::{BuildError, Builder};

/// Adds [`join_from_env`](Self::join_from_env) to [`Builder`].
pub trait WithEnvironment: Sized {
    /// Reads the cluster's name, key ring, Redis, gossip and state directory from the server's environment variables:
    /// `AUTHMESH_CLUSTER_*`, `AUTHMESH_REDIS_*`, `AUTHMESH_GOSSIP_*`, `AUTHMESH_REVOCATIONS_SNAPSHOT`,
    /// `AUTHMESH_DANGER_ANY_EVICTION_POLICY` and `STATE_DIRECTORY`. It ignores the server's other variables, and reads
    /// no configuration file. A variable replaces what earlier calls have set. See `docs/rust/production.md`.
    ///
    /// The service then holds the cluster's keys, with which it can read and forge everything that the nodes share.
    ///
    /// # Errors
    /// When a variable is invalid or unknown, or needs a feature that is off. Also when the key ring is missing, or
    /// both Redis and gossip are. The error names the variable.
    fn join_from_env(self) -> Result<Self, BuildError>;
}

impl WithEnvironment for Builder {
    fn join_from_env(self) -> Result<Self, BuildError> {
        let mut env = Variables::new(process_environment());
        let builder = add_redis(self, &mut env)?;
        let builder = add_gossip(builder, &mut env)?;
        env.configure(builder)
    }
}

#[cfg(feature = "redis")]
fn add_redis(builder: Builder, env: &mut Variables) -> Result<Builder, BuildError> {
    use authmesh_redis::{RedisConfig, WithRedis as _};
    Ok(match RedisConfig::from_variables(env)? {
        Some(settings) => builder.redis_with(settings),
        None => builder,
    })
}

#[cfg(not(feature = "redis"))]
fn add_redis(builder: Builder, env: &mut Variables) -> Result<Builder, BuildError> {
    const URL: &str = "AUTHMESH_REDIS_URL";
    if env.list(URL)?.is_empty() {
        return Ok(builder);
    }
    Err(BuildError::new(
        URL,
        "is set, but the feature `redis` of authmesh is off",
    ))
}

#[cfg(feature = "gossip")]
fn add_gossip(builder: Builder, env: &mut Variables) -> Result<Builder, BuildError> {
    use authmesh_gossip::{GossipConfig, WithSwim as _};
    Ok(match GossipConfig::from_variables(env)? {
        Some(settings) => builder.swim_with(settings),
        None => builder,
    })
}

#[cfg(not(feature = "gossip"))]
fn add_gossip(builder: Builder, env: &mut Variables) -> Result<Builder, BuildError> {
    const BIND: &str = "AUTHMESH_GOSSIP_BIND";
    if env.address(BIND)?.is_none() {
        return Ok(builder);
    }
    Err(BuildError::new(
        BIND,
        "is set, but the feature `gossip` of authmesh is off",
    ))
}
