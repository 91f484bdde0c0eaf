//! New nodes start while the earlier ones are silent. Each node has its own network namespace.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use authmesh_test_support::fleet::Program;
use serde_json::json;
use tokio::task::JoinSet;

use super::scenario;
use crate::deployment::{ClusterSpec, Network};
use crate::runner::{RunningScenario, Scenario, evidence_if};

const SEED_NAME: &str = "nodes.test";

pub(super) fn scenarios() -> Vec<Scenario> {
    let in_namespaces = || ClusterSpec::with_network(Network::Kernel);
    vec![
        scenario!(
            "47",
            "cut-off-group",
            "a new node has Redis, and the running ones reach neither Redis nor that node",
            "the new node is blind, also after a restart, and names the silent addresses",
            in_namespaces,
            start_beside_cut_off_group
        ),
        scenario!(
            "48",
            "all-replaced",
            "all nodes are killed, and their replacements have new addresses",
            "sign-outs work within 10 s after DNS has dropped the old addresses",
            in_namespaces,
            replace_all_nodes
        ),
    ]
}

async fn start_beside_cut_off_group(scenario: &mut RunningScenario) {
    scenario.tolerate_errors();
    let node = scenario.deployment.spec.nodes - 1;
    scenario.deployment.leave(node).await;
    scenario.deployment.until_healthy().await;

    let fault = scenario.begin_fault("the running nodes lose Redis, and all packets to and from a new node are lost");
    for other in 0..node {
        scenario.deployment.refuse_redis_to(other);
        scenario.deployment.namespaces().cut(node, other);
    }
    let began = Instant::now();
    // The first run lasts until the registrations of the group have lapsed.
    for secs in [45, 15] {
        scenario.deployment.restart(node).await;
        scenario.wait(Duration::from_secs(secs)).await;
    }

    let coherent_for = scenario.coherent_for(node, began);
    scenario.check(coherent_for.is_zero(), "lease", || {
        format!("the new node claimed to be coherent {coherent_for:?} after its start")
    });
    let group_coherent_for = scenario.coherent_for(0, began);
    let health = scenario.deployment.fleet.node(node).admin_json("/v1/health").await;
    let problems = health["problems"].to_string();
    for other in 0..node {
        let address = format!("{} (n{other}: `authmesh", scenario.deployment.gossip_address(other));
        scenario.check(problems.contains(&address), "silent", || {
            format!("the new node does not name {address}: {problems}")
        });
    }

    let lost = scenario.deployment.namespaces().affected_packets(node, 0);
    scenario.deployment.namespaces().heal();
    let recovery_time = scenario.deployment.until_healthy().await;
    let has_happened = lost > 0 && group_coherent_for > Duration::from_secs(55);
    let evidence = format!("{lost} packets to node 0 were lost, and it stayed coherent");
    scenario.end_fault(fault, evidence_if(has_happened, evidence));
    scenario.record_duration("until all were coherent", recovery_time, None);
}

async fn replace_all_nodes(scenario: &mut RunningScenario) {
    scenario.tolerate_errors();
    let fault = scenario.begin_fault("all nodes are killed, and their addresses stay silent");
    let deployment = &mut scenario.deployment;
    let nodes = 0..deployment.spec.nodes;
    let hosts = deployment.folder().join("hosts");
    let (mut old_ips, mut new_ips) = (Vec::new(), Vec::new());
    for node in nodes.clone() {
        deployment.kill(node);
    }
    for node in nodes.clone() {
        let port = deployment.gossip_address(node).port();
        deployment.namespaces().silence_port(node, port);
        old_ips.push(deployment.namespaces().address(node));
        new_ips.push(deployment.namespaces().add_second_address(node));

        let address = SocketAddr::from((new_ips[node], port));
        let name = format!("replacement-{node}");
        deployment.set_identity(node, &name, address, &[format!("{SEED_NAME}:{port}")]);
        let program = with_hosts_file(deployment.fleet.program(node), &hosts, node);
        deployment.fleet.install(node, program);
    }

    write_hosts(&hosts, &[old_ips, new_ips.clone()].concat());
    let began = Instant::now();
    for node in nodes.clone() {
        deployment.restart_unready(node).await;
    }
    scenario.wait(Duration::from_secs(15)).await;
    let was_blind = nodes.clone().all(|node| scenario.coherent_for(node, began).is_zero());
    let has_reported = scenario.count_in_logs("may be running at silent addresses") >= nodes.len();

    write_hosts(&hosts, &new_ips);
    let changed_at = Instant::now();
    let limit = Duration::from_secs(10);
    let issuer = scenario.deployment.idps[0].issuer();
    let sign_out = json!({ "issuer": issuer, "subject": "user-without-tokens", "wait_for_next_second": false });
    // The first sign-out at each node waits for the killed members, so they run side by side.
    let mut sign_outs = JoinSet::new();
    for node in nodes {
        let (client, sign_out) = (scenario.load.client(node).clone(), sign_out.clone());
        sign_outs.spawn(async move { while !client.signs_out(&sign_out).await && changed_at.elapsed() < limit {} });
    }
    sign_outs.join_all().await;
    let recovery_time = changed_at.elapsed();

    let evidence = "the new nodes were blind while DNS listed the old addresses".to_owned();
    scenario.end_fault(fault, evidence_if(was_blind && has_reported, evidence));
    scenario.check(recovery_time <= limit, "recovery", || {
        format!("sign-outs still failed {limit:?} after DNS had changed")
    });
    scenario.record_duration(
        "from the change of DNS until sign-outs worked",
        recovery_time,
        Some(limit),
    );
}

/// Overwrites the file in place, because it is mounted.
fn write_hosts(file: &Path, addresses: &[Ipv4Addr]) {
    let records = addresses.iter().map(|address| format!("{address} {SEED_NAME}\n"));
    std::fs::write(file, records.collect::<String>()).expect("the hosts file");
}

/// Wraps a program, so that only its process sees `hosts` as `/etc/hosts`.
fn with_hosts_file(program: &Program, hosts: &Path, node: usize) -> Program {
    let mount = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
    let script = format!(
        "#!/bin/sh\nRESOLV_MULTI=on exec unshare --mount sh -c '{mount}' {hosts:?} {:?} \"$@\"\n",
        program.path
    );
    let path = hosts.with_file_name(format!("node-{node}.sh"));
    std::fs::write(&path, script).expect("the script");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("the script");
    let environment = program.environment.clone();
    Program { path, environment }
}
