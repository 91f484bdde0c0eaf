//! Tests members and confirmations by the admin API, with nodes that gossip.

use authmesh_core::Builder;
use authmesh_core::memory::{Hub, HubGossip};
use authmesh_core::proto::gossip::GossipConfig;

use crate::serve::tests::*;

/// Nodes without Redis, each with its admin API.
struct Nodes {
    hub: Hub,
    all: Vec<(AuthMesh, Router)>,
    adapters: Vec<Arc<HubGossip>>,
}

impl Nodes {
    async fn start(count: usize) -> Self {
        let mut nodes = Self {
            hub: Hub::new(),
            all: Vec::new(),
            adapters: Vec::new(),
        };
        let mut starting = Vec::new();
        for name in ["a", "b", "c"].into_iter().take(count) {
            let adapter = Arc::new(nodes.hub.node());
            nodes.adapters.push(Arc::clone(&adapter));
            starting.push(tokio::spawn(node(name, adapter, count).start()));
        }
        for mesh in starting {
            let mesh = mesh.await.unwrap().unwrap();
            let router = admin_api(mesh.clone(), CREDENTIAL);
            nodes.all.push((mesh, router));
        }
        nodes.eventually(|health| health["coherent"] == true).await;
        nodes
    }

    async fn send(&self, node: usize, method: &str, path: &str, body: Value) -> (u16, Value) {
        send(&self.all[node].1, method, path, body.to_string()).await
    }

    async fn eventually(&self, holds: impl Fn(&Value) -> bool) {
        for node in 0..self.all.len() {
            self.wait_for(node, &holds).await;
        }
    }

    async fn wait_for(&self, node: usize, holds: impl Fn(&Value) -> bool) {
        let polling = async {
            while !holds(&self.send(node, "GET", "/v1/health", Value::Null).await.1) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), polling).await.unwrap();
    }

    fn cut(&self, node: usize) {
        use authmesh_core::ports::Gossip as _;
        let at = self.adapters[node].address().unwrap();
        for (other, adapter) in self.adapters.iter().enumerate() {
            if other != node {
                self.hub.cut(at, adapter.address().unwrap(), true);
            }
        }
    }

    async fn incarnation(&self, name: &str) -> String {
        let (_, list) = self.send(0, "GET", "/v1/members", Value::Null).await;
        let mut rows = list["members"].as_array().unwrap().iter();
        let row = rows.find(|row| row["node"] == name).unwrap();
        row["incarnation"].as_str().unwrap().to_owned()
    }
}

/// A node without Redis in a cluster of `expect` nodes.
fn node(name: &str, adapter: Arc<HubGossip>, expect: usize) -> Builder {
    AuthMesh::builder()
        .name(name)
        .key_ring(KeyRing::new([1; 32], [[2; 32]]).unwrap())
        .issuer(
            ISSUER,
            Arc::new(FixedKeys::new(r#"{"keys":[]}"#)),
            authmesh_core::Rules::for_audiences(["dev-api"]),
        )
        .gossip(adapter)
        .gossip_config(GossipConfig {
            expect,
            ..GossipConfig::default()
        })
}

fn names(list: &Value) -> Vec<&str> {
    let list = list.as_array().unwrap();
    list.iter().map(|member| member["node"].as_str().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn receipts_list_confirming_and_missing_members() {
    let nodes = Nodes::start(3).await;
    let order = json!({ "subject": "alice", "wait_for": "all_live", "deadline_seconds": 20 });
    let (status, receipt) = nodes.send(0, "POST", "/v1/revocations", order).await;
    assert_eq!((status, &receipt["state"]), (200, &json!("committed")), "{receipt}");
    assert_eq!(names(&receipt["confirmed_by"]), ["b", "c"], "{receipt}");
    assert!(names(&receipt["missing"]).is_empty(), "{receipt}");

    nodes.cut(2);
    let orders = json!([
        { "subject": "bob", "deadline_seconds": 0.1 },
        { "subject": "carol", "wait_for": "all_live", "deadline_seconds": 0.5 },
    ]);
    let (status, receipts) = nodes.send(0, "POST", "/v1/revocations", orders).await;
    assert_eq!(status, 200, "{receipts}");
    for receipt in receipts["receipts"].as_array().unwrap() {
        // Confirmation by a majority is not enough.
        assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
        assert_eq!(names(&receipt["missing"]), ["c"], "{receipt}");
        assert_eq!(names(&receipt["confirmed_by"]), ["b"], "{receipt}");
    }
}

#[tokio::test]
async fn invalid_deadlines_are_rejected() {
    let nodes = Nodes::start(1).await;
    for wrong in [json!(-1), json!(60.5), json!(1e300), json!("2s")] {
        let order = json!({ "subject": "alice", "deadline_seconds": wrong });
        let (status, problem) = nodes.send(0, "POST", "/v1/revocations", order).await;
        assert_eq!(status, 400, "{problem}");
        let list = json!([{ "subject": "bob" }, { "subject": "alice", "deadline_seconds": wrong }]);
        let (status, problem) = nodes.send(0, "POST", "/v1/revocations", list).await;
        assert_eq!(status, 400, "{problem}");
    }
    let order = json!({ "subject": "alice", "wait_for": "majority" });
    assert_eq!(nodes.send(0, "POST", "/v1/revocations", order).await.0, 400);
    let revocations = nodes.send(0, "GET", "/v1/marks", Value::Null).await.1;
    assert!(
        revocations["marks"].as_array().unwrap().is_empty(),
        "nothing was revoked: {revocations}"
    );
}

#[tokio::test]
async fn only_unreachable_members_can_be_forgotten() {
    let nodes = Nodes::start(3).await;
    let delete = async |path: String| nodes.send(0, "DELETE", &path, Value::Null).await;
    let own = nodes.incarnation("a").await;
    let b = nodes.incarnation("b").await;
    let c = nodes.incarnation("c").await;
    for (path, status) in [
        (format!("/v1/members/{b}"), 409),
        (format!("/v1/members/{own}?force=true"), 409),
        (format!("/v1/members/{}", "0".repeat(32)), 404),
        ("/v1/members/c".to_owned(), 404),
        (format!("/v1/members/{b}?force=1"), 400),
        (format!("/v1/members/{b}?really=true"), 400),
    ] {
        let (actual_status, problem) = delete(path.clone()).await;
        assert_eq!(actual_status, status, "{path}: {problem}");
    }
    nodes.eventually(|health| health["gossip"]["members"] == 2).await;

    nodes.cut(2);
    for node in [0, 1] {
        nodes.wait_for(node, |health| health["status"] == "blind").await;
    }
    let (status, response) = delete(format!("/v1/members/{c}?force=true")).await;
    assert_eq!(status, 200, "{response}");
    assert_eq!(response["forgotten"], json!({ "node": "c", "incarnation": c }));
    for node in [0, 1] {
        let recovered = |health: &Value| health["coherent"] == true && health["gossip"]["members"] == 1;
        nodes.wait_for(node, recovered).await;
    }
}

#[tokio::test]
async fn page_of_members_begins_with_the_least_healthy() {
    let nodes = Nodes::start(3).await;
    let list = async |query: &str| {
        let (status, list) = nodes.send(0, "GET", &format!("/v1/members{query}"), Value::Null).await;
        assert_eq!(status, 200, "{list}");
        list
    };
    let all = list("").await;
    assert_eq!((names(&all["members"]), &all["live"]), (vec!["a", "b", "c"], &json!(3)));
    nodes.cut(2);
    let gone = async {
        while list("").await["live"] == 3 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), gone).await.unwrap();
    let worst = list("?limit=2").await;
    assert!(!names(&worst["members"]).contains(&"b"), "{worst}");
    assert_eq!(
        (&worst["found"], &worst["total"], &worst["live"]),
        (&json!(3), &json!(3), &json!(2))
    );
    let found = list("?limit=2&find=B").await;
    assert_eq!((names(&found["members"]), &found["found"]), (vec!["b"], &json!(1)));
    assert_eq!(found["members"][0]["state"], "live");
    for wrong in ["?limit=0", "?limit=1001", "?limit=x", "?name=b"] {
        let (status, _) = nodes.send(0, "GET", &format!("/v1/members{wrong}"), Value::Null).await;
        assert_eq!(status, 400, "{wrong}");
    }
}

#[tokio::test]
async fn gossip_has_metrics() {
    let metrics = Metrics::new().unwrap();
    let hub = Hub::new();
    let start = |name: &str, metrics: &Metrics| {
        let builder = node(name, Arc::new(hub.node()), 2);
        builder.meter(metrics.meter()).start()
    };
    let other = Metrics::new().unwrap();
    let (n1, n2) = tokio::join!(start("n1", &metrics), start("n2", &other));
    let n1 = n1.unwrap();
    let n2 = n2.unwrap();
    let receipt = n1.revoke(Subject::new(ISSUER, "alice")).await.unwrap();
    assert_eq!(receipt.missing, []);
    let text = metrics.text().unwrap();
    for line in [
        "authmesh_gossip_members{node=\"n1\"} 1",
        "authmesh_gossip_found{node=\"n1\"} 1",
        "authmesh_gossip_waits_for{node=\"n1\"} 0",
        "authmesh_gossip_ring{node=\"n1\"} 1",
        "authmesh_gossip_lease_by_gossip{node=\"n1\"} 1",
        "authmesh_gossip_lease_by_redis{node=\"n1\"} 0",
        "authmesh_gossip_evidence_age_seconds{node=\"n1\"} ",
        "authmesh_gossip_datagrams_total{node=\"n1\",result=\"unopened\"} 0",
        "authmesh_gossip_io_bytes_total{direction=\"sent\",node=\"n1\"} ",
    ] {
        assert!(text.contains(line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("redis_proof_age"), "this metric requires Redis\n{text}");
    let received = "authmesh_statements_total{direction=\"heard\",node=\"n2\"} 1";
    assert!(other.text().unwrap().contains(received), "{}", other.text().unwrap());
    drop(n2);
}
