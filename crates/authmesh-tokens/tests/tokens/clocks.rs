//! Nodes that start with a wrong clock.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::Builder;
use authmesh_testkit::{TestClock, TestMesh, key_ring};
use authmesh_tokens::{Claims, NewToken, Row, Store, Table, WithTokens as _};

use crate::faulty_store::FaultyStore;
use crate::month::cluster::Cluster;
use crate::setup::{AUDIENCE, ISSUER, TokenCluster, row};

const DAY: Duration = Duration::from_secs(86_400);

/// A row that every clock calls old.
async fn insert_old(store: &impl Store) -> Row {
    let old = Row {
        id: "00000000-1000-8000-8000-000000000000".parse().unwrap(),
        owner: "bob".into(),
        ..row(1)
    };
    assert!(store.insert(&old).await.unwrap());
    old
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn the_clock_of_the_database_protects_records() {
    use authmesh_test_support::eventually;
    use authmesh_test_support::postgres::Postgres;
    use authmesh_tokens::SqlStore;

    use crate::signing::kids;

    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(1, &server).await;
    let session = setup.tokens[0].create(NewToken::session("alice")).await.unwrap();
    let key = NewToken::api_key("alice").lifetime(60 * DAY);
    let key = setup.tokens[0].create(key).await.unwrap();
    setup.mesh.shutdown().await;

    let store = SqlStore::new(&server.url())
        .unwrap()
        .statement_timeout(Duration::from_secs(120));
    let old = insert_old(&store).await;
    // That of Redis is right.
    let ahead = Arc::new(TestClock::at(TestClock::new().unix() + 100 * DAY.as_secs()));
    let table = Table::new(store.clone()).ring(key_ring()).clock(ahead.clone());
    let build = {
        let table = table.clone();
        move |_, builder: Builder| builder.clock(ahead.clone()).tokens(&table, ISSUER, AUDIENCE)
    };
    let mesh = TestMesh::builder()
        .nodes(1)
        .gossip(false)
        .customize(build)
        .start()
        .await;
    let tokens = table.tokens(&mesh[0]).await.unwrap();
    eventually("old rows are deleted", async || {
        store.get(old.id).await.unwrap().is_none()
    })
    .await;
    for id in [session.id, key.id] {
        assert!(store.get(id).await.unwrap().is_some(), "{id}");
    }
    assert_eq!(kids(&tokens).len(), 1, "no signing key is due");
    mesh.shutdown().await;
}

/// The table has no clock of its own, and NTP corrects the node's after a minute.
#[tokio::test(start_paused = true)]
async fn a_clock_that_is_corrected_soon_deletes_nothing() {
    let store = FaultyStore::default();
    let setup = TokenCluster::on(1, store.clone()).await;
    let session = setup.tokens[0].create(NewToken::session("alice")).await.unwrap();
    setup.mesh.shutdown().await;

    let old = insert_old(&store).await;
    let right = TestClock::new().unix();
    let ahead = TestClock::at(right + 100 * DAY.as_secs());
    let setup = TokenCluster::at(ahead, 1, |_| Table::new(store.clone())).await;
    setup.mesh.clock().advance(Duration::from_secs(60)).await;
    setup.mesh.clock().jump_to(right + 60);
    setup.mesh.clock().advance(Duration::from_secs(1200)).await;
    assert_eq!(store.get(old.id).await.unwrap(), None, "old rows are deleted");
    assert!(store.get(session.id).await.unwrap().is_some());
    setup.mesh.shutdown().await;
}

/// The clock of one node is two hours ahead, and two tabs of a browser reach different nodes.
#[tokio::test(start_paused = true)]
async fn a_wrong_clock_signs_no_one_out() {
    let mut cluster = Cluster::new(2, None).await;
    cluster.set_clock(1, 7200);
    let [one, other] = [0, 1].map(|node| cluster.node(node).1.clone());
    let mut session = one.create(NewToken::session("alice")).await.unwrap();
    for _ in 0..3 {
        let next = one.refresh(&session.value).await.unwrap();
        assert_eq!(other.refresh(&session.value).await.unwrap().value, next.value);
        session = next;
    }
    other.create(NewToken::code("login", "alice")).await.unwrap();
    cluster.pass(2).await;
    let newest = one.create(NewToken::code("login", "alice")).await.unwrap();
    one.consume_code("login", "alice", &newest.value).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_revokes_the_newest_signed_tokens_and_none_of_the_next_sign_in() {
    let store = FaultyStore::default();
    let clocks = [3, 0].map(|lag| Arc::new(TestClock::at(TestClock::new().unix() - lag)));
    let tables = clocks
        .clone()
        .map(|clock| Table::new(store.for_another_node()).ring(key_ring()).clock(clock));
    let builder = TestMesh::builder().nodes(2).gossip(false).clock(clocks[1].clone());
    let of_nodes = tables.clone();
    let build = move |node: usize, builder: Builder| {
        builder
            .clock(clocks[node].clone())
            .tokens(&of_nodes[node], ISSUER, AUDIENCE)
    };
    let mesh = builder.customize(build).start().await;
    let slow = tables[0].tokens(&mesh[0]).await.unwrap();
    let other = tables[1].tokens(&mesh[1]).await.unwrap();
    let claims = Claims::new("alice", AUDIENCE);
    let old = other.sign(claims.clone()).unwrap();
    slow.revoke_all("alice", "session").await.unwrap();
    assert_eq!(mesh[0].verifier().verify(old).await.unwrap_err().code(), "revoked");
    mesh[0].verifier().verify(slow.sign(claims).unwrap()).await.unwrap();
}
