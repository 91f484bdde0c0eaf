//! The table in a database whose default isolation level is stricter than PostgreSQL's own.

use std::time::Duration;

use authmesh_test_support::eventually;
use authmesh_test_support::pgbouncer::PgBouncer;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{Row, SqlStore, Store as _};
use sqlx::{Connection as _, PgConnection, PgPool};

use crate::setup::row;

const STRICT_DEFAULT: &str = "ALTER ROLE ALL SET default_transaction_isolation = 'repeatable read'";
const WRITE_ALL_ROWS: &str = "BEGIN; UPDATE authmesh_tokens SET version = version + 1";
const IS_BLOCKED: &str = "SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)";

/// Runs `write` so that it has to wait for another transaction, which changes every row.
async fn after_other_write<T>(other: &mut PgConnection, write: impl Future<Output = T>) -> T {
    sqlx::raw_sql(WRITE_ALL_ROWS).execute(&mut *other).await.unwrap();
    let commit = async {
        eventually("the write waits", async || {
            sqlx::query_scalar(IS_BLOCKED).fetch_one(&mut *other).await.unwrap()
        })
        .await;
        sqlx::raw_sql("COMMIT").execute(&mut *other).await.unwrap();
    };
    tokio::join!(write, commit).0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn writes_that_race_work_at_repeatable_read() {
    let server = Postgres::start().await;
    let mut other = PgConnection::connect(&server.url()).await.unwrap();
    sqlx::raw_sql(STRICT_DEFAULT).execute(&mut other).await.unwrap();
    let pooler = PgBouncer::start(&server, &["pool_mode = transaction"]).await;
    let stores = [
        SqlStore::new(&server.url()).unwrap(),
        SqlStore::new(&pooler.url()).unwrap(),
        SqlStore::from(PgPool::connect(&server.url()).await.unwrap()),
    ]
    .map(|store| store.statement_timeout(Duration::from_secs(120)));
    let (first, second, third) = tokio::join!(stores[0].migrate(), stores[1].migrate(), stores[2].migrate());
    first.and(second).and(third).unwrap();

    for (n, store) in (0..).zip(&stores) {
        let rows = [row(n)];
        store.insert(&rows[0]).await.unwrap();
        let refreshed = Row { version: 2, ..row(n) };
        assert_eq!(after_other_write(&mut other, store.swap(&refreshed)).await, Ok(false));
        let ended = after_other_write(&mut other, store.end_each(&rows, 50)).await;
        assert_eq!(ended, Ok(vec![rows[0].id]));
    }
}
