//! Limits the number of connections: each connection holds a slot.
//!
//! Above its limit, a listener has some overflow slots. They serve health checks, and reject other requests unless a
//! regular slot becomes free in time. Otherwise a busy node would look dead, be restarted, and lose its L1 cache.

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

/// How long a connection may keep an overflow slot.
const OVERFLOW_TIMEOUT: Duration = Duration::from_secs(3);

static REJECTED_CONNECTIONS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn rejected_connections() -> u64 {
    REJECTED_CONNECTIONS.load(Ordering::Relaxed)
}

#[derive(Debug)]
pub(crate) struct Slots {
    regular: Arc<Semaphore>,
    overflow: Arc<Semaphore>,
    /// Only half of the overflow slots may wait for a regular slot, so that a health check always finds a free one.
    waiters: Semaphore,
    /// How long a request on an overflow slot waits for a regular one.
    overflow_wait: Duration,
}

#[derive(Debug)]
pub(crate) enum Slot {
    Regular { _permit: OwnedSemaphorePermit },
    Overflow(OverflowSlot),
}

/// An overflow slot, which can be upgraded to a regular one. Clones refer to the same slot.
#[derive(Debug, Clone)]
pub(crate) struct OverflowSlot(Arc<Mutex<SlotState>>);

#[derive(Debug)]
struct SlotState {
    is_regular: bool,
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            regular: Arc::new(Semaphore::new(limits.connections)),
            overflow: Arc::new(Semaphore::new(limits.overflow)),
            waiters: Semaphore::new(limits.overflow / 2),
            overflow_wait: limits.overflow_wait,
        }
    }

    /// Waits for a slot for the next connection, and prefers a regular one. `None` only if a semaphore is closed.
    pub(crate) async fn next(&self) -> Option<Slot> {
        tokio::select! {
            biased;
            permit = Arc::clone(&self.regular).acquire_owned() => {
                Some(Slot::Regular { _permit: permit.ok()? })
            }
            permit = Arc::clone(&self.overflow).acquire_owned() => {
                let state = SlotState { is_regular: false, _permit: permit.ok()? };
                Some(Slot::Overflow(OverflowSlot(Arc::new(Mutex::new(state)))))
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.regular.available_permits() == 0
    }

    /// A regular slot may have become free while the listener waited for a client.
    pub(super) fn try_upgrade(&self, slot: Slot) -> Slot {
        match (&slot, Arc::clone(&self.regular).try_acquire_owned()) {
            (Slot::Overflow(_), Ok(permit)) => Slot::Regular { _permit: permit },
            _ => slot,
        }
    }

    /// Waits briefly for a regular slot. Returns whether the upgrade succeeded.
    async fn upgrade(&self, slot: &OverflowSlot) -> bool {
        let waiter_permit = self.waiters.try_acquire();
        let overflow_wait = if waiter_permit.is_ok() {
            self.overflow_wait
        } else {
            Duration::ZERO
        };
        let result = timeout(overflow_wait, Arc::clone(&self.regular).acquire_owned()).await;
        let Ok(Ok(permit)) = result else { return false };
        *slot.0.lock() = SlotState {
            is_regular: true,
            _permit: permit,
        };
        true
    }
}

impl Slot {
    pub(crate) const fn overflow(&self) -> Option<&OverflowSlot> {
        match self {
            Self::Regular { .. } => None,
            Self::Overflow(overflow) => Some(overflow),
        }
    }

    /// Resolves when an overflow slot times out without having been upgraded.
    pub(crate) async fn expired(&self) {
        if let Self::Overflow(slot) = self {
            sleep(OVERFLOW_TIMEOUT).await;
            if !slot.is_regular() {
                return;
            }
        }
        future::pending().await
    }
}

impl OverflowSlot {
    fn is_regular(&self) -> bool {
        self.0.lock().is_regular
    }
}

/// Middleware for connections that were accepted on an overflow slot. `F` builds the listener's rejection response.
pub(crate) async fn serve_overflow<F: FastPath>(
    State(slots): State<Arc<Slots>>,
    request: Request,
    next: Next,
) -> Response {
    let slot = request.extensions().get::<OverflowSlot>().cloned();
    let Some(slot) = slot.filter(|slot| !slot.is_regular()) else {
        return next.run(request).await;
    };
    let is_http1 = request.version() < Version::HTTP_2;
    let path = request.uri().path();
    let mut response = if HEALTH_PATHS.contains(&path) {
        next.run(request).await
    } else if slots.upgrade(&slot).await {
        return next.run(request).await;
    } else {
        REJECTED_CONNECTIONS.fetch_add(1, Ordering::Relaxed);
        F::reject(path, Rejection::too_many_connections())
    };
    if is_http1 {
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
