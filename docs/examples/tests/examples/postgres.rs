//! The example that caches rows of a real PostgreSQL.

use std::time::Duration;

use authmesh::testkit::{TestIssuer, eventually};
use authmesh_examples::Login;
use authmesh_test_support::postgres::Postgres;
use axum::http::Method;
use serde_json::json;

use crate::{Example, http, postgres_cache, send};

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_name_outlasts_an_outage_but_not_its_row() {
    let mut database = Postgres::start().await;
    let login = Login::Embedded(TestIssuer::new());
    let [alice, bob] = ["alice", "bob"].map(|user| login.token(user, "profile", "s1"));
    let app =
        Example::start(|listener| postgres_cache::run(login, listener, database.url(), Duration::from_secs(1))).await;
    let read = || async { app.get("/name", &alice).await.expect(200, "it is cached").json() };
    assert!(read().await["name"].is_null());
    app.ask(Method::PUT, "/name", &alice, "Alice L.")
        .await
        .expect(204, "the database is up");
    assert_eq!(read().await["name"], "Alice L.");

    database.stop().await;
    eventually("the name is stale", || async { read().await["stale"] == true }).await;
    assert_eq!(read().await["name"], "Alice L.");
    app.get("/name", &bob).await.expect(503, "it is not cached");

    database.restart().await;
    database.sql("postgres", "DELETE FROM example_names");
    eventually("the name is gone", || async { read().await["name"].is_null() }).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_new_name_changes_its_row_and_the_lists() {
    let mut database = Postgres::start().await;
    let login = Login::Embedded(TestIssuer::new());
    let [alice, bob] = ["alice", "bob"].map(|user| login.token(user, "profile", "s1"));
    let app =
        Example::start(|listener| postgres_cache::run(login, listener, database.url(), Duration::from_secs(600))).await;
    let directory = || async {
        app.get("/directory/0", &alice)
            .await
            .expect(200, "it is available")
            .json()
    };

    for (token, name, expected) in [
        (&bob, "Bob", json!(["Bob"])),
        (&alice, "Alice", json!(["Alice", "Bob"])),
        (&alice, "Zoe", json!(["Bob", "Zoe"])),
    ] {
        app.ask(Method::PUT, "/name", token, name)
            .await
            .expect(204, "the database is up");
        assert_eq!(directory().await, expected);
    }

    database.stop().await;
    assert_eq!(directory().await, json!(["Bob", "Zoe"]));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn one_write_covers_the_rows_of_a_large_transaction() {
    let database = Postgres::start().await;
    let login = Login::Embedded(TestIssuer::new());
    let token = login.token("alice", "profile", "s1");
    let app =
        Example::start(|listener| postgres_cache::run(login, listener, database.url(), Duration::from_secs(600))).await;
    let ids: Vec<i64> = (0..200).collect();
    let send_ids = async |method, path: &str| {
        let request = http().request(method, format!("{}{path}", app.base));
        send(request.bearer_auth(&token).json(&ids)).await
    };
    let quote = async || {
        send_ids(Method::POST, "/quote")
            .await
            .expect(200, "it is available")
            .json()
    };
    assert_eq!(quote().await, json!(vec![None::<i64>; ids.len()]));

    for cents in [100, 250] {
        send_ids(Method::PUT, &format!("/prices/{cents}"))
            .await
            .expect(204, "the database is up");
        assert_eq!(quote().await, json!(vec![cents; ids.len()]));
    }
}
