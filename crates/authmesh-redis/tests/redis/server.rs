//! A Redis server, with adapters and connections for the tests.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::redis_server::RedisServer;

/// A running server. It ends with this value.
#[derive(Debug)]
pub(crate) struct Server(RedisServer);

impl Deref for Server {
    type Target = RedisServer;

    fn deref(&self) -> &RedisServer {
        &self.0
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut RedisServer {
        &mut self.0
    }
}

impl Server {
    pub(crate) async fn start() -> Self {
        Self::with(&[]).await
    }

    /// Starts a server with more arguments.
    pub(crate) async fn with(arguments: &[&str]) -> Self {
        let debugging = ["--enable-debug-command", "local"];
        Self(RedisServer::start(&[&debugging, arguments].concat()).await)
    }

    /// Starts a server, and connects an adapter.
    pub(crate) async fn connected() -> (Self, Arc<RedisAdapter>) {
        let server = Self::start().await;
        let adapter = server.adapter(server.config()).await;
        (server, adapter)
    }

    pub(crate) fn config(&self) -> RedisConfig {
        patient(self.config_with_default_timeouts())
    }

    /// For tests that wait for a timeout.
    pub(crate) fn config_with_default_timeouts(&self) -> RedisConfig {
        RedisConfig::new(&self.url()).unwrap()
    }

    /// Connects an adapter.
    pub(crate) async fn adapter(&self, config: RedisConfig) -> Arc<RedisAdapter> {
        Arc::new(RedisAdapter::connect(config).await.expect("the server is usable"))
    }

    /// Makes this server a replica of another one.
    pub(crate) fn follow(&self, primary: &Self) {
        self.cli(&["REPLICAOF", "127.0.0.1", &primary.address().port().to_string()]);
    }

    /// A plain connection for the test itself.
    pub(crate) async fn raw(&self) -> redis::aio::MultiplexedConnection {
        let client = redis::Client::open(self.url()).unwrap();
        let connected = client.get_multiplexed_async_connection().await;
        connected.expect("the server is up")
    }
}

/// Keeps a busy machine from looking like a silent server.
pub(crate) fn patient(config: RedisConfig) -> RedisConfig {
    let timeout = Duration::from_secs(60);
    config.connect_timeout(timeout).response_timeout(timeout)
}

/// The permissions that the documentation of the crate lists.
pub(crate) fn listed_permissions() -> Vec<&'static str> {
    let (_, listed) = include_str!("../../src/lib.rs").split_once("//! ```text\n").unwrap();
    let (listed, _) = listed.split_once("//! ```").unwrap();
    listed.split_whitespace().filter(|word| *word != "//!").collect()
}

/// A cluster name that this process has not used before.
pub(crate) fn new_cluster() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    format!("c{}", NEXT.fetch_add(1, Ordering::Relaxed))
}
