//! Compares caches at work: three nodes read and invalidate the same keys through a real Redis.
//!
//! Each library has its own Redis, and starts with every key cached on every node. The libraries take turns on one
//! thread, and replay the same trace, one operation at a time. The CPU time is that of the nodes plus that of Redis.
//! The source costs nothing.

mod clients;
pub(crate) mod concurrent;
mod trace;

use std::time::Duration;

use authmesh_gossip::GossipConfig;
use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::{Figure, runtime};
use authmesh_test_support::ports::Port;
use authmesh_test_support::redis_server::RedisServer;
use tokio::task::JoinSet;

use crate::RunSize;
pub(crate) use clients::Profile;
use clients::{Client, Library};
use trace::{ExactCache, NODES, Operation, Popularity, Trace};

const LIBRARIES: [Library; 4] = [
    Library::Authmesh,
    Library::Amalgam,
    Library::AmalgamWithLock,
    Library::Redis,
];
const OPERATIONS_PER_TURN: usize = 5_000;
const CONCURRENT_CALLERS: usize = 32;
/// The label, the popularity of keys, and the operations per write.
const LOADS: [(&str, Popularity, usize); 4] = [
    ("uniform, 1 write in 100", Popularity::Uniform, 100),
    ("Zipf, 1 write in 100", Popularity::Zipf, 100),
    ("uniform, 1 write in 10", Popularity::Uniform, 10),
    ("Zipf, 1 write in 10", Popularity::Zipf, 10),
];

pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    let mut figures = Vec::new();
    for keys in run_size.mixed_keys {
        figures.extend(runtime(0).block_on(measure_rows(*keys, run_size.mixed_operations)));
    }
    figures
}

async fn measure_rows(keys: usize, operations: usize) -> Vec<Figure> {
    let mut exact = ExactCache::new(keys);
    let mut clusters = Vec::new();
    for library in LIBRARIES {
        clusters.push(Cluster::start(library, keys).await);
    }

    let mut figures = Vec::new();
    for (label, popularity, operations_per_write) in LOADS {
        let trace = exact.record(operations, popularity, operations_per_write);
        let mut totals = [Totals::default(); LIBRARIES.len()];
        for turn in trace.operations.chunks(OPERATIONS_PER_TURN) {
            for (cluster, totals) in clusters.iter().zip(&mut totals) {
                cluster.replay(turn, totals).await;
            }
        }

        let row = format!("Mixed: {keys} keys, {label}");
        figures.extend(report(&row, &trace, &totals));
    }
    figures
}

fn report(row: &str, trace: &Trace, totals: &[Totals; LIBRARIES.len()]) -> Vec<Figure> {
    let percent = |reads: u64| 100.0 * reads as f64 / trace.reads as f64;
    let micros = |totals: &Totals| totals.cpu.as_secs_f64() * 1e6 / trace.operations.len() as f64;
    let [ours, _, with_lock, _] = totals;

    // A hit that overtook an invalidation must not make up for a miss.
    let hits = percent(ours.l1_hits - ours.outdated_reads);
    let exact_hits = percent(trace.exact_hits);
    let mut figures = vec![
        Figure::new(format!("{row}: L1 hits"), hits, "%")
            .beside("an exact cache", exact_hits)
            .at_least(((exact_hits - 2.0) * 10.0).ceil() / 10.0),
    ];

    for (library, totals) in LIBRARIES.iter().zip(totals) {
        let name = library.name();
        let cpu = Figure::new(format!("{row}: {name}, CPU time"), micros(totals), "us")
            .beside(Library::AmalgamWithLock.name(), micros(with_lock));
        figures.push(match library {
            Library::Authmesh => cpu.at_most_times(1.0),
            _ => cpu,
        });
        figures.push(Figure::new(
            format!("{row}: {name}, outdated reads"),
            percent(totals.outdated_reads),
            "%",
        ));
    }
    figures
}

#[derive(Clone, Copy, Default)]
struct Totals {
    cpu: Duration,
    l1_hits: u64,
    /// Reads that returned a value after its invalidation had returned.
    outdated_reads: u64,
}

struct Cluster {
    nodes: Vec<Client>,
    server: RedisServer,
}

impl Cluster {
    async fn start(library: Library, keys: usize) -> Self {
        let server = RedisServer::start(&[]).await;
        let mut nodes = Vec::new();
        let gossip_ports: [Port; NODES] = std::array::from_fn(|_| Port::reserve());
        for port in &gossip_ports {
            let gossip = GossipConfig {
                bind: port.address(),
                seeds: vec![gossip_ports[0].address().to_string()],
                ..GossipConfig::default()
            };
            nodes.push(Client::connect(library, &server, gossip).await);
        }

        for node in &nodes {
            warm(node, keys).await;
        }
        Self { nodes, server }
    }

    async fn replay(&self, operations: &[(usize, Operation)], totals: &mut Totals) {
        let hits_before = self.l1_hits();
        let caller = async { totals.outdated_reads += execute(self.nodes.clone(), operations.iter().copied()).await };
        totals.cpu += self.cpu_time_of(caller).await;
        totals.l1_hits += self.l1_hits() - hits_before;
    }

    async fn cpu_time_of(&self, work: impl Future<Output = ()>) -> Duration {
        let before = [std::process::id(), self.server.id()].map(|process| (process, CpuTimes::read(process)));
        work.await;
        before
            .iter()
            .map(|(process, times)| CpuTimes::read(*process).since(times))
            .sum()
    }

    fn l1_hits(&self) -> u64 {
        self.nodes.iter().map(Client::l1_hits).sum()
    }
}

/// Returns the number of reads that got another version than the trace expects.
async fn execute(mut nodes: Vec<Client>, operations: impl Iterator<Item = (usize, Operation)>) -> u64 {
    let mut outdated_reads = 0;
    for (node, operation) in operations {
        let node = &mut nodes[node];
        match operation {
            Operation::Read { key, version } => outdated_reads += u64::from(node.read(key, version).await != version),
            Operation::InvalidateKey(key) => node.invalidate_key(key).await,
            Operation::InvalidateTag(tag) => node.invalidate_tag(tag).await,
        }
    }
    outdated_reads
}

async fn warm(node: &Client, keys: usize) {
    let mut tasks = JoinSet::new();
    for first in 0..CONCURRENT_CALLERS {
        let mut node = node.clone();
        tasks.spawn(async move {
            for key in (first..keys).step_by(CONCURRENT_CALLERS) {
                node.read(key, 0).await;
            }
        });
    }
    tasks.join_all().await;
}
