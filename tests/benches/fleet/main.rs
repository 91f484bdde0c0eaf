//! What a fleet of real server processes costs while it is idle, and how long it takes to confirm a revocation.
//!
//! ```text
//! cargo bench -p authmesh-benches --bench fleet -- [--json FILE] [--quick] [--part 8|80|128|250|SETUP]
//! ```
//!
//! A part is a number of nodes, or the name of one entry of [`SETUPS`], such as `80-gossip`. A quick run without a part
//! measures only the fleets of 8 nodes.
//!
//! `AUTHMESH_BIN` names the server; without it, the benchmark builds one.
//!
//! The benchmark fails if a fleet does not start or breaks a guarantee. It still reports all other figures.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod redis;
mod report;
mod run;

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use authmesh_benches as builds;
use authmesh_test_support::bench::{self, Options};

use self::redis::Topology;
use self::report::Fleet;
use self::run::{Measurement, RunSize};

/// One fleet to measure.
#[derive(Debug, Clone, Copy)]
struct Setup {
    /// The value of `--part` that selects only this fleet.
    name: &'static str,
    nodes: usize,
    topology: Topology,
    has_gossip: bool,
}

impl Setup {
    const fn new(name: &'static str, nodes: usize, topology: Topology) -> Self {
        Self {
            name,
            nodes,
            topology,
            has_gossip: false,
        }
    }

    const fn with_gossip(mut self) -> Self {
        self.has_gossip = true;
        self
    }

    const fn run_size(&self, is_quick: bool) -> RunSize {
        // A node checks its subscriptions more often for 10 s after its start. It registers every 10 s, and replaces
        // its connections to a single Redis every 25 s.
        let (settling_seconds, window_seconds, revocations) = match self.topology {
            _ if is_quick => (4, 2, 3),
            Topology::Cluster => (11, 10, 9),
            Topology::Single | Topology::Distant => (11, 25, 9),
        };
        RunSize {
            settling_time: Duration::from_secs(settling_seconds),
            idle_window: Duration::from_secs(window_seconds),
            revocations,
        }
    }

    /// Whether the fleet uses so little CPU time that it can be measured while other small fleets run.
    const fn is_small(&self) -> bool {
        self.nodes <= 8
    }

    fn is_selected(&self, options: &Options) -> bool {
        match options.part {
            Some(_) => options.wants(self.name) || options.wants(&self.nodes.to_string()),
            None => !options.quick || self.is_small(),
        }
    }
}

/// Gossip stops at 128 nodes, because starting about 160 of them saturates two cores.
const SETUPS: [Setup; 10] = [
    Setup::new("8-redis", 8, Topology::Single),
    Setup::new("8-gossip", 8, Topology::Single).with_gossip(),
    Setup::new("8-cluster", 8, Topology::Cluster),
    Setup::new("8-distant", 8, Topology::Distant),
    Setup::new("80-redis", 80, Topology::Single),
    Setup::new("80-gossip", 80, Topology::Single).with_gossip(),
    Setup::new("80-cluster", 80, Topology::Cluster),
    Setup::new("128-gossip", 128, Topology::Single).with_gossip(),
    Setup::new("250-redis", 250, Topology::Single),
    Setup::new("250-cluster", 250, Topology::Cluster),
];

fn main() -> ExitCode {
    let mut has_passed = false;
    let exit = bench::run("fleet", |options| match measure(options) {
        Ok(fleets) => {
            has_passed = fleets.iter().all(Fleet::has_passed);
            report::figures(&fleets)
        }
        Err(problem) => {
            eprintln!("fleet: {problem}");
            Vec::new()
        }
    });
    match has_passed || exit != ExitCode::SUCCESS {
        true => exit,
        false => ExitCode::FAILURE,
    }
}

fn measure(options: &Options) -> Result<Vec<Fleet>, String> {
    let setups: Vec<Setup> = SETUPS.into_iter().filter(|setup| setup.is_selected(options)).collect();
    if setups.is_empty() {
        let names = SETUPS.map(|setup| setup.name).join(", ");
        return Err(format!("unknown part: use 8, 80, 128, 250, {names}"));
    }
    bench::raise_open_file_limit();
    let server = builds::server().ok_or("could not build the server (see above)")?;
    let run = |setup: Setup| Fleet {
        setup,
        measurement: try_run(setup, &server, setup.run_size(options.quick)),
    };
    let (small, large): (Vec<Setup>, _) = setups.into_iter().partition(Setup::is_small);
    let mut fleets = in_parallel(small, run);
    fleets.extend(large.into_iter().map(run));
    Ok(fleets)
}

fn in_parallel<T: Send, R: Send>(items: impl IntoIterator<Item = T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results.map(|result| result.expect("runs catch their panics")).collect()
    })
}

/// Measures one fleet, and prints the result at once. Returns `None` if the harness panics, so that the other fleets
/// are still measured.
fn try_run(setup: Setup, server: &Path, run_size: RunSize) -> Option<Measurement> {
    let started_at = Instant::now();
    let result = std::panic::catch_unwind(|| bench::runtime(1).block_on(run::measure(setup, server, run_size))).ok();
    let seconds = started_at.elapsed().as_secs();
    let outcome = result.map_or("FAILED".to_owned(), |measurement| format!("{measurement:.1?}"));
    eprintln!("{}, {seconds} s: {outcome}", setup.name);
    result
}
