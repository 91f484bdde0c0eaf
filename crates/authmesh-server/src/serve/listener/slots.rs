//! Limits the number of connections: each connection holds a permit.
//!
//! Above its limit, a listener has some overflow permits. They serve health checks, and reject other requests unless a
//! regular permit becomes free in time. Otherwise a busy node would look dead, be restarted, and lose its L1 cache.

use std::future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_tower::rejection::Rejection;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::header::CONNECTION;
use http::{HeaderValue, Version};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::service::FastPath;
use super::startup::HEALTH_PATHS;
use crate::serve::Limits;

/// How long a connection may keep an overflow permit.
const OVERFLOW_TIMEOUT: Duration = Duration::from_secs(3);

static REJECTED_CONNECTIONS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn rejected_connections() -> u64 {
    REJECTED_CONNECTIONS.load(Ordering::Relaxed)
}

pub(super) fn count_rejected_connection() {
    REJECTED_CONNECTIONS.fetch_add(1, Ordering::Relaxed);
}

#[derive(Debug)]
pub(crate) struct ConnectionPermits {
    regular: Arc<Semaphore>,
    overflow: Arc<Semaphore>,
    /// Only half of the overflow permits may wait for a regular permit, so that a health check always finds a free one.
    waiters: Semaphore,
    /// How long a request on an overflow permit waits for a regular one.
    overflow_wait: Duration,
}

#[derive(Debug)]
pub(crate) enum ConnectionPermit {
    Regular { _permit: OwnedSemaphorePermit },
    Overflow(OverflowPermit),
}

/// An overflow permit, which can be upgraded to a regular one. Clones refer to the same permit.
#[derive(Debug, Clone)]
pub(crate) struct OverflowPermit(Arc<Mutex<PermitState>>);

#[derive(Debug)]
struct PermitState {
    is_regular: bool,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionPermits {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            regular: Arc::new(Semaphore::new(limits.connections)),
            overflow: Arc::new(Semaphore::new(limits.overflow)),
            waiters: Semaphore::new(limits.overflow / 2),
            overflow_wait: limits.overflow_wait,
        }
    }

    /// Waits for a permit for the next connection, and prefers a regular one. `None` only if a semaphore is closed.
    pub(crate) async fn next(&self) -> Option<ConnectionPermit> {
        tokio::select! {
            biased;
            acquired = Arc::clone(&self.regular).acquire_owned() => {
                Some(ConnectionPermit::Regular { _permit: acquired.ok()? })
            }
            acquired = Arc::clone(&self.overflow).acquire_owned() => {
                let state = PermitState { is_regular: false, _permit: acquired.ok()? };
                Some(ConnectionPermit::Overflow(OverflowPermit(Arc::new(Mutex::new(state)))))
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.regular.available_permits() == 0
    }

    /// A regular permit may have become free while the listener waited for a client.
    pub(super) fn try_upgrade(&self, permit: ConnectionPermit) -> ConnectionPermit {
        match (&permit, Arc::clone(&self.regular).try_acquire_owned()) {
            (ConnectionPermit::Overflow(_), Ok(acquired)) => ConnectionPermit::Regular { _permit: acquired },
            _ => permit,
        }
    }

    /// Waits briefly for a regular permit. Returns whether the upgrade succeeded.
    async fn upgrade(&self, permit: &OverflowPermit) -> bool {
        let waiter_permit = self.waiters.try_acquire();
        let overflow_wait = if waiter_permit.is_ok() {
            self.overflow_wait
        } else {
            Duration::ZERO
        };
        let result = timeout(overflow_wait, Arc::clone(&self.regular).acquire_owned()).await;
        let Ok(Ok(acquired)) = result else { return false };
        *permit.0.lock() = PermitState {
            is_regular: true,
            _permit: acquired,
        };
        true
    }
}

impl ConnectionPermit {
    pub(crate) const fn overflow(&self) -> Option<&OverflowPermit> {
        match self {
            Self::Regular { .. } => None,
            Self::Overflow(overflow) => Some(overflow),
        }
    }

    /// Resolves when an overflow permit times out without having been upgraded.
    pub(crate) async fn expired(&self) {
        if let Self::Overflow(permit) = self {
            sleep(OVERFLOW_TIMEOUT).await;
            if !permit.is_regular() {
                return;
            }
        }
        future::pending().await
    }
}

impl OverflowPermit {
    fn is_regular(&self) -> bool {
        self.0.lock().is_regular
    }
}

/// Middleware for connections that were accepted on an overflow permit. `F` builds the listener's rejection response.
pub(crate) async fn serve_overflow<F: FastPath>(
    State(permits): State<Arc<ConnectionPermits>>,
    request: Request,
    next: Next,
) -> Response {
    let permit = request.extensions().get::<OverflowPermit>().cloned();
    let Some(permit) = permit.filter(|permit| !permit.is_regular()) else {
        return next.run(request).await;
    };
    let is_http1 = request.version() < Version::HTTP_2;
    let path = request.uri().path();
    let mut response = if HEALTH_PATHS.contains(&path) {
        next.run(request).await
    } else if permits.upgrade(&permit).await {
        return next.run(request).await;
    } else {
        count_rejected_connection();
        F::reject(path, Rejection::too_many_connections())
    };
    if is_http1 {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
