//! Reads by key while a node deletes old rows, with few rows and with many.

use authmesh_test_support::bench::{Figure, quantile};
use authmesh_test_support::rng::Rng;
use authmesh_tokens::{SqlStore, Store as _};
use sqlx::types::Uuid;
use sqlx::{Executor as _, PgPool};

use super::{node, timed};

const READS: usize = 20_000;
/// The rows of the smaller table, and of the larger one. Every tenth is old enough to be deleted.
const FEW: i64 = 10_000;
const MANY: i64 = 10_000_000;
/// In milliseconds since 1970: when the lives of the others end.
const LATER: u128 = 2_000_000_000_000;

/// Rows like those of API keys, made one after another: each life ends a millisecond after the one before it.
const FILL: &str = "INSERT INTO authmesh_tokens \
    SELECT (lpad(to_hex(n + CASE WHEN n % 10 = 0 THEN 0 ELSE 2000000000000 END), 12, '0') || \
            '8' || substr(hash, 1, 3) || '8' || substr(hash, 4, 15))::uuid, \
        'user-' || (n / 4), 'api-key', 1, 1800000000, 9000000000, 0, NULL, convert_to('!' || hash, 'UTF8'), \
        '{\"scopes\":[\"read\",\"write\"],\"label\":\"nightly export\"}' \
    FROM (SELECT n, md5(n::text) hash FROM generate_series(1, $1::bigint) n OFFSET 0) rows";
const OLD: &str = "SELECT count(*) FROM authmesh_tokens WHERE id < $1";

pub(crate) async fn measure(url: &str, pool: &PgPool, quick: bool) -> Figure {
    let (many, reads) = if quick { (100_000, 2000) } else { (MANY, READS) };
    fill(pool, FEW).await;
    let few = while_sweeping(url, pool, reads).await.0;
    fill(pool, many).await;
    let (all, left) = while_sweeping(url, pool, reads).await;
    assert!(
        quick || left > 0,
        "the node had deleted everything before the last read"
    );
    Figure::new("tokens.read.p99.sweeping", all, "us")
        .beside("the same with 10,000 rows", few)
        .at_most_times(2.0)
}

/// Fills the table. Its indexes are built afterwards, which is faster.
async fn fill(pool: &PgPool, rows: i64) {
    let indexes = "SELECT indexname::text, indexdef FROM pg_indexes WHERE tablename = 'authmesh_tokens'";
    let indexes: Vec<(String, String)> = sqlx::query_as(indexes).fetch_all(pool).await.unwrap();
    let run = async |statement: String| pool.execute(sqlx::AssertSqlSafe(statement)).await.unwrap();
    run("TRUNCATE authmesh_tokens".into()).await;
    run("ALTER TABLE authmesh_tokens DROP CONSTRAINT authmesh_tokens_pkey".into()).await;
    for (name, _) in &indexes {
        run(format!("DROP INDEX IF EXISTS {name}")).await;
    }
    sqlx::query(FILL).bind(rows).execute(pool).await.unwrap();
    for (_, definition) in indexes {
        run(definition).await;
    }
    run("ALTER TABLE authmesh_tokens ADD PRIMARY KEY USING INDEX authmesh_tokens_pkey".into()).await;
    run("VACUUM ANALYZE authmesh_tokens".into()).await;
    run("CHECKPOINT".into()).await;
    // A server that holds so many rows has had the time to write them to its disk.
    let synced = tokio::process::Command::new("sync").status().await.unwrap();
    assert!(synced.success());
}

/// The 99th percentile of reads in microseconds, and how many old rows are left after the last one.
async fn while_sweeping(url: &str, pool: &PgPool, reads: usize) -> (f64, i64) {
    let ids = "SELECT id FROM authmesh_tokens WHERE id > $1 ORDER BY owner LIMIT 100000";
    let ids: Vec<Uuid> = sqlx::query_scalar(ids)
        .bind(Uuid::from_u128(LATER << 80))
        .fetch_all(pool)
        .await
        .unwrap();
    let store = SqlStore::new(url).unwrap();
    let mut random = Rng::new(7, &[]);
    let mut times = Vec::with_capacity(reads);
    // It begins to sweep at once.
    let (mesh, _tokens) = node(url).await;
    for _ in 0..reads {
        let id = ids[random.below(ids.len())].to_string().parse().unwrap();
        let (took, row) = timed(store.get(id)).await;
        assert!(row.unwrap().is_some());
        times.push(took);
    }
    mesh.shutdown().await;
    let left = sqlx::query_scalar(OLD).bind(Uuid::from_u128(LATER << 80));
    (quantile(&times, 0.99), left.fetch_one(pool).await.unwrap())
}
