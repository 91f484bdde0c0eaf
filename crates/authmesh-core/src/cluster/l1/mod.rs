//! L1, the in-process cache.
//!
//! A hit checks its [thread's cache](`thread_cache`), then the [`index`] that all threads share.
//! mini-moka limits the size and evicts rows ([`pool`]). A *row* is one cached verdict or value. Each hit checks that
//! its row was not invalidated. Only verified tokens are inserted, so invalid tokens cannot evict rows.

mod digest;
mod index;
mod pool;
mod store;
#[cfg(test)]
mod tests;
mod thread_cache;
mod window;

use std::hash::{BuildHasher, Hasher};

pub(crate) use digest::{Digester, KeyDigester, RowKey};
pub(crate) use pool::Pool;
pub(crate) use store::{Row, RowState, Store};

/// The size of the two reference counts in front of an `Arc`'s value.
pub(crate) const ARC_BYTES: usize = 16;

/// The size that an allocator reserves for a block. mimalloc and jemalloc have four size classes per power of two.
pub(crate) const fn allocated(bytes: usize) -> usize {
    match bytes {
        0..=64 => bytes.next_multiple_of(16),
        _ => bytes.next_multiple_of(bytes.next_power_of_two() / 8),
    }
}

/// Uses the first 64 bits of a cache key as its hash, since cache keys are already hashes that clients cannot predict.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FirstWordHasher(u64);

impl BuildHasher for FirstWordHasher {
    type Hasher = Self;

    fn build_hasher(&self) -> Self {
        Self(0)
    }
}

impl Hasher for FirstWordHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        if let Some((word, _)) = bytes.split_first_chunk::<8>() {
            self.0 = u64::from_ne_bytes(*word);
        }
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = word;
    }

    // `[u8; 32]` hashes its length first, which is the same for all keys.
    fn write_usize(&mut self, _length: usize) {}
}
