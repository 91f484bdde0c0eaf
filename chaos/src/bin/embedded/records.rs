//! Routes that read and change the records of the mock database through the SDK's cache.

use std::error::Error;
use std::time::Duration;

use authmesh_chaos::database::STALE_LIFETIME;
use authmesh_core::{AuthMesh, Cache, Namespace, WhenBlind};
use authmesh_test_support::client::{Client, Method, http, try_send};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};

/// The environment variable with the address of the database.
const DATABASE_VAR: &str = "AUTHMESH_CHAOS_DATABASE";

pub(crate) fn database_address() -> Result<String, String> {
    std::env::var(DATABASE_VAR).map_err(|error| format!("{DATABASE_VAR}: {error}"))
}

#[derive(Clone)]
struct Records {
    versions: Cache<u64>,
    database_address: String,
    http: Client,
}

/// `GET /records/RECORD` returns the version of a record, `POST` increments it. `GET /stale/RECORD` reads the
/// replica with stale-serve, and `DELETE` invalidates that copy.
pub(crate) fn router(mesh: &AuthMesh) -> Result<Router, Box<dyn Error>> {
    // A blind node may serve outdated records, and the suite's checker could not tell that from a bug. `Deny` makes a
    // blind node bypass its cache.
    let namespace = Namespace::new("records").when_blind(WhenBlind::Deny);
    let records = Records {
        versions: mesh.cache(namespace)?,
        database_address: database_address()?,
        http: http(),
    };

    let namespace = Namespace::new("replica")
        .lifetime(STALE_LIFETIME)
        .stale_for(Duration::from_secs(600));
    let replica = Records {
        versions: mesh.cache(namespace)?,
        database_address: format!("{}/replica", records.database_address),
        http: http(),
    };

    Ok(Router::new()
        .route("/stale/{record}", get(read).delete(invalidate).with_state(replica))
        .route("/records/{record}", get(read).post(change))
        .with_state(records))
}

async fn read(State(records): State<Records>, Path(record): Path<String>) -> Result<String, StatusCode> {
    let load = {
        let records = records.clone();
        let record = record.clone();
        move || async move { records.query(Method::GET, &record).await }
    };
    match records.versions.get_or_load(&record, load).await {
        Ok(version) => Ok(version.to_string()),
        Err(error) => {
            tracing::warn!("could not read record {record}: {error:?}");
            Err(StatusCode::SERVICE_UNAVAILABLE)
        }
    }
}

async fn change(State(records): State<Records>, Path(record): Path<String>) -> Result<Json<Value>, StatusCode> {
    let write = {
        let records = records.clone();
        let record = record.clone();
        move || async move { records.query(Method::POST, &record).await }
    };
    let outcome = records.versions.write([&record], write).await;
    let outcome = outcome.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    let version = outcome.result().as_ref().map_err(|_| StatusCode::SERVICE_UNAVAILABLE)?;
    Ok(Json(json!({ "version": version, "committed": outcome.committed })))
}

async fn invalidate(State(records): State<Records>, Path(record): Path<String>) -> StatusCode {
    match records.versions.remove(record).await {
        Ok(state) if state.is_committed() => StatusCode::OK,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

impl Records {
    /// Calls the database, and returns the record's version.
    async fn query(&self, method: Method, record: &str) -> Result<u64, StatusCode> {
        let url = format!("http://{}/{record}", self.database_address);
        let request = self.http.request(method, url);
        let response = try_send(request).await.map_err(|_| StatusCode::BAD_GATEWAY)?;
        response.body.parse().map_err(|_| StatusCode::BAD_GATEWAY)
    }
}
