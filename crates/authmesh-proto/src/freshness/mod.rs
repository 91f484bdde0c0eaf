//! Freshness: whether an L1 entry may still be served.
//!
//! Each invalidation gets the next [`Version`], and the [`InvalidationHistory`] remembers which key or *tag* (a label
//! that groups entries) it named. A fill captures the version before it reads its source, and the entry keeps it as its
//! [`Stamp`]. **An entry is current while neither its key nor one of its tags was invalidated after its stamp.** This
//! one rule covers stored entries and loads in flight.
//!
//! A verdict also stores the value of the [`RevocationCounter`] at its last check against the revocation table. If that
//! counter has changed, the verdict is checked again. Code that applies a revocation changes the table **first**, and
//! then increments the counter. Code that reads loads the counter **first**, and then checks the table.

mod history;

use core::sync::atomic::{AtomicU64, Ordering};

use crate::ident::{EntryName, ScopeId, Slot};

pub use history::{InvalidationHistory, NAMES_PER_RENEWAL, NAMES_PER_SLOT, SlotHistory, SlotLock};

/// An instant in the order of one node's invalidations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, bincode::Encode, bincode::Decode)]
pub struct Version(u64);

/// The latest version at which an entry is known to have been current.
#[derive(Debug)]
pub struct Stamp(AtomicU64);

impl From<Version> for Stamp {
    fn from(version: Version) -> Self {
        Self(AtomicU64::new(version.0))
    }
}

/// A key or a tag that an entry depends on: the first 64 bits of its keyed hash. A collision only causes a miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dependency([u8; 8]);

impl Dependency {
    #[inline]
    const fn slot(self) -> Slot {
        Slot::from_prefix(self.0[0], self.0[1])
    }
}

impl From<&EntryName> for Dependency {
    #[inline]
    fn from(name: &EntryName) -> Self {
        Self(name.0.as_chunks().0[0])
    }
}

impl From<&ScopeId> for Dependency {
    #[inline]
    fn from(tag: &ScopeId) -> Self {
        Self(tag.0.as_chunks().0[0])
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
