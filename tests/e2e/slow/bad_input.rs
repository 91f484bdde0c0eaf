//! Tests that nodes count and ignore invalid gossip messages.

use std::time::Duration;

use authmesh_test_support::eventually;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::gossip_proxy::{GossipProxy, ProxiedNode};
use authmesh_test_support::idp::Order;
use authmesh_test_support::rng::Rng;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpStream, UdpSocket};

use super::nodes::{DEADLINE, Nodes};

/// Number of nodes: the one under test, one that it receives messages from, and two that exchange others.
const NODES: usize = 4;

/// Returns the gossip counters of the first node.
async fn counts(setup: &Nodes) -> Value {
    setup.stats(0).await["gossip"]["counts"].clone()
}

/// Waits until a counter of the first node has increased by `by`.
async fn wait_for_increase(setup: &Nodes, counter: &str, since: &Value, by: u64) {
    let before = since[counter].as_u64().unwrap();
    eventually(&format!("{counter} increases by {by} from {before}"), async || {
        counts(setup).await[counter].as_u64().unwrap() >= before + by
    })
    .await;
}

/// Waits until all messages have been counted, so that the counters remain the same for ten polls.
async fn stable_counts(setup: &Nodes) -> Value {
    let mut last = Value::Null;
    let mut polls = 0;
    eventually("the counters remain the same", async || {
        let counts = counts(setup).await;
        let now = json!([counts["unopened"], counts["limited"], counts["malformed"]]);
        polls = if now == last { polls + 1 } else { 0 };
        last = now;
        polls >= 10
    })
    .await;
    counts(setup).await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_messages_are_counted_and_ignored() {
    let gossip_proxy = GossipProxy::new(7);
    let nodes: Vec<ProxiedNode> = (0..NODES).map(|_| gossip_proxy.join()).collect();
    let gossip = |place: ProxiedNode, seed: ProxiedNode, expect: usize| {
        let ProxiedNode { bind, advertise, .. } = place;
        let seed = seed.advertise;
        format!("[gossip]\nbind = \"{bind}\"\nadvertise = \"{advertise}\"\nseeds = [\"{seed}\"]\nexpect = {expect}\n")
    };
    let mut setup = Nodes::start(NODES, |index| {
        gossip(nodes[index], nodes[usize::from(index == 0)], NODES)
    })
    .await;
    let good = setup.cluster.idp.token(Order::default()).await;
    let revoked = setup.cluster.idp.token(Order::default()).await;
    let target = nodes[0];
    let link = gossip_proxy.one_way(nodes[1], target);
    let revocations = setup.stats(0).await["marks"].as_u64().unwrap();
    let load = setup.load(1, Duration::from_millis(150), "/refund", good);
    let mut noise = Rng::new(8, &[]);

    // Send random datagrams of different lengths, including oversized ones, from outside.
    let before = counts(&setup).await;
    let outside = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for length in [0, 1, 133, 134, 700, 1400, 1401, 9000, 60_000]
        .into_iter()
        .cycle()
        .take(200)
    {
        outside.send_to(&noise.bytes(length), target.bind).await.unwrap();
    }
    wait_for_increase(&setup, "limited", &before, 50).await;

    // Replay datagrams of a member, unchanged, truncated and modified, with the address of that member.
    link.capture();
    eventually("the link has recorded datagrams", async || link.captured().len() >= 40).await;
    let recorded = link.captured();
    let before = counts(&setup).await;
    for datagram in &recorded {
        link.inject(datagram);
    }
    wait_for_increase(&setup, "replayed", &before, 30).await;
    let before = counts(&setup).await;
    for datagram in &recorded {
        link.inject(&datagram[..datagram.len() - 1]);
        link.inject(&datagram[..datagram.len() / 2]);
        let mut modified = datagram.clone();
        let at = noise.below(modified.len());
        modified[at] ^= 1 << noise.below(8);
        link.inject(&modified);
        link.inject(&noise.bytes(1_400));
        link.inject(&[datagram.as_slice(), &noise.bytes(9_000)].concat());
    }
    // Oversized and short datagrams are refused before decryption.
    wait_for_increase(&setup, "unopened", &before, 2 * recorded.len() as u64).await;
    // Replay datagrams to other nodes.
    let elsewhere = gossip_proxy.one_way(nodes[2], nodes[3]);
    elsewhere.capture();
    eventually("the other link has recorded datagrams", async || {
        elsewhere.captured().len() >= 5
    })
    .await;
    for datagram in elsewhere.captured() {
        link.inject(&datagram);
    }

    // Start nodes of other clusters, with the same and with different keys, that use this node as a seed.
    let folder = tempfile::tempdir().unwrap();
    let other_ring = key_ring(folder.path());
    for (ring, name) in [(setup.cluster.key_ring(), "name = \"another\"\n"), (&other_ring, "")] {
        let before = stable_counts(&setup).await;
        let stranger = setup.cluster.node("stranger").member("stranger", ring).cluster(name);
        let stranger = stranger.sections(&gossip(gossip_proxy.join(), target, 2));
        let stranger = stranger.unready().start().await;
        wait_for_increase(&setup, "unopened", &before, 3).await;
        let stats = stranger.try_admin("/v1/stats", DEADLINE).await.unwrap().json();
        assert_eq!(stats["gossip"]["members"], 0, "the node must not join this cluster");
    }

    // Open idle streams, and one that sends endless data.
    let mut silent = Vec::new();
    let before = stable_counts(&setup).await;
    for _ in 0..40 {
        silent.push(TcpStream::connect(target.bind).await.unwrap());
    }
    let mut endless = TcpStream::connect(target.bind).await.unwrap();
    let flood = noise.bytes(64 * 1024);
    let writing = async {
        let mut written = 0;
        while endless.write_all(&flood).await.is_ok() {
            written += flood.len();
            assert!(written < 64 << 20, "the node must not read endless data");
        }
    };
    let ended = tokio::time::timeout(DEADLINE, writing).await;
    assert!(ended.is_ok(), "the node must close the stream");
    wait_for_increase(&setup, "limited", &before, 20).await;

    let order = json!({ "token": revoked, "wait_for": "all_live", "deadline_seconds": 12 });
    let receipt = setup.fleet.node(0).revoke(&order).await;
    assert_eq!(receipt["state"], "committed", "{receipt}");
    assert_eq!(
        receipt["confirmed_by"].as_array().unwrap().len(),
        NODES - 1,
        "{receipt}"
    );
    drop(silent);
    setup.coherent().await;
    load.stop(20).await;
    for index in 0..NODES {
        let stats = setup.stats(index).await;
        assert_eq!(
            stats["marks"],
            revocations + 1,
            "there must be exactly one more revocation: {stats}"
        );
        assert_eq!(stats["gossip"]["lost_statements"], 0, "{stats}");
    }
    let log = setup.fleet.node_mut(0).process().log();
    assert!(
        log.contains("rejected gossip that was replayed or did not come from a member"),
        "the log must contain a warning"
    );
    for result in ["limited", "replayed", "unopened"] {
        let series = ["authmesh_gossip_datagrams_total", &format!("\"{result}\"")];
        assert!(setup.fleet.node(0).metric(&series).await > Some(0), "{result}");
    }
}
