//! Compares caches at work: three nodes read and invalidate the same keys through a real Redis.
//!
//! Each library has its own Redis, starts with every key cached on every node, and replays the same trace on one
//! thread. Only one library runs at a time, because gossip continues after a call and would count for the next one.
//! The CPU time is that of the nodes plus that of Redis. The source costs nothing.

mod clients;
mod trace;

use std::sync::{Arc, Mutex};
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

/// The first is the baseline.
const LIBRARIES: [Library; 5] = [
    Library::AmalgamWithLock,
    Library::Authmesh,
    Library::AuthmeshWithGossip,
    Library::Amalgam,
    Library::Redis,
];
pub(crate) const CONCURRENT_CALLERS: usize = 32;
/// The popularity of keys, and the operations per write.
const LOADS: [(Popularity, usize); 4] = [
    (Popularity::Uniform, 100),
    (Popularity::Zipf, 100),
    (Popularity::Uniform, 10),
    (Popularity::Zipf, 10),
];
/// Covers the next poll of gossip, so that its work counts too.
const SETTLING_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(crate) struct DataSet {
    pub(crate) keys: usize,
    pub(crate) value_bytes: usize,
}

/// Each of the `callers` takes the next operation of the trace.
pub(crate) fn measure(title: &str, callers: usize, run_size: &RunSize) -> Vec<Figure> {
    let mut figures = Vec::new();
    for &data in run_size.mixed_data {
        let mut exact = ExactCache::new(data.keys);
        let traces =
            LOADS.map(|(popularity, per_write)| exact.record(run_size.mixed_operations, popularity, per_write));
        let results = LIBRARIES.map(|library| runtime(0).block_on(replay_all(library, data, callers, &traces)));

        for (row, (popularity, per_write)) in LOADS.iter().enumerate() {
            let DataSet { keys, value_bytes } = data;
            let name = format!("{title}: {keys} keys of {value_bytes} bytes, {popularity:?}, 1 write in {per_write}");
            let totals = results.each_ref().map(|rows| rows[row]);
            figures.extend(report_cpu(&name, &traces[row], &totals));
            // The trace cannot know what concurrent callers should read.
            if callers == 1 {
                figures.extend(report_reads(&name, &traces[row], &totals));
            }
        }
    }
    figures
}

fn report_cpu(row: &str, trace: &Trace, totals: &[Totals]) -> Vec<Figure> {
    let micros = |totals: &Totals| totals.cpu.as_secs_f64() * 1e6 / trace.operations.len() as f64;
    let figures = LIBRARIES.iter().zip(totals).map(|(library, own)| {
        let cpu = Figure::new(format!("{row}: {}, CPU time", library.name()), micros(own), "us")
            .beside(LIBRARIES[0].name(), micros(&totals[0]));
        match library {
            Library::Authmesh | Library::AuthmeshWithGossip => cpu.at_most_times(0.5),
            _ => cpu,
        }
    });
    figures.collect()
}

fn report_reads(row: &str, trace: &Trace, totals: &[Totals]) -> Vec<Figure> {
    let percent = |reads: u64| 100.0 * reads as f64 / trace.reads as f64;
    let exact_hits = percent(trace.exact_hits);
    let mut figures = Vec::new();
    for (library, totals) in LIBRARIES.iter().zip(totals) {
        let name = format!("{row}: {}, outdated reads", library.name());
        figures.push(Figure::new(name, percent(totals.outdated_reads), "%"));
        if matches!(library, Library::Authmesh) {
            // A hit that overtook an invalidation must not make up for a miss.
            let hits = percent(totals.l1_hits - totals.outdated_reads);
            let hits = Figure::new(format!("{row}: L1 hits"), hits, "%").beside("an exact cache", exact_hits);
            figures.push(hits.at_least(((exact_hits - 2.0) * 10.0).ceil() / 10.0));
        }
    }
    figures
}

#[derive(Clone, Copy)]
struct Totals {
    cpu: Duration,
    l1_hits: u64,
    /// Reads that returned a value after its invalidation had returned.
    outdated_reads: u64,
}

async fn replay_all(library: Library, data: DataSet, callers: usize, traces: &[Trace]) -> Vec<Totals> {
    let cluster = Cluster::start(library, data).await;
    let mut rows = Vec::new();
    for trace in traces {
        rows.push(cluster.replay(trace.operations.clone(), callers).await);
    }
    rows
}

struct Cluster {
    nodes: Vec<Client>,
    value_bytes: usize,
    server: RedisServer,
}

impl Cluster {
    async fn start(library: Library, data: DataSet) -> Self {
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

        let cluster = Self {
            nodes,
            value_bytes: data.value_bytes,
            server,
        };
        let reads =
            (0..NODES).flat_map(|node| (0..data.keys).map(move |key| (node, Operation::Read { key, version: 0 })));
        cluster.replay(reads.collect(), CONCURRENT_CALLERS).await;
        cluster
    }

    async fn replay(&self, operations: Vec<(usize, Operation)>, callers: usize) -> Totals {
        let queue = Arc::new(Mutex::new(operations.into_iter()));
        let hits_before = self.l1_hits();
        let before = [std::process::id(), self.server.id()].map(|process| (process, CpuTimes::read(process)));

        let mut tasks = JoinSet::new();
        for _ in 0..callers {
            let queue = Arc::clone(&queue);
            let operations = std::iter::from_fn(move || queue.lock().unwrap().next());
            tasks.spawn(execute(self.nodes.clone(), self.value_bytes, operations));
        }
        let outdated_reads = tasks.join_all().await.into_iter().sum();
        tokio::time::sleep(SETTLING_TIME).await;

        let cpu_times = before.map(|(process, times)| CpuTimes::read(process).since(&times));
        Totals {
            cpu: cpu_times.into_iter().sum(),
            l1_hits: self.l1_hits() - hits_before,
            outdated_reads,
        }
    }

    fn l1_hits(&self) -> u64 {
        self.nodes.iter().map(Client::l1_hits).sum()
    }
}

/// Returns the number of reads that got another version than the trace expects.
async fn execute(
    mut nodes: Vec<Client>,
    value_bytes: usize,
    operations: impl Iterator<Item = (usize, Operation)>,
) -> u64 {
    let mut outdated_reads = 0;
    for (node, operation) in operations {
        let node = &mut nodes[node];
        match operation {
            Operation::Read { key, version } => {
                outdated_reads += u64::from(node.read(key, version, value_bytes).await != version);
            }
            Operation::InvalidateKey(key) => node.invalidate_key(key).await,
            Operation::InvalidateTag(tag) => node.invalidate_tag(tag).await,
        }
    }
    outdated_reads
}
