//! Random choices that need not be secret.

/// SplitMix64. Seed it from the node's entropy.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`. For a bound below 2^32, the bias is negligible.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }
}

/// A uniform sample from an iterator of unknown length (Vitter's algorithm R).
pub(crate) fn reservoir<T>(size: usize, seed: u64, items: impl Iterator<Item = T>) -> Vec<T> {
    let mut sample = Vec::with_capacity(size.min(1024));
    let mut random = Random(seed);
    for (index, item) in items.enumerate() {
        if sample.len() < size {
            sample.push(item);
        } else if let Some(slot) = sample.get_mut(random.below(index as u64 + 1) as usize) {
            *slot = item;
        }
    }
    sample
}
