//! A database with a clock of its own, which fails and is restored from backups.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_core::ports::BoxFuture;
use authmesh_testkit::TestClock;
use authmesh_tokens::{MemoryStore, Row, Store, StoreError, Sweep, TokenId};
use tokio::time::sleep;

use super::Safeguard;

/// How long a statement takes, so that others come between.
const QUERY_LATENCY: Duration = Duration::from_millis(1);

/// The table of all nodes.
#[derive(Debug)]
pub(crate) struct Database {
    rows: Mutex<Arc<MemoryStore>>,
    backup: Mutex<Vec<Row>>,
    pub(crate) clock: TestClock,
    pub(crate) is_down: AtomicBool,
    without: Option<Safeguard>,
}

impl Database {
    pub(crate) fn new(clock: TestClock, without: Option<Safeguard>) -> Self {
        Self {
            rows: Mutex::default(),
            backup: Mutex::default(),
            clock,
            is_down: AtomicBool::new(false),
            without,
        }
    }

    fn table(&self) -> Arc<MemoryStore> {
        Arc::clone(&self.rows.lock().unwrap())
    }

    pub(crate) async fn rows(&self) -> Vec<Row> {
        let first = "00000000-0000-8000-8000-000000000000".parse().unwrap();
        self.table().page(first, u32::MAX).await.unwrap()
    }

    pub(crate) async fn back_up(&self) {
        let rows = self.rows().await;
        *self.backup.lock().unwrap() = rows;
    }

    /// Everything is as it was when the last backup was made.
    pub(crate) async fn restore(&self) {
        let table = MemoryStore::default();
        let rows = self.backup.lock().unwrap().clone();
        for row in &rows {
            table.insert(row).await.unwrap();
        }
        *self.rows.lock().unwrap() = Arc::new(table);
    }
}

/// The database as one node reaches it.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    pub(crate) database: Arc<Database>,
    pub(crate) is_cut: Arc<AtomicBool>,
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        !self.is_cut.load(Ordering::SeqCst) && !self.database.is_down.load(Ordering::SeqCst)
    }

    /// Whether the run leaves a rule out.
    fn is_without(&self, safeguard: Safeguard) -> bool {
        self.database.without == Some(safeguard)
    }

    async fn table(&self) -> Result<Arc<MemoryStore>, StoreError> {
        sleep(QUERY_LATENCY).await;
        match self.is_up() {
            true => Ok(self.database.table()),
            false => Err(StoreError::Unavailable("it is down".into())),
        }
    }
}

impl Store for Link {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move { self.table().await?.insert(row).await })
    }

    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        Box::pin(async move { self.table().await?.get(id).await })
    }

    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        Box::pin(async move { self.table().await?.list(owner, kind, limit).await })
    }

    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        Box::pin(async move { self.table().await?.page(after, limit).await })
    }

    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move { self.table().await?.swap(row).await })
    }

    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: u64,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        Box::pin(async move {
            let table = self.table().await?;
            if !self.is_without(Safeguard::OneWinner) {
                return table.end(owner, kinds, now).await;
            }
            let rows = table.list(owner, None, u32::MAX).await?;
            let live = rows
                .iter()
                .filter(|row| kinds.contains(&&*row.kind) && row.is_live(now));
            sleep(QUERY_LATENCY).await;
            table.end(owner, kinds, now).await?;
            Ok(live.map(|row| row.id).collect())
        })
    }

    fn touch(&self, id: TokenId, used_at: u64) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.table().await?.touch(id, used_at).await })
    }

    fn sweep<'a>(&'a self, what: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            let table = self.table().await?;
            match self.is_without(Safeguard::Purge) {
                true => Ok(0),
                false => table.sweep(what, limit).await,
            }
        })
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<u64>, StoreError>> {
        Box::pin(async move {
            self.table().await?;
            let has_clock = !self.is_without(Safeguard::DatabaseClock);
            Ok(has_clock.then(|| self.database.clock.unix()))
        })
    }
}
