//! A custom key store, and its test with a real PostgreSQL. `Builder::publish_keys` explains such stores.

use std::sync::Arc;
use std::time::Duration;

use authmesh::ports::{BoxFuture, KeyStore, PortError};
use authmesh::testkit::{TestIssuer, eventually};
use authmesh::{AuthMesh, Builder};
use authmesh_test_support::postgres::Postgres;
use serde_json::Value;
use sqlx::PgPool;

#[derive(Debug)]
struct KeyTable(PgPool);

impl KeyStore for KeyTable {
    fn get<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<Option<String>, PortError>> {
        let sql = "SELECT jwk FROM signing_keys WHERE issuer = $1 AND kid = $2 AND expires_at > now()";
        let query = sqlx::query_scalar(sql).bind(issuer).bind(kid);
        Box::pin(async { query.fetch_optional(&self.0).await.map_err(port_error) })
    }

    fn put<'a>(
        &'a self,
        issuer: &'a str,
        kid: &'a str,
        jwk: String,
        lifetime: Duration,
    ) -> BoxFuture<'a, Result<(), PortError>> {
        let sql = "INSERT INTO signing_keys VALUES ($1, $2, $3, now() + make_interval(secs => $4))
                   ON CONFLICT (issuer, kid) DO UPDATE SET jwk = $3, expires_at = excluded.expires_at";
        let seconds = lifetime.as_secs_f64();
        let query = sqlx::query(sql).bind(issuer).bind(kid).bind(jwk).bind(seconds);
        Box::pin(async { query.execute(&self.0).await.map(drop).map_err(port_error) })
    }

    fn remove<'a>(&'a self, issuer: &'a str, kid: &'a str) -> BoxFuture<'a, Result<(), PortError>> {
        let sql = "DELETE FROM signing_keys WHERE issuer = $1 AND kid = $2";
        let query = sqlx::query(sql).bind(issuer).bind(kid);
        Box::pin(async { query.execute(&self.0).await.map(drop).map_err(port_error) })
    }
}

fn port_error(error: sqlx::Error) -> PortError {
    PortError::Unknown(error.to_string())
}

async fn publish_keys(builder: Builder, pool: PgPool) -> sqlx::Result<Builder> {
    let sql = "CREATE TABLE IF NOT EXISTS signing_keys
               (issuer text, kid text, jwk text, expires_at timestamptz, PRIMARY KEY (issuer, kid))";
    sqlx::query(sql).execute(&pool).await?;
    Ok(builder.publish_keys(Arc::new(KeyTable(pool))))
}

/// The issuer's only key, as a JWK.
fn only_key(issuer: &TestIssuer) -> Value {
    serde_json::from_slice::<Value>(&issuer.document()).unwrap()["keys"][0].take()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_table_follows_a_key_rotation() {
    let database = Postgres::start().await;
    let pool = PgPool::connect(&database.url()).await.unwrap();
    let issuer = TestIssuer::new();
    let builder = publish_keys(issuer.add_to(AuthMesh::builder()), pool.clone()).await;
    let mesh = builder.unwrap().start().await.unwrap();

    let table = KeyTable(pool);
    let has = async |key: &Value| {
        let stored = table.get(issuer.url(), key["kid"].as_str().unwrap()).await.unwrap();
        stored.is_some_and(|jwk| serde_json::from_str::<Value>(&jwk).unwrap()["kid"] == key["kid"])
    };
    let old_key = only_key(&issuer);
    eventually("the key is stored", || has(&old_key)).await;

    issuer.rotate();
    issuer.retire_old_keys();
    mesh.refresh_keys(issuer.url()).await.unwrap().unwrap();
    let new_key = only_key(&issuer);
    eventually("the new key is stored", || has(&new_key)).await;
    eventually("the old key is removed", || async { !has(&old_key).await }).await;
    mesh.shutdown().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_key_is_replaced_and_expires() {
    let database = Postgres::start().await;
    let pool = PgPool::connect(&database.url()).await.unwrap();
    drop(publish_keys(AuthMesh::builder(), pool.clone()).await.unwrap());
    let table = KeyTable(pool);

    let hour = Duration::from_secs(3600);
    for (jwk, lifetime, expected) in [
        ("first", hour, Some("first")),
        ("second", hour, Some("second")),
        ("expired", Duration::ZERO, None),
    ] {
        table.put("issuer", "kid", jwk.to_owned(), lifetime).await.unwrap();
        assert_eq!(table.get("issuer", "kid").await.unwrap().as_deref(), expected);
    }
}
