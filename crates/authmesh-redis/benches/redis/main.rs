//! The cost of statements over Redis, compared with plain Redis commands, on a local `redis-server`.
//!
//! ```text
//! cargo bench -p authmesh-redis --bench redis -- [--json FILE] [--quick] [--part l2|notifications|commits|join]
//! ```
//!
//! Nodes, reference and server share the machine, so the figures are those of a fully loaded one.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod commits;
mod join;
mod l2;
mod notifications;
#[path = "../../tests/redis/server.rs"]
// Shared with the tests, which also use functions for faults.
#[allow(dead_code)]
mod server;

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authmesh_core::ports::Bus;
use authmesh_core::{AuthMesh, KeyRing, Subject};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::bench::issuer::{ISSUER, NO_KEYS, builder};
use authmesh_test_support::bench::{self, runtime};
use authmesh_test_support::redis_cluster::RedisCluster;
use tokio::task::JoinSet;

use server::Server;

/// More than any part of this benchmark creates.
const REVOCATION_CAP: usize = 4_000_000;
/// How long a node may take to become coherent.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// How much each part does.
struct Workload {
    reads: usize,
    statements: usize,
    commits: usize,
    revocations: usize,
    joins: usize,
}

const FULL: Workload = Workload {
    reads: 20_000,
    statements: 3_000,
    commits: 50_000,
    revocations: 1_000_000,
    joins: 5,
};
const QUICK: Workload = Workload {
    reads: 1_000,
    statements: 200,
    commits: 4_000,
    revocations: 20_000,
    joins: 1,
};

fn main() -> ExitCode {
    bench::run("redis", |options| {
        let workload = if options.quick { &QUICK } else { &FULL };
        runtime(2).block_on(async {
            // Each part has its own server, so that leftovers of one do not slow down the next.
            let mut figures = Vec::new();
            if options.wants("l2") {
                let server = Server::start().await;
                figures.extend(l2::measure("L2 hit", server.config(), &[server.url()], workload.reads).await);
                let cluster = RedisCluster::start().await;
                let urls = cluster.urls();
                let what = "L2 hit on a Redis Cluster";
                let config = RedisConfig::new(&urls[0]).unwrap();
                figures.extend(l2::measure(what, config, &urls[..urls.len() / 2], workload.reads).await);
            }
            if options.wants("notifications") {
                figures.extend(notifications::measure(&Server::start().await, workload.statements).await);
            }
            if options.wants("commits") {
                figures.extend(commits::measure(&Server::start().await, workload.commits).await);
            }
            if options.wants("join") {
                figures.extend(join::measure(&Server::start().await, workload.revocations, workload.joins).await);
            }
            figures
        })
    })
}

/// A coherent node with its own connections.
async fn node(server: &Server) -> AuthMesh {
    let adapter = server.adapter(server.config()).await;
    let bus = Arc::clone(&adapter);
    node_on(adapter, bus).await
}

async fn node_on(adapter: Arc<RedisAdapter>, bus: Arc<dyn Bus>) -> AuthMesh {
    let mesh = start(adapter, bus).await;
    coherent(&mesh).await;
    mesh
}

async fn start(adapter: Arc<RedisAdapter>, bus: Arc<dyn Bus>) -> AuthMesh {
    builder(NO_KEYS)
        .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
        .max_revocations(REVOCATION_CAP)
        .join_with_adapters(Arc::clone(&adapter) as _, bus, Arc::clone(&adapter) as _, adapter as _)
        .start()
        .await
        .expect("the settings are valid")
}

async fn coherent(mesh: &AuthMesh) {
    let begin = Instant::now();
    while !mesh.health().coherent {
        assert!(begin.elapsed() < STARTUP_TIMEOUT, "the node does not become coherent");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Revokes subject number `n`.
async fn revoke(mesh: &AuthMesh, n: usize) {
    let subject = Subject::new(ISSUER, format!("user-{n:08}"));
    let revocation = mesh.revoke(subject).by("accounts-service").why("password changed");
    revocation.await.expect("the revocation is committed");
}

/// Runs `work` for each number, `at_once` at a time.
async fn run_concurrently<F: Future<Output = ()> + Send + 'static>(
    numbers: std::ops::Range<usize>,
    at_once: usize,
    work: impl Fn(usize) -> F,
) {
    let mut running = JoinSet::new();
    for n in numbers {
        if running.len() == at_once {
            running.join_next().await.unwrap().expect("the work is done");
        }
        running.spawn(work(n));
    }
    while let Some(done) = running.join_next().await {
        done.expect("the work is done");
    }
}
