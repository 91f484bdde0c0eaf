//! API keys that a node verifies at the same time, as when it warms its cache.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_test_support::relay::{Direction, Relay};
use authmesh_tokens::{IssuedToken, NewToken, Table};
use sqlx::{Connection as _, SqliteConnection};
use tokio::task::JoinSet;

use crate::setup::TokenCluster;

async fn create_keys(setup: &TokenCluster, count: usize) -> Vec<IssuedToken> {
    let mut keys = Vec::new();
    for n in 0..count {
        let new = NewToken::api_key(format!("user-{n}"));
        keys.push(setup.tokens[0].create(new).await.unwrap());
    }
    keys
}

/// Returns the owners of the accepted keys, sorted.
async fn verify_together(setup: &TokenCluster, keys: &[IssuedToken]) -> Vec<String> {
    let verify = |key: &IssuedToken| {
        let (verifier, value, owner) = (
            setup.node(0).verifier(),
            key.value.to_string(),
            key.record.owner.clone(),
        );
        async move {
            let verdict = verifier.verify(value).await.ok()?;
            assert_eq!(verdict.subject(), Some(&*owner));
            Some(owner)
        }
    };
    let owners = JoinSet::from_iter(keys.iter().map(verify)).join_all().await;
    let mut owners = Vec::from_iter(owners.into_iter().flatten());
    owners.sort();
    owners
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn concurrent_keys_share_their_queries() {
    const KEYS: usize = 60;
    let server = Postgres::start().await;
    Table::migrate(&server.url()).await.unwrap();
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    let relay = Relay::filtered(server.address(), move |chunk| {
        counter.fetch_add((chunk.direction == Direction::Request).into(), Ordering::SeqCst);
    })
    .await;
    let setup = TokenCluster::on_url(1, &format!("postgres://postgres@{}/postgres", relay.address())).await;
    let keys = create_keys(&setup, KEYS).await;
    let changes = "UPDATE authmesh_tokens SET ended_at = 1 WHERE owner = 'user-0'; \
        DELETE FROM authmesh_tokens WHERE owner = 'user-1'";
    server.sql("postgres", changes);

    requests.store(0, Ordering::SeqCst);
    let owners = verify_together(&setup, &keys).await;
    assert_eq!((owners.len(), &*owners[0]), (KEYS - 2, "user-10"));
    eventually("each use is recorded", async || {
        let used = "SELECT count(*) FROM authmesh_tokens WHERE kind = 'api-key' AND used_at > 0";
        server.sql("postgres", used) == owners.len().to_string()
    })
    .await;
    let requests = requests.load(Ordering::SeqCst);
    assert!(requests <= KEYS / 2, "{requests}");
    setup.mesh.shutdown().await;
}

#[tokio::test]
async fn an_unreadable_row_fails_no_other_key() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/t.db", folder.path().display());
    Table::migrate(&url).await.unwrap();
    let setup = TokenCluster::on_url(1, &url).await;
    let keys = create_keys(&setup, 3).await;
    let mut connection = SqliteConnection::connect(&url).await.unwrap();
    let damage = "UPDATE authmesh_tokens SET data = CAST(x'ff' AS TEXT) WHERE owner = 'user-1'";
    sqlx::raw_sql(damage).execute(&mut connection).await.unwrap();

    assert_eq!(verify_together(&setup, &keys).await, ["user-0", "user-2"]);
    setup.mesh.shutdown().await;
}
