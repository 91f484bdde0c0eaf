//! A node opens the tables in `tests/stored-data`, which the first build with token records wrote.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use authmesh_core::{AuthMesh, VerifyError};
use authmesh_test_support::postgres::Postgres;
use authmesh_test_support::repository;
use authmesh_testkit::TestClock;
use authmesh_tokens::{Refusal, Table, WithTokens as _};
use serde_json::{Value, json};

use crate::links::refused;
use crate::setup::AUDIENCE;

fn fixture(name: &str) -> PathBuf {
    repository::root().join("tests/stored-data/a88deed7").join(name)
}

/// Starts a node at the time of the fixture, and uses each token in the file `values`. The node has no revocations, so
/// only the rows decide.
async fn assert_records_work(url: &str, values: &str) {
    let values: Value = serde_json::from_slice(&fs::read(fixture(values)).unwrap()).unwrap();
    let value = |name: &str| values[name].as_str().unwrap();
    let clock = Arc::new(TestClock::at(values["written_at"].as_u64().unwrap()));
    let table = Table::open(url, fixture("tokens-ring.toml")).await.unwrap();
    let table = table.with_imported().clock(clock.clone());
    let builder = AuthMesh::builder().clock(clock);
    let mesh = builder.tokens(&table, value("issuer"), AUDIENCE).start().await.unwrap();
    let tokens = table.tokens(&mesh).await.unwrap();
    let verifier = mesh.verifier();

    for (name, owner) in [
        ("api_key", "alice"),
        ("imported_api_key", "bob"),
        ("access_token", "alice"),
    ] {
        assert_eq!(verifier.verify(value(name)).await.expect(name).subject(), Some(owner));
    }
    let revoked = verifier.verify(value("revoked_api_key")).await;
    assert!(matches!(revoked, Err(VerifyError::Inactive)), "{revoked:?}");
    let keys = tokens.list_kind("alice", "api-key").await.unwrap();
    let key = keys.iter().find(|key| key.ended_at.is_none()).unwrap();
    assert_eq!(key.scopes, ["read"]);
    assert_eq!(key.label.as_deref(), Some("laptop"));
    assert_eq!(key.data, json!({"tenant": "acme"}));

    let session = tokens.refresh(value("refresh_token")).await.unwrap();
    let signed = tokens.sign(session.claims(AUDIENCE)).unwrap();
    assert_eq!(verifier.verify(&signed).await.unwrap().subject(), Some("alice"));
    // With PostgreSQL, the database's real clock also decides which key signs.
    if url.starts_with("sqlite:") {
        let header = |token: &str| token.split('.').next().unwrap().to_owned();
        assert_eq!(header(&signed), header(value("access_token")), "the stored key signs");
    }
    assert_eq!(
        refused(tokens.refresh(value("revoked_refresh_token")).await),
        Refusal::Ended
    );

    let link = tokens.consume("confirm", value("link")).await.unwrap();
    assert_eq!(link.data, json!({"email": "alice@example.com"}));
    assert_eq!(
        refused(tokens.consume("reset", value("used_link")).await),
        Refusal::Ended
    );
    tokens.consume_code("sign-in", "alice", value("code")).await.unwrap();
    mesh.shutdown().await;
}

#[tokio::test]
async fn the_records_in_an_old_sqlite_file_still_work() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tokens.db");
    fs::copy(fixture("sqlite.db"), &file).unwrap();
    let url = format!("sqlite://{}", file.display());
    Table::migrate(&url).await.unwrap();
    assert_records_work(&url, "sqlite.json").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_records_in_an_old_postgres_table_work_with_and_without_the_later_migrations() {
    let server = Postgres::start().await;
    let dump = fs::read_to_string(fixture("postgres.sql")).unwrap();
    server.sql("postgres", &dump);
    assert_records_work(&server.url(), "postgres.json").await;

    server.sql("postgres", "DROP TABLE authmesh_tokens, authmesh_tokens_migrations");
    server.sql("postgres", &dump);
    Table::migrate(&server.url()).await.unwrap();
    assert_records_work(&server.url(), "postgres.json").await;
}
