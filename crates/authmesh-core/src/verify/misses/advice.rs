//! Advice for operators about a client whose tokens often miss the L1 cache.

use std::fmt;

use super::{Tally, Usage};

/// Clients with fewer misses get no advice.
const MIN_MISSES: u64 = 20;
/// The token lifetime to recommend. All lifetimes in this file are in seconds.
const SUGGESTED_LIFETIME: u64 = 15 * 60;
/// Suggested cache sizes are rounded up to a multiple of this.
const SIZE_STEP_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Advice {
    /// The client's tokens live for only this many seconds.
    ShortLifetime(u64),
    /// The client uses each token about once, and fetches new tokens for the same users.
    NoReuse { lifetime: u64 },
    /// The client's tokens are evicted from L1 before they are reused.
    MoreMemory { bytes: u64 },
}

impl Advice {
    pub(super) fn for_tally(
        misses: u64,
        tally: &Tally,
        calls_per_miss: Option<f64>,
        suggested_bytes: Option<u64>,
    ) -> Option<Self> {
        if misses < MIN_MISSES {
            return None;
        }
        // `tally` sums up the client's misses. `short_lived` counts those whose token lives less than a minute, and
        // `just_issued` those whose token was at most seconds old.
        let lifetime = tally.lifetime_sum / misses;
        let is_rarely_reused = calls_per_miss.is_some_and(|calls| calls < 3.0);
        // Many new tokens are normal if they belong to different users.
        let has_repeat_users = misses >= 3 * tally.users.estimate().max(1);
        if tally.short_lived * 2 > misses {
            Some(Self::ShortLifetime(lifetime))
        } else if is_rarely_reused && has_repeat_users && tally.just_issued * 2 > misses {
            Some(Self::NoReuse { lifetime })
        } else {
            suggested_bytes
                .filter(|_| is_rarely_reused)
                .map(|bytes| Self::MoreMemory { bytes })
        }
    }

    /// The token lifetime to recommend, if the current one is the problem.
    pub(super) const fn suggested_lifetime(&self) -> Option<u64> {
        match self {
            Self::ShortLifetime(_) => Some(SUGGESTED_LIFETIME),
            Self::NoReuse { .. } | Self::MoreMemory { .. } => None,
        }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ShortLifetime(lifetime) => write!(
                f,
                "Its tokens are valid for only {lifetime} s: raise their lifetime to {} min at the issuer.",
                SUGGESTED_LIFETIME / 60
            ),
            Self::NoReuse { lifetime } => {
                let (amount, unit) = match *lifetime {
                    120.. => (lifetime / 60, "min"),
                    seconds => (seconds, "s"),
                };
                write!(
                    f,
                    "It fetches a new token for almost every call: make it reuse each token until the token expires, \
                     after {amount} {unit}."
                )
            }
            Self::MoreMemory { bytes } => write!(
                f,
                "Its tokens are evicted from the cache before they are reused: raise the cache size to {} MiB.",
                bytes >> 20
            ),
        }
    }
}

/// The L1 size that this many tokens need, or `None` if they already fit or L1 is less than 90 % full. `usage`
/// describes L1 as it is now.
pub(super) fn suggest_l1_bytes(tokens: u64, usage: Usage) -> Option<u64> {
    let is_full = usage.bytes >= usage.limit / 10 * 9;
    let verdict_size = usage.bytes / usage.verdicts.max(1);
    // A quarter more, since the estimates vary.
    let needed = (tokens * verdict_size / 4 * 5).next_multiple_of(SIZE_STEP_BYTES);
    (is_full && needed > usage.limit).then_some(needed)
}
