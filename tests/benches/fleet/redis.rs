//! The Redis of a fleet, and how much work it has done.

use std::time::Duration;

use authmesh_test_support::bench::median;
use authmesh_test_support::redis_cluster::RedisCluster;
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::relay::Relay;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// The delay to and from a distant Redis, in each direction.
const ONE_WAY_DELAY: Duration = Duration::from_millis(40);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topology {
    /// One server on loopback.
    Single,
    /// A Redis Cluster of three primaries and three replicas.
    Cluster,
    /// One server behind a relay that adds 80 ms to each round trip.
    Distant,
}

pub(crate) enum Redis {
    Single(RedisServer),
    Cluster(RedisCluster),
    Distant { server: RedisServer, relay: Relay },
}

/// The totals of all primaries since they started.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RedisUsage {
    pub(crate) read_at: Instant,
    /// Includes the commands that scripts call.
    pub(crate) commands: f64,
    pub(crate) cpu_seconds: f64,
}

impl Redis {
    pub(crate) async fn start(topology: Topology) -> Self {
        match topology {
            Topology::Single => Self::Single(RedisServer::start(&[]).await),
            Topology::Cluster => Self::Cluster(RedisCluster::start().await),
            Topology::Distant => {
                let server = RedisServer::start(&[]).await;
                let relay = Relay::filtered(server.address(), |chunk| chunk.delay = ONE_WAY_DELAY).await;
                Self::Distant { server, relay }
            }
        }
    }

    /// The value of `redis.url` for the nodes.
    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::Single(server) => vec![server.url()],
            Self::Cluster(cluster) => cluster.urls(),
            Self::Distant { relay, .. } => vec![relay.url("redis")],
        }
    }

    pub(crate) async fn usage(&self) -> RedisUsage {
        let mut infos = Vec::new();
        match self {
            Self::Single(server) | Self::Distant { server, .. } => infos.push(server.cli(&["INFO"])),
            Self::Cluster(cluster) => {
                // These are the primaries at the start. After a failover, the totals would belong to other servers.
                for n in 0..3 {
                    let info = cluster.cli(n, &["INFO"]).await.expect("a primary responds");
                    assert!(info.contains("role:master"), "the Redis Cluster has failed over");
                    infos.push(info);
                }
            }
        }
        let total = |name: &str| infos.iter().map(|info| info_field(info, name)).sum::<f64>();
        RedisUsage {
            read_at: Instant::now(),
            commands: total("total_commands_processed"),
            cpu_seconds: total("used_cpu_sys") + total("used_cpu_user"),
        }
    }

    /// Measures the round trip to a distant Redis in milliseconds, which the relay's timers make a little longer than
    /// configured. `None` for a Redis that is not distant.
    pub(crate) async fn measure_round_trip(&self) -> Option<f64> {
        let Self::Distant { relay, .. } = self else {
            return None;
        };
        let mut connection = TcpStream::connect(relay.address()).await.expect("the relay listens");
        let mut times = Vec::new();
        for _ in 0..5 {
            let sent_at = Instant::now();
            let mut reply = [0; 7];
            connection.write_all(b"PING\r\n").await.expect("the relay reads");
            connection.read_exact(&mut reply).await.expect("Redis responds");
            assert_eq!(&reply, b"+PONG\r\n");
            times.push(sent_at.elapsed().as_secs_f64() * 1e3);
        }
        Some(median(&times))
    }
}

fn info_field(info: &str, name: &str) -> f64 {
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let value = value.and_then(|value| value.trim().parse().ok());
    value.unwrap_or_else(|| panic!("INFO has no number {name}"))
}
