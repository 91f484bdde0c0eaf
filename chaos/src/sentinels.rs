//! A Redis primary with two replicas, and three Sentinels that monitor it.

use authmesh_test_support::eventually;
use authmesh_test_support::redis_server::{RedisServer, SENTINEL_PRIMARY};
use authmesh_test_support::relay::Relay;

#[derive(Debug)]
pub struct SentinelGroup {
    pub servers: Vec<RedisServer>,
    pub sentinels: Vec<RedisServer>,
    /// One address for all Sentinels, like a Kubernetes Service.
    pub service: Relay,
}

impl SentinelGroup {
    /// Waits until the Sentinels know the replicas and each other.
    pub async fn start() -> Self {
        let settings = ["--repl-diskless-sync-delay", "0", "--min-replicas-to-write", "1"];
        let mut servers = vec![RedisServer::start(&settings).await];
        let primary = servers[0].address();
        for _ in 0..2 {
            let replica = RedisServer::start(&settings).await;
            replica.cli(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
            eventually("the replica follows", async || {
                replica.cli(&["INFO", "replication"]).contains("master_link_status:up")
            })
            .await;
            servers.push(replica);
        }
        let timeouts = [
            ["--sentinel", "down-after-milliseconds", SENTINEL_PRIMARY, "2000"],
            ["--sentinel", "failover-timeout", SENTINEL_PRIMARY, "10000"],
        ];
        let mut sentinels = Vec::new();
        for _ in 0..3 {
            sentinels.push(RedisServer::start_sentinel(primary, 2, timeouts.as_flattened()).await);
        }
        for sentinel in &sentinels {
            eventually("the Sentinel knows all others", async || {
                sentinel.cli(&["INFO", "sentinel"]).contains("slaves=2,sentinels=3")
            })
            .await;
        }

        let service = Relay::to(sentinels[0].address()).await;
        service.route_to(&Vec::from_iter(sentinels.iter().map(RedisServer::address)));
        Self {
            servers,
            sentinels,
            service,
        }
    }

    /// Replaces the first Sentinel with one that monitors a new, empty primary, as when a pod restarts and finds no
    /// others. It gets the next connection to the Service. Returns the index of that primary.
    pub async fn add_stray(&mut self) -> usize {
        let primary = RedisServer::start(&[]).await;
        let stray = RedisServer::start_sentinel(primary.address(), 2, &[]).await;
        self.service
            .route_to(&[&stray, &self.sentinels[1], &self.sentinels[2]].map(RedisServer::address));
        self.sentinels[0] = stray;
        self.servers.push(primary);
        self.servers.len() - 1
    }

    pub fn urls(&self) -> Vec<String> {
        self.sentinels.iter().map(RedisServer::url).collect()
    }

    /// The index of the server that the last Sentinel names as the primary.
    pub fn primary(&self) -> usize {
        let info = self.sentinels[2].cli(&["INFO", "sentinel"]);
        let is_named = |server: &RedisServer| info.contains(&format!("address={},", server.address()));
        self.servers.iter().position(is_named).expect("a known primary")
    }
}
