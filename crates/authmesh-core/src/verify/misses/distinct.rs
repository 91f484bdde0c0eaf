//! Estimates how many different values there were, in 256 bytes: HyperLogLog (Flajolet, Fusy, Gandouet and Meunier,
//! 2007).

const REGISTERS: usize = 256;

/// Counts distinct values with an error of about 7 %.
#[derive(Clone)]
pub(super) struct DistinctCounter([u8; REGISTERS]);

impl Default for DistinctCounter {
    fn default() -> Self {
        Self([0; REGISTERS])
    }
}

impl DistinctCounter {
    /// All bits of `hash` must be uniformly distributed.
    pub(super) fn add(&mut self, hash: u64) {
        // The lowest byte selects the register, so it is excluded from the count of leading zeros.
        let rank = (hash | 0xff).leading_zeros() as u8 + 1;
        if let Some(register) = self.0.get_mut(hash as usize % REGISTERS) {
            *register = rank.max(*register);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (own, other) in self.0.iter_mut().zip(other.0) {
            *own = other.max(*own);
        }
    }

    pub(super) fn estimate(&self) -> u64 {
        let registers = REGISTERS as f64;
        let sum: f64 = self.0.iter().map(|rank| (-f64::from(*rank)).exp2()).sum();
        let raw = 0.7213 / (1.0 + 1.079 / registers) * registers * registers / sum;
        let empty_registers = self.0.iter().filter(|rank| **rank == 0).count() as f64;
        // For small counts, linear counting of the empty registers is more accurate.
        let estimate = if empty_registers > 0.0 && raw <= 2.5 * registers {
            registers * (registers / empty_registers).ln()
        } else {
            raw
        };
        estimate.round() as u64
    }
}

impl std::fmt::Debug for DistinctCounter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Distinct(about {})", self.estimate())
    }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher as _, RandomState};

    use super::*;

    #[test]
    fn estimates_are_close_for_few_and_many_values() {
        let random = RandomState::new();
        let mut all = DistinctCounter::default();
        assert_eq!(all.estimate(), 0);
        for (count, most) in [(1_u64, 0.0), (100, 0.2), (1_000, 0.35), (100_000, 0.35)] {
            let mut distinct = DistinctCounter::default();
            (0..3).for_each(|_| (0..count).for_each(|value| distinct.add(random.hash_one(value))));
            let off = distinct.estimate() as f64 / count as f64 - 1.0;
            assert!(off.abs() <= most, "{count}: {}", distinct.estimate());
            all.merge(&distinct);
            assert_eq!(all.estimate(), distinct.estimate(), "it contains all before");
        }
    }
}
