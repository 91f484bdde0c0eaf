//! The nodes' metrics add up what the workers count.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use authmesh_test_support::now;
use authmesh_test_support::packages::{Packages, Service};
use serde_json::{Value, json};

use super::deployment::READY_TIMEOUT;
use super::pair::Pair;
use crate::followers::NAME;

/// Uses the mesh before gunicorn forks its worker.
const FORKING_SERVICE: &str = r#"
import os
from service_common import mesh, status
from service_flask import app

mesh.ready()
for _ in range(3):
    mesh.verify(os.environ["TOKEN"])
before_the_fork = status()
app.get("/parent")(lambda: before_the_fork)
"#;

/// Counts above zero, by the outcome of a check or the reason of a rejection.
type Totals = BTreeMap<String, u64>;

fn add(totals: &mut Totals, name: &str, count: u64) {
    if count > 0 {
        *totals.entry(name.to_owned()).or_default() += count;
    }
}

fn add_status(totals: &mut Totals, status: &Value) {
    for (outcome, field) in [("hit", "hits"), ("miss", "misses"), ("stale", "stale")] {
        add(totals, outcome, status[field].as_u64().unwrap());
    }
    for (reason, count) in status["rejections"].as_object().into_iter().flatten() {
        add(totals, reason, count.as_u64().unwrap());
    }
}

async fn totals_of_nodes(pair: &Pair) -> Totals {
    let mut totals = Totals::new();
    for node in [0, 1] {
        let metrics = pair.fleet.node(node).get("/metrics").await.body;
        for line in metrics
            .lines()
            .filter(|line| line.contains(&format!("follower={NAME:?}")))
        {
            let label = |start: &str| line.split_once(start).unwrap().1.split_once('"').unwrap().0;
            let name = match line.split_once('{').unwrap().0 {
                "authmesh_follower_checks_total" => label("outcome=\""),
                "authmesh_follower_rejections_total" => label("reason=\""),
                "authmesh_follower_stale_total" => "stale",
                _ => continue,
            };
            add(&mut totals, name, line.rsplit_once(' ').unwrap().1.parse().unwrap());
        }
    }
    totals
}

async fn start_forking_service(pair: &Pair) -> Service {
    let packages = Packages::install();
    std::fs::write(packages.app().join("service_forking.py"), FORKING_SERVICE).unwrap();
    let service = Service::spawn("forked worker", |port| {
        let bind = format!("--bind=127.0.0.1:{port}");
        let mut gunicorn = packages.python(&["-m", "gunicorn", &bind, "--preload", "service_forking:app"]);
        gunicorn.env("AUTHMESH_URL", pair.urls()).env("AUTHMESH_CLIENT", NAME);
        gunicorn
            .env("AUTHMESH_SECRET", &pair.secret)
            .env("TOKEN", pair.cluster.idp.token("parent"));
        gunicorn
    });
    service.listening().await
}

async fn send_requests(pair: &Pair, workers: &[Service], user: &str) {
    let valid = pair.cached_token(workers, user).await;
    let expired = pair
        .cluster
        .idp
        .token_with(json!({ "iat": now() - 20, "exp": now() - 10 }));
    for worker in workers {
        worker.get(Some(&expired)).await.expect(401, worker.name);
        worker.get(None).await.expect(401, worker.name);
        worker.get_path("/refunds", Some(&valid)).await.expect(403, worker.name);
    }
}

/// Waits for the next reports, and returns the totals on which the nodes and the workers agree.
async fn agreed_totals(pair: &Pair, workers: &[Service], parent: &Value) -> Totals {
    let mut expected = Totals::new();
    add_status(&mut expected, parent);
    for worker in workers {
        add_status(&mut expected, &worker.get_path("/status", None).await.json());
    }
    let began = Instant::now();
    while totals_of_nodes(pair).await != expected && began.elapsed() < READY_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    assert_eq!(totals_of_nodes(pair).await, expected);
    expected
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_equal_the_sums_of_the_workers_after_a_fork_and_a_move() {
    let pair = Pair::start().await;
    let mut workers = vec![start_forking_service(&pair).await];
    let parent = workers[0].get_path("/parent", None).await.json();
    let mut inherited = Totals::new();
    add_status(&mut inherited, &workers[0].get_path("/status", None).await.json());
    assert_eq!(inherited, Totals::new(), "a forked worker starts at zero");
    for servers in &pair.servers {
        workers.extend(servers.start_workers(2, &pair.urls(), &pair.secret).await);
    }
    send_requests(&pair, &workers, "alice").await;
    agreed_totals(&pair, &workers, &parent).await;

    pair.blind_first_node(&workers).await;
    send_requests(&pair, &workers, "bob").await;
    let mut rejections = agreed_totals(&pair, &workers, &parent).await;
    rejections.retain(|name, _| !["hit", "miss", "stale"].contains(&name.as_str()));
    let count = workers.len();
    let expected = json!({ "expired": 2 * count, "insufficient_scope": 2 * count, "revoked": count });
    assert_eq!(json!(rejections), expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release: cargo xtask release-check compatibility"]
async fn totals_include_the_packages_of_the_previous_release() {
    let pair = Pair::with_previous_packages().await;
    let workers = pair.services().await;
    send_requests(&pair, &workers, "alice").await;
    agreed_totals(&pair, &workers, &json!({ "hits": 0, "misses": 0, "stale": 0 })).await;
}
