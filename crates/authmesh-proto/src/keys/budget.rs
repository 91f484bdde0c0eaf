//! The rate limit for JWKS fetches that are caused by unknown key IDs (`kid`).

use core::time::Duration;

use crate::time::Moment;

/// A token bucket that holds up to `size` fetch attempts, and gains one per `period`. The last `reserve` attempts are
/// only for [`Spender::Cluster`], so that forged JWTs cannot keep a node from following a real key rotation.
#[derive(Debug)]
pub(super) struct Budget {
    size: u32,
    reserve: u32,
    period: Duration,
    available: u32,
    refilled_at: Moment,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spender {
    /// A request whose JWT has an unknown key ID, which anyone can send.
    Request,
    /// Another node, by announcing that a newer JWKS exists.
    Cluster,
}

impl Budget {
    pub(super) const fn new(size: u32, reserve: u32, period: Duration, now: Moment) -> Self {
        Self {
            size,
            reserve,
            period,
            available: size,
            refilled_at: now,
        }
    }

    /// Takes one attempt. `Err`: the budget is spent; contains the time until the next attempt is available.
    pub(super) fn take(&mut self, now: Moment, spender: Spender) -> Result<(), Duration> {
        self.refill(now);
        let reserved = match spender {
            Spender::Request => self.reserve,
            Spender::Cluster => 0,
        };
        if self.available > reserved {
            self.available -= 1;
            return Ok(());
        }
        let periods_to_wait = reserved - self.available + 1;
        let until = self.refilled_at.plus(self.period.saturating_mul(periods_to_wait));
        Err(until.since(now))
    }

    /// Gives back an attempt that was not used.
    pub(super) fn refund(&mut self) {
        self.available = self.available.saturating_add(1).min(self.size);
    }

    fn refill(&mut self, now: Moment) {
        let period = self.period.as_nanos().max(1);
        let earned = u32::try_from(now.since(self.refilled_at).as_nanos() / period).unwrap_or(u32::MAX);
        if earned > 0 {
            self.available = self.available.saturating_add(earned).min(self.size);
            self.refilled_at = self.refilled_at.plus(self.period.saturating_mul(earned));
        }
        if self.available == self.size {
            // Time that passes while the bucket is full must not count towards the next attempt.
            self.refilled_at = now;
        }
    }
}
