//! Rate limit of the listener for back-channel logout, which accepts requests from anyone who can reach it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget {
    /// Maximum number of connections. Further ones wait to be accepted.
    pub(crate) connections: usize,
    /// Maximum number of concurrent requests, including those whose body has not arrived yet.
    pub(crate) concurrent: usize,
    /// The highest average rate of requests.
    pub(crate) per_second: u32,
    /// Number of requests that may exceed the average after a quiet period.
    pub(crate) burst: u32,
}

#[derive(Debug)]
pub(super) struct Limiter {
    concurrent: Arc<Semaphore>,
    bucket: Mutex<Bucket>,
}

impl Limiter {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            concurrent: Arc::new(Semaphore::new(budget.concurrent)),
            bucket: Mutex::new(Bucket::new(budget.per_second, budget.burst, Instant::now())),
        }
    }

    /// Admits one request for as long as the permit is held, or returns `None` if the budget is exhausted.
    pub(super) fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        // Requests beyond the concurrency limit do not count towards the rate.
        let permit = Arc::clone(&self.concurrent).try_acquire_owned().ok()?;
        let mut bucket = self.bucket.lock();
        bucket.take(Instant::now()).then_some(permit)
    }
}

/// A token bucket. It counts in time instead of tokens, which avoids fractions and drift.
#[derive(Debug)]
struct Bucket {
    /// The time that one request uses up.
    cost: Duration,
    capacity: Duration,
    available: Duration,
    updated_at: Instant,
}

impl Bucket {
    fn new(per_second: u32, burst: u32, now: Instant) -> Self {
        let cost = Duration::from_secs(1) / per_second.max(1);
        let capacity = cost.saturating_mul(burst.max(1));
        Self {
            cost,
            capacity,
            available: capacity,
            updated_at: now,
        }
    }

    fn take(&mut self, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.updated_at);
        self.updated_at = now;
        self.available = self.available.saturating_add(elapsed).min(self.capacity);
        let remainder = self.available.checked_sub(self.cost);
        self.available = remainder.unwrap_or(self.available);
        remainder.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_allows_the_burst_and_then_the_rate() {
        let start = Instant::now();
        let mut bucket = Bucket::new(10, 3, start);
        let at = |millis| start + Duration::from_millis(millis);
        assert_eq!([0; 4].map(|_| bucket.take(at(0))), [true, true, true, false]);
        assert!(!bucket.take(at(99)) && bucket.take(at(100)) && !bucket.take(at(100)));
        // A long quiet period does not increase the burst.
        assert_eq!([0; 4].map(|_| bucket.take(at(60_000))), [true, true, true, false]);
        // The clock stands still or goes back.
        assert!(!bucket.take(at(59_000)));
    }

    #[tokio::test]
    async fn concurrent_requests_are_limited() {
        let budget = Budget {
            connections: 1,
            concurrent: 2,
            per_second: 1,
            burst: 100,
        };
        let limiter = Limiter::new(budget);
        let first = limiter.acquire();
        let second = limiter.acquire();
        assert!(first.is_some() && second.is_some() && limiter.acquire().is_none());
        drop(first);
        assert!(limiter.acquire().is_some());
    }
}
