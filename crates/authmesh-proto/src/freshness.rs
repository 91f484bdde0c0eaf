//! Freshness: whether an L1 entry may still be served.
//!
//! Entries are hashed into 4,096 [`Slot`]s, and each slot has a counter, its *invalidation version*. Before a fill
//! reads the source, it captures the versions of the entry and its *tags* (labels that invalidate groups of entries) as
//! *stamps*. An invalidation increments a version. The entry is valid only while its **stamps are current**, so it need
//! not be removed. An entry also stores the value of the [`RevocationCounter`] at its last check against the revocation
//! table. If that counter has changed, the entry is checked again.
//!
//! This relies on two orderings. Code that applies a revocation changes the revocation table **first**, and then
//! increments the version or the counter. Code that reads loads the counter **first**, and then checks the table.

use alloc::boxed::Box;
use core::fmt;
use core::sync::atomic::{AtomicU64, Ordering};

use crate::ident::{CHANNELS, ChannelId, STRIPES, Slot};

/// One invalidation version for each slot. They take 32 KiB, and only increase.
pub struct InvalidationVersions {
    counters: Box<[AtomicU64; CHANNELS * STRIPES]>,
    /// How often any version of each channel was incremented. Incremented **before** the version itself.
    channel_increments: [AtomicU64; CHANNELS],
}

/// An invalidation version as a fill captured it: the slot in the upper 12 bits, the counter in the other 52. At a
/// million changes of a slot per second the counter lasts for 140 years.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Stamp(u64);

impl Stamp {
    const COUNTER_BITS: u32 = 52;

    const fn new(slot: Slot, counter: u64) -> Self {
        let counter = counter & ((1 << Self::COUNTER_BITS) - 1);
        Self(((slot.index() as u64) << Self::COUNTER_BITS) | counter)
    }

    const fn index(&self) -> usize {
        (self.0 >> Self::COUNTER_BITS) as usize
    }

    const fn counter(&self) -> u64 {
        self.0 & ((1 << Self::COUNTER_BITS) - 1)
    }

    /// The slot whose version was captured.
    #[must_use]
    pub const fn slot(&self) -> Slot {
        Slot::from_index(self.index())
    }
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stamp")
            .field("slot", &self.slot())
            .field("counter", &self.counter())
            .finish()
    }
}

impl InvalidationVersions {
    /// Every version at zero.
    #[must_use]
    pub fn new() -> Self {
        Self {
            counters: Box::new([const { AtomicU64::new(0) }; CHANNELS * STRIPES]),
            channel_increments: [const { AtomicU64::new(0) }; CHANNELS],
        }
    }

    /// Captures the version of a slot. Call it **before** reading the source of a fill.
    #[must_use]
    pub fn capture(&self, slot: Slot) -> Stamp {
        Stamp::new(slot, self.counters[slot.index()].load(Ordering::Acquire))
    }

    /// Captures each channel's count of invalidations, for a fill that learns its tags only from the source. This is
    /// much cheaper than [`InvalidationVersions::capture_all`], but suits only quick fills, because any invalidation in
    /// a slot's channel prevents a stamp. Call it **before** reading the source, and
    /// [`InvalidationVersions::capture_since`] afterwards.
    #[must_use]
    pub fn snapshot(&self) -> VersionSnapshot {
        VersionSnapshot(
            self.channel_increments
                .each_ref()
                .map(|count| count.load(Ordering::Acquire)),
        )
    }

    /// The stamp of a slot at the time of the snapshot; `None` if anything in its channel was invalidated since.
    #[must_use]
    pub fn capture_since(&self, snapshot: &VersionSnapshot, slot: Slot) -> Option<Stamp> {
        // An invalidation increments the channel's count and then the version, so this reads them in the opposite
        // order. One that began after the snapshot thus cannot go unnoticed. One that began earlier is harmless,
        // because the fill reads the source afterwards.
        let stamp = self.capture(slot);
        let channel = slot.channel.index();
        (self.channel_increments[channel].load(Ordering::Acquire) == snapshot.0[channel]).then_some(stamp)
    }

    /// Captures every version, for a fill that learns its tags only from the source. Takes about 1 µs.
    #[must_use]
    pub fn capture_all(&self) -> CapturedVersions {
        let versions = self.counters.iter().map(|counter| counter.load(Ordering::Acquire));
        CapturedVersions(versions.collect())
    }

    /// Whether nothing in the slot was invalidated since the stamp was captured.
    #[must_use]
    #[inline]
    pub fn is_current(&self, stamp: &Stamp) -> bool {
        let counter = self.counters[stamp.index()].load(Ordering::Acquire);
        // The shift drops the slot's bits, so that only the counters are compared.
        (counter ^ stamp.0) << (u64::BITS - Stamp::COUNTER_BITS) == 0
    }

    /// Whether all of the stamps are current.
    #[must_use]
    #[inline]
    pub fn all_current(&self, stamps: &[Stamp]) -> bool {
        stamps.iter().all(|stamp| self.is_current(stamp))
    }

    /// Invalidates everything that is stamped with this slot.
    pub fn bump(&self, slot: Slot) {
        self.channel_increments[slot.channel.index()].fetch_add(1, Ordering::AcqRel);
        self.counters[slot.index()].fetch_add(1, Ordering::AcqRel);
    }

    /// Invalidates a whole channel: its 64 versions.
    pub fn bump_channel(&self, channel: ChannelId) {
        self.channel_increments[channel.index()].fetch_add(1, Ordering::AcqRel);
        let first = channel.index() * STRIPES;
        for counter in &self.counters[first..first + STRIPES] {
            counter.fetch_add(1, Ordering::AcqRel);
        }
    }
}

/// Each channel's count of invalidations at one instant; see [`InvalidationVersions::snapshot`].
#[derive(Clone, Debug)]
pub struct VersionSnapshot([u64; CHANNELS]);

/// All invalidation versions, as a fill captured them.
#[derive(Clone)]
pub struct CapturedVersions(Box<[u64]>);

impl CapturedVersions {
    /// The stamp of one slot.
    #[must_use]
    pub fn stamp(&self, slot: Slot) -> Stamp {
        Stamp::new(slot, self.0[slot.index()])
    }
}

impl fmt::Debug for CapturedVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CapturedVersions(..)")
    }
}

impl Default for InvalidationVersions {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for InvalidationVersions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InvalidationVersions(..)")
    }
}

/// Counts the changes of one node's revocations.
#[derive(Debug)]
pub struct RevocationCounter(AtomicU64);

impl RevocationCounter {
    /// Starts at 1, so that 0 can stand for "never checked".
    #[must_use]
    pub const fn new() -> Self {
        Self(AtomicU64::new(1))
    }

    /// The current count. Load it **before** checking the revocations.
    #[must_use]
    pub fn load(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    /// Counts a change of the revocations. Call it **after** the change.
    pub fn bump(&self) {
        self.0.fetch_add(1, Ordering::AcqRel);
    }
}

impl Default for RevocationCounter {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_invalidated_only_by_its_own_slot() {
        for index in 0..CHANNELS * STRIPES {
            let slot = Slot::from_index(index);
            assert_eq!(slot.index(), index);
            let versions = InvalidationVersions::new();
            let before = versions.capture(slot);
            assert_eq!(before.slot(), slot);
            versions.bump(Slot::from_index((index + 1) % (CHANNELS * STRIPES)));
            assert!(versions.is_current(&before));
            versions.bump(slot);
            assert!(!versions.is_current(&before) && versions.is_current(&versions.capture(slot)));
        }
    }
}
