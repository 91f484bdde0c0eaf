//! Thread caches: a small table for each thread, so that threads that serve the same rows do not share a lock or a
//! counter.
//!
//! These caches sit in front of the index. They need no notifications: a flag in the row shows that it has
//! left the index, and each hit checks its validity.

use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};

use super::{Row, RowKey};

/// The cache is set-associative. Each set has four slots on one cache line.
const SETS: usize = 512;
/// The slots of a set. [`Slots::find`] depends on this number.
const WAYS: usize = 4;
/// The largest row in a thread cache, in bytes. This limits the memory that thread caches keep in use.
const MAX_ROW_BYTES: u32 = 4 * 1024;

/// The thread caches of one L1 store. A thread's sequence number selects its cache, so two threads may share one.
pub(super) struct ThreadCaches<R>(Box<[ThreadCache<R>]>);

/// Aligned to avoid false sharing.
#[repr(align(128))]
struct ThreadCache<R>(Mutex<Slots<R>>);

/// The table of one thread cache. Empty until it is first used.
pub(super) struct Slots<R> {
    slots: Box<[Slot<R>]>,
    /// For each set, fingerprints of the last four missed keys. A row is only admitted at its second miss, so that a
    /// scan over many rows does not evict hot ones.
    recent_misses: Box<[[u16; 4]]>,
}

struct Slot<R> {
    key_hash: u64,
    row: Option<Arc<R>>,
}

impl<R: Row> ThreadCaches<R> {
    pub(super) fn new() -> Self {
        Self(
            (0..cache_count())
                .map(|_| ThreadCache(Mutex::new(Slots::empty())))
                .collect(),
        )
    }

    /// The cache of thread `number`. `None`: another thread, or an outer call on this thread, is using it.
    #[inline]
    pub(super) fn try_lock_for(&self, number: usize) -> Option<MutexGuard<'_, Slots<R>>> {
        // The length is a power of two.
        self.0[number & (self.0.len() - 1)].0.try_lock()
    }
}

/// Four caches for each CPU core, so that running threads rarely share one.
fn cache_count() -> usize {
    static COUNT: OnceLock<usize> = OnceLock::new();
    *COUNT.get_or_init(|| {
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
        (threads * 4).next_power_of_two().clamp(8, 128)
    })
}

impl<R: Row> Slots<R> {
    fn empty() -> Self {
        Self {
            slots: Box::default(),
            recent_misses: Box::default(),
        }
    }

    fn set_number(key: &RowKey) -> usize {
        // The bits used here differ from those that select the shard of the index.
        (key.second_word() >> 32) as usize % SETS
    }

    /// The row with this key or alias, unless it has left the index.
    #[inline(always)]
    pub(super) fn find(&mut self, key: &RowKey) -> Option<&Arc<R>> {
        let first_slot = Self::set_number(key) * WAYS;
        let set = self.slots.get_mut(first_slot..)?.first_chunk_mut::<WAYS>()?;
        // Compares all slots without branches, which could not be predicted.
        let match_bit = |way: usize| usize::from(set[way].key_hash == key.word()) << way;
        let matches = match_bit(0) | match_bit(1) | match_bit(2) | match_bit(3);

        // Without a match, `trailing_zeros` is out of range, so this returns `None`.
        let slot = set.get_mut(matches.trailing_zeros() as usize)?;
        if slot.row.as_ref().is_some_and(|row| row.state().is_gone()) {
            slot.row = None;
        }
        slot.row.as_ref().filter(|row| row.has_key_or_alias(key))
    }

    /// Admits a row if its key was recently missed here. `random_way` picks the slot to evict.
    pub(super) fn admit(&mut self, key: &RowKey, row: Arc<R>, random_way: usize) {
        if row.state().weight() > MAX_ROW_BYTES || row.state().is_gone() {
            return;
        }
        if self.slots.is_empty() {
            self.slots = (0..SETS * WAYS).map(|_| Slot { key_hash: 0, row: None }).collect();
            self.recent_misses = vec![[0; 4]; SETS].into();
        }

        let set = Self::set_number(key);
        let fingerprint = (key.word() >> 48) as u16;
        let recent_misses = &mut self.recent_misses[set];
        if !recent_misses.contains(&fingerprint) {
            recent_misses.rotate_right(1);
            recent_misses[0] = fingerprint;
            return;
        }

        let slots = &mut self.slots[set * WAYS..(set + 1) * WAYS];
        let same_key_way = slots.iter().position(|slot| slot.key_hash == key.word());
        let chosen_way = same_key_way
            .or_else(|| slots.iter().position(|slot| slot.row.is_none()))
            .unwrap_or(random_way % WAYS);
        slots[chosen_way] = Slot {
            key_hash: key.word(),
            row: Some(row),
        };
    }
}
