//! What a `PUT` to the cache API costs the nodes and Redis, for values of 200 bytes.
//!
//! | part | measures |
//! | --- | --- |
//! | `cost` | the CPU time of a write at one of 3 nodes, beside `SET` and `PUBLISH` with 3 subscribers |
//! | `gossip` | what gossip adds to that time if 8 nodes all write |
//! | `ceiling` | the most writes per second that 3 and 8 nodes take |
//!
//! `AUTHMESH_BIN` selects the server.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod baseline;
mod load;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::{self, Figure, median};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::fleet::{Fleet, Program};
use authmesh_test_support::ports::Port;

use self::load::Load;

/// Writes per second, and the goal for their cost as a multiple of the baseline.
const COST_GOALS: [(u32, f64); 2] = [(500, 1.7), (4000, 1.3)];
const GOSSIP_RATE: u32 = 300;
const MAX_GOSSIP_RATIO: f64 = 1.2;
const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
struct RunSize {
    rounds: usize,
    window: Duration,
    /// A quick run must also work with a debug build.
    max_rate: u32,
}

const FULL: RunSize = RunSize {
    rounds: 3,
    window: Duration::from_secs(3),
    max_rate: u32::MAX,
};
const QUICK: RunSize = RunSize {
    rounds: 1,
    window: Duration::from_millis(500),
    max_rate: 100,
};

fn main() -> ExitCode {
    bench::run("writes", |options| {
        authmesh_benches::server().expect("the server builds");
        bench::raise_open_file_limit();
        let size = if options.quick { QUICK } else { FULL };
        let runtime = bench::runtime(1);
        let mut figures = Vec::new();
        if options.wants("cost") {
            figures.extend(runtime.block_on(cost(size)));
        }
        if options.wants("gossip") {
            figures.push(runtime.block_on(gossip(size)));
        }
        if options.wants("ceiling") {
            figures.extend(runtime.block_on(ceiling(size)));
        }
        figures
    })
}

struct Deployment {
    fleet: Fleet,
    cluster: Cluster,
    cache_ports: Vec<Port>,
    _gossip_ports: Vec<Port>,
}

impl Deployment {
    async fn start(nodes: usize, has_gossip: bool) -> Self {
        let cluster = Cluster::start().await;
        let [cache_ports, gossip_ports] = [(); 2].map(|()| (0..nodes).map(|_| Port::reserve()).collect::<Vec<_>>());
        let token_file = cluster.write("cache-token", load::CREDENTIAL);
        let config = |site: &NodeSite| {
            let listen = cache_ports[site.index].address();
            let mut sections = format!("[cache_api]\nlisten = \"{listen}\"\ntoken_file = {token_file:?}\n");
            if has_gossip {
                let [bind, seed] = [site.index, 0].map(|index| gossip_ports[index].address());
                sections += &format!("[gossip]\nbind = \"{bind}\"\nseeds = \"{seed}\"\n");
            }
            let node = cluster.node(&format!("n{}", site.index)).log_level("warn");
            node.sections(&sections).config(site)
        };

        let mut fleet = Fleet::start_programs(nodes, |_| Program::authmesh(), config).await;
        fleet.ready(READY_TIMEOUT).await;
        Self {
            fleet,
            cluster,
            cache_ports,
            _gossip_ports: gossip_ports,
        }
    }

    fn load(&self, writers: usize) -> Load {
        let addresses: Vec<SocketAddr> = self.cache_ports.iter().take(writers).map(Port::address).collect();
        Load::new(&addresses)
    }

    /// The mean number of cores that the nodes and Redis use during `work`.
    async fn cores_during(&self, work: impl Future<Output = ()>) -> f64 {
        let nodes = (0..self.fleet.count()).map(|index| self.fleet.node(index).id());
        let processes = nodes.chain([self.cluster.redis.id()]);
        let before: Vec<_> = processes.map(|id| (id, CpuTimes::read(id))).collect();
        work.await;
        let cores = before
            .iter()
            .map(|(id, before)| CpuTimes::read(*id).cores_since(before));
        cores.sum()
    }

    /// The CPU time beyond that of the idle cluster.
    async fn micros_per_write(&self, writers: usize, rate: u32, window: Duration) -> f64 {
        let load = self.load(writers);
        load.at_rate(rate, window / 3).await;
        let busy = self.cores_during(load.at_rate(rate, window)).await;

        tokio::time::sleep(window / 3).await;
        let idle = self.cores_during(tokio::time::sleep(window / 2)).await;
        (busy - idle) * 1e6 / f64::from(rate)
    }
}

/// The medians of the first values, of the second ones, and of their ratios.
fn medians(rounds: &[[f64; 2]]) -> [f64; 3] {
    let columns: [fn(&[f64; 2]) -> f64; 3] = [|[a, _]| *a, |[_, b]| *b, |[a, b]| a / b];
    columns.map(|column| median(&rounds.iter().map(column).collect::<Vec<_>>()))
}

async fn cost(size: RunSize) -> Vec<Figure> {
    const NODES: usize = 3;

    let deployment = Deployment::start(NODES, true).await;
    let mut figures = Vec::new();
    for (goal_rate, max_ratio) in COST_GOALS {
        let rate = goal_rate.min(size.max_rate);
        let mut rounds = Vec::new();
        for _ in 0..size.rounds {
            rounds.push([
                deployment.micros_per_write(1, rate, size.window).await,
                baseline::micros_per_write(NODES, rate, size.window).await,
            ]);
        }

        let [micros, baseline, ratio] = medians(&rounds);
        let name = format!("a PUT at {NODES} nodes with gossip, {goal_rate} a second");
        let figure = Figure::new(name, micros, "µs of CPU").share_of("SET and PUBLISH", baseline, ratio);
        figures.push(figure.at_most_times(max_ratio));
    }
    figures
}

async fn gossip(size: RunSize) -> Figure {
    const NODES: usize = 8;

    let with = Deployment::start(NODES, true).await;
    let without = Deployment::start(NODES, false).await;
    let rate = GOSSIP_RATE.min(size.max_rate);
    let mut rounds = Vec::new();
    for _ in 0..size.rounds {
        rounds.push([
            with.micros_per_write(NODES, rate, size.window).await,
            without.micros_per_write(NODES, rate, size.window).await,
        ]);
    }

    let [micros, baseline, ratio] = medians(&rounds);
    let name = format!("a PUT at {NODES} writing nodes with gossip, {GOSSIP_RATE} a second");
    let figure = Figure::new(name, micros, "µs of CPU").share_of("no gossip", baseline, ratio);
    figure.at_most_times(MAX_GOSSIP_RATIO)
}

async fn ceiling(size: RunSize) -> Vec<Figure> {
    let mut figures = Vec::new();
    for (nodes, has_gossip) in [(3, false), (3, true), (8, false), (8, true)] {
        let deployment = Deployment::start(nodes, has_gossip).await;
        let load = deployment.load(nodes);
        let mut rates = Vec::new();
        for _ in 0..size.rounds {
            rates.push(load.stored_per_second(size.window).await);
        }

        let gossip = if has_gossip { "with" } else { "without" };
        let name = format!("most PUTs at {nodes} nodes {gossip} gossip");
        figures.push(Figure::new(name, median(&rates), "writes/s"));
    }
    figures
}
