//! A mock database behind HTTP, whose records are only version numbers. The nodes that embed the SDK cache them.

use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::history::RecordId;

/// Number of records in the steady [load](crate::load).
pub const RECORDS: RecordId = 16;
/// The records that a [busy](crate::busy) site invalidates by their keys.
pub const ROWS: Range<RecordId> = RECORDS..RECORDS + 4_000;
/// The records that a busy site invalidates by their tags.
pub const LISTS: Range<RecordId> = ROWS.end..ROWS.end + 400;
/// The delay between a read and its response. A record can change meanwhile, and then the old version must not be
/// cached.
const RESPONSE_DELAY: Duration = Duration::from_millis(10);

/// The lifetime of the records and responses that are served stale.
pub const STALE_LIFETIME: Duration = Duration::from_secs(3);

/// The error of a service that has not begun a write, because it could not connect to the database.
pub const NO_CONNECTION: &str = "no connection to the database";

#[derive(Debug, Clone, Copy)]
pub enum Availability {
    Up,
    Failing,
    Hanging,
}

impl Availability {
    async fn admit(self) -> Result<(), StatusCode> {
        match self {
            Self::Up => Ok(()),
            Self::Failing => Err(StatusCode::SERVICE_UNAVAILABLE),
            Self::Hanging => std::future::pending().await,
        }
    }
}

type Versions = Arc<[AtomicU64]>;

/// A running database: `GET /RECORD` returns the version of a record, `POST /RECORD` increments it. Stops when dropped.
///
/// `GET /replica/RECORD` also returns the version. `/batch/A,B` reads or increments several records. `GET /connection`
/// stands for opening a connection. These three can be made to fail.
#[derive(Debug)]
pub struct Database {
    pub address: SocketAddr,
    versions: Versions,
    availability: watch::Sender<Availability>,
    batch_loads: Arc<AtomicU64>,
    /// Aborts the server's task when dropped.
    _server: JoinSet<()>,
}

impl Database {
    /// Starts on a free port of this address. Every record has version 0.
    pub async fn start(ip: IpAddr) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("address of a bound socket");
        let versions: Versions = (0..LISTS.end).map(|_| AtomicU64::new(0)).collect();
        let (sender, availability) = watch::channel(Availability::Up);
        let batch_loads = Arc::default();
        let batches = Batches {
            versions: Arc::clone(&versions),
            availability: availability.clone(),
            loads: Arc::clone(&batch_loads),
        };
        let connections = availability.clone();
        let records = Router::new()
            .route("/connection", get(move || connections.borrow().admit()))
            .route(
                "/replica/{record}",
                get(move |versions, record| read_replica(*availability.borrow(), versions, record)),
            )
            .route(
                "/batch/{records}",
                get(read_batch).post(change_batch).with_state(batches),
            )
            .route("/{record}", get(read).post(change))
            .with_state(Arc::clone(&versions));
        let mut server = JoinSet::new();
        server.spawn(async move {
            let _ = axum::serve(listener, records).await;
        });
        Self {
            address,
            versions,
            availability: sender,
            batch_loads,
            _server: server,
        }
    }

    pub fn set_availability(&self, availability: Availability) {
        self.availability.send_replace(availability);
    }

    /// Number of records that batches have tried to read.
    pub fn batch_loads(&self) -> u64 {
        self.batch_loads.load(Ordering::Relaxed)
    }

    /// Increments a version without invalidating any cache. `None` if there is no such record.
    pub fn change(&self, record: RecordId) -> Option<u64> {
        increment(&self.versions, record)
    }
}

fn increment(versions: &Versions, record: RecordId) -> Option<u64> {
    Some(versions.get(record)?.fetch_add(1, Ordering::SeqCst) + 1)
}

async fn read(State(versions): State<Versions>, Path(record): Path<RecordId>) -> Result<String, StatusCode> {
    let version = versions.get(record).map(|version| version.load(Ordering::SeqCst));
    respond_after_delay(version).await
}

async fn read_replica(
    availability: Availability,
    versions: State<Versions>,
    record: Path<RecordId>,
) -> Result<String, StatusCode> {
    availability.admit().await?;
    read(versions, record).await
}

async fn change(State(versions): State<Versions>, Path(record): Path<RecordId>) -> Result<String, StatusCode> {
    respond_after_delay(increment(&versions, record)).await
}

async fn respond_after_delay(version: Option<u64>) -> Result<String, StatusCode> {
    tokio::time::sleep(RESPONSE_DELAY).await;
    version.map(|version| version.to_string()).ok_or(StatusCode::NOT_FOUND)
}

#[derive(Clone)]
struct Batches {
    versions: Versions,
    availability: watch::Receiver<Availability>,
    loads: Arc<AtomicU64>,
}

type BatchResponse = Result<Json<Vec<u64>>, StatusCode>;

impl Batches {
    async fn respond(&self, records: &str, access: fn(&AtomicU64) -> u64) -> BatchResponse {
        let availability = *self.availability.borrow();
        availability.admit().await?;

        let versions: Option<Vec<u64>> = records
            .split(',')
            .map(|record| self.versions.get(record.parse::<RecordId>().ok()?).map(access))
            .collect();
        tokio::time::sleep(RESPONSE_DELAY).await;
        versions.map(Json).ok_or(StatusCode::NOT_FOUND)
    }
}

async fn read_batch(State(batches): State<Batches>, Path(records): Path<String>) -> BatchResponse {
    batches
        .loads
        .fetch_add(records.split(',').count() as u64, Ordering::Relaxed);
    batches
        .respond(&records, |version| version.load(Ordering::SeqCst))
        .await
}

async fn change_batch(State(batches): State<Batches>, Path(records): Path<String>) -> BatchResponse {
    batches
        .respond(&records, |version| version.fetch_add(1, Ordering::SeqCst) + 1)
        .await
}
