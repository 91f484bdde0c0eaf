//! A mock database behind HTTP, whose records are only version numbers. The nodes that embed the SDK cache them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::history::RecordId;

/// Number of records.
pub const RECORDS: RecordId = 16;
/// The delay between a read and its response. A record can change meanwhile, and then the old version must not be
/// cached.
const RESPONSE_DELAY: Duration = Duration::from_millis(10);

/// The lifetime of the records and responses that are served stale.
pub const STALE_LIFETIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
pub enum Availability {
    Up,
    Failing,
    Hanging,
}

type Versions = Arc<[AtomicU64]>;

/// A running database: `GET /RECORD` returns the version of a record, `POST /RECORD` increments it. Stops when dropped.
///
/// `GET /replica/RECORD` also returns the version, but can be made to fail.
#[derive(Debug)]
pub struct Database {
    pub address: SocketAddr,
    versions: Versions,
    replica: watch::Sender<Availability>,
    /// Aborts the server's task when dropped.
    _server: JoinSet<()>,
}

impl Database {
    /// Starts on a free port of this address. Every record has version 0.
    pub async fn start(ip: IpAddr) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("address of a bound socket");
        let versions: Versions = (0..RECORDS).map(|_| AtomicU64::new(0)).collect();
        let (replica, availability) = watch::channel(Availability::Up);
        let records = Router::new()
            .route(
                "/replica/{record}",
                get(move |versions, record| read_replica(*availability.borrow(), versions, record)),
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
            replica,
            _server: server,
        }
    }

    pub fn set_replica(&self, availability: Availability) {
        self.replica.send_replace(availability);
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
    match availability {
        Availability::Up => read(versions, record).await,
        Availability::Failing => Err(StatusCode::SERVICE_UNAVAILABLE),
        Availability::Hanging => std::future::pending().await,
    }
}

async fn change(State(versions): State<Versions>, Path(record): Path<RecordId>) -> Result<String, StatusCode> {
    respond_after_delay(increment(&versions, record)).await
}

async fn respond_after_delay(version: Option<u64>) -> Result<String, StatusCode> {
    tokio::time::sleep(RESPONSE_DELAY).await;
    version.map(|version| version.to_string()).ok_or(StatusCode::NOT_FOUND)
}
