//! Rate limits for datagrams, checked before decryption. Proven source addresses have their own limits, because they
//! have the key ring and are not spoofed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use authmesh_proto::time::Moment;

#[derive(Debug, Clone, Copy)]
struct Rate {
    /// The average time between two datagrams.
    interval: Duration,
    /// How many datagrams may arrive at once.
    burst: u32,
}

const fn per_second(rate: u32, burst: u32) -> Rate {
    Rate {
        interval: Duration::from_nanos(1_000_000_000 / rate as u64),
        burst,
    }
}

const UNPROVEN_RATE: Rate = per_second(16, 32);
/// The limit for all unproven sources together; the other two rates apply to each source. Each admitted datagram may
/// add a pending challenge to a bounded table. At this rate, challenges expire before the table is full, so a flood
/// cannot crowd out the challenge of a legitimate new node.
const ALL_UNPROVEN_RATE: Rate = per_second(256, 512);
const PROVEN_RATE: Rate = per_second(5000, 5000);

/// Capacity of each of the two tables of sources.
const MAX_SOURCES: usize = 4096;

/// A token bucket, stored as the time when it is full again (GCRA, the generic cell rate algorithm of ITU-T I.371).
#[derive(Debug, Clone, Copy, Default)]
struct Bucket(Moment);

impl Bucket {
    /// Takes one token. Returns `false` if the bucket is empty.
    fn take(&mut self, rate: Rate, now: Moment) -> bool {
        let full_at = self.0.max(now);
        if full_at.since(now) > rate.interval * (rate.burst - 1) {
            return false;
        }
        self.0 = full_at.plus(rate.interval);
        true
    }
}

#[derive(Debug, Default)]
pub(crate) struct RateLimiter {
    unproven: BTreeMap<SocketAddr, Bucket>,
    proven: BTreeMap<SocketAddr, Bucket>,
    all_unproven: Bucket,
    /// When a full table was last searched for buckets to evict.
    swept_at: Moment,
}

impl RateLimiter {
    /// Whether to decrypt a datagram from this source. A new source gets no bucket of its own if the table is full.
    pub(crate) fn admit(&mut self, source: SocketAddr, is_proven: bool, now: Moment) -> bool {
        if is_proven {
            return Self::bucket_for(&mut self.proven, &mut self.swept_at, source, now)
                .is_none_or(|bucket| bucket.take(PROVEN_RATE, now));
        }
        // The source's own bucket comes first, so that a flood from one source does not use up the common bucket.
        Self::bucket_for(&mut self.unproven, &mut self.swept_at, source, now)
            .is_none_or(|bucket| bucket.take(UNPROVEN_RATE, now))
            && self.all_unproven.take(ALL_UNPROVEN_RATE, now)
    }

    /// Returns the source's bucket. When the table is full, this evicts the refilled buckets, which carry no
    /// information. Returns `None` if that frees no space.
    fn bucket_for<'a>(
        table: &'a mut BTreeMap<SocketAddr, Bucket>,
        swept_at: &mut Moment,
        source: SocketAddr,
        now: Moment,
    ) -> Option<&'a mut Bucket> {
        if table.len() >= MAX_SOURCES && !table.contains_key(&source) {
            // At most once a second, because the sweep visits every source.
            if now.since(*swept_at) < Duration::from_secs(1) {
                return None;
            }
            *swept_at = now;
            table.retain(|_, bucket| bucket.0 > now);
            if table.len() >= MAX_SOURCES {
                return None;
            }
        }
        Some(table.entry(source).or_default())
    }

    #[cfg(test)]
    pub(crate) fn sources(&self) -> usize {
        self.unproven.len() + self.proven.len()
    }
}
