//! Attacks on the gossip network and in Redis.

use std::time::Duration;

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::fleet::key_ring;
use authmesh_test_support::process::{command, run};
use authmesh_test_support::tools;
use tokio::net::UdpSocket;

use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::runner::{RunningScenario, Scenario, evidence_if};

const ATTACK_SCRIPT: &str = include_str!("attack.lua");
/// Longer than nodes take to notice a changed key ring file.
const KEY_RING_RELOAD_WAIT: Duration = Duration::from_secs(6);

pub(super) fn scenarios() -> Vec<Scenario> {
    let through_proxy = || ClusterSpec::with_network(Network::Proxy);
    vec![
        scenario!(
            "21",
            "forged-packets",
            "forged and replayed packets; a key rotation",
            "bad packets are refused, without an outage",
            through_proxy,
            forge_packets
        ),
        scenario!(
            "31",
            "redis-attacked",
            "an attacker forges, replays and deletes in Redis",
            "only cache misses and alarms",
            ClusterSpec::default,
            tamper_with_redis
        ),
    ]
}

async fn forge_packets(scenario: &mut RunningScenario) {
    // Records the datagrams between all nodes.
    let links = scenario.deployment.gossip_proxy().all_links();
    links.capture();
    scenario.wait(Duration::from_secs(2)).await;
    let captured = links.captured();

    let fault = scenario.begin_fault("noise from outside, and altered packets from members' own addresses");
    let members = scenario.stats("/gossip/members").await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    // Includes lengths around the smallest and the largest valid datagram.
    let lengths = [0, 1, 133, 134, 700, 1_400, 1_401, 9_000];
    for length in lengths.into_iter().cycle().take(2_000) {
        let noise = scenario.rng.bytes(length);
        let to =
            scenario.deployment.proxy_addresses[scenario.rng.below(scenario.deployment.proxy_addresses.len())].bind;
        // A full buffer drops the packet, like a real network.
        let _ = socket.send_to(&noise, to).await;
    }
    for datagram in &captured {
        let mut altered = datagram.clone();
        let index = scenario.rng.below(altered.len());
        altered[index] ^= 1;
        links.inject(&altered);
    }
    scenario.wait(Duration::from_secs(1)).await;
    let mut refused = 0;
    for counter in ["unopened", "limited", "malformed", "replayed"] {
        refused += scenario.stats(&format!("/gossip/counts/{counter}")).await;
    }
    scenario.end_fault(
        fault,
        evidence_if(refused > 0, format!("{refused} packets were refused")),
    );

    let fault = scenario.begin_fault("a node with another key ring tries to join");
    let folder = tempfile::tempdir().expect("a scratch folder");
    let foreign_ring = key_ring(folder.path());
    let seeds: Vec<String> = scenario
        .deployment
        .proxy_addresses
        .iter()
        .map(|node| node.bind.to_string())
        .collect();
    let gossip_config = format!("\n[gossip]\nbind = \"127.0.0.1:0\"\nseeds = {seeds:?}\nexpect = 5\n");
    let foreign_node = Authmesh::builder(&scenario.deployment.idps[0].issuer()).member("foreign", &foreign_ring);
    let foreign_node = foreign_node.sections(&gossip_config).unready().start().await;
    scenario.wait(Duration::from_secs(5)).await;
    let members_after = scenario.stats("/gossip/members").await;
    scenario.check(members_after == members, "foreign", || {
        format!("the nodes counted {members} members before and {members_after} now")
    });
    drop(foreign_node);
    scenario.end_fault(fault, "it ran for 5 s with every node as a seed");

    let fault = scenario.begin_fault("the key ring rotates under load");
    let file = scenario
        .deployment
        .folder()
        .join("keyring")
        .to_string_lossy()
        .into_owned();
    let old_ids = key_ids(&file);
    run_keyring_command(&["generate", "--add", "--standby", &file]);
    scenario.wait(KEY_RING_RELOAD_WAIT).await;
    let new_id = key_ids(&file)
        .into_iter()
        .find(|key| !old_ids.contains(key))
        .expect("a new key");
    run_keyring_command(&["promote", &new_id, &file]);
    scenario.wait(KEY_RING_RELOAD_WAIT).await;
    // Replays datagrams that were encrypted with the old key.
    for datagram in links.captured().iter().take(50) {
        links.inject(datagram);
    }
    scenario.end_fault(fault, "a new key was added and promoted");
}

fn run_keyring_command(arguments: &[&str]) -> String {
    run(command(tools::authmesh_binary()).arg("keyring").args(arguments))
}

fn key_ids(file: &str) -> Vec<String> {
    let output = run_keyring_command(&["status", file]);
    let rows = output
        .lines()
        .filter(|line| line.ends_with("encrypts") || line.ends_with("decrypts"));
    rows.filter_map(|line| line.split_whitespace().next())
        .map(str::to_owned)
        .collect()
}

async fn tamper_with_redis(scenario: &mut RunningScenario) {
    // Fills the logs and tables with 20 revocations per second, and then returns to the default rate.
    scenario.load.set_revocation_rate(20);
    scenario.wait(Duration::from_secs(3)).await;
    scenario.load.set_revocation_rate(4);
    for attack in ["replay", "forge", "withhold"] {
        let fault = scenario.begin_fault(attack);
        let mut changed = 0;
        let redis = scenario.deployment.redis();
        for n in redis.primaries().await {
            // Attacks every seventh key of each primary.
            let keys = redis.cli(n, &["KEYS", "*"]).await.unwrap();
            for key in keys.lines().filter(|key| !key.is_empty()).step_by(7) {
                let reply = redis.cli(n, &["EVAL", ATTACK_SCRIPT, "1", key, attack]).await.unwrap();
                changed += reply.trim().parse::<u64>().unwrap_or(0);
            }
        }
        scenario.wait(Duration::from_secs(4)).await;
        scenario.end_fault(fault, evidence_if(changed > 0, format!("{changed} keys were changed")));
    }
    let alarms = scenario.stats("/counts/unopened").await;
    scenario.check(alarms > 0, "alarm", || {
        "no node reported a value that it could not decrypt".to_owned()
    });
    let alarms = f64::from(u32::try_from(alarms).unwrap_or(u32::MAX));
    scenario.record_value("values that nodes could not decrypt", alarms, "", None);
}
