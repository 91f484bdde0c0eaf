//! Caches names from PostgreSQL, and keeps serving them while the database is down.
//!
//! `DATABASE_URL=postgres://... cargo run -p authmesh-examples --example postgres_cache`. It creates the table
//! `example_names`. The guide is `docs/cache-data.md`.

use std::sync::Arc;
use std::time::Duration;

use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::{AuthMesh, Cache, Namespace};
use authmesh_examples::{Error, Login, listen, stop, try_this};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::net::TcpListener;

#[derive(Clone)]
struct App {
    names: Cache<Option<String>>,
    pool: PgPool,
}

/// A missing row is `Ok(None)`. With `fetch_one` it would be an error, and the cache would serve the deleted name.
async fn load_name(pool: PgPool, user: String) -> Result<Option<String>, Arc<sqlx::Error>> {
    let query = sqlx::query_scalar("SELECT name FROM example_names WHERE id = $1").bind(user);
    Ok(query.fetch_optional(&pool).await?)
}

async fn save_name(pool: PgPool, user: String, name: String) -> Result<(), sqlx::Error> {
    let query = sqlx::query("INSERT INTO example_names VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET name = $2");
    query.bind(user).bind(name).execute(&pool).await?;
    Ok(())
}

fn unavailable(error: impl std::fmt::Display) -> StatusCode {
    eprintln!("{error}");
    StatusCode::SERVICE_UNAVAILABLE
}

async fn read(State(App { names, pool }): State<App>, auth: Auth) -> Result<Json<Value>, StatusCode> {
    let user = auth.subject().ok_or(StatusCode::FORBIDDEN)?.to_owned();

    let read = names
        .get_or_load_with_age(user.clone(), || load_name(pool, user))
        .await
        .map_err(unavailable)?;

    Ok(Json(
        json!({ "name": *read.value, "age": read.age.as_secs(), "stale": read.is_stale }),
    ))
}

async fn rename(State(App { names, pool }): State<App>, auth: Auth, name: String) -> Result<StatusCode, StatusCode> {
    let user = auth.subject().ok_or(StatusCode::FORBIDDEN)?.to_owned();

    let written = names
        .write([user.clone()], || save_name(pool, user, name))
        .await
        .map_err(unavailable)?;
    written.into_result().map_err(unavailable)?;

    Ok(StatusCode::NO_CONTENT)
}

/// Serves until the process receives a stop signal.
pub async fn run(login: Login, listener: TcpListener, database_url: String, lifetime: Duration) -> Result<(), Error> {
    let pool = PgPool::connect(&database_url).await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS example_names (id text PRIMARY KEY, name text NOT NULL)")
        .execute(&pool)
        .await?;

    let mesh = login.add_to(AuthMesh::builder()).start().await?;
    let namespace = Namespace::new("names")
        .lifetime(lifetime)
        .stale_for(Duration::from_secs(3600))
        .load_timeout(Duration::from_secs(2));
    let names = mesh.cache(namespace)?;

    let app = Router::new()
        .route("/name", get(read).put(rename))
        .layer(mesh.layer())
        .with_state(App { names, pool });
    axum::serve(listener, app).with_graceful_shutdown(stop()).await?;
    mesh.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let database_url = std::env::var("DATABASE_URL").map_err(|_| "set DATABASE_URL to a PostgreSQL database")?;
    let login = Login::from_env();
    let listener = listen().await?;

    let token = login.token("alice", "profile", "s1");
    try_this(&listener, "204: stores a name", "-X PUT -d 'Alice L.'", &token, "/name");
    try_this(
        &listener,
        "the name. Stop PostgreSQL and repeat this: after 10 s, it is stale",
        "",
        &token,
        "/name",
    );

    run(login, listener, database_url, Duration::from_secs(10)).await
}
