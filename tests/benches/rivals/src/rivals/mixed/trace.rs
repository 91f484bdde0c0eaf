//! The operations of a mixed load, and the exact cache that says how many of its reads could hit L1.

use std::ops::Range;

use authmesh_test_support::rng::{Rng, Zipf};

pub(super) const NODES: usize = 3;
const KEYS_PER_TAG: usize = 20;
/// One in this many writes invalidates a tag instead of a key.
const WRITES_PER_TAG_INVALIDATION: usize = 50;

pub(super) const fn tag_of(key: usize) -> usize {
    key / KEYS_PER_TAG
}

pub(super) const fn keys_of(tag: usize) -> Range<usize> {
    tag * KEYS_PER_TAG..(tag + 1) * KEYS_PER_TAG
}

#[derive(Clone, Copy)]
pub(super) enum Operation {
    /// `version` is what the source has at that time.
    Read {
        key: usize,
        version: u64,
    },
    InvalidateKey(usize),
    InvalidateTag(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Popularity {
    Uniform,
    Zipf,
}

#[derive(Default)]
pub(super) struct Trace {
    /// Each operation with the node that executes it.
    pub(super) operations: Vec<(usize, Operation)>,
    pub(super) reads: u64,
    pub(super) exact_hits: u64,
}

/// A source behind L1 caches that have unlimited room, and evict only what has changed. They start with every key.
pub(super) struct ExactCache {
    source: Vec<u64>,
    cached: [Vec<u64>; NODES],
    zipf: Zipf,
    rng: Rng,
}

impl ExactCache {
    pub(super) fn new(keys: usize) -> Self {
        Self {
            source: vec![0; keys],
            cached: std::array::from_fn(|_| vec![0; keys]),
            zipf: Zipf::over(keys),
            rng: Rng::new(1, &[]),
        }
    }

    /// Executes random operations, and returns them. Reads and writes prefer the same keys.
    pub(super) fn record(&mut self, count: usize, popularity: Popularity, operations_per_write: usize) -> Trace {
        let mut trace = Trace::default();
        for _ in 0..count {
            let node = self.rng.below(NODES);
            let key = match popularity {
                Popularity::Uniform => self.rng.below(self.source.len()),
                Popularity::Zipf => self.zipf.pick(&mut self.rng),
            };

            let operation = if self.rng.below(operations_per_write) == 0 {
                self.write(key)
            } else {
                let version = self.source[key];
                trace.reads += 1;
                trace.exact_hits += u64::from(self.cached[node][key] == version);
                self.cached[node][key] = version;
                Operation::Read { key, version }
            };
            trace.operations.push((node, operation));
        }
        trace
    }

    fn write(&mut self, key: usize) -> Operation {
        if self.rng.below(WRITES_PER_TAG_INVALIDATION) != 0 {
            self.source[key] += 1;
            return Operation::InvalidateKey(key);
        }

        let tag = tag_of(key);
        for version in &mut self.source[keys_of(tag)] {
            *version += 1;
        }
        Operation::InvalidateTag(tag)
    }
}
