//! The index of L1: maps keys to rows, in shards. Each shard has two locks.
//!
//! `rows` is held only to access the map: not while a value is dropped, which can run user code, and not during calls
//! to mini-moka, which calls [`RowIndex::release`] when it evicts a row. `write_order` is held around those calls.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::pool::{Pool, RowIndex};
use super::{FirstWordHasher, Row, RowKey};

/// More shards than threads, so that threads rarely wait for the same lock.
const SHARDS: usize = 64;

/// A shard with room for at most this many rows is never shrunk.
const MIN_CAPACITY: usize = 64;

/// Rows by the first 64-bit word of their key, which is already a hash. The second word selects the shard. A row with
/// an alias appears twice. Keys can share a word, so a lookup also compares the whole key.
type Map<R> = HashMap<u64, Arc<R>, FirstWordHasher>;

/// Aligned to avoid false sharing between the locks of neighbouring shards.
#[repr(align(128))]
struct Shard<R> {
    rows: RwLock<Map<R>>,
    /// See `Index::lock_writes`.
    write_order: Mutex<()>,
}

pub(super) struct Index<R: Row> {
    shards: Box<[Shard<R>]>,
    /// The memory limit that several L1 caches share, which mini-moka enforces.
    pool: Arc<Pool>,
    row_count: AtomicU64,
    bytes: AtomicU64,
}

impl<R: Row> Index<R> {
    pub(super) fn new(pool: &Arc<Pool>) -> Self {
        Self {
            shards: (0..SHARDS)
                .map(|_| Shard {
                    rows: RwLock::default(),
                    write_order: Mutex::default(),
                })
                .collect(),
            pool: Arc::clone(pool),
            row_count: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
        }
    }

    pub(super) fn downgrade(self: &Arc<Self>) -> Weak<dyn RowIndex> {
        Arc::downgrade(self) as _
    }

    pub(super) fn row_count(&self) -> u64 {
        self.row_count.load(Ordering::Relaxed)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn count_added(&self, row: &R) {
        let weight = u64::from(row.state().weight());
        self.row_count.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(weight, Ordering::Relaxed);
        self.pool.add_bytes(weight);
    }

    /// Flags a row as removed and subtracts it from the totals, at most once.
    fn count_removed(&self, row: &dyn Row) {
        if row.state().set_gone() {
            let weight = u64::from(row.state().weight());
            self.row_count.fetch_sub(1, Ordering::Relaxed);
            self.bytes.fetch_sub(weight, Ordering::Relaxed);
            self.pool.subtract_bytes(weight);
        }
    }

    fn shard(&self, key: &RowKey) -> &Shard<R> {
        &self.shards[key.second_word() as usize % SHARDS]
    }

    /// Hold this lock to insert a row into mini-moka or remove it. Otherwise mini-moka could process a row's removal
    /// before its insertion.
    pub(super) fn lock_writes(&self, key: &RowKey) -> MutexGuard<'_, ()> {
        self.shard(key).write_order.lock()
    }

    fn read(&self, key: &RowKey) -> RwLockReadGuard<'_, Map<R>> {
        self.shard(key).rows.read()
    }

    fn write(&self, key: &RowKey) -> RwLockWriteGuard<'_, Map<R>> {
        self.shard(key).rows.write()
    }

    pub(super) fn get(&self, key: &RowKey) -> Option<Arc<R>> {
        let map = self.read(key);
        map.get(&key.word())
            .filter(|row| row.has_key_or_alias(key))
            .map(Arc::clone)
    }

    fn maps_to(&self, key: &RowKey, row: &Arc<R>) -> bool {
        let map = self.read(key);
        map.get(&key.word()).is_some_and(|current| Arc::ptr_eq(current, row))
    }

    /// Returns the row that `key` mapped to before.
    #[must_use]
    fn insert_key(&self, key: &RowKey, row: &Arc<R>) -> Option<Arc<R>> {
        self.write(key).insert(key.word(), Arc::clone(row))
    }

    /// Removes `key` if it maps to this exact row.
    fn remove_key(&self, key: &RowKey, row: &dyn Row) {
        let mut map = self.write(key);
        let has_row = map
            .get(&key.word())
            .is_some_and(|current| std::ptr::addr_eq(Arc::as_ptr(current), row));
        let removed = if has_row { map.remove(&key.word()) } else { None };
        drop(map);
        // After the lock is released, since this may drop the row.
        drop(removed);
    }

    /// Inserts a row under its key, and returns the replaced row, whose alias now leads to the new row.
    pub(super) fn insert(&self, row: &Arc<R>) -> Option<Arc<R>> {
        self.count_added(row);
        let old_row = self.insert_key(&row.state().key, row)?;
        self.count_removed(&*old_row);
        if let Some(alias) = old_row.alias() {
            self.add_alias(row, *alias);
            // Removes the old alias in case the new row has a different one.
            self.remove_key(alias, &*old_row);
        }
        Some(old_row)
    }

    /// Adds an alias to a row, if it is still in the index under its own key.
    pub(super) fn add_alias(&self, row: &Arc<R>, alias: RowKey) {
        if !row.set_alias(alias) {
            return;
        }
        drop(self.insert_key(&alias, row));
        // A concurrent `remove` may have looked for the row's alias before it was inserted, so remove the alias here.
        if !self.maps_to(&row.state().key, row) {
            self.remove_key(&alias, &**row);
        }
    }

    pub(super) fn remove(&self, row: &dyn Row) {
        self.count_removed(row);
        self.remove_key(&row.state().key, row);
        if let Some(alias) = row.alias() {
            self.remove_key(alias, row);
        }
    }

    /// Shrinks sparse shards. Returns whether more than half were shrunk, in which case the pool should shrink too.
    pub(super) fn shrink(&self) -> bool {
        let shrunk_shards = self.shards.iter().filter(|shard| {
            let mut map = shard.rows.write();
            let is_sparse = map.capacity() > MIN_CAPACITY.max(map.len() * 4);
            if is_sparse {
                let capacity = map.len() * 2;
                map.shrink_to(capacity);
            }
            is_sparse
        });
        shrunk_shards.count() > SHARDS / 2
    }

    /// All rows. Changes during the iteration may be missed.
    pub(super) fn rows(&self) -> impl Iterator<Item = Arc<R>> + '_ {
        self.shards.iter().flat_map(|shard| {
            let map = shard.rows.read();
            let without_aliases = map.iter().filter(|(word, row)| row.state().key.word() == **word);
            without_aliases.map(|(_, row)| Arc::clone(row)).collect::<Vec<_>>()
        })
    }

    /// The number of keys and aliases.
    #[cfg(test)]
    pub(super) fn key_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.rows.read().len()).sum()
    }
}

impl<R: Row> RowIndex for Index<R> {
    /// Called by mini-moka. The row is dropped later, when no lock is held.
    fn release(&self, row: Arc<dyn Row>) {
        self.remove(&*row);
        self.pool.defer_drop(row);
    }

    fn rows(&self) -> Vec<Arc<dyn Row>> {
        self.rows().map(|row| row as _).collect()
    }
}
