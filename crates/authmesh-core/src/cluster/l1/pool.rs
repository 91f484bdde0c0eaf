//! A memory limit that one or more L1 stores share. mini-moka enforces the limit by evicting the least frequently used
//! rows, whichever store they are in. A new row first passes through a [`Window`].
//!
//! mini-moka holds a [`Handle`] to each row, but lookups use the store's own index. Dropping a row's last handle
//! removes the row from that index, so the handle's `Drop` serves as an eviction listener.
//!
//! Each row has a unique key in mini-moka ([`PoolKey`]), because reused keys trigger two bugs. If two writes of a key
//! are queued while the cache is full, mini-moka can leak their weight, so a few thousand callers with the same new
//! token would use up the capacity. And mini-moka 0.10.3 uses freed memory if the weight of a key changes.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use mini_moka::sync::{Cache, ConcurrentCacheExt as _};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use super::index::Index;
use super::window::Window;
use super::{FirstWordHasher, Row};

/// The window gets one in this many bytes of the limit.
const WINDOW_SHARE: u64 = 20;

/// The owners of the rows' handles.
pub(super) struct Tiers {
    window: Mutex<Window<Handle>>,
    moka: Cache<PoolKey, Handle, FirstWordHasher>,
}

/// A store's map from keys to rows, as the pool sees it.
pub(super) trait RowIndex: Send + Sync {
    /// Removes this exact row, if it is still there, and passes it to [`Pool::defer_drop`].
    fn release(&self, row: Arc<dyn Row>);
    fn rows(&self) -> Vec<Arc<dyn Row>>;
}

/// A key in mini-moka. Only `word`, the hash of the row's key, is hashed, so a row inherits the access count of the
/// row that it replaces. `serial` makes the key unique.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PoolKey {
    word: u64,
    /// Starts at 1 for rows. A key with 0 matches no row, and only serves to report a miss to mini-moka.
    serial: u64,
}

impl PoolKey {
    pub(super) const fn new(word: u64, serial: u64) -> Self {
        Self { word, serial }
    }
}

impl Hash for PoolKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.word);
    }
}

/// mini-moka's reference to a row. When the last handle is dropped, the row has been evicted.
struct Handle {
    row: Arc<dyn Row>,
    index_ref: Weak<dyn RowIndex>,
}

impl Handle {
    fn new(row: Arc<dyn Row>, index_ref: Weak<dyn RowIndex>) -> Self {
        row.state().add_handle();
        Self { row, index_ref }
    }
}

impl Clone for Handle {
    fn clone(&self) -> Self {
        // mini-moka clones its values.
        Self::new(Arc::clone(&self.row), Weak::clone(&self.index_ref))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if let (true, Some(index_ref)) = (self.row.state().release_handle(), self.index_ref.upgrade()) {
            index_ref.release(Arc::clone(&self.row));
        }
    }
}

pub(crate) struct Pool {
    /// Replaced when the limit changes, because a mini-moka cache cannot be resized.
    tiers: RwLock<Tiers>,
    /// The total size of all rows, which `limit` bounds.
    bytes: AtomicU64,
    limit: AtomicU64,
    indexes: Mutex<Vec<Weak<dyn RowIndex>>>,
    /// Rows that mini-moka has released. Dropping a row can run user code, so it waits until no lock is held.
    released: Mutex<Vec<Arc<dyn Row>>>,
    /// Whether `released` has rows, readable without its lock.
    has_released: AtomicBool,
}

impl Pool {
    pub(crate) fn new(bytes: u64) -> Arc<Self> {
        Arc::new(Self {
            tiers: RwLock::new(Tiers::new(bytes)),
            bytes: AtomicU64::new(0),
            limit: AtomicU64::new(bytes),
            indexes: Mutex::default(),
            released: Mutex::default(),
            has_released: AtomicBool::new(false),
        })
    }

    pub(super) fn add<R: Row>(&self, index: &Arc<Index<R>>) {
        self.indexes.lock().push(index.downgrade());
    }

    /// Changes the limit. Hits continue meanwhile, and writes wait. A lower limit evicts all rows. Evicting only
    /// some would free little memory: the remaining rows would occupy most pages, and only empty pages are freed.
    pub(crate) fn resize(&self, bytes: u64) {
        self.rebuild(Some(bytes));
    }

    /// Frees mini-moka's tables, which never shrink. Call it after most rows have been removed.
    pub(super) fn shrink(&self) {
        self.rebuild(None);
    }

    /// Replaces the mini-moka cache. `None` keeps the limit.
    fn rebuild(&self, bytes: Option<u64>) {
        let mut tiers = self.tiers.write();
        let limit = bytes.unwrap_or_else(|| self.limit());
        let new_cache = Tiers::new(limit);
        let indexes = if limit < self.limit() {
            Vec::new()
        } else {
            self.indexes.lock().clone()
        };
        for index_ref in indexes {
            let rows = index_ref.upgrade().map(|index| index.rows()).unwrap_or_default();
            for row in rows {
                new_cache.insert(row, Weak::clone(&index_ref));
            }
        }
        self.limit.store(limit, Ordering::Relaxed);
        let old_cache = std::mem::replace(&mut *tiers, new_cache);
        drop(tiers);
        // This evicts the rows that were not copied, because their last handles are in the old cache.
        drop(old_cache);
        self.run_pending();
    }

    /// A guard for inserting and removing rows. While it is held, the limit cannot change.
    pub(super) fn lock_limit(&self) -> RwLockReadGuard<'_, Tiers> {
        self.tiers.read()
    }

    #[inline]
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn limit(&self) -> u64 {
        self.limit.load(Ordering::Relaxed)
    }

    pub(super) fn add_bytes(&self, weight: u64) {
        self.bytes.fetch_add(weight, Ordering::Relaxed);
    }

    pub(super) fn subtract_bytes(&self, weight: u64) {
        self.bytes.fetch_sub(weight, Ordering::Relaxed);
    }

    /// Hits are reported to mini-moka only once the pool is half full, because only eviction needs the counts.
    #[inline]
    pub(super) fn is_half_full(&self) -> bool {
        self.bytes() >= self.limit() / 2
    }

    /// Reports a hit to mini-moka, unless the limit is being changed.
    #[cold]
    pub(super) fn count_hit(&self, key: &PoolKey) {
        if let Some(tiers) = self.tiers.try_read() {
            // For a row in the window this is a miss, which counts too.
            drop(tiers.moka.get(key));
        }
        self.free_released();
    }

    pub(super) fn defer_drop(&self, row: Arc<dyn Row>) {
        self.released.lock().push(row);
        self.has_released.store(true, Ordering::Release);
    }

    /// Drops the rows in `released`. The caller must hold no lock.
    pub(super) fn free_released(&self) {
        if self.has_released.load(Ordering::Acquire) {
            let mut released = self.released.lock();
            self.has_released.store(false, Ordering::Release);
            let rows = std::mem::take(&mut *released);
            drop(released);
            drop(rows);
        }
    }

    /// Runs the pending work of mini-moka, which it otherwise does during reads and writes.
    pub(super) fn run_pending(&self) {
        self.lock_limit().moka.sync();
        self.free_released();
    }
}

impl Tiers {
    fn new(bytes: u64) -> Self {
        let window_bytes = bytes / WINDOW_SHARE;
        Self {
            window: Mutex::new(Window::new(window_bytes)),
            moka: Cache::builder()
                .max_capacity(bytes - window_bytes)
                .weigher(|_, handle: &Handle| handle.row.state().weight())
                .build_with_hasher(FirstWordHasher::default()),
        }
    }

    pub(super) fn insert(&self, row: Arc<dyn Row>, index_ref: Weak<dyn RowIndex>) {
        let PoolKey { word, serial } = row.state().pool_key();
        // Report a miss for this key, because a full mini-moka only admits keys that were requested. Lookups do not
        // report their misses, so that invalid tokens, which are never inserted, do not affect eviction.
        drop(self.moka.get(&PoolKey::new(word, 0)));

        let weight = row.state().weight().into();
        let leaving = self.window.lock().push(serial, weight, Handle::new(row, index_ref));
        for handle in leaving {
            let state = handle.row.state();
            self.moka.insert(state.pool_key(), handle.clone());
            // The row may have been removed while neither the window nor mini-moka had it.
            if state.is_gone() {
                self.moka.invalidate(&state.pool_key());
            }
        }
    }

    /// Call this after the row has left its index.
    pub(super) fn remove(&self, key: &PoolKey) {
        let handle = self.window.lock().remove(key.serial);
        if handle.is_none() {
            self.moka.invalidate(key);
        }
    }
}
