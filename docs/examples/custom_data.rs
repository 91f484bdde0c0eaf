//! Custom claims, and your own data in the coherent cache: profiles with tags, and writes that leave no stale copies.
//!
//! `cargo run -p authmesh-examples --example custom_data`. The guide is `docs/cache-data.md`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use authmesh::axum::Auth;
use authmesh::prelude::*;
use authmesh::{AuthMesh, Cache, CacheValue, ChangeResult, Namespace};
use authmesh_examples::{Error, Login, listen, stop, try_this};
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// Custom claims of this service. A token whose claims do not match this type is refused with 401.
#[derive(Debug, Deserialize)]
pub struct Claims {
    /// The company that the caller works for.
    #[serde(default = "no_tenant")]
    tenant: String,
}

fn no_tenant() -> String {
    "none".to_owned()
}

/// The cached data.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Profile {
    /// Display name of the user.
    name: String,
    /// How many profiles were read from the database so far. Shows what the cache saves.
    reads: u64,
}

/// Takes the place of your database.
#[derive(Debug, Default)]
pub struct Database(Mutex<(BTreeMap<String, String>, u64)>);

impl Database {
    fn read(&self, user: &str) -> Profile {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.1 += 1;
        let name = state.0.get(user).cloned().unwrap_or_else(|| user.to_owned());
        Profile { name, reads: state.1 }
    }

    /// Fails as a database does: nothing has changed then.
    fn write(&self, user: &str, name: String) -> Result<(), &'static str> {
        if name.is_empty() {
            return Err("a user must have a name");
        }
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.0.insert(user.to_owned(), name);
        Ok(())
    }
}

#[derive(Clone)]
struct App {
    profiles: Cache<Profile>,
    database: Arc<Database>,
}

/// The key of a user's profile. It includes the tenant, because a subject is unique only within its tenant.
fn key(auth: &Auth<Claims>) -> String {
    format!("{}/{}", auth.claims().tenant, auth.subject().unwrap_or_default())
}

/// Answers from memory, from the shared cache, or from the database, which only one node reads.
async fn profile(State(app): State<App>, auth: Auth<Claims>) -> Result<Json<Profile>, StatusCode> {
    let user = key(&auth);
    let tag = format!("tenant:{}", auth.claims().tenant);
    let database = Arc::clone(&app.database);
    let load = {
        let user = user.clone();
        move || async move { Ok::<_, ()>(CacheValue::new(database.read(&user)).tag(tag)) }
    };
    let profile = app.profiles.get_or_load(&user, load).await;
    profile
        .map(|profile| Json((*profile).clone()))
        .map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
}

/// Changes the database. `write` keeps every node from caching the key meanwhile, and invalidates it before and after the
/// change. So no node serves the old name for long, even if this node fails.
async fn rename(State(app): State<App>, auth: Auth<Claims>, name: String) -> StatusCode {
    let user = key(&auth);
    let database = Arc::clone(&app.database);
    let changed = user.clone();
    // This database changes nothing after an error, so the key can be cached again at once.
    let change = move || async move { ChangeResult::new(database.write(&changed, name)).definite_if(|_| true) };
    match app.profiles.write([&user], change).await {
        // `write` itself has worked, but the database has refused.
        Ok(written) if written.result().is_err() => StatusCode::UNPROCESSABLE_ENTITY,
        Ok(written) if written.committed => StatusCode::NO_CONTENT,
        // Changed, but not yet confirmed for the other nodes.
        Ok(_) => StatusCode::ACCEPTED,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Invalidates all profiles of the caller's tenant on every node, in one step.
async fn forget_tenant(State(app): State<App>, auth: Auth<Claims>) -> StatusCode {
    let tag = format!("tenant:{}", auth.claims().tenant);
    match app.profiles.invalidate_tag(&tag).await {
        Ok(_) => StatusCode::NO_CONTENT,
        Err(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Serves until the process receives a stop signal.
pub async fn run(login: Login, listener: TcpListener) -> Result<(), Error> {
    let mesh = login.add_to(AuthMesh::builder()).start().await?;
    let app = App {
        // Declare each namespace once: its name belongs to one type.
        profiles: mesh.cache(Namespace::new("profiles").lifetime(Duration::from_secs(600)))?,
        database: Arc::default(),
    };
    let app = Router::new()
        .route("/me", get(profile).put(rename))
        .route("/tenant/forget", post(forget_tenant))
        .layer(mesh.layer())
        .with_state(app);
    axum::serve(listener, app).with_graceful_shutdown(stop()).await?;
    mesh.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let login = Login::from_env();
    let listener = listen().await?;
    let token = match &login {
        Login::Embedded(issuer) => issuer.mint().subject("alice").claim("tenant", "acme").sign(),
        Login::Provider { .. } => "$TOKEN".to_owned(),
    };
    try_this(
        &listener,
        "the database is read only once, however often you repeat this",
        "",
        &token,
        "/me",
    );
    try_this(
        &listener,
        "204: the next read sees it",
        "-X PUT -d 'Alice L.'",
        &token,
        "/me",
    );
    try_this(
        &listener,
        "204: all profiles of acme are read again",
        "-X POST",
        &token,
        "/tenant/forget",
    );
    run(login, listener).await
}
