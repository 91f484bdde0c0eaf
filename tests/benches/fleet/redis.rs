//! The Redis of a fleet, and how much work it has done.

use std::net::SocketAddr;
use std::time::Duration;

use authmesh_test_support::bench::median;
use authmesh_test_support::redis_cluster::RedisCluster;
use authmesh_test_support::redis_server::RedisServer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The delay to and from a distant Redis, in each direction.
const ONE_WAY_DELAY: Duration = Duration::from_millis(40);
/// The number of reads that the relay holds back for one direction of a connection, before it stops reading.
const MAX_DELAYED_READS: usize = 1_024;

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
    Distant { server: RedisServer, relay: SocketAddr },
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
                let relay = start_relay(server.address()).await;
                Self::Distant { server, relay }
            }
        }
    }

    /// The value of `redis.url` for the nodes.
    pub(crate) fn urls(&self) -> Vec<String> {
        match self {
            Self::Single(server) => vec![server.url()],
            Self::Cluster(cluster) => cluster.urls(),
            Self::Distant { relay, .. } => vec![format!("redis://{relay}")],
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
        let mut connection = TcpStream::connect(relay).await.expect("the relay listens");
        let mut times = Vec::new();
        for _ in 0..5 {
            let (sent_at, mut reply) = (Instant::now(), [0; 7]);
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

/// Starts a relay to `redis` that delays both directions, and returns its address. It ends with the runtime.
async fn start_relay(redis: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("the address of a bound socket");
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let server = TcpStream::connect(redis).await.expect("Redis listens");
            let [(from_client, to_client), (from_server, to_server)] = [client, server].map(|stream| {
                stream.set_nodelay(true).expect("a TCP socket");
                stream.into_split()
            });
            tokio::spawn(copy_with_delay(from_client, to_server));
            tokio::spawn(copy_with_delay(from_server, to_client));
        }
    });
    address
}

/// Keeps reading while earlier data waits, so that pipelined commands overlap as they do on a long link.
async fn copy_with_delay(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
    let (sender, mut delayed) = mpsc::channel(MAX_DELAYED_READS);
    let read = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let due_at = Instant::now() + ONE_WAY_DELAY;
            if sender.send((due_at, buffer[..length].to_vec())).await.is_err() {
                break;
            }
        }
    };
    let write = async move {
        while let Some((due_at, bytes)) = delayed.recv().await {
            sleep_until(due_at).await;
            if to.write_all(&bytes).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(read, write);
}
