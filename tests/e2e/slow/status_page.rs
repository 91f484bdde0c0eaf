//! The status page of a node in a large cluster, in a real browser.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_core::keyring::RingFile;
use authmesh_core::ports::Members as _;
use authmesh_proto::crypto::{Context, Kind, Sealer};
use authmesh_proto::member::{MemberRecord, MemberStatistics};
use authmesh_proto::{statement, wire};
use authmesh_redis::{RedisAdapter, RedisConfig};
use authmesh_test_support::authmesh::{ADMIN_TOKEN, NodeSite};
use authmesh_test_support::client::Answer;
use authmesh_test_support::client::Method;
use authmesh_test_support::fleet::{Fleet, key_ring, lock_test_cluster};
use authmesh_test_support::mock_provider::MockProvider;
use authmesh_test_support::process::command;
use authmesh_test_support::redis_server::RedisServer;
use authmesh_test_support::tools;
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;

use super::nodes::DEADLINE;

const NODES: u64 = 1_000;
const REVOCATIONS: usize = 100_000;
const SECONDS_PER_VIEW: u32 = 30;
/// The largest share of a CPU core that a page may cost its node.
const MAX_CPU_SHARE: f64 = 0.01;
/// How many times as much a program without optimization may need.
const DEBUG_BUILD_FACTOR: f64 = 3.0;
/// The longest time in milliseconds for which the browser may be busy.
const MAX_BUSY_MILLIS: f64 = 150.0;

/// What `views.mjs` prints.
#[derive(Debug, Deserialize)]
struct Measurements {
    /// The share of a CPU core without a page, before and afterwards.
    idle: [f64; 2],
    views: BTreeMap<String, View>,
    errors: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct View {
    share: f64,
    longest: f64,
    /// Of the page, on a phone with 375 pixels.
    width: f64,
}

/// Writes the registrations and statistics of members that do not run, every 10 s, as nodes do.
async fn simulate_members(redis: RedisAdapter, sealer: Sealer) {
    let mut timer = tokio::time::interval(Duration::from_secs(10));
    for sequence in 1_u64.. {
        timer.tick().await;
        for node in 1..=NODES {
            let id = u128::from(node).to_be_bytes();
            let record = MemberRecord {
                name: format!("orders-auth-{node}"),
                address: format!("10.0.{}.{}:8400", node / 256, node % 256),
                version: "0.1.0".into(),
                wire_versions: wire::VERSIONS.to_vec(),
                statement_kinds: [&statement::KINDS[..], &[authmesh_proto::announced::PROTOCOL_LEVEL]].concat(),
                sequence,
                gossip: String::new(),
                view: Vec::new(),
            };
            let statistics = MemberStatistics {
                answers_per_minute: 6_000 + node,
                accepted_per_minute: 5_900,
                hits_per_minute: 5_800,
                coherent: node % 400 != 0,
                proof_age_ms: 600,
                writes: false,
            };
            let mut nonce = [0; 24];
            nonce[..8].copy_from_slice(&sequence.to_be_bytes());
            nonce[8..16].copy_from_slice(&node.to_be_bytes());
            let context = || Context::new().name(&id);
            let record = sealer.seal(Kind::Member, &context(), nonce, &wire::encode(&record));
            redis.announce(id.to_vec(), record).await.unwrap();
            let statistics = sealer.seal(Kind::Statistics, &context(), nonce, &statistics.encode());
            redis.publish_figures(id.to_vec(), statistics).await.unwrap();
        }
    }
}

/// Also leaves pictures of all views in `target/tmp/status-page`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_status_page_costs_little_and_stays_responsive() {
    tools::require("chromium");
    let _cluster_lock = lock_test_cluster().await;
    let idp = MockProvider::start().await;
    let redis = RedisServer::start(&[]).await;
    let scratch = tempfile::tempdir().unwrap();
    let ring = key_ring(scratch.path());
    let config = |node_site: &NodeSite| {
        let base_config = node_site.base_config(&idp.issuer(), "info");
        let url = redis.url();
        // Tokens are used at once, and clocks differ by a moment.
        let base_config = base_config.replace("leeway = \"0s\"\n", "");
        let base_config = base_config.replace("[log]\n", "[log]\nrefusals = 1000\n");
        format!("{base_config}\n[cluster]\nnode = \"n1\"\nkey_ring_file = {ring:?}\n\n[redis]\nurl = [{url:?}]\n")
    };
    let mut fleet = Fleet::start(1, config).await;
    fleet.ready(DEADLINE).await;
    let node = fleet.node(0);

    let users: Vec<_> = (0..REVOCATIONS)
        .map(|user| json!({ "subject": format!("user-{user}"), "why": "password database leaked" }))
        .collect();
    for batch in users.chunks(1_000) {
        let mut rest = batch.to_vec();
        while !rest.is_empty() {
            let order = json!(rest);
            let done = node.admin(Method::POST, "/v1/revocations/bulk", Some(&order)).await;
            let committed = done.expect(200, "bulk").json()["committed"].as_u64().unwrap();
            rest.drain(..usize::try_from(committed).unwrap());
        }
    }
    for client in 0..1_000 {
        let token = idp.token_with(json!({ "sub": "alice", "client_id": format!("client-{client}") }));
        node.verify(&token).await.expect(200, "a new token");
        node.verify("expired").await.expect(401, "no token");
    }
    // Afterwards, since a revocation waits for every member.
    let sealer = Sealer::new(&RingFile::read(&ring).unwrap().ring().unwrap(), "authmesh");
    let adapter = RedisAdapter::connect(RedisConfig::new(&redis.url()).unwrap()).await;
    let pretending = tokio::spawn(simulate_members(adapter.unwrap(), sealer));
    let all = |_, answer: &Answer| {
        let members = answer.json()["members"].as_array().map(Vec::len);
        members.is_some_and(|count| count as u64 > NODES)
    };
    fleet.until_all("all are listed", "/v1/members", DEADLINE, all).await;

    let pictures = tools::target_dir().join("tmp/status-page");
    std::fs::create_dir_all(&pictures).unwrap();
    let setup = json!({
        "url": format!("http://{}", fleet.node(0).admin_address()),
        "credential": ADMIN_TOKEN,
        "pid": fleet.node(0).id(),
        "seconds": SECONDS_PER_VIEW,
        "pictures": pictures,
    });
    let driven = Command::from(command("node"))
        .current_dir(tools::node_project(scratch.path()))
        .args(["views.mjs", &setup.to_string()])
        .kill_on_drop(true)
        .output()
        .await
        .unwrap();
    assert!(!pretending.is_finished(), "the other members are gone");
    assert!(driven.status.success(), "{}", String::from_utf8_lossy(&driven.stderr));
    let measured: Measurements = serde_json::from_slice(&driven.stdout).unwrap();
    let idle = measured.idle.iter().sum::<f64>() / 2.0;
    println!(
        "without a page: {:.2} % of a processor, then {:.2} %",
        measured.idle[0] * 100.0,
        measured.idle[1] * 100.0
    );
    for (name, view) in &measured.views {
        let more = (view.share - idle) * 100.0;
        println!(
            "{name}: {more:.2} % more; the browser was busy for at most {:.0} ms",
            view.longest
        );
    }
    assert_eq!(measured.errors, Vec::<String>::new());
    assert_eq!(measured.views.len(), 9);
    let is_optimized = !tools::authmesh_binary().iter().any(|folder| folder == "debug");
    let share = if is_optimized {
        MAX_CPU_SHARE
    } else {
        MAX_CPU_SHARE * DEBUG_BUILD_FACTOR
    };
    for (name, view) in &measured.views {
        assert!(view.share - idle < share, "{name} costs too much");
        assert!(view.longest < MAX_BUSY_MILLIS, "{name} keeps the browser busy");
        assert!(view.width <= 375.0, "{name} is wider than a phone");
    }
}
