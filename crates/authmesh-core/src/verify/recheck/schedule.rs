//! Decides when to recheck a token. Callers pass in the time.

use std::time::Duration;

use authmesh_proto::time::Moment;

use crate::verify::introspection::{ResponseTimes, UpstreamRules};

/// The delay after a token's first failed recheck. It doubles with each failure, up to 90 % of a response's lifetime.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Whether a token's last confirmation by the provider is recent enough for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confirmation {
    /// The token was issued recently, or the provider has confirmed it recently.
    Confirmed,
    /// The recheck is overdue by this time, and is running or has just failed. Waiting for it would not help.
    Overdue(Duration),
    /// There is no recent confirmation, for example because the token was idle. The request waits for the provider.
    Unconfirmed,
}

/// The deadlines of one token's rechecks, by this node's monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Schedule {
    /// A time, and the age of the last confirmation at that time. A token can be older than the monotonic clock.
    age_at: (Moment, Duration),
    /// When the last confirmation expires. An overdue recheck's delay is measured from this time.
    confirmed_until: Moment,
    /// From when a request starts a recheck in the background.
    refresh_at: Moment,
    /// Until when requests do not wait, although the token is not confirmed.
    overdue_until: Moment,
    /// Number of failed rechecks since the last response.
    failures: u32,
}

impl Schedule {
    /// A token that needs a response from the provider. `Moment::ORIGIN` is time zero, so all deadlines have passed.
    pub(crate) const UNCONFIRMED: Self = Self {
        age_at: (Moment::ORIGIN, Duration::MAX),
        confirmed_until: Moment::ORIGIN,
        refresh_at: Moment::ORIGIN,
        overdue_until: Moment::ORIGIN,
        failures: 0,
    };

    /// A token that was issued `age` ago. Issuing it counts as a confirmation, which lasts for `lifetime`.
    pub(crate) fn issued(age: Duration, now: Moment, lifetime: Duration) -> Self {
        let remaining = lifetime.saturating_sub(age);
        let expired = Self {
            age_at: (now, age),
            ..Self::UNCONFIRMED
        };
        if remaining.is_zero() {
            return expired;
        }
        Self {
            confirmed_until: now.plus(remaining),
            // The recheck starts in the last tenth of the lifetime.
            refresh_at: now.plus(remaining.saturating_sub(lifetime / 10)),
            ..expired
        }
    }

    /// The earliest time at which a request has to start a recheck, or wait for one.
    pub(crate) fn next_action_at(&self) -> Moment {
        self.confirmed_until.min(self.refresh_at)
    }

    /// The time since the last confirmation, even if that has expired.
    pub(crate) fn age(&self, now: Moment) -> Duration {
        let (time, age) = self.age_at;
        age.saturating_add(now.since(time))
    }

    pub(crate) fn confirmation(&self, now: Moment) -> Confirmation {
        if now < self.confirmed_until {
            Confirmation::Confirmed
        } else if now < self.overdue_until {
            Confirmation::Overdue(now.since(self.confirmed_until))
        } else {
            Confirmation::Unconfirmed
        }
    }

    /// Returns `true` to one request once a background recheck is due. No request waits while that recheck runs.
    pub(crate) fn claim_refresh(&mut self, now: Moment, rules: &UpstreamRules) -> bool {
        let is_due = now >= self.refresh_at;
        if is_due {
            self.expect_response(now, rules);
        }
        is_due
    }

    /// Records that a request has stopped waiting for the recheck that began at `started_at`. No further request waits
    /// while that recheck runs.
    pub(crate) fn stop_waiting(&mut self, started_at: Moment, now: Moment, rules: &UpstreamRules) {
        // Otherwise another request's recheck has updated the schedule meanwhile.
        if self.confirmation(now) == Confirmation::Unconfirmed {
            self.discount_idle_time(started_at);
            self.expect_response(started_at, rules);
        }
    }

    fn expect_response(&mut self, started_at: Moment, rules: &UpstreamRules) {
        self.refresh_at = Moment::NEVER;
        // By then the call to the provider has either ended or timed out.
        self.overdue_until = started_at.plus(rules.hard_timeout + FIRST_RETRY_DELAY);
    }

    /// The time in which no one used the token does not count as overdue.
    fn discount_idle_time(&mut self, started_at: Moment) {
        if self.failures == 0 {
            self.confirmed_until = self.confirmed_until.max(started_at);
        }
    }

    /// Records a response that confirms the token.
    pub(crate) fn confirm(&mut self, times: &ResponseTimes) {
        *self = Self {
            age_at: (times.called_at, Duration::ZERO),
            confirmed_until: times.fresh_until,
            refresh_at: times.refresh_at,
            ..Self::UNCONFIRMED
        };
    }

    /// Records that the recheck that began at `started_at` got no response. A response counts as a confirmation for
    /// `lifetime`.
    pub(crate) fn fail(&mut self, started_at: Moment, now: Moment, lifetime: Duration, jitter: u32) {
        self.discount_idle_time(started_at);
        let backoff = FIRST_RETRY_DELAY
            .saturating_mul(2u32.saturating_pow(self.failures))
            .min(lifetime - lifetime / 10);
        self.failures = self.failures.saturating_add(1);
        // Waits 50 to 100 % of the backoff, which spreads the retries of tokens that failed together.
        self.refresh_at = now.plus(backoff.mul_f64(0.5 + f64::from(jitter) / f64::from(u32::MAX) / 2.0));
        // If no request starts the retry by then, the token is idle, and its next request waits for the provider.
        self.overdue_until = self.refresh_at.plus(FIRST_RETRY_DELAY.max(lifetime / 10));
    }
}
