//! What the nodes of a test share: an identity provider, a Redis, a key ring and a folder.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::authmesh::Authmesh;
use crate::fleet::key_ring;
use crate::idp::{Idp, Order};
use crate::mock_provider::MockProvider;
use crate::node_builder::NodeBuilder;
use crate::redis_cluster::RedisCluster;
use crate::redis_server::RedisServer;

/// A cluster without nodes. [`Cluster::node`] adds one.
#[derive(Debug)]
pub struct Cluster<P = MockProvider, R = RedisServer> {
    /// The identity provider.
    pub idp: P,
    /// The shared Redis.
    pub redis: R,
    key_ring: PathBuf,
    folder: TempDir,
}

/// The identity provider of a [`Cluster`].
pub trait Provider {
    /// The value of `iss`.
    fn issuer_url(&self) -> String;
}

/// The Redis of a [`Cluster`].
pub trait Redis {
    /// The value of `redis.url`.
    fn node_urls(&self) -> Vec<String>;
}

/// For a cluster without Redis.
#[derive(Debug)]
pub struct NoRedis;

impl Cluster {
    /// Starts the mock provider and one Redis server.
    pub async fn start() -> Self {
        Self::new(MockProvider::start().await, RedisServer::start(&[]).await)
    }
}

impl Cluster<Idp> {
    /// Starts the real provider and one Redis server.
    pub async fn with_real_provider() -> Self {
        Self::new(Idp::start().await, RedisServer::start(&[]).await)
    }
}

impl<P: Provider, R: Redis> Cluster<P, R> {
    /// Generates a key ring for the nodes that share this provider and this Redis.
    pub fn new(idp: P, redis: R) -> Self {
        let folder = tempfile::tempdir().expect("a scratch folder");
        Self {
            idp,
            redis,
            key_ring: key_ring(folder.path()),
            folder,
        }
    }

    /// Prepares a node of this cluster.
    pub fn node(&self, name: &str) -> NodeBuilder {
        let node = Authmesh::builder(&self.idp.issuer_url());
        node.member(name, &self.key_ring).redis(&self.redis.node_urls())
    }

    /// Path of the key ring file.
    pub fn key_ring(&self) -> &Path {
        &self.key_ring
    }

    /// A folder for the test's files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Writes a file into the [folder](Self::folder), and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let file = self.folder().join(name);
        std::fs::write(&file, text).expect(name);
        file
    }
}

impl<R> Cluster<Idp, R> {
    /// Gets a token of a client.
    pub async fn token(&self, client: &str) -> String {
        self.idp.token(Order::client(client)).await
    }

    /// Gets tokens of alice, bob and carol.
    pub async fn tokens(&self) -> [String; 3] {
        [
            self.token("alice").await,
            self.token("bob").await,
            self.token("carol").await,
        ]
    }
}

impl Provider for Idp {
    fn issuer_url(&self) -> String {
        self.issuer()
    }
}

impl Provider for MockProvider {
    fn issuer_url(&self) -> String {
        self.issuer()
    }
}

impl<P: Provider> Provider for &P {
    fn issuer_url(&self) -> String {
        P::issuer_url(self)
    }
}

impl Redis for RedisServer {
    fn node_urls(&self) -> Vec<String> {
        vec![self.url()]
    }
}

impl Redis for Option<RedisServer> {
    fn node_urls(&self) -> Vec<String> {
        self.iter().map(RedisServer::url).collect()
    }
}

impl Redis for RedisCluster {
    fn node_urls(&self) -> Vec<String> {
        self.urls()
    }
}

impl Redis for NoRedis {
    fn node_urls(&self) -> Vec<String> {
        Vec::new()
    }
}
