//! The table in databases: its conformance suite, and tables of other versions.

use std::sync::Arc;

use authmesh_test_support::postgres::Postgres;
use authmesh_testkit::TestClock;
use authmesh_tokens::{Error, SqlStore, Store as _, StoreError, Table, conformance};
use sqlx::{Connection as _, PgConnection, SqliteConnection};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_table_in_sqlite_conforms() {
    let folder = tempfile::tempdir().unwrap();
    let store = SqlStore::new(&format!("sqlite://{}/t.db", folder.path().display())).unwrap();
    store.migrate().await.unwrap();
    conformance::suite(Arc::new(store)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn the_table_in_postgresql_conforms() {
    let server = Postgres::start().await;
    let store = SqlStore::new(&server.url()).unwrap();
    assert!(
        matches!(store.check().await, Err(StoreError::Table(_))),
        "there is no table yet"
    );
    // Two operators at once.
    let (first, second) = tokio::join!(store.migrate(), store.migrate());
    first.and(second).unwrap();
    store.check().await.unwrap();
    let clock = TestClock::new();
    let before = clock.unix();
    let now = store.now().await.unwrap().expect("the server has a clock");
    assert!((before..=clock.unix() + 1).contains(&now));
    conformance::suite(Arc::new(store)).await.unwrap();
}

/// The order of a language changes with the system's libraries, and then an index misses rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn migration_makes_text_comparison_bytewise() {
    const BEFORE: &str = "DELETE FROM authmesh_tokens_migrations WHERE version > 100; \
        ALTER TABLE authmesh_tokens ALTER owner TYPE text COLLATE \"default\", ALTER kind TYPE text COLLATE \"default\"";
    const INDEXED: &str = "SELECT rule::regcollation::text FROM pg_index, unnest(indcollation) AS rule \
        WHERE indrelid = 'authmesh_tokens'::regclass AND rule <> 0";
    let server = Postgres::start().await;
    let mut other = PgConnection::connect(&server.url()).await.unwrap();
    let mut indexed = async || {
        sqlx::query_scalar::<_, String>(INDEXED)
            .fetch_all(&mut other)
            .await
            .unwrap()
    };
    Table::migrate(&server.url()).await.unwrap();
    assert_eq!(indexed().await, ["\"C\"", "\"C\""]);

    sqlx::raw_sql(BEFORE)
        .execute(&mut PgConnection::connect(&server.url()).await.unwrap())
        .await
        .unwrap();
    assert_eq!(indexed().await, ["\"default\"", "\"default\""]);
    // A node that runs meanwhile, with prepared statements.
    let node = Arc::new(SqlStore::new(&server.url()).unwrap());
    node.check().await.expect("the table can be used before it is migrated");
    conformance::suite(Arc::clone(&node) as _).await.unwrap();
    Table::migrate(&server.url()).await.unwrap();
    assert_eq!(indexed().await, ["\"C\"", "\"C\""]);
    conformance::suite(node).await.unwrap();
}

#[tokio::test]
async fn only_tables_of_compatible_versions_are_used() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/t.db", folder.path().display());
    let refused = Table::read_only(&url).await.unwrap_err().to_string();
    assert!(refused.contains("Table::migrate"), "{refused}");
    Table::migrate(&url).await.unwrap();
    Table::migrate(&url).await.unwrap();
    Table::read_only(&url).await.unwrap();

    let mut connection = SqliteConnection::connect(&url).await.unwrap();
    let mut apply = async |version: i64| {
        let row = "INSERT INTO authmesh_tokens_migrations (version, description, success, checksum, execution_time) \
            VALUES ($1, 'later', true, x'00', 0)";
        sqlx::query(row).bind(version).execute(&mut connection).await.unwrap();
    };
    apply(101).await;
    Table::read_only(&url)
        .await
        .expect("an addition does not disturb older programs");
    Table::migrate(&url)
        .await
        .expect("an older program leaves a newer table as it is");
    apply(200).await;
    let refused = Table::read_only(&url).await.unwrap_err();
    assert!(
        matches!(&refused, Error::Unavailable { what, .. } if what.contains("upgrade authmesh")),
        "{refused}"
    );
}

#[tokio::test]
async fn an_invalid_address_is_named_without_its_password() {
    for url in [
        "",
        "mysql://u:s3cret@host/db",
        "postgres://u:s3cret@host:port/db",
        "sqlite:///no/such/folder/t.db",
    ] {
        let refused = Table::read_only(url).await.unwrap_err().to_string();
        assert!(refused.contains("invalid"), "{url}: {refused}");
        assert!(!refused.contains("s3cret"), "{url}: {refused}");
    }
}

/// Supabase grants its API roles all privileges on each new table, and serves the table to them over HTTP.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn roles_of_a_public_api_lose_their_access_to_the_table() {
    let server = Postgres::start().await;
    let mut connection = PgConnection::connect(&server.url()).await.unwrap();
    let supabase = "CREATE ROLE anon; CREATE ROLE authenticated; CREATE ROLE nodes; \
        ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated, nodes, PUBLIC";
    sqlx::raw_sql(supabase).execute(&mut connection).await.unwrap();
    for _ in 0..2 {
        Table::migrate(&server.url()).await.unwrap();
        let with_access = "SELECT DISTINCT role FROM unnest(ARRAY['anon', 'authenticated', 'nodes']) role, \
            unnest(ARRAY['authmesh_tokens', 'authmesh_tokens_migrations']) name \
            WHERE has_table_privilege(role, name, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE')";
        let roles = sqlx::query_scalar::<_, String>(with_access).fetch_all(&mut connection);
        assert_eq!(roles.await.unwrap(), ["nodes"]);
        // A table that an earlier version created, or that was restored from a dump.
        let open = sqlx::raw_sql("GRANT ALL ON authmesh_tokens TO anon");
        open.execute(&mut connection).await.unwrap();
    }
}
