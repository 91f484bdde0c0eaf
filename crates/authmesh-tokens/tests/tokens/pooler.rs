//! Behind PgBouncer, which lends a connection to the server for a transaction at a time.

use std::sync::Arc;
use std::time::Duration;

use authmesh_test_support::eventually;
use authmesh_test_support::pgbouncer::PgBouncer;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{NewToken, Refusal, SqlStore, StoreError, Table, conformance};
use sqlx::{Connection as _, PgConnection, PgPool};
use tokio::task::JoinSet;

use crate::links::refused;
use crate::setup::TokenCluster;

const TRANSACTION: &str = "pool_mode = transaction";
/// Fewer than one node opens.
const SMALL_POOL: &str = "default_pool_size = 3";
/// What sqlx sends. PgBouncer refuses it otherwise.
const IGNORE: &str = "ignore_startup_parameters = extra_float_digits";

/// The machine may be busy.
fn store(url: &str) -> SqlStore {
    SqlStore::new(url).unwrap().statement_timeout(Duration::from_secs(120))
}

/// Both ways to keep prepared statements apart: none, and that of PgBouncer 1.21.
fn pooler_configs() -> Vec<Vec<&'static str>> {
    let mut configs = vec![vec![TRANSACTION, SMALL_POOL, IGNORE]];
    if PgBouncer::supports_prepared_statements() {
        configs[0].push("max_prepared_statements = 0");
        configs.push(vec![TRANSACTION, SMALL_POOL, IGNORE, "max_prepared_statements = 100"]);
    }
    configs
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_table_behind_a_pooler_conforms() {
    for settings in pooler_configs() {
        let server = Postgres::start().await;
        let pooler = PgBouncer::start(&server, &settings).await;
        let stores = [store(&pooler.url()), store(&pooler.url()), store(&pooler.url())];
        // Three operators at once.
        let (first, second, third) = tokio::join!(stores[0].migrate(), stores[1].migrate(), stores[2].migrate());
        first.and(second).and(third).unwrap();
        stores[0].migrate().await.unwrap();
        for store in &stores {
            store.check().await.unwrap();
        }
        for store in stores {
            conformance::suite(Arc::new(store)).await.unwrap();
        }
    }
}

/// On each connection to the server, the names that sqlx gives to statements belong to one that deletes everything.
async fn occupy_statement_names(pooler: &PgBouncer) {
    let mut others = Vec::new();
    for _ in 0..3 {
        let mut other = PgConnection::connect(&pooler.url()).await.unwrap();
        sqlx::raw_sql("BEGIN; DEALLOCATE ALL")
            .execute(&mut other)
            .await
            .unwrap();
        for n in 1..=40 {
            let statement = format!("PREPARE sqlx_s_{n} (uuid, bigint) AS DELETE FROM authmesh_tokens");
            let statement = sqlx::raw_sql(sqlx::AssertSqlSafe(statement));
            statement.execute(&mut other).await.unwrap();
        }
        others.push(other);
    }
    for mut other in others {
        sqlx::raw_sql("COMMIT").execute(&mut other).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn no_statement_of_another_client_runs_in_place_of_ours() {
    const KEYS: usize = 40;
    for settings in pooler_configs() {
        let server = Postgres::start().await;
        let pooler = PgBouncer::start(&server, &settings).await;
        Table::migrate(&pooler.url()).await.unwrap();
        let url = pooler.url();
        let setup = TokenCluster::with(3, move |_| Table::new(store(&url))).await;
        let mut keys = Vec::new();
        for n in 0..KEYS {
            let new = NewToken::api_key(format!("user-{n}"));
            keys.push(setup.tokens[n % 3].create(new).await.unwrap());
        }
        occupy_statement_names(&pooler).await;

        let mut results = JoinSet::new();
        for (n, key) in keys.iter().enumerate() {
            for node in 0..3 {
                let verifier = setup.node(node).verifier().clone();
                let value = key.value.clone();
                let owner = format!("user-{n}");
                results.spawn(async move { verifier.verify(&value).await.unwrap().subject() == Some(&*owner) });
            }
        }
        assert_eq!(results.join_all().await, [true; KEYS * 3]);
        for key in &keys {
            eventually("the time of use is noted", async || {
                let found = setup.tokens[0].get(key.id).await.unwrap();
                found.unwrap().used_at.is_some()
            })
            .await;
        }
        setup.mesh.shutdown().await;
        let mut direct = PgConnection::connect(&server.url()).await.unwrap();
        let count = sqlx::query_scalar("SELECT count(*) FROM authmesh_tokens WHERE kind = 'api-key'");
        let count: i64 = count.fetch_one(&mut direct).await.unwrap();
        assert_eq!(usize::try_from(count), Ok(KEYS));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_link_is_used_in_a_transaction_through_a_pooler() {
    let server = Postgres::start().await;
    let pooler = PgBouncer::start(&server, &[TRANSACTION, SMALL_POOL, IGNORE]).await;
    Table::migrate(&pooler.url()).await.unwrap();
    // A pool of the caller.
    let pool = PgPool::connect(&pooler.url()).await.unwrap();
    let setup = TokenCluster::on(1, SqlStore::from(pool.clone())).await;
    let tokens = &setup.tokens[0];
    let link = tokens.create(NewToken::link("reset", "alice")).await.unwrap();
    occupy_statement_names(&pooler).await;

    let mut transaction = pool.begin().await.unwrap();
    let used = tokens.consume_in(&mut *transaction, "reset", &link.value).await;
    used.unwrap();
    transaction.rollback().await.unwrap();
    let mut connection = pool.acquire().await.unwrap();
    sqlx::raw_sql("BEGIN").execute(&mut *connection).await.unwrap();
    let used = tokens.consume_in(&mut *connection, "reset", &link.value).await;
    used.unwrap();
    sqlx::raw_sql("ROLLBACK").execute(&mut *connection).await.unwrap();
    tokens.peek("reset", &link.value).await.expect("the link still works");

    // Without a transaction.
    let used = tokens.consume_in(&mut *connection, "reset", &link.value).await;
    assert_eq!(used.unwrap().owner, "alice");
    let again = tokens.consume_in(&mut *connection, "reset", &link.value).await;
    assert_eq!(refused(again), Refusal::Ended);
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn pooler_only_needs_to_allow_transactions() {
    let server = Postgres::start().await;
    // Also one that refuses what sqlx sends.
    for mode in [TRANSACTION, "pool_mode = session"] {
        let pooler = PgBouncer::start(&server, &[mode]).await;
        Table::migrate(&pooler.url()).await.unwrap();
        Table::read_only(&pooler.url()).await.unwrap();
    }
    let pooler = PgBouncer::start(&server, &["pool_mode = statement", IGNORE]).await;
    let store = store(&pooler.url());
    for refused in [store.migrate().await, store.check().await] {
        let names_remedy = |why: &str| why.contains("set its pool_mode to transaction");
        assert!(
            matches!(&refused, Err(StoreError::Refused(why)) if names_remedy(why)),
            "{refused:?}"
        );
    }
}

/// A node starts despite `Unavailable`, but not despite `Refused`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_refused_login_is_not_an_outage() {
    let mut server = Postgres::start().await;
    let trusting = PgBouncer::start(&server, &[TRANSACTION, IGNORE]).await;
    let with_scram = PgBouncer::start(&server, &[TRANSACTION, IGNORE, "auth_type = scram-sha-256"]).await;
    let with_md5 = PgBouncer::start(&server, &[TRANSACTION, IGNORE, "auth_type = md5"]).await;
    for (case, url) in [
        ("SCRAM", with_scram.url().replace('@', ":wrong@")),
        ("MD5", with_md5.url().replace('@', ":wrong@")),
        ("user", trusting.url().replace("postgres@", "nobody@")),
        ("database", trusting.url() + "_misspelled"),
    ] {
        let result = SqlStore::new(&url).unwrap().check().await;
        assert!(matches!(result, Err(StoreError::Refused(_))), "{case}: {result:?}");
    }

    server.stop().await;
    let cut_off = PgBouncer::start(&server, &[TRANSACTION, IGNORE, "client_login_timeout = 0.1"]).await;
    let store = store(&cut_off.url()).statement_timeout(Duration::from_secs(1));
    let result = store.check().await;
    assert!(matches!(result, Err(StoreError::Unavailable(_))), "{result:?}");
}

/// The pooler hides that its server became one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn standby_behind_a_pooler_is_rejected() {
    let mut server = Postgres::start().await;
    let pooler = PgBouncer::start(&server, &[TRANSACTION, IGNORE]).await;
    let store = store(&pooler.url());
    store.migrate().await.unwrap();
    store.check().await.unwrap();
    server.stop().await;
    server.restart_as_standby().await;
    eventually("the standby is refused", async || {
        let refused = store
            .clone()
            .statement_timeout(Duration::from_secs(2))
            .check()
            .await
            .unwrap_err();
        matches!(refused, StoreError::Unavailable(why) if why.contains("standby"))
    })
    .await;
}

/// One round trip, and no planning.
#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn a_direct_connection_keeps_prepared_statements() {
    let server = Postgres::start().await;
    let store = store(&server.url());
    store.migrate().await.unwrap();
    store.check().await.unwrap();
    let mut other = PgConnection::connect(&server.url()).await.unwrap();
    let last = "SELECT count(*) FROM pg_stat_activity \
        WHERE application_name = 'authmesh' AND query LIKE 'SELECT string_agg(%'";
    let last: i64 = sqlx::query_scalar(last).fetch_one(&mut other).await.unwrap();
    assert_eq!(last, 1, "a transaction ended after the statement");
}
