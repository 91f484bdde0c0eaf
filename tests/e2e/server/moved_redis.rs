//! Tests nodes of a running cluster that start with the address of another Redis, which knows no revocation.

use authmesh_test_support::authmesh::{Authmesh, NodeSettings};
use authmesh_test_support::eventually;
use authmesh_test_support::redis_server::RedisServer;

use super::redis::{REFUND, World, coherent, is_not_ready, recovered, revoke, until};
use super::steps::revoke_subject;

/// Starts a node that knows that the cluster is in operation.
async fn later_node(world: &World, name: &str, redis: &RedisServer, more: &str) -> Authmesh {
    let ring = world.ring();
    let shared = NodeSettings {
        node: name,
        redis: &[redis.url()],
        key_ring: ring.to_str().unwrap(),
        cluster: "existing = true\n",
        more: &format!("{REFUND}{more}"),
        unready: true,
        ..NodeSettings::default()
    };
    Authmesh::start_with_settings(&world.idp.issuer(), shared).await
}

async fn reports_the_cause(node: &Authmesh) {
    eventually("`status` says that Redis does not have the cluster", async || {
        let (code, status, _) = node.command(&["status"]);
        code == 1 && status.contains("no data for this cluster") && status.contains("cluster.existing = false")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_waits_at_a_redis_without_its_cluster() {
    let world = World::new(&[]).await;
    let (alice, carol) = (world.token("alice").await, world.token("carol").await);
    let a = world.node_with("a", REFUND).await;
    coherent(&[&a], &carol).await;
    revoke(&a, "alice").await;

    let other = RedisServer::start(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let disk = format!("\n[marks]\nsnapshot = \"{}\"\n", folder.path().join("marks").display());
    let mut new = later_node(&world, "new", &other, &disk).await;
    reports_the_cause(&new).await;
    is_not_ready(&new, &carol, &alice).await;
    // What is revoked here starts no log either, and is not taken for the cluster's revocations after a restart.
    let receipt = revoke_subject(&new, "bob").await;
    assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
    new.stop().await;
    let new = later_node(&world, "new", &other, &disk).await;
    let second = later_node(&world, "second", &other, "").await;
    for node in [&new, &second] {
        reports_the_cause(node).await;
        is_not_ready(node, &carol, &alice).await;
    }

    // The other Redis gets the data of the first.
    let (host, port) = (
        world.redis.address().ip().to_string(),
        world.redis.address().port().to_string(),
    );
    assert_eq!(other.cli(&["REPLICAOF", &host, &port]).trim(), "OK");
    eventually("the data is copied", async || {
        other.cli(&["INFO", "replication"]).contains("master_link_status:up")
    })
    .await;
    assert_eq!(other.cli(&["REPLICAOF", "NO", "ONE"]).trim(), "OK");
    recovered(&[&new, &second], &carol, &[&alice]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_resumes_when_others_have_refilled_the_emptied_redis() {
    let mut world = World::new(&[]).await;
    let (alice, carol) = (world.token("alice").await, world.token("carol").await);
    let a = world.node_with("a", REFUND).await;
    coherent(&[&a], &carol).await;
    revoke(&a, "alice").await;
    world.redis.kill();
    let late = later_node(&world, "late", &world.redis, "").await;
    world.redis.restart().await;
    until(&late, "/", &alice, 401, 200).await;
    recovered(&[&a, &late], &carol, &[&alice]).await;
}

/// Revocations on disk are the cluster's, so their node may write them into a new Redis.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_snapshot_bootstraps_a_new_redis() {
    let world = World::new(&[]).await;
    let (alice, carol) = (world.token("alice").await, world.token("carol").await);
    let folder = tempfile::tempdir().unwrap();
    let disk = format!("\n[marks]\nsnapshot = \"{}\"\n", folder.path().join("marks").display());
    let mut a = world.node_with("a", &format!("{REFUND}{disk}")).await;
    coherent(&[&a], &carol).await;
    revoke(&a, "alice").await;
    a.stop().await;

    let other = RedisServer::start(&[]).await;
    let again = later_node(&world, "a", &other, &disk).await;
    let second = later_node(&world, "second", &other, "").await;
    recovered(&[&again, &second], &carol, &[&alice]).await;
}

/// Nodes of one machine, whose user can keep a note, need no setting.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_are_replaced_with_another_redis_wait() {
    let world = World::new(&[]).await;
    let (alice, carol) = (world.token("alice").await, world.token("carol").await);
    let home = tempfile::tempdir().unwrap();
    let shell = format!("export XDG_STATE_HOME='{}'; exec \"$@\"", home.path().display());
    let ring = world.ring();
    let start = async |name: &str, redis: &RedisServer, cluster: &str, unready: bool| {
        let shared = NodeSettings {
            node: name,
            redis: &[redis.url()],
            key_ring: ring.to_str().unwrap(),
            cluster,
            more: REFUND,
            shell: &shell,
            unready,
            ..NodeSettings::default()
        };
        Authmesh::start_with_settings(&world.idp.issuer(), shared).await
    };
    let (mut a, b) = (
        start("a", &world.redis, "", false).await,
        start("b", &world.redis, "", false).await,
    );
    coherent(&[&a, &b], &carol).await;
    revoke(&a, "alice").await;
    eventually("the nodes note the revocation, without the user's ID", async || {
        let notes = std::fs::read_dir(home.path().join("authmesh")).into_iter().flatten();
        let mut texts = notes.filter_map(|note| std::fs::read_to_string(note.ok()?.path()).ok());
        texts.any(|text| text.contains("\"key\"") && !text.contains("alice"))
    })
    .await;

    let other = RedisServer::start(&[]).await;
    a.stop().await;
    let a = start("a", &other, "", true).await;
    reports_the_cause(&a).await;
    is_not_ready(&a, &carol, &alice).await;
    // The note also counts at the same Redis if that has lost its data.
    drop(b);
    assert_eq!(world.redis.cli(&["FLUSHALL"]).trim(), "OK");
    let b = start("b", &world.redis, "", true).await;
    reports_the_cause(&b).await;
    is_not_ready(&b, &carol, &alice).await;
    // A node on another machine has no note, and starts a new cluster.
    let newcomer = NodeSettings {
        node: "newcomer",
        redis: &[other.url()],
        key_ring: ring.to_str().unwrap(),
        ..NodeSettings::default()
    };
    let _newcomer = Authmesh::start_with_settings(&world.idp.issuer(), newcomer).await;
    eventually("the node has read the new cluster's logs", async || {
        a.command(&["status"]).1.contains("lacks earlier revocations")
    })
    .await;
    is_not_ready(&a, &carol, &alice).await;
    // The operator knows better, and has to say so only once.
    let new = start("new", &other, "existing = false\n", false).await;
    coherent(&[&new], &carol).await;
    eventually("the note is removed", async || {
        std::fs::read_dir(home.path().join("authmesh")).is_ok_and(|notes| notes.count() == 0)
    })
    .await;
}
