//! A Redis server, with adapters and connections for the tests.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_tests::redis_server::RedisServer;
use tokio::net::{TcpListener, TcpStream};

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

/// An address that can switch new connections to another server, as a Kubernetes Service or a proxy does. Open ones
/// stay.
pub(crate) struct Proxy {
    address: SocketAddr,
    target: Arc<Mutex<SocketAddr>>,
}

impl Proxy {
    pub(crate) async fn to(server: &Server) -> Self {
        Self::slow(server, Duration::ZERO).await
    }

    /// Delays new connections, but not the traffic on them.
    pub(crate) async fn slow(server: &Server, delay: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let target = Arc::new(Mutex::new(server.address()));
        let present = Arc::clone(&target);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let to = *present.lock().unwrap();
                tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    let mut server = TcpStream::connect(to).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Self { address, target }
    }

    pub(crate) fn leads_to(&self, server: &Server) {
        *self.target.lock().unwrap() = server.address();
    }

    pub(crate) fn config(&self) -> RedisConfig {
        RedisConfig::new(&format!("redis://{}", self.address)).unwrap()
    }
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
