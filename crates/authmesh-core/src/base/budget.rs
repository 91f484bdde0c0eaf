//! A rate limit that allows bursts.

use std::time::Duration;

use authmesh_proto::time::Moment;

/// A token bucket, stored as the time at which it will be full again (the generic cell rate algorithm of ITU-T I.371).
#[derive(Debug)]
pub(crate) struct Budget {
    burst: u32,
    period: Duration,
    full_at: Moment,
}

impl Budget {
    /// The bucket starts full with `burst` tokens (permits, not access tokens), and gains one per `period`.
    pub(crate) const fn new(burst: u32, period: Duration, now: Moment) -> Self {
        Self {
            burst,
            period,
            full_at: now,
        }
    }

    /// Takes a token. If the bucket is empty, returns how long to wait.
    pub(crate) fn charge(&mut self, now: Moment) -> Result<(), Duration> {
        let full_at = self.full_at.max(now).plus(self.period);
        let wait = full_at
            .since(now)
            .saturating_sub(self.period.saturating_mul(self.burst));
        if !wait.is_zero() {
            return Err(wait);
        }
        self.full_at = full_at;
        Ok(())
    }

    /// Gives back a token that was not used.
    pub(crate) fn refund(&mut self) {
        let period = u64::try_from(self.period.as_nanos()).unwrap_or(u64::MAX);
        self.full_at = Moment::from_nanos(self.full_at.as_nanos().saturating_sub(period));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_allows_a_burst_then_one_per_period_and_refunds() {
        let period = Duration::from_secs(10);
        let start = Moment::ORIGIN.plus(Duration::from_secs(1000));
        let mut budget = Budget::new(3, period, start);
        for _ in 0..3 {
            budget.charge(start).unwrap();
        }
        assert_eq!(budget.charge(start), Err(period));
        assert_eq!(budget.charge(start.plus(period / 2)), Err(period / 2));
        budget.charge(start.plus(period)).unwrap();
        assert_eq!(budget.charge(start.plus(period)), Err(period));
        budget.refund();
        budget.charge(start.plus(period)).unwrap();
        // It never holds more than its burst.
        let later = start.plus(period * 100);
        budget.refund();
        for _ in 0..3 {
            budget.charge(later).unwrap();
        }
        budget.charge(later).unwrap_err();
    }
}
