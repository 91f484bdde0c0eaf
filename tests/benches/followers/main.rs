//! What many followers cost their node.
//!
//! | part | measures |
//! | --- | --- |
//! | `fan-out` | the node's CPU time for a burst of revocations with and without followers, and its memory for each |
//! | `start` | whether the node stays coherent while many followers load a large table at once |
//! | `delay` | the time from a single revocation until eight followers have it |
//!
//! `AUTHMESH_BIN` selects the server. If `AUTHMESH_PREVIOUS_BIN` is set, `delay` alternates with that server.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod streams;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::{self, Figure, median, quantile, revoke_users};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::{Fleet, Program};
use authmesh_test_support::servers::NAME;
use serde_json::json;

use self::streams::Streams;

/// The size of a user's revocation on the stream: its scope name and two times.
const REVOCATION_BYTES: usize = r#"["D399caW4XO52tx9WTwyV9w",1800000000,1800090000],"#.len();
const MAX_FAN_OUT_RATIO: f64 = 2.0;
/// A follower closes its stream after this time without data.
const MAX_SILENCE_SECS: f64 = 3.0;
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

struct RunSize {
    rounds: usize,
    followers: usize,
    burst: usize,
    starting_followers: usize,
    table: usize,
    single_revocations: usize,
}

const FULL: RunSize = RunSize {
    rounds: 5,
    followers: 1_000,
    burst: 10_000,
    starting_followers: 2_000,
    table: 100_000,
    single_revocations: 201,
};
const QUICK: RunSize = RunSize {
    rounds: 1,
    followers: 20,
    burst: 1_000,
    starting_followers: 40,
    table: 2_000,
    single_revocations: 11,
};

fn main() -> ExitCode {
    bench::run("followers", |options| {
        authmesh_benches::server().expect("the server builds");
        bench::raise_open_file_limit();
        let size = if options.quick { &QUICK } else { &FULL };
        let runtime = bench::runtime(1);
        let mut figures = Vec::new();
        if options.wants("fan-out") {
            figures.extend(runtime.block_on(fan_out(size)));
        }
        if options.wants("start") {
            figures.extend(runtime.block_on(start(size)));
        }
        if options.wants("delay") {
            figures.extend(runtime.block_on(delay(size)));
        }
        figures
    })
}

/// One node with Redis, so that it has a lease to renew. `/refund` is a sensitive route.
struct Deployment {
    fleet: Fleet,
    cluster: Cluster,
    secret: String,
}

impl Deployment {
    async fn start(program: Program) -> Self {
        let cluster = Cluster::start().await;
        let node = cluster.node("a").log_level("warn");
        let node = node.server(&format!("followers = [{NAME:?}]\n"));
        let node = node.sections("[[routes]]\npath = \"/refund\"\nsensitive = true\n");
        let mut fleet = Fleet::start_programs(1, |_| program.clone(), |site| node.config(site)).await;
        fleet.ready(Duration::from_secs(60)).await;
        let (_, secret, _) = fleet.node(0).command(&["client-secret", NAME, "--follower"]);
        Self { fleet, cluster, secret }
    }

    fn node(&self) -> &Authmesh {
        self.fleet.node(0)
    }

    fn resident_kib(&mut self) -> f64 {
        self.fleet.node_mut(0).process().resident_kib() as f64
    }

    /// Opens streams, and waits until each has loaded the table.
    fn follow(&self, count: usize) -> impl Future<Output = Streams> + use<> {
        let address = self.node().address();
        let secret = self.secret.trim().to_owned();
        async move {
            let opening = tokio::task::spawn_blocking(move || Streams::open(address, &secret, count));
            let streams = opening.await.unwrap();
            streams.until(|progress| progress.has_lease).await;
            streams
        }
    }
}

/// What a new node needs for a burst of revocations.
struct BurstCost {
    cpu_millis: f64,
    kib_before: f64,
    kib_after: f64,
}

async fn burst(followers: usize, revocations: usize) -> BurstCost {
    let mut deployment = Deployment::start(Program::authmesh()).await;
    let streams = deployment.follow(followers).await;
    let kib_before = deployment.resident_kib();
    streams.reset_bytes();
    let node = deployment.node();
    let before = CpuTimes::read(node.id());
    revoke_users(node, revocations).await;
    streams
        .until(|progress| progress.bytes >= revocations * REVOCATION_BYTES)
        .await;
    BurstCost {
        cpu_millis: CpuTimes::read(node.id()).since(&before).as_secs_f64() * 1e3,
        kib_before,
        kib_after: deployment.resident_kib(),
    }
}

async fn fan_out(size: &RunSize) -> [Figure; 3] {
    let mut rounds = Vec::new();
    for _ in 0..size.rounds {
        rounds.push([burst(size.followers, size.burst).await, burst(0, size.burst).await]);
    }
    let median_of = |value: fn(&[BurstCost; 2]) -> f64| median(&rounds.iter().map(value).collect::<Vec<_>>());
    let name = format!("{} revocations under {} followers", size.burst, size.followers);
    let cpu = Figure::new(name, median_of(|[with, _]| with.cpu_millis), "ms of CPU").share_of(
        "no followers",
        median_of(|[_, without]| without.cpu_millis),
        median_of(|[with, without]| with.cpu_millis / without.cpu_millis),
    );
    let idle = median_of(|[with, without]| with.kib_before - without.kib_before) / size.followers as f64;
    let busy = median_of(|[with, without]| with.kib_after - without.kib_after) / size.followers as f64;
    [
        cpu.at_most_times(MAX_FAN_OUT_RATIO),
        Figure::new("the node's memory for each idle follower", idle, "KiB"),
        Figure::new("the node's memory for each follower after the burst", busy, "KiB"),
    ]
}

async fn start(size: &RunSize) -> [Figure; 5] {
    let mut deployment = Deployment::start(Program::authmesh()).await;
    revoke_users(deployment.node(), size.table).await;
    let token = deployment.cluster.idp.token("bystander");
    let is_coherent = async |node: &Authmesh| node.verify_path("/refund", &token).await.status == 200;
    eventually("the node is coherent", async || is_coherent(deployment.node()).await).await;

    let kib_before = deployment.resident_kib();
    let mut peak_kib = kib_before;
    let mut failures = 0_u32;
    let mut slowest = Duration::ZERO;
    let began = Instant::now();
    let loading = tokio::spawn(deployment.follow(size.starting_followers));
    while !loading.is_finished() {
        let sent_at = Instant::now();
        failures += u32::from(!is_coherent(deployment.node()).await);
        slowest = slowest.max(sent_at.elapsed());
        peak_kib = peak_kib.max(deployment.resident_kib());
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    let streams = loading.await.unwrap();
    let table_bytes = size.table * REVOCATION_BYTES;
    assert!(
        streams.progress().all(|progress| progress.bytes >= table_bytes),
        "a lease came before the table"
    );
    let silence = streams
        .progress()
        .map(|progress| progress.longest_silence)
        .max()
        .unwrap();
    let name = |what| {
        format!(
            "{} followers load {} revocations: {what}",
            size.starting_followers, size.table
        )
    };
    [
        Figure::new(name("time"), seconds, "s"),
        Figure::new(name("503s on a sensitive route"), failures.into(), "requests").at_most(0.0),
        Figure::new(name("slowest verification"), slowest.as_secs_f64() * 1e3, "ms"),
        Figure::new(name("longest silence"), silence.as_secs_f64(), "s").at_most(MAX_SILENCE_SECS),
        Figure::new(name("growth of the node"), (peak_kib - kib_before) / 1024.0, "MiB"),
    ]
}

async fn delay(size: &RunSize) -> [Figure; 2] {
    let mut servers = Vec::new();
    for program in [Program::authmesh()].into_iter().chain(Program::previous()) {
        let deployment = Deployment::start(program).await;
        let streams = deployment.follow(8).await;
        servers.push((deployment, streams));
    }
    let mut micros = vec![Vec::new(); servers.len()];
    for user in 0..size.single_revocations {
        for ((deployment, streams), micros) in servers.iter().zip(&mut micros) {
            // Revocations that follow each other closely are a burst, which a node may combine.
            tokio::time::sleep(2 * PROBE_INTERVAL).await;
            let revocation = json!({ "subject": format!("user-{user}") });
            let began = Instant::now();
            deployment.node().revoke(&revocation).await;
            streams.until(|progress| progress.revoked_at > Some(began)).await;
            let last = streams
                .progress()
                .filter_map(|progress| progress.revoked_at)
                .max()
                .unwrap();
            micros.push((last - began).as_secs_f64() * 1e6);
        }
    }
    [("median", 0.5), ("p99", 0.99)].map(|(label, share)| {
        let name = format!("from one revocation until 8 followers have it, {label}");
        let figure = Figure::new(name, quantile(&micros[0], share), "µs");
        match micros.get(1) {
            Some(previous) => figure.beside("the previous server", quantile(previous, share)),
            None => figure,
        }
    })
}
