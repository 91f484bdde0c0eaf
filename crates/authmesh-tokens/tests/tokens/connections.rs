//! Connections to PostgreSQL: failovers, changed passwords, and servers that grant few.

use std::time::Duration;

use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_test_support::relay::Relay;
use authmesh_tokens::{SqlStore, Store as _, StoreError, Table};
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};
use tokio::task::JoinSet;

use crate::setup::row;

/// The machine may be busy.
const LONG_TIMEOUT: Duration = Duration::from_secs(60);

async fn run(server: &Postgres, statement: &str) {
    let mut connection = PgConnection::connect(&server.url()).await.unwrap();
    let statement = sqlx::raw_sql(AssertSqlSafe(statement.to_owned()));
    statement.execute(&mut connection).await.unwrap();
}

async fn count(server: &Postgres, condition: &str) -> i64 {
    let mut connection = PgConnection::connect(&server.url()).await.unwrap();
    let all = format!("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'authmesh' AND {condition}");
    let count = sqlx::query_scalar(AssertSqlSafe(all));
    count.fetch_one(&mut connection).await.unwrap()
}

/// The answers to as many calls at once.
async fn query_concurrently(stores: &[&SqlStore], calls: usize) -> Vec<Result<(), StoreError>> {
    let mut results = JoinSet::new();
    for store in (0..calls).flat_map(|_| stores) {
        let store = (*store).clone();
        results.spawn(async move { store.page(row(0).id, 1).await.map(drop) });
    }
    results.join_all().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn connections_to_an_unresponsive_server_are_replaced() {
    let server = Postgres::start().await;
    let relay = Relay::to(server.address()).await;
    let url = format!("postgres://postgres@{}/postgres", relay.address());
    Table::migrate(&url).await.unwrap();
    let store = SqlStore::new(&url).unwrap();
    let with_long_timeout = store.clone().statement_timeout(LONG_TIMEOUT);
    for _ in 0..3 {
        assert_eq!(query_concurrently(&[&with_long_timeout], 32).await, vec![Ok(()); 32]);
        relay.stall_connections();
        // They may have been sent to the old server, and keep no place after their time.
        query_concurrently(&[&store.clone().statement_timeout(Duration::from_secs(2))], 32).await;
    }
    assert_eq!(query_concurrently(&[&with_long_timeout], 32).await, vec![Ok(()); 32]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn writable_host_is_chosen_among_several() {
    let mut old = Postgres::start().await;
    let mut new = Postgres::start().await;
    for server in [&old, &new] {
        Table::migrate(&server.url()).await.unwrap();
    }
    new.stop().await;
    new.restart_as_standby().await;
    let hosts = format!("{},{}", new.address(), old.address());
    let url = format!("postgres://postgres@{hosts}/postgres?target_session_attrs=read-write");
    let store = SqlStore::new(&url).unwrap().statement_timeout(LONG_TIMEOUT);
    assert_eq!(store.insert(&row(1)).await, Ok(true));
    // One that takes no changes for the moment.
    run(&old, "ALTER SYSTEM SET default_transaction_read_only = on").await;
    run(&old, "SELECT pg_reload_conf()").await;
    assert!(store.get(row(1).id).await.unwrap().is_some(), "it can still be read");

    old.stop().await;
    let waiting = store.clone();
    let waiting = tokio::spawn(async move { waiting.insert(&row(2)).await });
    run(&new, "SELECT pg_promote()").await;
    assert_eq!(waiting.await.unwrap(), Ok(true));
    assert!(store.get(row(1).id).await.unwrap().is_none(), "it is another server");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn each_connection_reads_the_password_again() {
    let server = Postgres::start().await;
    run(&server, "CREATE ROLE auth SUPERUSER LOGIN PASSWORD 'first'").await;
    server.require_password("auth");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("password");
    std::fs::write(&file, "first\n").unwrap();
    let url = format!("postgres://auth@{}/postgres", server.address());
    let store = SqlStore::new(&url)
        .unwrap()
        .password_file(&file)
        .statement_timeout(LONG_TIMEOUT);
    store.migrate().await.unwrap();
    store.check().await.unwrap();

    run(&server, "ALTER ROLE auth PASSWORD 'second'").await;
    eventually("the old password is refused", async || {
        // Each time, because the pool may have been opening a connection while the password changed.
        let terminate = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'auth'";
        run(&server, terminate).await;
        let refused = store.check().await;
        matches!(refused, Err(StoreError::Refused(why)) if why.contains("password authentication failed"))
    })
    .await;
    std::fs::write(&file, "second\n").unwrap();
    eventually("the new password is used", async || store.check().await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn nodes_share_the_servers_connection_limit() {
    let server = Postgres::start().await;
    Table::migrate(&server.url()).await.unwrap();
    run(&server, "CREATE ROLE auth SUPERUSER LOGIN CONNECTION LIMIT 3").await;
    run(&server, "ALTER ROLE auth NOSUPERUSER; GRANT pg_read_all_data TO auth").await;
    let url = format!("postgres://auth@{}/postgres", server.address());
    let stores = [(); 5].map(|()| SqlStore::new(&url).unwrap().statement_timeout(LONG_TIMEOUT));
    let stores: Vec<&SqlStore> = stores.iter().collect();
    for _ in 0..3 {
        assert_eq!(query_concurrently(&stores, 40).await, vec![Ok(()); 200]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn pool_respects_its_connection_limit() {
    let server = Postgres::start().await;
    Table::migrate(&server.url()).await.unwrap();
    let store = SqlStore::new(&server.url())
        .unwrap()
        .connections(2)
        .statement_timeout(LONG_TIMEOUT);
    let mut busy = PgConnection::connect(&server.url()).await.unwrap();
    let mut lock = busy.begin().await.unwrap();
    sqlx::raw_sql("LOCK TABLE authmesh_tokens")
        .execute(&mut *lock)
        .await
        .unwrap();
    let calls = store.clone();
    let calls = tokio::spawn(async move { query_concurrently(&[&calls], 20).await });
    eventually("two calls wait for the lock", async || {
        count(&server, "wait_event_type = 'Lock'").await == 2
    })
    .await;
    assert_eq!(count(&server, "true").await, 2);
    lock.rollback().await.unwrap();
    assert_eq!(calls.await.unwrap(), vec![Ok(()); 20]);
}

/// It does not notice by itself that no one waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn server_cancels_statements_after_the_client_times_out() {
    let server = Postgres::start().await;
    Table::migrate(&server.url()).await.unwrap();
    let store = SqlStore::new(&server.url()).unwrap();
    store.check().await.unwrap();
    let mut busy = PgConnection::connect(&server.url()).await.unwrap();
    let mut lock = busy.begin().await.unwrap();
    sqlx::raw_sql("LOCK TABLE authmesh_tokens")
        .execute(&mut *lock)
        .await
        .unwrap();
    let refused = store.statement_timeout(Duration::from_secs(1)).get(row(1).id).await;
    refused.unwrap_err();
    eventually("the statement ends", async || {
        count(&server, "wait_event_type = 'Lock'").await == 0
    })
    .await;
    lock.rollback().await.unwrap();
}
