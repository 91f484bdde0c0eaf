//! Rate limits for datagrams, checked before decryption. Proven source addresses have their own limits, because they
//! have the key ring and are not spoofed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_proto::time::Moment;
use authmesh_proto::token_bucket::TokenBucket;

const fn per_second(rate: u64, burst: u32) -> TokenBucket {
    TokenBucket::new(burst, Duration::from_nanos(1_000_000_000 / rate))
}

const UNPROVEN_RATE: TokenBucket = per_second(16, 32);
/// The limit for all unproven sources together; the other two rates apply to each source. Each admitted datagram may
/// add a pending challenge to a bounded table. At this rate, challenges expire before the table is full, so a flood
/// cannot crowd out the challenge of a legitimate new node.
const ALL_UNPROVEN_RATE: TokenBucket = per_second(256, 512);
const PROVEN_RATE: TokenBucket = per_second(5000, 5000);

/// Capacity of each of the two tables of sources.
const MAX_SOURCES: usize = 4096;

#[derive(Debug)]
pub(crate) struct RateLimiter {
    unproven: BTreeMap<SocketAddr, TokenBucket>,
    proven: BTreeMap<SocketAddr, TokenBucket>,
    all_unproven: TokenBucket,
    /// When a full table was last searched for buckets to evict.
    swept_at: Moment,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self {
            unproven: BTreeMap::new(),
            proven: BTreeMap::new(),
            all_unproven: ALL_UNPROVEN_RATE,
            swept_at: Moment::ORIGIN,
        }
    }
}

impl RateLimiter {
    /// Whether to decrypt a datagram from this source. A new source gets no bucket of its own if the table is full.
    pub(crate) fn admit(&mut self, source: SocketAddr, is_proven: bool, now: Moment) -> bool {
        // The source's own bucket comes first, so that a flood from one source does not use up the common bucket.
        let bucket = self.bucket_for(source, is_proven, now);
        bucket.is_none_or(|bucket| bucket.take(now).is_ok()) && (is_proven || self.all_unproven.take(now).is_ok())
    }

    /// Returns the source's bucket. When the table is full, this evicts the refilled buckets, which carry no
    /// information. Returns `None` if that frees no space.
    fn bucket_for(&mut self, source: SocketAddr, is_proven: bool, now: Moment) -> Option<&mut TokenBucket> {
        let (table, new_bucket) = if is_proven {
            (&mut self.proven, PROVEN_RATE)
        } else {
            (&mut self.unproven, UNPROVEN_RATE)
        };
        if table.len() >= MAX_SOURCES && !table.contains_key(&source) {
            // At most once a second, because the sweep visits every source.
            if now.since(self.swept_at) < Duration::from_secs(1) {
                return None;
            }
            self.swept_at = now;
            table.retain(|_, bucket| !bucket.is_full(now));
            if table.len() >= MAX_SOURCES {
                return None;
            }
        }
        Some(table.entry(source).or_insert(new_bucket))
    }

    #[cfg(test)]
    pub(crate) fn sources(&self) -> usize {
        self.unproven.len() + self.proven.len()
    }
}
