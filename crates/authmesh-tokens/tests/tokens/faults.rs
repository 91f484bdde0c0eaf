//! Databases that are down, restart, are full or only read.

use std::str::FromStr as _;
use std::sync::atomic::Ordering;
use std::time::Duration;

use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{Claims, Error, NewToken, PartialEffect, Row, SqlStore, Store as _, StoreError, Table, TokenId};
use sqlx::PgPool;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::faulty_store::FaultyStore;
use crate::setup::{AUDIENCE, TokenCluster, row};

async fn store_of(server: &Postgres, timeout: Duration) -> SqlStore {
    Table::migrate(&server.url()).await.unwrap();
    SqlStore::new(&server.url()).unwrap().statement_timeout(timeout)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn calls_wait_for_a_failover_but_not_for_a_database_that_is_down() {
    let timeout = Duration::from_secs(4);
    let mut server = Postgres::start().await;
    let store = store_of(&server, timeout).await;
    let first = row(1);
    store.insert(&first).await.unwrap();

    server.stop().await;
    let waiting = store.clone();
    let id = first.id;
    let waiting = tokio::spawn(async move { waiting.statement_timeout(Duration::from_secs(60)).get(id).await });
    server.restart().await;
    assert_eq!(waiting.await.unwrap(), Ok(Some(first.clone())));

    server.stop().await;
    let began = Instant::now();
    store.get(first.id).await.unwrap_err();
    assert!(began.elapsed() >= timeout);
    let began = Instant::now();
    eventually("the error gives the reason", async || {
        let refused = store.get(first.id).await;
        matches!(refused, Err(StoreError::Unavailable(why)) if why.contains("refused"))
    })
    .await;
    assert!(began.elapsed() < timeout, "a call waited for a database that is down");
    server.restart().await;
    eventually("the database is used again", async || store.get(first.id).await.is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn uncached_api_keys_work_two_seconds_after_an_outage() {
    let store = FaultyStore::default();
    let setup = TokenCluster::on(1, store.clone()).await;
    let verifier = setup.node(0).verifier();

    // The backoff is random, so one round could pass by luck.
    for _ in 0..4 {
        let key = setup.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
        store.is_down.store(true, Ordering::SeqCst);
        for _ in 0..30 {
            sleep(Duration::from_secs(1)).await;
            verifier.verify(&key.value).await.unwrap_err();
        }

        store.is_down.store(false, Ordering::SeqCst);
        sleep(Duration::from_secs(2)).await;
        verifier.verify(&key.value).await.unwrap();
    }
}

/// As a server does that restarts or hands over to another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn broken_connections_fail_no_call() {
    let server = Postgres::start().await;
    let store = store_of(&server, Duration::from_secs(60)).await;
    let other = PgPool::connect(&server.url()).await.unwrap();
    let break_all = async || {
        let mut calls = JoinSet::new();
        for _ in 0..8 {
            let store = store.clone();
            calls.spawn(async move { store.page(row(0).id, 1).await });
        }
        assert!(calls.join_all().await.iter().all(Result::is_ok));
        let broken =
            "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name = 'authmesh'";
        let broken: i64 = sqlx::query_scalar(broken).fetch_one(&other).await.unwrap();
        assert!(broken > 0);
    };
    let first = row(1);
    let changed = Row { version: 2, ..row(1) };
    break_all().await;
    assert_eq!(store.insert(&first).await, Ok(true));
    break_all().await;
    assert_eq!(store.swap(&changed).await, Ok(true));
    break_all().await;
    assert_eq!(store.get(first.id).await, Ok(Some(changed)));
    break_all().await;
    assert_eq!(store.end("user-1", ["reset", "reset"], 20).await, Ok(vec![first.id]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_or_full_database_still_serves_reads() {
    for (begin, end, why) in [
        ("PRAGMA query_only = ON", "PRAGMA query_only = OFF", "readonly"),
        // As many as there are.
        ("PRAGMA max_page_count = 1", "PRAGMA max_page_count = 1000000", "full"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("sqlite://{}/t.db", folder.path().display());
        Table::migrate(&url).await.unwrap();
        let pool = SqlitePoolOptions::new().max_connections(1);
        let pool = pool
            .connect_with(SqliteConnectOptions::from_str(&url).unwrap())
            .await
            .unwrap();
        let setup = TokenCluster::on(1, SqlStore::from(pool.clone())).await;
        let tokens = &setup.tokens[0];
        let verifier = setup.node(0).verifier();
        let key = tokens.create(NewToken::api_key("alice")).await.unwrap();

        sqlx::query(begin).execute(&pool).await.unwrap();
        let large = || NewToken::api_key("bob").data("x".repeat(4000));
        let refused = tokens.create(large()).await.unwrap_err();
        assert!(
            matches!(&refused, Error::Unavailable { what, .. } if what.contains(why)),
            "{refused}"
        );
        // Another signing key is due, and cannot be added.
        setup.mesh.clock().skip(Duration::from_secs(31 * 86_400));
        eventually("what was issued is accepted", async || {
            let signed = tokens.sign(Claims::new("alice", AUDIENCE)).unwrap();
            verifier.verify(&signed).await.is_ok() && verifier.verify(&key.value).await.is_ok()
        })
        .await;
        if let Err(refused) = tokens.revoke(key.id).await {
            assert!(
                matches!(
                    refused,
                    Error::Unavailable {
                        done: PartialEffect::RevokedInCluster,
                        ..
                    }
                ),
                "{refused}"
            );
        }
        verifier.verify(&key.value).await.unwrap_err();

        sqlx::query(end).execute(&pool).await.unwrap();
        tokens.create(large()).await.unwrap();
        tokens.revoke(key.id).await.unwrap();
        let ended: Option<TokenId> = tokens
            .get(key.id)
            .await
            .unwrap()
            .filter(|key| key.ended_at.is_some())
            .map(|key| key.id);
        assert_eq!(ended, Some(key.id));
        setup.mesh.shutdown().await;
    }
}

/// The server cancels a request that waits too long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn deleting_an_owner_revokes_their_access_tokens_before_the_database_responds() {
    let mut server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(1, &server).await;
    let tokens = &setup.tokens[0];
    let signed = ["alice", "bob"].map(|owner| tokens.sign(Claims::new(owner, AUDIENCE)).unwrap());
    for token in &signed {
        setup.node(0).verifier().verify(token).await.unwrap();
    }
    server.stop().await;
    let refusals = async {
        for token in &signed {
            setup.until_refused(0, token, "the token is revoked").await;
        }
    };
    tokio::select! {
        result = tokens.delete_owner("alice") => panic!("{result:?}"),
        result = tokens.end_for_service("bob", None) => panic!("{result:?}"),
        () = refusals => {}
    }
}
