//! Many nodes on one PostgreSQL, transactions of the caller, and a database that is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_core::Fault;
use authmesh_test_support::eventually;
use authmesh_test_support::postgres::Postgres;
use authmesh_tokens::{Error, NewToken, PartialEffect, Refusal, SqlStore, Table};
use serde_json::json;
use sqlx::{PgPool, SqlitePool};
use tokio::task::JoinSet;

use crate::links::refused;
use crate::setup::{AUDIENCE, TokenCluster};
use crate::signing::{kids, sign};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn only_one_concurrent_use_of_a_link_succeeds() {
    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(16, &server).await;
    let email = json!({"email": "new@example.com"});
    let link = setup.tokens[0]
        .create(NewToken::link("reset", "alice").data(email.clone()))
        .await
        .unwrap();
    // Another one, which the first use ends.
    let second = setup.tokens[1].create(NewToken::link("reset", "alice")).await.unwrap();
    for tokens in &setup.tokens {
        tokens.peek("reset", &link.value).await.expect("looking uses nothing");
    }
    let mut tries = JoinSet::new();
    for n in 0..1000 {
        let tokens = setup.tokens[n % 16].clone();
        let value = if n % 3 == 0 { &second.value } else { &link.value }.clone();
        tries.spawn(async move { tokens.consume("reset", &value).await });
    }
    let mut used = Vec::new();
    while let Some(tried) = tries.join_next().await {
        match tried.unwrap() {
            Ok(record) => used.push(record),
            Err(error) => assert_eq!(error, Error::Refused(Refusal::Ended)),
        }
    }
    assert_eq!(used.len(), 1);
    for tokens in &setup.tokens {
        for value in [&link.value, &second.value] {
            eventually("no page shows a used link", async || {
                tokens.peek("reset", value).await.is_err()
            })
            .await;
        }
    }
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn link_is_consumed_only_if_the_transaction_commits() {
    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(2, &server).await;
    let tokens = &setup.tokens[0];
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    let link = tokens
        .create(NewToken::link("reset", "alice").also_revokes("session"))
        .await
        .unwrap();
    let pool = PgPool::connect(&server.url()).await.unwrap();

    // The new password is too short, so the transaction is rolled back.
    let mut transaction = pool.begin().await.unwrap();
    tokens
        .consume_in(&mut *transaction, "reset", &link.value)
        .await
        .unwrap();
    transaction.rollback().await.unwrap();
    tokens.peek("reset", &link.value).await.expect("the link still works");
    tokens.refresh(&session.value).await.unwrap();

    let mut transaction = pool.begin().await.unwrap();
    let used = tokens
        .consume_in(&mut *transaction, "reset", &link.value)
        .await
        .unwrap();
    assert_eq!(used.owner, "alice");
    transaction.commit().await.unwrap();
    assert_eq!(
        refused(setup.tokens[1].peek("reset", &link.value).await),
        Refusal::Ended
    );
    assert_eq!(refused(tokens.refresh(&session.value).await), Refusal::Ended);
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn link_can_be_consumed_in_a_sqlite_transaction() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/t.db", folder.path().display());
    Table::migrate(&url).await.unwrap();
    let setup = TokenCluster::on(1, SqlStore::new(&url).unwrap()).await;
    let link = setup.tokens[0].create(NewToken::link("invite", "alice")).await.unwrap();
    let pool = SqlitePool::connect(&url).await.unwrap();
    let mut transaction = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    setup.tokens[0]
        .consume_in(&mut *transaction, "invite", &link.value)
        .await
        .unwrap();
    transaction.commit().await.unwrap();
    assert_eq!(
        refused(setup.tokens[0].consume("invite", &link.value).await),
        Refusal::Ended
    );
    setup.mesh.shutdown().await;
}

/// No refresh that is under way when a session ends leaves an access token behind.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn concurrent_refreshes_agree_and_none_escapes_revocation() {
    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(8, &server).await;
    let session = setup.tokens[0].create(NewToken::session("alice")).await.unwrap();
    let mut refreshes = JoinSet::new();
    for n in 0..64 {
        let tokens = setup.tokens[n % 8].clone();
        let value = session.value.clone();
        refreshes.spawn(async move { tokens.refresh(&value).await.unwrap().value });
    }
    let mut next = refreshes.join_all().await;
    next.dedup();
    assert_eq!(next.len(), 1, "all holders of a token get the same successor");

    let mut refreshes = JoinSet::new();
    for n in 0..64 {
        let tokens = setup.tokens[n % 8].clone();
        let value = next[0].clone();
        refreshes.spawn(async move {
            let refreshed = tokens.refresh(&value).await.ok()?;
            tokens.sign(refreshed.claims(AUDIENCE)).ok()
        });
    }
    setup.tokens[3].revoke(session.id).await.unwrap();
    while let Some(token) = refreshes.join_next().await {
        let Some(token) = token.unwrap() else { continue };
        for node in 0..8 {
            setup.until_refused(node, &token, "no access token is left").await;
        }
    }
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn sixteen_nodes_create_only_one_initial_signing_key() {
    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(16, &server).await;
    let all: BTreeSet<_> = setup.tokens.iter().map(kids).collect();
    assert_eq!(all.iter().map(Vec::len).collect::<Vec<_>>(), [1]);
    let token = sign(&setup.tokens[3]);
    setup.node(9).verifier().verify(&token).await.unwrap();
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn cached_keys_work_and_can_be_revoked_without_the_database() {
    let mut server = Postgres::start().await;
    Table::migrate(&server.url()).await.unwrap();
    let url = server.url();
    let timeout = Duration::from_secs(3);
    let setup = TokenCluster::with(2, move |_| {
        Table::new(SqlStore::new(&url).unwrap().statement_timeout(timeout))
    })
    .await;
    let tokens = &setup.tokens[0];
    let key = tokens.create(NewToken::api_key("alice")).await.unwrap();
    let other = tokens.create(NewToken::api_key("alice")).await.unwrap();
    let session = tokens.create(NewToken::session("alice")).await.unwrap();
    setup.node(1).verifier().verify(&key.value).await.unwrap();
    server.stop().await;

    setup
        .node(1)
        .verifier()
        .verify(&key.value)
        .await
        .expect("the answer is in memory");
    let unknown = setup.node(1).verifier().verify(&other.value).await.unwrap_err();
    assert_eq!(unknown.fault(), Fault::Service, "an outage is no verdict: {unknown}");
    let failed = tokens.refresh(&session.value).await.unwrap_err();
    assert!(matches!(
        failed,
        Error::Unavailable {
            done: PartialEffect::Nothing,
            ..
        }
    ));
    let failed = tokens.revoke(key.id).await.unwrap_err();
    assert!(
        matches!(
            failed,
            Error::Unavailable {
                done: PartialEffect::RevokedInCluster,
                ..
            }
        ),
        "{failed}"
    );
    setup.until_refused(1, &key.value, "the key is refused").await;

    server.restart().await;
    for tokens in &setup.tokens {
        eventually("the node reaches the database", async || {
            tokens.unused(Duration::ZERO, None).await.is_ok()
        })
        .await;
    }
    // After a scan for revoked records has timed out, the nodes pause for 20 times as long.
    setup.mesh.clock().skip(40 * timeout);
    eventually("the end is written without another call", async || {
        let read = setup.tokens[1].get(key.id).await;
        read.is_ok_and(|key| key.unwrap().ended_at.is_some())
    })
    .await;
    eventually("the session goes on", async || {
        tokens.refresh(&session.value).await.is_ok()
    })
    .await;
    setup.mesh.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn error_explains_a_read_only_or_slow_database() {
    let server = Postgres::start().await;
    let setup = TokenCluster::on_postgres(1, &server).await;
    let key = setup.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    let failure = async |store: SqlStore| {
        let other = TokenCluster::on(1, store).await;
        let failed = other.tokens[0].create(NewToken::api_key("alice")).await.unwrap_err();
        other
            .node(0)
            .verifier()
            .verify(&key.value)
            .await
            .expect("it can be read");
        other.mesh.shutdown().await;
        failed.to_string()
    };
    let read_only = format!("{}?options[default_transaction_read_only]=on", server.url());
    let failed = failure(SqlStore::new(&read_only).unwrap()).await;
    assert!(failed.contains("read-only transaction"), "{failed}");

    let pool = PgPool::connect(&server.url()).await.unwrap();
    let mut busy = pool.begin().await.unwrap();
    let lock = "LOCK TABLE authmesh_tokens IN SHARE MODE";
    sqlx::query(lock).execute(&mut *busy).await.unwrap();
    let timeout = Duration::from_millis(300);
    let failed = failure(SqlStore::new(&server.url()).unwrap().statement_timeout(timeout)).await;
    assert!(failed.contains("no response within 300ms"), "{failed}");
    busy.rollback().await.unwrap();
    setup.tokens[0].create(NewToken::api_key("alice")).await.unwrap();
    setup.mesh.shutdown().await;
}
