//! Remembers which keys and tags were invalidated, and when.
//!
//! An index from each name to its entries would take memory for every tag of every entry, and would miss loads in
//! flight. The history takes about 4 MiB. It evicts too much from about 60,000 different names during one load or scan.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cell::RefCell;
use core::fmt;
use core::sync::atomic::{AtomicU64, Ordering};

use super::{Dependency, Stamp, Version};
use crate::ident::{CHANNELS, ChannelId, STRIPES};

const SLOTS: usize = CHANNELS * STRIPES;

/// How many invalidated names a slot remembers by default.
pub const NAMES_PER_SLOT: usize = 32;

/// After this many names, all stamps should be renewed. The slots then have a quarter of their names replaced on
/// average, so the chance that any slot has forgotten a name since the last renewal is about 10^-7.
pub const NAMES_PER_RENEWAL: u64 = (SLOTS * NAMES_PER_SLOT / 4) as u64;

/// Gives exclusive access to a slot. This crate has no `std`, so its user supplies the mutex.
pub trait SlotLock: Default {
    /// Runs `access` under the lock.
    fn with<T>(&self, access: impl FnOnce(&mut SlotHistory) -> T) -> T;
}

impl SlotLock for RefCell<SlotHistory> {
    fn with<T>(&self, access: impl FnOnce(&mut SlotHistory) -> T) -> T {
        access(&mut self.borrow_mut())
    }
}

/// The latest invalidations of the names that hash to one slot.
#[derive(Debug, Default)]
pub struct SlotHistory {
    /// The last invalidation of each name, oldest first.
    names: Vec<(Dependency, Version)>,
    /// Every name counts as invalidated at this version.
    floor: Version,
}

impl SlotHistory {
    /// Returns `false` if the name was the newest already, so that no other name came closer to being forgotten.
    fn add(&mut self, name: Dependency, version: Version, capacity: usize) -> bool {
        let was_newest = self.names.last().is_some_and(|(newest, _)| *newest == name);

        self.names.retain(|(other, _)| *other != name);
        if self.names.len() == capacity {
            (_, self.floor) = self.names.remove(0);
        }
        self.names.push((name, version));
        !was_newest
    }

    fn has_changed(&self, name: Dependency, since: Version) -> bool {
        let mut later = self.names.iter().rev().take_while(|(_, version)| *version > since);
        self.floor > since || later.any(|(other, _)| *other == name)
    }
}

/// The invalidations that a node has applied, in bounded memory.
///
/// Names are hashed into 4,096 slots. A full slot forgets its oldest name, and then treats all its names as invalidated
/// at that version. So the history may invalidate too much, but never too little.
pub struct InvalidationHistory<L> {
    latest: AtomicU64,
    /// The version of each slot's last change, so that most checks need no lock.
    changed_at: Box<[AtomicU64]>,
    slots: Box<[L]>,
    names_per_slot: usize,
    added_names: AtomicU64,
}

impl<L: SlotLock> InvalidationHistory<L> {
    /// An empty history whose slots remember this many names, and at least one.
    #[must_use]
    pub fn new(names_per_slot: usize) -> Self {
        Self {
            latest: AtomicU64::new(0),
            changed_at: (0..SLOTS).map(|_| AtomicU64::new(0)).collect(),
            slots: (0..SLOTS).map(|_| L::default()).collect(),
            names_per_slot: names_per_slot.max(1),
            added_names: AtomicU64::new(0),
        }
    }

    /// The current version. A fill captures it **before** it reads its source.
    #[must_use]
    pub fn version(&self) -> Version {
        Version(self.latest.load(Ordering::Acquire))
    }

    /// Whether a key or tag may have been invalidated after this version.
    #[must_use]
    #[inline]
    pub fn has_changed(&self, name: Dependency, since: Version) -> bool {
        let index = name.slot().index();
        self.changed_at[index].load(Ordering::Acquire) > since.0
            && self.slots[index].with(|slot| slot.has_changed(name, since))
    }

    /// Whether none of an entry's dependencies was invalidated after its stamp. If so, this renews the stamp, so a
    /// stamp must always be checked with the same dependencies.
    #[inline]
    pub fn is_current<D>(&self, stamp: &Stamp, dependencies: impl FnOnce() -> D) -> bool
    where
        D: IntoIterator<Item = Dependency>,
    {
        // Loaded before the slots, so that the renewed stamp covers no invalidation that the check has missed.
        let latest = self.latest.load(Ordering::Acquire);
        let stamped = stamp.0.load(Ordering::Relaxed);
        stamped == latest || self.renew(stamp, Version(stamped), latest, dependencies())
    }

    /// Not inlined, so that a hit stays short.
    #[inline(never)]
    fn renew(&self, stamp: &Stamp, since: Version, latest: u64, names: impl IntoIterator<Item = Dependency>) -> bool {
        if names.into_iter().any(|name| self.has_changed(name, since)) {
            return false;
        }
        // If this overwrites a newer stamp, the next check only repeats some work.
        stamp.0.store(latest, Ordering::Relaxed);
        true
    }

    /// Invalidates the entries with this key or tag. Returns `true` once in [`NAMES_PER_RENEWAL`] names. Entries whose
    /// stamps are not renewed then may be lost when the history forgets those names.
    pub fn invalidate(&self, name: Dependency) -> bool {
        let is_added = self.change_slot(name.slot().index(), |slot, version| {
            slot.add(name, version, self.names_per_slot)
        });
        is_added && (self.added_names.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(NAMES_PER_RENEWAL)
    }

    /// Invalidates the entries that have their key or a tag in this channel.
    pub fn invalidate_channel(&self, channel: ChannelId) {
        let first = channel.index() * STRIPES;
        for index in first..first + STRIPES {
            self.change_slot(index, |slot, version| {
                slot.names.clear();
                slot.floor = version;
            });
        }
    }

    fn change_slot<T>(&self, index: usize, change: impl FnOnce(&mut SlotHistory, Version) -> T) -> T {
        self.slots[index].with(|slot| {
            // A check that sees the new version must wait for this lock. Otherwise it would renew a stamp past an
            // invalidation that it has not seen. So the slot is marked before the version is known.
            self.changed_at[index].store(u64::MAX, Ordering::Release);
            let version = self.latest.fetch_add(1, Ordering::AcqRel) + 1;

            let result = change(slot, Version(version));
            self.changed_at[index].store(version, Ordering::Release);
            result
        })
    }
}

impl<L: SlotLock> Default for InvalidationHistory<L> {
    fn default() -> Self {
        Self::new(NAMES_PER_SLOT)
    }
}

impl<L> fmt::Debug for InvalidationHistory<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InvalidationHistory(..)")
    }
}
