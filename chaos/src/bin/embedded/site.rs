//! The routes of a busy site: rows, pages of rows, tagged lists and sign-outs. An error's body says what went wrong.

use std::error::Error;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_chaos::database::NO_CONNECTION;
use authmesh_core::{AuthMesh, Cache, CacheValue, Namespace};
use authmesh_test_support::client::{Client, Method, http, try_send};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::records::database_address;

const STALE_FOR: Duration = Duration::from_secs(3_600);

type Response = Result<Json<Value>, (StatusCode, String)>;

#[derive(Clone)]
struct Site {
    versions: Cache<Option<u64>>,
    database: Database,
}

#[derive(Clone)]
struct Database {
    address: Arc<str>,
    http: Client,
    /// Stands for a pool, which keeps its connections until a query fails.
    is_connected: Arc<AtomicBool>,
}

impl Database {
    async fn connect(&self) -> Result<(), &'static str> {
        if !self.is_connected.load(Ordering::Relaxed) {
            self.send(Method::GET, "connection").await.map_err(|_| NO_CONNECTION)?;
            self.is_connected.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the version of each record. Commas separate the records.
    async fn query(self, method: Method, records: String) -> Result<Vec<u64>, String> {
        let response = self.send(method, &format!("batch/{records}")).await;
        let body = response.inspect_err(|_| self.is_connected.store(false, Ordering::Relaxed))?;
        serde_json::from_str(&body).map_err(|error| error.to_string())
    }

    async fn send(&self, method: Method, path: &str) -> Result<String, String> {
        let request = self.http.request(method, format!("http://{}/{path}", self.address));
        let response = try_send(request).await.map_err(|error| error.to_string())?;
        match response.status {
            200 => Ok(response.body),
            status => Err(format!("the database returned {status}")),
        }
    }
}

/// `GET /site/A,B` returns the versions of records. `POST /site/ROW` changes a row, and `POST /site/ROW,LIST` also a
/// list.
pub(crate) fn router(mesh: &AuthMesh) -> Result<Router, Box<dyn Error>> {
    let site = Site {
        versions: mesh.cache(Namespace::new("site").stale_for(STALE_FOR))?,
        database: Database {
            address: database_address()?.into(),
            http: http(),
            is_connected: Arc::default(),
        },
    };
    Ok(Router::new()
        .route("/site/{records}", get(read).post(write).with_state(site))
        .route("/sign-out", post(sign_out).with_state(mesh.clone())))
}

async fn read(State(site): State<Site>, Path(records): Path<String>) -> Response {
    if records.contains(',') {
        read_page(site, records.split(',').map(str::to_owned).collect()).await
    } else {
        read_one(site, records).await
    }
}

async fn read_one(Site { versions, database }: Site, record: String) -> Response {
    let version = versions.get_or_load(record.clone(), move || async move {
        let tag = tag_of(&record);
        let version = database.query(Method::GET, record).await?.pop();
        Ok::<_, String>(CacheValue::new(version).tag(&tag))
    });
    Ok(Json(json!([*version.await.map_err(unavailable)?])))
}

async fn read_page(Site { versions, database }: Site, rows: Vec<String>) -> Response {
    let results = versions.get_or_load_many(rows, move |missing: Vec<String>| {
        let query = database.clone().query(Method::GET, missing.join(","));
        async move { Ok::<_, String>(missing.into_iter().zip(query.await?)) }
    });
    let page: Result<Vec<Option<u64>>, _> = results
        .await
        .into_iter()
        .map(|row| row.map(|version| *version))
        .collect();
    Ok(Json(json!(page.map_err(unavailable)?)))
}

async fn write(State(Site { versions, database }): State<Site>, Path(records): Path<String>) -> Response {
    // `write` invalidates the row even if the change fails, and the row cannot be loaded again during an outage.
    database.connect().await.map_err(unavailable)?;
    let change = database.query(Method::POST, records.clone());
    let outcome = match records.split_once(',') {
        Some((row, list)) => versions.write_tagged([row], [tag_of(list).as_str()], || change).await,
        None => versions.write([&records], || change).await,
    };

    let outcome = outcome.map_err(unavailable)?;
    let committed = outcome.committed;
    let new_versions = outcome.into_result().map_err(unavailable)?;
    Ok(Json(json!({ "versions": new_versions, "committed": committed })))
}

fn tag_of(record: &str) -> String {
    format!("record:{record}")
}

#[derive(Deserialize)]
struct User {
    issuer: String,
    subject: String,
    wait_for_next_second: bool,
}

async fn sign_out(State(mesh): State<AuthMesh>, Json(user): Json<User>) -> Response {
    let sign_out = mesh.sign_out_subject_at(user.issuer, user.subject);
    match sign_out.wait_for_next_second(user.wait_for_next_second).await {
        Ok(receipt) => Ok(Json(json!(receipt))),
        Err(error) => Ok(Json(json!(error.receipt().ok_or_else(|| unavailable(&error))?))),
    }
}

fn unavailable(error: impl Debug) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error:?}"))
}
