//! A table in memory that can be down, lose races, or stop with its crashing node.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_core::ports::BoxFuture;
use authmesh_tokens::{MemoryStore, Row, Store, StoreError, Sweep, TokenId};
use tokio::sync::Notify;

use crate::setup::ISSUER;

/// When a node crashes. Each call to the table is two steps: one before it, and one after.
#[derive(Debug, Default)]
pub(crate) struct CrashPoint {
    /// 0 if the node does not crash.
    pub(crate) steps_left: AtomicUsize,
    has_crashed: AtomicBool,
    pub(crate) crashed: Notify,
}

impl CrashPoint {
    /// Never returns once the node has crashed.
    async fn step(&self) {
        let steps_left = self
            .steps_left
            .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |steps_left| {
                steps_left.checked_sub(1)
            });
        if steps_left == Ok(1) {
            self.has_crashed.store(true, Ordering::SeqCst);
            self.crashed.notify_one();
        }
        // A dead process does nothing more.
        if self.has_crashed.load(Ordering::SeqCst) {
            pending::<()>().await;
        }
    }
}

/// The table, as one node sees it.
#[derive(Debug, Clone, Default)]
pub(crate) struct FaultyStore {
    table: Arc<MemoryStore>,
    pub(crate) crash_point: Arc<CrashPoint>,
    loses_races: bool,
    latency: Option<Duration>,
    /// Whether the database is down for this node.
    pub(crate) is_down: Arc<AtomicBool>,
    /// Whether the next update takes effect, but fails.
    pub(crate) loses_next_response: Arc<AtomicBool>,
    /// Whether scans of the whole table hang, so that they do not race with a sign-out.
    pub(crate) blocks_scans: Arc<AtomicBool>,
    /// Number of calls, without those of background tasks.
    pub(crate) calls: Arc<AtomicUsize>,
}

impl FaultyStore {
    /// A table to which another node always makes the same update a little earlier.
    pub(crate) fn losing_races() -> Self {
        Self {
            loses_races: true,
            ..Self::default()
        }
    }

    /// A table whose callers wait before and after each call.
    pub(crate) fn with_latency(latency: Duration) -> Self {
        Self {
            latency: Some(latency),
            ..Self::default()
        }
    }

    /// The same table, as another node uses it.
    pub(crate) fn for_another_node(&self) -> Self {
        Self {
            table: Arc::clone(&self.table),
            ..Self::default()
        }
    }

    /// The same table, for a node that is this far from it.
    pub(crate) fn at_distance(&self, latency: Duration) -> Self {
        Self {
            latency: Some(latency),
            ..self.for_another_node()
        }
    }

    async fn step(&self) {
        if let Some(latency) = self.latency {
            tokio::time::sleep(latency).await;
        }
        self.crash_point.step().await;
    }

    fn update<'a, T: Send + 'a>(
        &'a self,
        update: impl Fn(&'a MemoryStore) -> BoxFuture<'a, Result<T, StoreError>> + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        self.call(false, move |table| {
            Box::pin(async move {
                if self.loses_races {
                    update(table).await?;
                }
                let result = update(table).await;
                if self.loses_next_response.swap(false, Ordering::SeqCst) {
                    return Err(StoreError::Unavailable("the response was lost".into()));
                }
                result
            })
        })
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        is_background: bool,
        call: impl FnOnce(&'a MemoryStore) -> BoxFuture<'a, Result<T, StoreError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, StoreError>> {
        Box::pin(async move {
            if self.is_down.load(Ordering::SeqCst) {
                return Err(StoreError::Unavailable("it is down".into()));
            }
            if is_background {
                return call(&self.table).await;
            }
            self.calls.fetch_add(1, Ordering::SeqCst);
            self.step().await;
            let result = call(&self.table).await;
            self.step().await;
            result
        })
    }
}

impl Store for FaultyStore {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.call(false, |table| table.insert(row))
    }

    fn insert_each<'a>(&'a self, rows: &'a [Row]) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.call(false, |table| table.insert_each(rows))
    }

    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        self.call(false, move |table| table.get(id))
    }

    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.call(owner == ISSUER, move |table| table.list(owner, kind, limit))
    }

    fn get_each<'a>(&'a self, ids: &'a [TokenId]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.call(false, |table| table.get_each(ids))
    }

    fn list_each<'a>(&'a self, owners: &'a [&'a str]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        self.call(false, |table| table.list_each(owners))
    }

    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        if self.blocks_scans.load(Ordering::SeqCst) {
            return Box::pin(pending());
        }
        self.call(true, move |table| table.page(after, limit))
    }

    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        self.update(|table| table.swap(row))
    }

    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: u64,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.update(move |table| table.end(owner, kinds, now))
    }

    fn end_each<'a>(&'a self, rows: &'a [Row], now: u64) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        self.update(move |table| table.end_each(rows, now))
    }

    fn touch(&self, id: TokenId, used_at: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        self.call(true, move |table| table.touch(id, used_at))
    }

    fn sweep<'a>(&'a self, what: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        self.call(matches!(what, Sweep::Old { .. }), move |table| table.sweep(what, limit))
    }
}
