//! Rate limit of the listener for back-channel logout, which accepts requests from anyone who can reach it.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::proto::time::Moment;
use authmesh_core::proto::token_bucket::TokenBucket;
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
    bucket: Mutex<TokenBucket>,
    started_at: Instant,
}

impl Limiter {
    pub(super) fn new(budget: Budget) -> Self {
        let period = Duration::from_secs(1) / budget.per_second.max(1);
        Self {
            concurrent: Arc::new(Semaphore::new(budget.concurrent)),
            bucket: Mutex::new(TokenBucket::new(budget.burst.max(1), period)),
            started_at: Instant::now(),
        }
    }

    /// Admits one request for as long as the permit is held, or returns `None` if the budget is exhausted.
    pub(super) fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        // Requests beyond the concurrency limit do not count towards the rate.
        let permit = Arc::clone(&self.concurrent).try_acquire_owned().ok()?;
        let mut bucket = self.bucket.lock();
        let now = Moment::ORIGIN.plus(self.started_at.elapsed());
        bucket.take(now).is_ok().then_some(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_burst_is_followed_by_the_rate() {
        let limiter = Limiter::new(Budget {
            connections: 1,
            concurrent: 10,
            per_second: 10,
            burst: 3,
        });
        let admitted = || (0..10).filter(|_| limiter.acquire().is_some()).count();
        assert_eq!(admitted(), 3);
        tokio::time::advance(Duration::from_millis(200)).await;
        assert_eq!(admitted(), 2);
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
        assert!(first.is_some());
        assert!(second.is_some());
        assert!(limiter.acquire().is_none());
        drop(first);
        assert!(limiter.acquire().is_some());
    }
}
