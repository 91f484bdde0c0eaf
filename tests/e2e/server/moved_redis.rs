//! Tests nodes of a running cluster that start with the address of another Redis, which knows no revocation.

use authmesh_test_support::authmesh::Authmesh;
use authmesh_test_support::cluster::Cluster;
use authmesh_test_support::eventually;
use authmesh_test_support::idp::Idp;
use authmesh_test_support::redis_server::RedisServer;

use super::steps::{REFUND, coherent, is_not_ready, recovered, revoke, revoke_subject, until};

/// Starts a node that knows that the cluster is in operation.
async fn later_node(cluster: &Cluster<Idp>, name: &str, redis: &RedisServer, more: &str) -> Authmesh {
    let node = cluster.node(name).redis(&[redis.url()]).cluster("existing = true\n");
    node.sections(REFUND).sections(more).unready().start().await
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
    let cluster = Cluster::with_real_provider().await;
    let alice = cluster.token("alice").await;
    let carol = cluster.token("carol").await;
    let a = cluster.node("a").sections(REFUND).start().await;
    coherent(&[&a], &carol).await;
    revoke(&a, "alice").await;

    let other = RedisServer::start(&[]).await;
    let folder = tempfile::tempdir().unwrap();
    let disk = format!(
        "\n[revocations]\nsnapshot = \"{}\"\n",
        folder.path().join("marks").display()
    );
    let mut new = later_node(&cluster, "new", &other, &disk).await;
    reports_the_cause(&new).await;
    is_not_ready(&new, &carol, &alice).await;
    // What is revoked here starts no log either, and is not taken for the cluster's revocations after a restart.
    let receipt = revoke_subject(&new, "bob").await;
    assert_eq!(receipt["state"], "unconfirmed", "{receipt}");
    new.stop().await;
    let new = later_node(&cluster, "new", &other, &disk).await;
    let second = later_node(&cluster, "second", &other, "").await;
    for node in [&new, &second] {
        reports_the_cause(node).await;
        is_not_ready(node, &carol, &alice).await;
    }

    // The other Redis gets the data of the first.
    let (host, port) = (
        cluster.redis.address().ip().to_string(),
        cluster.redis.address().port().to_string(),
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
    let mut cluster = Cluster::with_real_provider().await;
    let alice = cluster.token("alice").await;
    let carol = cluster.token("carol").await;
    let a = cluster.node("a").sections(REFUND).start().await;
    coherent(&[&a], &carol).await;
    revoke(&a, "alice").await;
    cluster.redis.kill();
    let late = later_node(&cluster, "late", &cluster.redis, "").await;
    cluster.redis.restart().await;
    until(&late, "/", &alice, 401, 200).await;
    recovered(&[&a, &late], &carol, &[&alice]).await;
}

/// Revocations on disk are the cluster's, so their node may write them into a new Redis.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_snapshot_bootstraps_a_new_redis() {
    let cluster = Cluster::with_real_provider().await;
    let alice = cluster.token("alice").await;
    let carol = cluster.token("carol").await;
    let folder = tempfile::tempdir().unwrap();
    let disk = format!(
        "\n[revocations]\nsnapshot = \"{}\"\n",
        folder.path().join("marks").display()
    );
    let mut a = cluster.node("a").sections(&format!("{REFUND}{disk}")).start().await;
    coherent(&[&a], &carol).await;
    revoke(&a, "alice").await;
    a.stop().await;

    let other = RedisServer::start(&[]).await;
    let again = later_node(&cluster, "a", &other, &disk).await;
    let second = later_node(&cluster, "second", &other, "").await;
    recovered(&[&again, &second], &carol, &[&alice]).await;
}

/// Nodes of one machine, whose user can keep a note, need no setting.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_are_replaced_with_another_redis_wait() {
    let cluster = Cluster::with_real_provider().await;
    let alice = cluster.token("alice").await;
    let carol = cluster.token("carol").await;
    let home = tempfile::tempdir().unwrap();
    let shell = format!("export XDG_STATE_HOME='{}'; exec \"$@\"", home.path().display());
    let node = |name: &str| cluster.node(name).sections(REFUND).shell(&shell);
    let mut a = node("a").start().await;
    let b = node("b").start().await;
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
    let a = node("a").redis(&[other.url()]).unready().start().await;
    reports_the_cause(&a).await;
    is_not_ready(&a, &carol, &alice).await;
    // The note also counts at the same Redis if that has lost its data.
    drop(b);
    assert_eq!(cluster.redis.cli(&["FLUSHALL"]).trim(), "OK");
    let b = node("b").unready().start().await;
    reports_the_cause(&b).await;
    is_not_ready(&b, &carol, &alice).await;
    // A node on another machine has no note, and starts a new cluster.
    let _newcomer = cluster.node("newcomer").redis(&[other.url()]).start().await;
    eventually("the node has read the new cluster's logs", async || {
        a.command(&["status"]).1.contains("lacks earlier revocations")
    })
    .await;
    is_not_ready(&a, &carol, &alice).await;
    // The operator knows better, and has to say so only once.
    let new = node("new")
        .redis(&[other.url()])
        .cluster("existing = false\n")
        .start()
        .await;
    coherent(&[&new], &carol).await;
    eventually("the note is removed", async || {
        std::fs::read_dir(home.path().join("authmesh")).is_ok_and(|notes| notes.count() == 0)
    })
    .await;
}
