//! Caches names and lists of them from PostgreSQL, and keeps serving them while the database is down.
//!
//! `DATABASE_URL=postgres://... cargo run -p authmesh-examples --example postgres_cache`. It creates the tables
//! `example_names` and `example_prices`. The guide is `docs/cache-data.md`.

use std::sync::Arc;
use std::time::Duration;

use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::{AuthMesh, Cache, CacheValue, Namespace};
use authmesh_examples::{Error, Login, listen, stop, try_this};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::net::TcpListener;

/// The tag of every list, because a new name can move a user to any page.
const ALL_LISTS: &str = "by-name";

#[derive(Clone)]
struct App {
    names: Cache<Option<String>>,
    /// The IDs on each page of the directory.
    lists: Cache<Vec<String>>,
    /// In cents, by the product's integer ID.
    prices: Cache<Option<i64>>,
    pool: PgPool,
}

/// A missing row is `Ok(None)`. With `fetch_one` it would be an error, and the cache would serve the deleted name.
async fn load_name(pool: PgPool, user: String) -> Result<Option<String>, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT name FROM example_names WHERE id = $1").bind(user);
    query.fetch_optional(&pool).await
}

async fn load_names(pool: PgPool, users: Vec<String>) -> Result<Vec<(String, String)>, sqlx::Error> {
    let query = sqlx::query_as("SELECT id, name FROM example_names WHERE id = ANY($1)").bind(users);
    query.fetch_all(&pool).await
}

async fn load_list(pool: PgPool, page: u32) -> Result<CacheValue<Vec<String>>, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT id FROM example_names ORDER BY name, id LIMIT 50 OFFSET 50 * $1");
    let users = query.bind(i64::from(page)).fetch_all(&pool).await?;
    Ok(CacheValue::new(users).tag(ALL_LISTS))
}

async fn load_prices(pool: PgPool, ids: Vec<String>) -> Result<Vec<(String, i64)>, sqlx::Error> {
    let query = sqlx::query_as("SELECT id::text, cents FROM example_prices WHERE id = ANY($1::bigint[])").bind(ids);
    query.fetch_all(&pool).await
}

/// Other readers see the change only at the commit, so only the commit runs inside the writes.
async fn save_name(App { names, lists, pool, .. }: App, user: String, name: String) -> Result<(), Error> {
    let query = sqlx::query("INSERT INTO example_names VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET name = $2");
    let mut transaction = pool.begin().await?;
    query.bind(&user).bind(name).execute(&mut *transaction).await?;

    let write_row = || async move {
        names.write([user], || transaction.commit()).await?.into_result()?;
        Ok::<_, Error>(())
    };
    lists.write_tagged([], [ALL_LISTS], write_row).await?.into_result()
}

async fn save_prices(App { prices, pool, .. }: App, ids: Vec<i64>, cents: i64) -> Result<(), Error> {
    let query = sqlx::query(
        "INSERT INTO example_prices SELECT DISTINCT unnest($1), $2 ON CONFLICT (id) DO UPDATE SET cents = $2",
    );
    let mut transaction = pool.begin().await?;
    query.bind(&ids).bind(cents).execute(&mut *transaction).await?;

    let keys = ids.iter().map(i64::to_string);
    prices.write(keys, || transaction.commit()).await?.into_result()?;
    Ok(())
}

fn unavailable(error: impl std::fmt::Display) -> StatusCode {
    eprintln!("{error}");
    StatusCode::SERVICE_UNAVAILABLE
}

async fn read(State(App { names, pool, .. }): State<App>, auth: Auth) -> Result<Json<Value>, StatusCode> {
    let user = auth.subject().ok_or(StatusCode::FORBIDDEN)?.to_owned();

    let read = names
        .get_or_load_with_age(user.clone(), || load_name(pool, user))
        .await
        .map_err(unavailable)?;

    Ok(Json(
        json!({ "name": *read.value, "age": read.age.as_secs(), "stale": read.is_stale }),
    ))
}

/// Takes at most two queries: one for the list, and one for all of its names that are not cached.
async fn directory(
    State(App { names, lists, pool, .. }): State<App>,
    Path(page): Path<u32>,
) -> Result<Json<Vec<String>>, StatusCode> {
    let list_pool = pool.clone();
    let users = lists
        .get_or_load(page.to_string(), move || load_list(list_pool, page))
        .await
        .map_err(unavailable)?;

    let results = names
        .get_or_load_many(users.to_vec(), move |missing| load_names(pool.clone(), missing))
        .await;
    let mut found = Vec::new();
    for name in results {
        found.extend(Arc::unwrap_or_clone(name.map_err(unavailable)?));
    }
    Ok(Json(found))
}

async fn rename(State(app): State<App>, auth: Auth, name: String) -> Result<StatusCode, StatusCode> {
    let user = auth.subject().ok_or(StatusCode::FORBIDDEN)?.to_owned();
    save_name(app, user, name).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT)
}

async fn quote(
    State(App { prices, pool, .. }): State<App>,
    Json(ids): Json<Vec<i64>>,
) -> Result<Json<Vec<Option<i64>>>, StatusCode> {
    let keys = ids.iter().map(i64::to_string);
    let prices = prices.get_or_load_many(keys, move |missing| load_prices(pool.clone(), missing));

    let mut found = Vec::new();
    for price in prices.await {
        found.push(*price.map_err(unavailable)?);
    }
    Ok(Json(found))
}

async fn reprice(
    State(app): State<App>,
    Path(cents): Path<i64>,
    Json(ids): Json<Vec<i64>>,
) -> Result<StatusCode, StatusCode> {
    save_prices(app, ids, cents).await.map_err(unavailable)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Serves until the process receives a stop signal.
pub async fn run(login: Login, listener: TcpListener, database_url: String, lifetime: Duration) -> Result<(), Error> {
    let pool = PgPool::connect(&database_url).await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS example_names (id text PRIMARY KEY, name text NOT NULL)")
        .execute(&pool)
        .await?;
    sqlx::query("CREATE TABLE IF NOT EXISTS example_prices (id bigint PRIMARY KEY, cents bigint NOT NULL)")
        .execute(&pool)
        .await?;

    let mesh = login.add_to(AuthMesh::builder()).start().await?;
    let namespace = Namespace::new("names")
        .lifetime(lifetime)
        .stale_for(Duration::from_secs(3600))
        .load_timeout(Duration::from_secs(2));
    let names = mesh.cache(namespace)?;
    let lists = mesh.cache(
        Namespace::new("lists")
            .lifetime(lifetime)
            .stale_for(Duration::from_secs(3600)),
    )?;
    let prices = mesh.cache(Namespace::new("prices").lifetime(lifetime))?;

    let app = Router::new()
        .route("/name", get(read).put(rename))
        .route("/directory/{page}", get(directory))
        .route("/quote", post(quote))
        .route("/prices/{cents}", put(reprice))
        .layer(mesh.layer())
        .with_state(App {
            names,
            lists,
            prices,
            pool,
        });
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
    try_this(&listener, "the first 50 names", "", &token, "/directory/0");
    try_this(
        &listener,
        "the name. Stop PostgreSQL and repeat this: after 10 s, it is stale",
        "",
        &token,
        "/name",
    );

    run(login, listener, database_url, Duration::from_secs(10)).await
}
