//! Token records, compared with the same SQL statements in plain sqlx, on a local PostgreSQL.
//!
//! ```text
//! cargo bench -p authmesh-tokens --bench tokens -- [--json FILE] [--quick] [--part calls|sweep]
//! ```
//!
//! The server does not wait for its disk, which would hide everything else. The references use a pool with sqlx's
//! defaults, and change the same columns of rows like ours, each by its key.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod sweep;

use std::process::ExitCode;
use std::time::Instant;

use authmesh_core::{AuthMesh, KeyRing};
use authmesh_test_support::bench::{self, Figure, median, runtime};
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{NewToken, Table, TokenId, Tokens, WithTokens as _};
use sqlx::PgPool;
use sqlx::types::Uuid;

const AUDIENCE: &str = "orders-api";
const READ: &str = "SELECT id, owner, kind, version, created_at, expires_at, used_at, ended_at, secret, data \
    FROM authmesh_tokens WHERE id = $1";
const REFRESH: &str =
    "UPDATE authmesh_tokens SET version = version + 1, expires_at = $2, used_at = $3, secret = $4 WHERE id = $1";
const USE: &str = "UPDATE authmesh_tokens SET version = version + 1, ended_at = $2 WHERE id = $1 AND ended_at IS NULL";

fn main() -> ExitCode {
    bench::run("tokens", |options| {
        runtime(2).block_on(async {
            let server = Postgres::start().await;
            Table::migrate(&server.url()).await.unwrap();
            let pool = PgPool::connect(&server.url()).await.unwrap();
            let mut figures = Vec::new();
            if options.wants("calls") {
                let rounds = if options.quick { 200 } else { 5_000 };
                figures.extend(calls(&server.url(), &pool, rounds).await);
            }
            if options.wants("sweep") {
                figures.push(sweep::measure(&server.url(), &pool, options.quick).await);
            }
            figures
        })
    })
}

/// A node of its own, so that no figure includes Redis.
async fn node(url: &str) -> (AuthMesh, Tokens) {
    let ring = KeyRing::new([1; 32], [[2; 32]]).unwrap();
    let table = Table::read_only(url).await.unwrap().ring(ring);
    let mesh = AuthMesh::builder().tokens(&table, "https://auth.example.com", AUDIENCE);
    let mesh = mesh.start().await.unwrap();
    let tokens = table.tokens(&mesh).await.unwrap();
    (mesh, tokens)
}

fn uuid(id: TokenId) -> Uuid {
    id.to_string().parse().unwrap()
}

/// Microseconds that `work` takes.
async fn timed<T>(work: impl Future<Output = T>) -> (f64, T) {
    let begin = Instant::now();
    let answer = work.await;
    (begin.elapsed().as_secs_f64() * 1e6, answer)
}

async fn calls(url: &str, pool: &PgPool, rounds: usize) -> Vec<Figure> {
    let (mesh, tokens) = node(url).await;
    let key = tokens
        .create(NewToken::api_key("alice").scopes(["read"]))
        .await
        .unwrap();
    let mut session = tokens.create(NewToken::session("alice")).await.unwrap();
    let other = tokens.create(NewToken::session("bob")).await.unwrap();
    let verifier = mesh.verifier();
    verifier.verify(&key.value).await.unwrap();
    let read = async |id: TokenId| sqlx::query(READ).bind(uuid(id)).fetch_one(pool).await.unwrap();
    let now = i64::try_from(other.record.created_at).unwrap();
    let refresh = async |id: TokenId| {
        read(id).await;
        let update = sqlx::query(REFRESH).bind(uuid(id)).bind(now + 86_400);
        update
            .bind(now)
            .bind([3_u8; 29].as_slice())
            .execute(pool)
            .await
            .unwrap()
    };
    let consume = async |id: TokenId| {
        read(id).await;
        sqlx::query(USE).bind(uuid(id)).bind(now).execute(pool).await.unwrap()
    };

    const HITS: u32 = 1000;
    let [mut hits, mut reads] = [const { Vec::new() }; 2];
    let [mut refreshes, mut sqlx_refreshes, mut consumes, mut sqlx_consumes] = [const { Vec::new() }; 4];
    for n in 0..rounds {
        let link = tokens
            .create(NewToken::link("reset", format!("user-{n}")))
            .await
            .unwrap();
        let other_link = tokens
            .create(NewToken::link("reset", format!("other-{n}")))
            .await
            .unwrap();
        let (took, ()) = timed(async {
            for _ in 0..HITS {
                verifier.verify(&key.value).await.unwrap();
            }
        })
        .await;
        hits.push(took / f64::from(HITS));
        reads.push(timed(read(key.id)).await.0);
        sqlx_refreshes.push(timed(refresh(other.id)).await.0);
        // Each use of a successor writes the row.
        let (took, refreshed) = timed(tokens.refresh(&session.value)).await;
        session = refreshed.unwrap();
        refreshes.push(took);
        sqlx_consumes.push(timed(consume(other_link.id)).await.0);
        let (took, used) = timed(tokens.consume("reset", &link.value)).await;
        used.unwrap();
        consumes.push(took);
    }
    mesh.shutdown().await;
    vec![
        Figure::new("tokens.api_key.hit", median(&hits), "us")
            .faster_than("the same row by sqlx", median(&reads))
            .at_least_times(100.0),
        Figure::new("tokens.refresh", median(&refreshes), "us")
            .beside("read and update by sqlx", median(&sqlx_refreshes))
            .at_most_times(1.2),
        Figure::new("tokens.consume", median(&consumes), "us")
            .beside("read and update by sqlx", median(&sqlx_consumes))
            .at_most_times(1.2),
    ]
}
