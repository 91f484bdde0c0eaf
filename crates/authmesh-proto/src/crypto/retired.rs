//! Decides which keys of a rotation are old, so that their revocations are encrypted again.

use alloc::vec::Vec;

/// Twice the 16 keys that a ring can have.
const MAX_RETIRED_KEYS: usize = 32;

/// The keys that were once first in a node's key ring, or were removed from it. `K` is the ID of a key.
#[derive(Debug)]
pub struct RetiredKeys<K> {
    oldest_first: Vec<K>,
}

impl<K> Default for RetiredKeys<K> {
    fn default() -> Self {
        Self {
            oldest_first: Vec::new(),
        }
    }
}

impl<K: Copy + PartialEq> RetiredKeys<K> {
    /// Records a change of the key ring. Returns whether it retired a key, so that all tables need re-encryption.
    pub fn on_ring_changed(&mut self, old_ring: &[K], new_ring: &[K]) -> bool {
        let replaced = old_ring.first().filter(|key| new_ring.first() != Some(key));
        let removed = old_ring.iter().filter(|key| !new_ring.contains(key));
        let newly_retired: Vec<K> = replaced.into_iter().chain(removed).copied().collect();

        // A key that encrypts again is no longer retired.
        self.oldest_first
            .retain(|key| !newly_retired.contains(key) && new_ring.first() != Some(key));
        self.oldest_first.extend(&newly_retired);

        let excess = self.oldest_first.len().saturating_sub(MAX_RETIRED_KEYS);
        self.oldest_first.drain(..excess);
        !newly_retired.is_empty()
    }

    /// Whether `key` is retired.
    #[must_use]
    pub fn contains(&self, key: &K) -> bool {
        self.oldest_first.contains(key)
    }

    /// Whether a table needs re-encryption because it uses `key`, which is not the first key of `ring`.
    ///
    /// A key that is in the ring and not retired may be the new first key of a node that is ahead in a rotation, so its
    /// elements stay. A node that was never coherent is just starting, and treats all other keys as old.
    #[must_use]
    pub fn is_old(&self, key: &K, ring: &[K], was_coherent: bool) -> bool {
        !was_coherent || self.contains(key) || !ring.contains(key)
    }
}
