//! Compares caches at work: three nodes read and invalidate the same keys through a real Redis.
//!
//! Each library has its own Redis, and starts with every key cached on every node. The libraries take turns on one
//! thread, and replay the same trace, one operation at a time. The CPU time is that of the nodes plus that of Redis.
//! The source costs nothing.

mod clients;
mod trace;

use std::time::Duration;

use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::{Figure, runtime};
use authmesh_test_support::redis_server::RedisServer;
use tokio::task::JoinSet;

use crate::RunSize;
use clients::{Client, Library};
use trace::{ExactCache, NODES, Operation, Popularity, Trace};

const LIBRARIES: [Library; 4] = [
    Library::Authmesh,
    Library::Amalgam,
    Library::AmalgamWithLock,
    Library::Redis,
];
const OPERATIONS_PER_TURN: usize = 5_000;
const WARMING_TASKS: usize = 32;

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
    for operations_per_write in [100, 10] {
        for (label, popularity) in [("uniform", Popularity::Uniform), ("Zipf", Popularity::Zipf)] {
            let trace = exact.record(operations, popularity, operations_per_write);
            let mut totals = [Totals::default(); LIBRARIES.len()];
            for turn in trace.operations.chunks(OPERATIONS_PER_TURN) {
                for (cluster, totals) in clusters.iter_mut().zip(&mut totals) {
                    cluster.replay(turn, totals).await;
                }
            }

            let row = format!("Mixed: {keys} keys, {label}, 1 write in {operations_per_write}");
            figures.extend(report(&row, &trace, &totals));
        }
    }
    figures
}

fn report(row: &str, trace: &Trace, totals: &[Totals; LIBRARIES.len()]) -> Vec<Figure> {
    let percent = |reads: u64| 100.0 * reads as f64 / trace.reads as f64;
    let micros = |totals: &Totals| totals.cpu.as_secs_f64() * 1e6 / trace.operations.len() as f64;
    let [ours, amalgam, ..] = totals;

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
            .beside(Library::Amalgam.name(), micros(amalgam));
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
        for _ in 0..NODES {
            let node = Client::connect(library, &server).await;
            warm(&node, keys).await;
            nodes.push(node);
        }
        Self { nodes, server }
    }

    async fn replay(&mut self, operations: &[(usize, Operation)], totals: &mut Totals) {
        let hits_before = self.l1_hits();
        let processes = [std::process::id(), self.server.id()];
        let times_before = processes.map(CpuTimes::read);

        for (node, operation) in operations {
            let node = &mut self.nodes[*node];
            match *operation {
                Operation::Read { key, version } => {
                    totals.outdated_reads += u64::from(node.read(key, version).await != version);
                }
                Operation::InvalidateKey(key) => node.invalidate_key(key).await,
                Operation::InvalidateTag(tag) => node.invalidate_tag(tag).await,
            }
        }

        for (process, before) in processes.into_iter().zip(&times_before) {
            totals.cpu += CpuTimes::read(process).since(before);
        }
        totals.l1_hits += self.l1_hits() - hits_before;
    }

    fn l1_hits(&self) -> u64 {
        self.nodes.iter().map(Client::l1_hits).sum()
    }
}

async fn warm(node: &Client, keys: usize) {
    let mut tasks = JoinSet::new();
    for first in 0..WARMING_TASKS {
        let mut node = node.clone();
        tasks.spawn(async move {
            for key in (first..keys).step_by(WARMING_TASKS) {
                node.read(key, 0).await;
            }
        });
    }
    tasks.join_all().await;
}
