//! A circuit breaker: while the database is known to be down, calls fail immediately.
//!
//! A failover takes seconds, and calls that wait for it succeed. So the database counts as down only if a call got no
//! connection in time, and no other call got a response meanwhile. One task then tries to connect until it succeeds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::StoreError;
use super::postgres::try_to_connect;
use super::sql::{Pool, SqlStore, to_store_error};

const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// The breaker's state, shared by all callers of a store.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// Counts the database's responses, so that a caller can tell whether any arrived while it waited.
    responses: AtomicU64,
    /// Why the database is down, or `None` if it is not known to be down.
    reason: watch::Sender<Option<String>>,
}

impl Outage {
    pub(super) fn record_response(&self) {
        self.responses.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until the database is known to be down, and returns the reason.
    async fn wait_until_down(&self) -> String {
        let mut watch = self.reason.subscribe();
        let cause = watch.wait_for(Option::is_some).await.ok().and_then(|r| r.clone());
        match cause {
            Some(reason) => reason,
            // Unreachable, because `self` owns the sender.
            None => std::future::pending().await,
        }
    }
}

impl SqlStore {
    /// Waits for a connection until the deadline, or until the database is known to be down.
    pub(super) async fn wait_for_connection<C>(
        &self,
        deadline: Instant,
        acquire: impl Future<Output = Result<C, StoreError>>,
    ) -> Result<C, StoreError> {
        let responses_before = self.outage.responses.load(Ordering::Relaxed);
        tokio::select! {
            biased;
            reason = self.outage.wait_until_down() => Err(StoreError::Unavailable(reason)),
            result = timeout_at(deadline, acquire) => match result {
                Ok(connection) => connection,
                Err(_) => {
                    let mut reason = format!("no connection within {:?}", self.timeout);
                    // If all connections are merely busy, the database is not down. Only authmesh's own pool
                    // (`Postgres`) can tell the difference, so with other pools the count of responses decides.
                    let mut is_unreachable = true;
                    if let Pool::Postgres(pool) = &self.pool {
                        is_unreachable = pool.is_unreachable();
                        reason.extend(pool.last_error_message().map(|error| format!(": {error}")));
                    }
                    if is_unreachable && self.outage.responses.load(Ordering::Relaxed) == responses_before {
                        self.mark_down(&reason);
                    }
                    Err(StoreError::Unavailable(reason))
                }
            },
        }
    }

    /// Makes calls fail until a background task can connect.
    fn mark_down(&self, reason: &str) {
        let is_already_reconnecting = self.outage.reason.send_replace(Some(reason.to_owned())).is_some();
        if is_already_reconnecting {
            return;
        }
        let pool = self.pool.clone();
        let connect_timeout = self.timeout;
        let outage = std::sync::Arc::downgrade(&self.outage);
        let mut reason = reason.to_owned();
        tokio::spawn(async move {
            for attempt in 0_u64.. {
                let result = timeout(connect_timeout, pool.try_to_connect()).await;
                // Stop if the store was dropped.
                let Some(outage) = outage.upgrade() else { return };
                match result {
                    Ok(Ok(())) => {
                        outage.reason.send_replace(None);
                        tracing::info!(target: "authmesh::tokens", "the token records database is available again");
                        return;
                    }
                    Ok(Err(error)) => reason = error,
                    Err(_) => {}
                }
                if attempt == 0 {
                    let message =
                        "the token records database is down: calls that need it fail immediately until it recovers";
                    tracing::warn!(target: "authmesh::tokens", why = reason, "{message}");
                }
                outage.reason.send_replace(Some(reason.clone()));
                drop(outage);
                sleep(RECONNECT_DELAY).await;
            }
        });
    }
}

impl Pool {
    /// Connects to PostgreSQL directly, because sqlx's pool would back off exponentially. An `External` pool is the
    /// application's. Fails only if the database is unavailable.
    async fn try_to_connect(&self) -> Result<(), String> {
        let result = match self {
            Self::Postgres(pool) => pool.try_to_connect().await,
            Self::External(pool) => try_to_connect(pool).await.map_err(|error| to_store_error(&error)),
            Self::Sqlite(pool) => pool.acquire().await.map(drop).map_err(|error| to_store_error(&error)),
        };
        match result {
            Err(StoreError::Unavailable(reason)) => Err(reason),
            // Other errors are immediate, so calls do not need the breaker, and can report those errors themselves.
            _ => Ok(()),
        }
    }
}
