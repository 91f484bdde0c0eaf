//! A node of the first version beside new ones on one Redis. It obeys the revocations that it knows, and does not
//! serve a token that is revoked in a way that it does not know.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::time::Duration;

use authmesh_test_support::authmesh::NodeSite;
use authmesh_test_support::client::{Answer, Method};
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::fleet::{Fleet, Program, lock_test_cluster};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_secs(60);
const OLD: usize = 0;

async fn revoke(fleet: &Fleet, what: &Value) -> (u16, Value) {
    let answer = fleet.node(1).admin(Method::POST, "/v1/revocations", Some(what)).await;
    (answer.status, answer.json())
}

/// Set `AUTHMESH_OLDEST_BIN` to a version without revocations by claims.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_node_stops_serving_rather_than_accepting_a_revoked_token() {
    let Some(path) = std::env::var_os("AUTHMESH_OLDEST_BIN") else {
        authmesh_test_support::tools::missing_input("AUTHMESH_OLDEST_BIN is not set");
    };
    let oldest = Program {
        path: path.into(),
        environment: Vec::new(),
    };
    let _cluster_lock = lock_test_cluster().await;
    let cluster = Cluster::start().await;
    let idp = &cluster.idp;
    let config = |site: &NodeSite| {
        let node = cluster.node(&format!("n{}", site.index)).log_level("info");
        if site.index != OLD {
            return node.cluster("claim_revocations = true\n").config(site);
        }
        // The first version has no settings for claims.
        let config = node.config(site);
        Vec::from_iter(config.lines().filter(|line| !line.contains("claim"))).join("\n")
    };
    let program = |index| {
        if index == OLD {
            oldest.clone()
        } else {
            Program::authmesh()
        }
    };
    let mut fleet = Fleet::start_programs(3, program, config).await;
    fleet.ready(DEADLINE).await;
    let coherent = |_, answer: &Answer| answer.json()["coherent"] == true;
    fleet
        .until_all("all are coherent", "/v1/health", DEADLINE, coherent)
        .await;
    let token = |subject: &str, app: &str| idp.token_with(json!({"sub": subject, "client_id": app}));
    let alice = token("alice", "shop");
    let bob = token("bob", "shop");
    let carol = token("carol", "shop");
    for node in 0..3 {
        for token in [&alice, &bob, &carol] {
            assert_eq!(fleet.node(node).verify(token).await.status, 200, "node {node}");
        }
    }

    let (status, receipt) = revoke(&fleet, &json!({"subject": "alice"})).await;
    assert_eq!((status, &receipt["state"]), (200, &json!("committed")), "{receipt}");
    eventually("all versions refuse it", async || {
        let [old, new] = [OLD, 2].map(|node| fleet.node(node).verify(&alice));
        (old.await.status, new.await.status) == (401, 401)
    })
    .await;
    let combined = json!({"subject": "bob", "client": "shop"});
    let (status, problem) = revoke(&fleet, &combined).await;
    assert_eq!(status, 503, "{problem}");
    assert!(
        problem["type"].as_str().unwrap().ends_with("/unknown-kind"),
        "{problem}"
    );
    assert_eq!(fleet.node(OLD).verify(&bob).await.status, 200, "nothing was revoked");

    fleet.leave(OLD, DEADLINE).await;
    eventually("the older node is gone", async || {
        revoke(&fleet, &combined).await.0 == 200
    })
    .await;
    eventually("the other new node refuses it", async || {
        fleet.node(2).verify(&bob).await.status == 401
    })
    .await;
    assert_eq!(fleet.node(2).verify(&carol).await.status, 200);

    // A rollback. It answers nothing, also after the 10 s for which a node waits for an unavailable Redis.
    fleet.restart(OLD).await;
    for _ in 0..30 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        for token in [&alice, &bob, &carol] {
            let status = fleet.node(OLD).verify(token).await.status;
            assert!(matches!(status, 401 | 503), "an older node answered {status}");
        }
        assert_eq!(fleet.node(OLD).get("/readyz").await.status, 503);
    }
    let stats = fleet.node(1).try_admin("/v1/stats", DEADLINE).await.unwrap().json();
    assert!(stats["claim_revocations_until"].is_u64(), "{stats}");
    // It harms nothing: new nodes go on.
    assert_eq!(fleet.node(1).verify(&carol).await.status, 200);
    assert_eq!(fleet.node(1).verify(&bob).await.status, 401);
}
