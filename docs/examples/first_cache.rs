//! The first program of `docs/cache-data.md`, which says how to run it.

use std::time::Duration;

use authmesh::prelude::*;
use authmesh::{AuthMesh, Cache, Namespace};
use sqlx::PgPool;

type Error = Box<dyn std::error::Error + Send + Sync>;

async fn load_name(pool: PgPool, user: String) -> Result<Option<String>, sqlx::Error> {
    let query = sqlx::query_scalar("SELECT name FROM example_names WHERE id = $1").bind(user);
    query.fetch_optional(&pool).await
}

async fn save_name(pool: PgPool, user: String, name: String) -> Result<(), sqlx::Error> {
    let query = sqlx::query("INSERT INTO example_names VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET name = $2");
    query.bind(user).bind(name).execute(&pool).await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    let create = sqlx::query("CREATE TABLE IF NOT EXISTS example_names (id text PRIMARY KEY, name text NOT NULL)");
    create.execute(&pool).await?;

    let mesh = AuthMesh::builder().join_from_env()?.start().await?;
    let names: Cache<Option<String>> = mesh.cache(Namespace::new("names").lifetime(Duration::from_secs(600)))?;

    let user = String::from("alice");
    let (db, id) = (pool.clone(), user.clone());
    let change = move || save_name(db, id, "Alice L.".into());
    names.write([&user], change).await?.into_result()?;

    let name = names.get_or_load(user.clone(), move || load_name(pool, user)).await?;
    println!("{name:?}");

    mesh.shutdown().await;
    Ok(())
}
