//! A store of L1 rows: an index for reads, with per-thread caches in front. mini-moka limits its size, and decides
//! which rows to evict.
//!
//! ```text
//! read  -> cache of the thread -> index                 (mini-moka gets a sample of the hits)
//! write -> index, then mini-moka -> rows that mini-moka evicts leave the index
//! ```
//!
//! mini-moka does bookkeeping on every read, so only a sample of the hits is reported to it. Several stores can share a
//! [`Pool`], which holds the mini-moka cache and limits their total size.
//!
//! Sampling lowers the hit rate of a full cache by 1 to 3 points. The test
//! `slow_a_sample_of_the_hits_is_nearly_as_good_as_all` measures that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::RowKey;
use super::index::Index;
use super::pool::{Pool, PoolKey};
use super::thread_cache::ThreadCaches;
use crate::base::thread;

/// The average overhead of a row in bytes: mini-moka's key (32), value (48), entry info (112) and deque node (48), and
/// a slot (17) in each of two hash tables that are half to seven eighths full.
pub(super) const ROW_OVERHEAD: usize = 300;
/// One in this many hits is reported to mini-moka.
const HIT_SAMPLE_INTERVAL: u32 = 4;

/// An entry of L1. It has a key, and may get a second one, its *alias*, which is cheaper for callers to compute.
pub(crate) trait Row: Send + Sync + 'static {
    fn state(&self) -> &RowState;

    /// The row's size in bytes, without [`ROW_OVERHEAD`].
    fn bytes(&self) -> usize;

    fn alias(&self) -> Option<&RowKey> {
        None
    }

    /// Returns `false` if the row already has a different alias, or cannot have one.
    fn set_alias(&self, _alias: RowKey) -> bool {
        false
    }

    #[inline]
    fn has_key_or_alias(&self, key: &RowKey) -> bool {
        self.state().key == *key || self.alias() == Some(key)
    }
}

/// A flag in `handles`: the row has left the index, so the per-thread caches must not serve it any more.
const GONE: u32 = 1 << 31;

/// The store's bookkeeping inside each row.
#[derive(Debug)]
pub(crate) struct RowState {
    pub(super) key: RowKey,
    /// Unique in the process, so it tells rows with the same key apart.
    serial: u64,
    /// The bytes that the row counts towards the limit. 0 until it is inserted.
    weight: AtomicU32,
    /// The number of mini-moka's handles to the row. The top bit is the [`GONE`] flag.
    handles: AtomicU32,
}

impl RowState {
    pub(crate) fn new(key: RowKey) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        Self {
            key,
            serial: NEXT.fetch_add(1, Ordering::Relaxed),
            weight: AtomicU32::new(0),
            handles: AtomicU32::new(0),
        }
    }

    pub(crate) const fn key(&self) -> &RowKey {
        &self.key
    }

    /// The row's key in mini-moka: the first 64 bits of its key, made unique by `serial`.
    pub(super) const fn pool_key(&self) -> PoolKey {
        PoolKey::new(self.key.word(), self.serial)
    }

    pub(super) fn weight(&self) -> u32 {
        self.weight.load(Ordering::Relaxed)
    }

    /// Marks the row as removed from the index. Returns `false` if it was already marked.
    pub(super) fn set_gone(&self) -> bool {
        self.handles.fetch_or(GONE, Ordering::AcqRel) & GONE == 0
    }

    pub(super) fn add_handle(&self) {
        self.handles.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns whether it was the last handle.
    pub(super) fn release_handle(&self) -> bool {
        self.handles.fetch_sub(1, Ordering::AcqRel) & !GONE == 1
    }

    #[inline]
    pub(super) fn is_gone(&self) -> bool {
        self.handles.load(Ordering::Acquire) & GONE != 0
    }
}

pub(crate) struct Store<R: Row> {
    index: Arc<Index<R>>,
    pool: Arc<Pool>,
    thread_caches: ThreadCaches<R>,
}

impl<R: Row> std::fmt::Debug for Store<R> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store").field("rows", &self.entry_count()).finish()
    }
}

impl<R: Row> Store<R> {
    pub(crate) fn new(pool: &Arc<Pool>) -> Self {
        let index = Arc::new(Index::new(pool));
        pool.add(&index);
        Self {
            index,
            pool: Arc::clone(pool),
            thread_caches: ThreadCaches::new(),
        }
    }

    /// Looks a row up, and passes it to `serve`, which returns `None` if the row is not valid any more.
    ///
    /// `serve` may use the store: only the thread's cache is locked, and a nested lookup bypasses a locked cache.
    #[inline]
    pub(crate) fn hit<T>(&self, key: &RowKey, serve: impl FnOnce(&Arc<R>) -> Option<T>) -> Option<T> {
        let mut thread_cache = self.thread_caches.try_lock_for(thread::number());
        let mut row_from_index = None;
        let row = match thread_cache.as_mut().and_then(|cache| cache.find(key)) {
            Some(row) => row,
            None => &*row_from_index.insert(self.get(key)?),
        };
        let result = serve(row)?;

        // Hit counts matter only for evictions, and sampling has a cost, so it starts when the pool is half full.
        if self.pool.is_half_full() && thread::is_sampled(HIT_SAMPLE_INTERVAL) {
            self.pool.count_hit(&row.state().pool_key());
        }
        if let (Some(cache), Some(row)) = (&mut thread_cache, row_from_index) {
            cache.admit(key, row, thread::random());
        }
        Some(result)
    }

    /// The row with this key or alias, without counting a hit.
    pub(crate) fn get(&self, key: &RowKey) -> Option<Arc<R>> {
        self.index.get(key).filter(|row| !row.state().is_gone())
    }

    pub(crate) fn insert(&self, row: Arc<R>) {
        let state = row.state();
        let weight = u32::try_from(row.bytes() + ROW_OVERHEAD).unwrap_or(u32::MAX);
        if state.weight.swap(weight, Ordering::Relaxed) != 0 {
            // A row can be inserted only once.
            return;
        }
        // `pool_guard` gives access to mini-moka, and keeps the pool's size limit from changing.
        let write_guard = self.index.lock_writes(&state.key);
        let pool_guard = self.pool.lock_limit();
        // Keep the old row alive until the locks are released, because dropping it can run user code.
        let old_row = self.index.insert(&row);
        if let Some(old_row) = &old_row {
            pool_guard.remove(&old_row.state().pool_key());
        }
        pool_guard.insert(Arc::clone(&row) as _, self.index.downgrade());
        drop((write_guard, pool_guard));
        drop(old_row);
        // Drops the rows that mini-moka has evicted. This can run user code too, so no lock may be held.
        self.pool.free_released();
    }

    pub(crate) fn add_alias(&self, row: &Arc<R>, alias: RowKey) {
        self.index.add_alias(row, alias);
    }

    pub(crate) fn invalidate(&self, key: &RowKey) {
        // `key` may be an alias.
        let Some(row) = self.index.get(key) else { return };
        let primary_key = row.state().key;
        let write_guard = self.index.lock_writes(&primary_key);
        let pool_guard = self.pool.lock_limit();
        let current_row = self.index.get(&primary_key);
        if let Some(current_row) = &current_row {
            self.index.remove(&**current_row);
            pool_guard.remove(&current_row.state().pool_key());
        }
        drop((write_guard, pool_guard));
        self.pool.free_released();
    }

    /// Returns the number of removed rows.
    pub(crate) fn remove_if(&self, should_remove: impl Fn(&R) -> bool) -> usize {
        let matching_rows = self.rows().filter(|row| should_remove(row));
        let count = matching_rows.map(|row| self.invalidate(&row.state().key)).count();
        self.pool.run_pending();
        if count > 0 && self.index.shrink() {
            self.pool.shrink();
        }
        count
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = Arc<R>> + '_ {
        self.index.rows()
    }

    pub(crate) fn entry_count(&self) -> u64 {
        self.pool.run_pending();
        self.index.row_count()
    }

    /// The approximate size of all rows, in bytes.
    pub(crate) fn weighted_size(&self) -> u64 {
        self.pool.run_pending();
        self.index.bytes()
    }

    /// The limit for the size of this store, together with those that share its pool.
    pub(crate) fn limit(&self) -> u64 {
        self.pool.limit()
    }

    /// The combined limit of two stores. A shared pool counts once.
    pub(crate) fn limit_with<O: Row>(&self, other: &Store<O>) -> u64 {
        if Arc::ptr_eq(&self.pool, &other.pool) {
            self.limit()
        } else {
            self.limit() + other.limit()
        }
    }

    /// The number of keys and aliases in the index.
    #[cfg(test)]
    pub(super) fn key_count(&self) -> usize {
        self.index.key_count()
    }

    /// Completes the pending work: mini-moka evicts a few hundred rows at a time.
    #[cfg(test)]
    pub(super) fn sync(&self) {
        for _ in 0..20 {
            self.pool.run_pending();
        }
    }
}
