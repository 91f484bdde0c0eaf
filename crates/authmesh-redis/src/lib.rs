//! The Redis adapter of an authmesh cluster: revocation log, pub/sub, L2 cache and registry of members. It works with a
//! single server, Redis Sentinel or a Redis Cluster, version 7.0 or newer.
//!
//! [`WithRedis`] adds it to a builder in one line. To use the adapter directly:
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! use std::sync::Arc;
//! use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig, Secret};
//!
//! # async fn doc(password: String) -> Result<(), ConnectError> {
//! let config = RedisConfig::new("rediss://redis.example.com:6380")?
//!     .username("authmesh")
//!     .password(Secret::new(password));
//! let redis = Arc::new(RedisAdapter::connect(config).await?);
//! let mesh = authmesh::AuthMesh::builder().join(redis);
//! # let _ = mesh;
//! # Ok(())
//! # }
//! ```
//!
//! # Keys
//!
//! The data is split into 64 channels. Each has a log of statements, and a table of the unexpired revocations. Every
//! key begins with `PREFIX:1:CLUSTER:{TAG}:`, with the configured prefix and cluster name. Each channel has its own
//! hash tag, spread evenly over the Redis Cluster hash slots.
//!
//! | key | type | content |
//! | --- | --- | --- |
//! | `log` | stream | the log; each entry has one field `e`, with the same bytes as its pub/sub message |
//! | `marks:0` to `marks:31` | hash | the table of revocations, split by their hour of expiry. Field: that hour (8 bytes), what is revoked (33 bytes). Value: the issue time up to which tokens are revoked (8 bytes), a digest (16 bytes), the encrypted revocation |
//! | `e:NAME` | string | a cache entry or its single-flight lock, with a time to live |
//! | `c:NAME` | string | a counter, with a time to live |
//! | `tracking` | string | written and deleted at once, to test `CLIENT TRACKING` |
//! | `bell` | pub/sub channel | sharded pub/sub: each log entry when it is appended |
//! | `key:ISSUER:KID`, under the tag `members` | string | a signing key as a JWK for other programs ([`KeyStore`](authmesh_core::ports::KeyStore)), with a time to live; characters of `KID` other than letters, digits, `.`, `_` and `-` are percent-encoded |
//! | `identity:NONCE`, under the tag `members` | hash | written and deleted at once, to test that two connections lead to the same data |
//! | `m`, under the tag `members` | hash | the members: ID and encrypted record |
//!
//! Logs, revocations and members have no time to live, so the eviction policies `noeviction` and `volatile-*` never
//! remove them. The adapter rejects a server with any other policy.
//!
//! # Connections
//!
//! The adapter opens these connections to each primary:
//!
//! - one for commands;
//! - one on which Redis reports changes of the logs (`CLIENT TRACKING`), which `CLIENT LIST` names `authmesh-heads`;
//! - on a Redis Cluster, one for cached values, which `CLIENT LIST` names `authmesh-values`;
//! - if the primary has replicas, up to 8 for commits. A commit waits for one replica to confirm it (`WAIT`), at most
//!   [`replica_wait`](RedisConfig::replica_wait);
//! - one for each pub/sub subscription, with a heartbeat every 250 ms, or every second while it is idle.
//!
//! It also opens one connection to each Sentinel. Each new connection rereads the password and certificate files.
//!
//! An address can move to another server or Redis Cluster. So the adapter connects again within 30 s, and derives the
//! topology from the configured addresses again. It reconnects up to twice a second while a server is a replica, rejects
//! writes or redirects to its own address. `authmesh-heads` and the connections to a Redis Cluster are replaced only if
//! the address leads to another process. At `maxclients`, the open connections stay in use.
//!
//! The adapter uses the Redis that most servers at the configured addresses name. To find those servers, it briefly
//! opens 8 to 32 connections to each address, 4 at a time, at the start and before it changes to another Redis.
//!
//! Before it first uses a Redis process at a configured address, the adapter compares 8 connections, which can be the
//! same. It rejects an address that leads to several unrelated primaries, until 32 connections in a row lead to one.
//!
//! # Permissions
//!
//! The ACL user needs these, for the prefix `authmesh`, in a syntax that Redis 6.2 to 8 and Valkey accept:
//!
//! ```text
//! resetchannels ~authmesh:* &authmesh:* +@connection +@pubsub -@dangerous +info +eval +evalsha +wait +time
//! +asking +cluster|slots +cluster|info +xadd +xrange +xrevrange +xinfo|stream +hget +hset +hdel
//! +hgetall +hkeys +hlen +hexists +get +mget +set +del +exists +type +pexpire +incrby
//! ```
//!
//! # When Redis fails
//!
//! | fault | what callers get (a [`PortError`], except in the last row) |
//! | --- | --- |
//! | no connection within 1 s, or refused | `Unavailable`; the next attempt waits 50 ms, doubling up to 1 s |
//! | no reply within 1 s, or the connection broke | `Unknown`: the request may have been executed |
//! | no permission, a wrong password, Redis is loading its data, a key belongs to another application, the address leads to several primaries, or the first connection reaches a replica | `Refused`, with advice on the fix |
//! | Redis responds but accepts no commits: it was demoted, lacks replicas, or cannot save | `Unavailable`, also for reads of logs and revocations, which would not prove that the node is current |
//! | above `maxmemory` | `Full`; commits still work, and so does the reset of a log that has lost writes |
//! | one primary of a cluster is unavailable | as above for its channels; reading the heads fails as a whole, within the timeout |
//! | a Redis node is cut off from its cluster, or no Redis node serves a slot | `Unavailable` |
//! | a subscriber connection is silent for 0.3 to 1 s (eight times its slowest recent reply), ends, or one of its slots moves | [`BusEvent::Broken`](authmesh_core::ports::BusEvent::Broken), and again once all channels are resubscribed |
//!
//! Queued commits of one channel are sent in batches of at most 64. Each commit has its own result, so a rejected
//! commit does not affect the others. If the connection breaks, any commit of the batch may have been executed.
//!
//! The adapter never retries a request that may have been executed. It follows at most 3 redirections, and resends a
//! script that the server has not cached. After a failure it requests the slot map from another Redis node, at most
//! every 200 ms.
//!
//! # While a slot moves
//!
//! Heads, logs, L2 values and counters have one key each, and stay available. A commit uses two keys, and Redis rejects
//! it while they are on two servers. After three attempts within 100 ms, the statement is appended as a log-only entry,
//! which invalidates the channel's L2 entries. That completes a cache invalidation. For a revocation the caller gets
//! [`PortError::Partly`], and a later retry of the commit adds it to the
//! table. Single-flight locks and L2 writes in that channel fail meanwhile, which counts as a miss. A channel without a
//! log gets its log only after the slot has moved.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod address;
mod builder;
mod bus;
mod certificate;
mod check;
mod commits;
mod config;
mod connect;
mod error;
mod files;
mod key_store;
mod keys;
mod link;
mod log;
mod members;
mod queue;
mod reply;
mod runtime;
mod scripts;
mod stamp;
mod store;
pub mod survey;
mod values;
mod variables;

use std::fmt;
use std::sync::Arc;

pub use builder::WithRedis;
pub use certificate::check_client_certificate;
pub use config::{RedisConfig, Secret};
pub use error::ConnectError;

use authmesh_core::ports::{BoxFuture, PortError};
use keys::Keys;
use link::Link;
use queue::Queues;
use scripts::Scripts;
use values::Values;

/// Implements [`Log`](authmesh_core::ports::Log), [`Bus`](authmesh_core::ports::Bus),
/// [`Store`](authmesh_core::ports::Store) and [`Members`](authmesh_core::ports::Members) on one Redis server or a Redis
/// Cluster. Clones share the connections for commands; each subscription to the bus has its own.
#[derive(Clone)]
pub struct RedisAdapter(Arc<AdapterState>);

struct AdapterState {
    /// The slot map and the connections to the servers.
    link: Link,
    /// Sends the requests for L2 values.
    values: Values,
    /// Builds the names of Redis keys.
    keys: Keys,
    scripts: Scripts,
    /// The commits that wait to be sent, for each channel.
    queues: Queues,
    pubsub_errors: parking_lot::Mutex<bus::PubSubErrors>,
}

impl RedisAdapter {
    /// Connects, and checks the version, role and eviction policy of Redis. In a Redis Cluster, this checks every
    /// reachable primary.
    ///
    /// # Errors
    /// When a setting is invalid, or Redis is unreachable or fails a check. No background task is left running.
    pub async fn connect(config: RedisConfig) -> Result<Self, ConnectError> {
        let adapter = Self::lazy(config)?;
        adapter.connect_boxed().await?;
        Ok(adapter)
    }

    /// The box compiles the Redis client only in this crate.
    fn connect_boxed(&self) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(self.link().connect())
    }

    /// Connects on first use, so that a node can start while Redis is unavailable. Every new connection makes the
    /// checks of [`RedisAdapter::connect`]; until they pass, every call fails with the reason.
    ///
    /// # Errors
    /// When a setting is invalid.
    pub fn lazy(config: RedisConfig) -> Result<Self, ConnectError> {
        Self::with_keys(&config, Keys::new(&config.prefix, &config.cluster)?)
    }

    fn with_keys(config: &RedisConfig, keys: Keys) -> Result<Self, ConnectError> {
        let link = Link::new(config)?;
        Ok(Self(Arc::new(AdapterState {
            keys,
            values: Values::new(&link),
            link,
            scripts: Scripts::new(),
            queues: Queues::default(),
            pubsub_errors: parking_lot::Mutex::default(),
        })))
    }

    fn link(&self) -> &Link {
        &self.0.link
    }

    fn values(&self) -> &Values {
        &self.0.values
    }

    fn keys(&self) -> &Keys {
        &self.0.keys
    }

    fn scripts(&self) -> &Scripts {
        &self.0.scripts
    }

    fn queues(&self) -> &Queues {
        &self.0.queues
    }
}

impl fmt::Debug for RedisAdapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RedisAdapter({})", self.link().peer())
    }
}
