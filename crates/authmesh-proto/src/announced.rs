//! Extra values that a member announces to other members, such as its clock and maximum token lifetime.
//!
//! Each member announces a list of the message kinds that it knows ([`KINDS`](crate::statement::KINDS)). Members parse
//! messages strictly, so a new field would break a rolling upgrade. But each kind is a `u16`, and members ignore unknown
//! numbers in that list, so numbers that no kind uses can carry other information.
//!
//! | number | meaning |
//! | --- | --- |
//! | pairs of `0x6000` + 13 bits | the hashes of the name and then of the keys of the issuer whose tokens have no `iss` |
//! | `0x8000` + 1 to 168 | the longest lifetime of tokens that the member accepts, in hours |
//! | `0x9002` | constant: see [`PROTOCOL_LEVEL`] |
//! | twice `0xa000` + 13 bits | the hash of an issuer at whose provider the member signs users out |
//! | `0xc000` + 13 bits | wall-clock time in minutes, the lower bits |
//! | `0xe000` + 13 bits | wall-clock time in minutes, the upper bits |
//!
//! The hashes are keyed. A member announces at most 4 keys, and at most 16 issuers.

use alloc::vec::Vec;

use crate::ident::ScopeId;
use crate::time::Unix;

const APPLICATION_TAG: u16 = 0x6000;
const LIFETIME_TAG: u16 = 0x8000;
const PROVIDER_TAG: u16 = 0xa000;
const CLOCK_LOW_TAG: u16 = 0xc000;
const CLOCK_HIGH_TAG: u16 = 0xe000;
/// Selects the three bits that tell the two parts of the clock from other numbers.
const TAG_MASK: u16 = 0xe000;
const CLOCK_BITS: u32 = 13;
const CLOCK_MASK: u64 = (1 << CLOCK_BITS) - 1;

/// Every member announces this number. A member without it is [outdated](is_outdated).
pub const PROTOCOL_LEVEL: u16 = 0x9002;

/// Whether a member's list shows that it is too old for this cluster. An empty list has not arrived yet.
#[must_use]
pub fn is_outdated(kinds: &[u16]) -> bool {
    !kinds.is_empty() && !kinds.contains(&PROTOCOL_LEVEL)
}

/// The longest lifetime of tokens that any node can accept, in hours: 7 days.
pub const LONGEST_HOURS: u16 = 168;

/// Encodes the longest token lifetime that a member accepts, as a number for its list of kinds.
#[must_use]
pub fn lifetime(hours: u16) -> u16 {
    LIFETIME_TAG + hours.clamp(1, LONGEST_HOURS)
}

/// The token lifetime that a member announces, in hours.
#[must_use]
pub fn lifetime_in(kinds: &[u16]) -> Option<u16> {
    let mut hours = kinds.iter().filter_map(|number| number.checked_sub(LIFETIME_TAG));
    hours.find(|hours| (1..=LONGEST_HOURS).contains(hours))
}

/// Encodes a member's wall-clock time as two numbers for its list of kinds.
#[must_use]
pub fn clock(now: Unix) -> [u16; 2] {
    let minutes = now / 60;
    let part = |bits: u64| u16::try_from(bits & CLOCK_MASK).unwrap_or_default();
    [
        CLOCK_LOW_TAG | part(minutes),
        CLOCK_HIGH_TAG | part(minutes >> CLOCK_BITS),
    ]
}

/// The wall-clock time that a member announces, rounded down to a minute.
#[must_use]
pub fn clock_in(kinds: &[u16]) -> Option<Unix> {
    let part = |tag: u16| {
        let number = kinds.iter().find(|number| **number & TAG_MASK == tag)?;
        Some(u64::from(*number) & CLOCK_MASK)
    };
    Some((part(CLOCK_HIGH_TAG)? << CLOCK_BITS | part(CLOCK_LOW_TAG)?) * 60)
}

/// Announces that a member signs users out at an issuer's provider. The two numbers must stay adjacent.
#[must_use]
pub fn provider(issuer: ScopeId) -> [u16; 2] {
    short_hash(PROVIDER_TAG, issuer)
}

fn short_hash(tag: u16, hash: ScopeId) -> [u16; 2] {
    let [a, b, c, d, ..] = hash.0;
    [[a, b], [c, d]].map(|bytes| tag | (u16::from_be_bytes(bytes) & !TAG_MASK))
}

/// The candidates for [`provider`] in a member's list.
pub fn providers_in(kinds: &[u16]) -> impl Iterator<Item = [u16; 2]> {
    kinds
        .windows(2)
        .map(|pair| [pair[0], pair[1]])
        .filter(|pair| pair.iter().all(|number| number & TAG_MASK == PROVIDER_TAG))
}

/// The issuer whose tokens have no `iss`, by the hashes of its name and its keys. The default is no such issuer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Application(Vec<u16>);

impl Application {
    /// Keeps gossip messages small.
    const MAX_KEYS: usize = 4;

    /// Takes keyed hashes, and ignores all but the first four keys.
    #[must_use]
    pub fn new(name: ScopeId, keys: impl Iterator<Item = ScopeId>) -> Self {
        let hashes = core::iter::once(name).chain(keys.take(Self::MAX_KEYS));
        Self(hashes.flat_map(|hash| short_hash(APPLICATION_TAG, hash)).collect())
    }

    /// The application in a member's list of kinds.
    #[must_use]
    pub fn read(kinds: &[u16]) -> Self {
        Self(
            kinds
                .iter()
                .copied()
                .filter(|number| number & TAG_MASK == APPLICATION_TAG)
                .collect(),
        )
    }

    /// Replaces the application in a list of kinds.
    pub fn write(&self, kinds: &mut Vec<u16>) {
        kinds.retain(|number| number & TAG_MASK != APPLICATION_TAG);
        kinds.extend(&self.0);
    }

    /// Whether the two have a key in common, but differ in their names.
    #[must_use]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let mut ours = self.0.chunks(2);
        let mut theirs = other.0.chunks(2);
        let names_differ = ours.next() != theirs.next();
        names_differ && ours.any(|key| theirs.clone().any(|other_key| other_key == key))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::KINDS;

    fn with(extra_numbers: &[u16]) -> Vec<u16> {
        KINDS.iter().chain(extra_numbers).copied().collect()
    }

    #[test]
    fn announced_values_round_trip_and_collide_with_no_kind() {
        assert_eq!((lifetime_in(&KINDS), clock_in(&KINDS)), (None, None));
        for hours in 1..=LONGEST_HOURS {
            for now in [0, 59, 60, 1_800_000_000, 4_000_000_000] {
                let [low, high] = clock(now);
                let kinds = with(&[low, high, PROTOCOL_LEVEL, lifetime(hours)]);
                assert_eq!(
                    (lifetime_in(&kinds), clock_in(&kinds)),
                    (Some(hours), Some(now / 60 * 60))
                );
            }
        }
        assert_eq!(lifetime_in(&[lifetime(0), lifetime(9999)]), Some(1));
        assert_eq!(clock_in(&[clock(60)[0]]), None, "half of it says nothing");
    }
}
