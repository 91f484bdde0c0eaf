//! Runs three nodes whose gossip passes through Envoy, which is set up as a sidecar would be for the chart's Service.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::gateway::Gateway;
use authmesh_test_support::gossip_proxy::GossipProxy;
use serde_json::{Value, json};

use super::cases::{NAME, rendered};

/// A lease lasts 3 s, so a node that is coherent after this long owes that to gossip.
const OUTAGE_SECONDS: u64 = 8;

struct Pod {
    node: Authmesh,
    _sidecar: Gateway,
}

fn gossip_service_port() -> Value {
    let service = rendered().shapes["minimal"].one("Service", &format!("{NAME}-gossip"));
    let mut ports = service["spec"]["ports"].as_array().unwrap().iter();
    ports.find(|port| port["protocol"] != "UDP").unwrap().clone()
}

async fn start_pods(cluster: &Cluster, network: &GossipProxy, service_port: &Value) -> [Pod; 3] {
    let start = async |name| {
        let addresses = network.join();
        let sidecar = Gateway::sidecar(service_port, addresses.bind).await;
        network.redirect_streams(addresses, sidecar.address());

        let (bind, advertise) = (addresses.bind, addresses.advertise);
        let section = format!("\n[gossip]\nbind = \"{bind}\"\nadvertise = \"{advertise}\"\n");
        Pod {
            node: cluster.node(name).sections(&section).start().await,
            _sidecar: sidecar,
        }
    };
    tokio::join!(start("a"), start("b"), start("c")).into()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_behind_sidecars_stay_coherent_when_redis_stops() {
    let mut cluster = Cluster::start().await;
    let network = GossipProxy::new(1);
    let pods = start_pods(&cluster, &network, &gossip_service_port()).await;
    let token = cluster.idp.token("alice");
    for Pod { node, .. } in &pods {
        eventually("the node has a lease through gossip", async || {
            let health = node.admin_json("/v1/health").await;
            health["gossip"]["members"] == 2 && health["gossip"]["coherent_by_gossip"] == true
        })
        .await;
        node.verify(&token).await.expect(200, "before the outage");
    }

    cluster.redis.kill();
    for Pod { node, .. } in &pods {
        eventually("the node is coherent long after Redis has stopped", async || {
            let health = node.admin_json("/v1/health").await;
            let outage_seconds = health["gossip"]["redis_proof_age_seconds"].as_u64();
            health["coherent"] == true && outage_seconds >= Some(OUTAGE_SECONDS)
        })
        .await;
    }

    let sign_out = json!({"subject": "alice", "wait_for": "all_live", "deadline_seconds": 20});
    pods[0].node.revoke(&sign_out).await;
    for Pod { node, .. } in &pods {
        node.verify(&token).await.expect(401, "revoked during the outage");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_doctor_name_a_sidecar_that_holds_up_gossip() {
    let undeclared = json!({"name": "gossip"});
    let cluster = Cluster::start().await;
    let network = GossipProxy::new(1);
    let pods = start_pods(&cluster, &network, &undeclared).await;
    let node = &pods[0].node;

    eventually("the node lists the problem", async || {
        let problems = &node.admin_json("/v1/health").await["problems"];
        problems.to_string().contains("gossip_sync_failing")
    })
    .await;
    for command in ["status", "doctor"] {
        let (_, output, _) = node.command(&[command]);
        let text = output.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in ["as if a proxy held them up", "declare that port as plain TCP"] {
            assert!(text.contains(part), "{command}: {output}");
        }
    }
}
