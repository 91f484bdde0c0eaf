//! A rate limit that allows bursts. Its tokens are called permits, to tell them from access tokens.

use core::time::Duration;

use crate::time::{Moment, nanos};

/// A token bucket, stored as the time at which it will be full again (the generic cell rate algorithm of ITU-T I.371).
#[derive(Debug, Clone)]
pub struct TokenBucket {
    burst: u32,
    period: Duration,
    full_at: Moment,
}

impl TokenBucket {
    /// A bucket that starts full with `burst` permits, and gains one per `period`.
    #[must_use]
    pub const fn new(burst: u32, period: Duration) -> Self {
        Self {
            burst,
            period,
            full_at: Moment::ORIGIN,
        }
    }

    /// Takes a permit.
    ///
    /// # Errors
    /// The time until a permit is available.
    pub fn take(&mut self, now: Moment) -> Result<(), Duration> {
        self.take_leaving(0, now)
    }

    /// Takes a permit, but none of the last `reserve` permits.
    ///
    /// # Errors
    /// The time until such a permit is available.
    pub fn take_leaving(&mut self, reserve: u32, now: Moment) -> Result<(), Duration> {
        let full_at = self.full_at.max(now).plus(self.period);
        let capacity = self.period.saturating_mul(self.burst.saturating_sub(reserve));
        let wait = full_at.since(now).saturating_sub(capacity);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.full_at = full_at;
        Ok(())
    }

    /// Gives back a permit that was not used.
    pub const fn refund(&mut self) {
        self.full_at = Moment::from_nanos(self.full_at.as_nanos().saturating_sub(nanos(self.period)));
    }

    /// Whether the bucket is like a new one.
    #[must_use]
    pub fn is_full(&self, now: Moment) -> bool {
        self.full_at <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: Duration = Duration::from_secs(10);

    fn at(seconds: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_secs(seconds))
    }

    fn take_all(bucket: &mut TokenBucket, reserve: u32, now: Moment) -> usize {
        (0..100).filter(|_| bucket.take_leaving(reserve, now).is_ok()).count()
    }

    #[test]
    fn a_burst_is_followed_by_one_permit_per_period() {
        let mut bucket = TokenBucket::new(3, PERIOD);
        assert_eq!(take_all(&mut bucket, 0, at(3)), 3);
        assert_eq!(bucket.take(at(8)), Err(PERIOD / 2));
        assert!(bucket.take(Moment::from_nanos(at(13).as_nanos() - 1)).is_err());
        assert_eq!(take_all(&mut bucket, 0, at(13)), 1);
        assert!(!bucket.is_full(at(42)));
        assert!(bucket.is_full(at(43)));
    }

    #[test]
    fn neither_time_nor_refunds_exceed_the_burst() {
        let mut bucket = TokenBucket::new(3, PERIOD);
        take_all(&mut bucket, 0, at(50));
        bucket.refund();
        assert_eq!(take_all(&mut bucket, 0, at(50)), 1);
        (0..10).for_each(|_| bucket.refund());
        assert_eq!(take_all(&mut bucket, 0, at(50)), 3);
        assert_eq!(take_all(&mut bucket, 0, at(10_000)), 3);
    }

    #[test]
    fn the_reserve_is_used_last_and_filled_first() {
        let mut bucket = TokenBucket::new(10, PERIOD);
        assert_eq!(take_all(&mut bucket, 2, at(0)), 8);
        assert_eq!(take_all(&mut bucket, 0, at(0)), 2);
        assert_eq!(bucket.take_leaving(2, at(0)), Err(3 * PERIOD));
    }
}
