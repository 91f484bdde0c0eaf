//! Measures one fleet: starts it, lets it settle, watches it idle, and then revokes tokens.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::bench::cpu::CpuTimes;
use authmesh_test_support::bench::median;
use authmesh_test_support::fleet::{Fleet, Program, key_ring};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::ports::Port;
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::Setup;
use crate::redis::Redis;

/// The pause between the starts of two nodes. It spreads their timers over the second, as on separate machines.
const START_INTERVAL: Duration = Duration::from_millis(30);
/// The most nodes that run but are not ready yet. More would starve the running nodes on a slow machine.
const MAX_STARTING_NODES: usize = 4;
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause before each revocation, in which the fleet finishes the work of the previous one.
const REVOCATION_INTERVAL: Duration = Duration::from_millis(300);

/// Fleets that run at the same time start one after another. If the starts overloaded the machine, nodes would stop
/// waiting for the node that fetches the JWKS, and fetch it too.
static START_LOCK: Mutex<()> = Mutex::const_new(());

#[derive(Debug, Clone, Copy)]
pub(crate) struct RunSize {
    /// How long after the start of the last node the fleet counts as idle.
    pub(crate) settling_time: Duration,
    /// How long the idle fleet is watched. An idle node does some work only every 10 s or 25 s, so a full run watches a
    /// whole cycle of that work.
    pub(crate) idle_window: Duration,
    /// The number of receipts whose median time is reported.
    pub(crate) revocations: usize,
}

/// The results of one fleet with one server. A millicore is a thousandth of a CPU core.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measurement {
    pub(crate) idle: IdleCost,
    pub(crate) receipt_ms: f64,
    /// The measured round trip to a distant Redis.
    pub(crate) round_trip_ms: Option<f64>,
    /// Receipts that were not committed, or not confirmed by every node.
    pub(crate) incomplete_receipts: usize,
    /// Responses that accepted a token after the receipt for its revocation.
    pub(crate) late_accepts: usize,
    /// Responses of nodes that could not prove that they have every revocation.
    pub(crate) blind_responses: usize,
    pub(crate) jwks_fetches: u64,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct IdleCost {
    /// Redis commands per second, divided by the number of nodes.
    pub(crate) commands_per_node: f64,
    pub(crate) redis_millicores: f64,
    /// The mean of all nodes.
    pub(crate) node_millicores: f64,
    /// The median resident memory of a node.
    pub(crate) node_mib: f64,
}

pub(crate) async fn measure(setup: Setup, server: &Path, run_size: RunSize) -> Measurement {
    let redis = Redis::start(setup.topology).await;
    let idp = MockProvider::start().await;
    let folder = tempfile::tempdir().expect("a folder for the key ring");
    let ring = key_ring(folder.path());
    let gossip_ports: Vec<Port> = (0..setup.nodes).map(|_| Port::reserve()).collect();
    let program = Program {
        path: server.to_owned(),
        environment: Vec::new(),
    };
    let addresses = RefCell::new(Vec::new());
    let config = |node_site: &NodeSite| {
        // `Fleet` starts each node right after it has asked for the node's configuration.
        wait_for_next_start(&addresses.borrow());
        addresses.borrow_mut().push(node_site.listen);
        let base_config = node_site.base_config(&idp.issuer(), "warn");
        let index = node_site.index;
        let urls = redis.urls();
        // With `deny`, a blind node responds with 503, so each request also shows whether its node is coherent.
        let cluster = format!("[cluster]\nnode = \"n{index}\"\nkey_ring_file = {ring:?}\nwhen_blind = \"deny\"\n");
        let bind = gossip_ports[index].address();
        let seed = gossip_ports[0].address();
        let gossip = match setup.has_gossip {
            true => format!("[gossip]\nbind = \"{bind}\"\nseeds = \"{seed}\"\n"),
            false => String::new(),
        };
        format!("{base_config}{cluster}[redis]\nurl = {urls:?}\n{gossip}")
    };
    let start_guard = START_LOCK.lock().await;
    let mut fleet = Fleet::start_programs(setup.nodes, |_| program.clone(), config).await;
    let settled_at = Instant::now() + run_size.settling_time;
    fleet.ready(READY_TIMEOUT).await;
    drop(start_guard);
    // Each node needs the JWKS for this. A node that is blind while the others start does not count.
    let valid_token = idp.token("never-revoked");
    count_statuses(&fleet, &valid_token, 200).await;

    sleep_until(settled_at).await;
    let idle = measure_idle(&mut fleet, &redis, run_size.idle_window).await;
    let mut blind_responses = count_statuses(&fleet, &valid_token, 200).await.blind;

    let mut receipt_times = Vec::new();
    let mut incomplete_receipts = 0;
    let mut late_accepts = 0;
    for n in 0..run_size.revocations {
        let subject = format!("user-{n}");
        let token = idp.token(&subject);
        let index = n * setup.nodes / run_size.revocations;
        sleep(REVOCATION_INTERVAL).await;
        let sent_at = Instant::now();
        let receipt = fleet.node(index).revoke(&json!({ "subject": subject })).await;
        receipt_times.push(sent_at.elapsed().as_secs_f64() * 1e3);
        // An empty `missing` alone would also come from a node that does not know all others.
        let confirmers = receipt["confirmed_by"].as_array().expect("a list of nodes").iter();
        let other_nodes = confirmers
            .filter(|member| member["node"] != format!("n{index}"))
            .count();
        let is_complete =
            receipt["state"] == "committed" && receipt["missing"] == json!([]) && other_nodes == setup.nodes - 1;
        incomplete_receipts += usize::from(!is_complete);
        let statuses = count_statuses(&fleet, &token, 401).await;
        late_accepts += statuses.accepted;
        blind_responses += statuses.blind;
    }
    Measurement {
        idle,
        receipt_ms: median(&receipt_times),
        round_trip_ms: redis.measure_round_trip().await,
        incomplete_receipts,
        late_accepts,
        blind_responses,
        jwks_fetches: idp.jwks_requests(),
    }
}

/// Blocks until another node may start. `started` has the addresses of the earlier nodes, in order.
fn wait_for_next_start(started: &[SocketAddr]) {
    let deadline = Instant::now() + READY_TIMEOUT;
    let awaited = started.iter().rev().nth(MAX_STARTING_NODES - 1);
    loop {
        std::thread::sleep(START_INTERVAL);
        if awaited.is_none_or(|address| is_ready(address).unwrap_or(false)) {
            return;
        }
        assert!(Instant::now() < deadline, "the node at {awaited:?} is not ready");
    }
}

/// Blocks, because `Fleet` asks for a node's configuration in a closure that cannot await.
fn is_ready(node: &SocketAddr) -> io::Result<bool> {
    let mut connection = TcpStream::connect(node)?;
    connection.set_read_timeout(Some(READY_TIMEOUT))?;
    connection.write_all(b"GET /readyz HTTP/1.0\r\n\r\n")?;
    Ok(io::read_to_string(connection)?.split(' ').nth(1) == Some("200"))
}

#[derive(Default)]
struct StatusCounts {
    accepted: usize,
    blind: usize,
}

/// Sends a token to every node. `expected` is the status of a coherent node that has every revocation.
async fn count_statuses(fleet: &Fleet, token: &str, expected: u16) -> StatusCounts {
    let mut counts = StatusCounts::default();
    for index in 0..fleet.count() {
        let response = fleet.node(index).verify(token).await;
        match response.status {
            200 => counts.accepted += 1,
            503 => counts.blind += 1,
            status => assert_eq!(status, expected, "node {index}: {response:?}"),
        }
    }
    counts
}

async fn measure_idle(fleet: &mut Fleet, redis: &Redis, window: Duration) -> IdleCost {
    let nodes = fleet.count();
    let read_cpu = || -> Vec<CpuTimes> { (0..nodes).map(|n| CpuTimes::read(fleet.node(n).id())).collect() };
    let cpu_before = read_cpu();
    let redis_before = redis.usage().await;
    sleep(window).await;
    let redis_after = redis.usage().await;
    let cpu_after = read_cpu();

    let seconds = (redis_after.read_at - redis_before.read_at).as_secs_f64();
    let node_cores = cpu_after.iter().zip(&cpu_before);
    let node_cores: f64 = node_cores.map(|(after, before)| after.cores_since(before)).sum();
    let resident_mib = |n| fleet.node_mut(n).process().resident_kib() as f64 / 1024.0;
    IdleCost {
        commands_per_node: (redis_after.commands - redis_before.commands) / seconds / nodes as f64,
        redis_millicores: (redis_after.cpu_seconds - redis_before.cpu_seconds) / seconds * 1e3,
        node_millicores: node_cores / nodes as f64 * 1e3,
        node_mib: median(&(0..nodes).map(resident_mib).collect::<Vec<_>>()),
    }
}
