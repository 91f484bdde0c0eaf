//! The circuit breaker of a provider. It reads no clock: callers pass in the time and the jitter.
//!
//! While it is closed, all requests pass. After several failures in a row it opens: then it lets through one probe at a
//! time, after a random wait whose upper limit doubles with every failure.

use std::time::Duration;

use authmesh_proto::time::Moment;

/// Opens after `failures` consecutive failures. The backoff stays between `floor` and `ceiling`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BreakerConfig {
    pub(crate) failures: u32,
    pub(crate) floor: Duration,
    pub(crate) ceiling: Duration,
}

#[derive(Debug)]
pub(crate) struct Breaker {
    rules: BreakerConfig,
    /// Consecutive failures so far.
    failures: u32,
    /// `None` while the breaker is closed.
    open: Option<OpenState>,
}

#[derive(Debug)]
struct OpenState {
    retry_at: Moment,
    is_probing: bool,
}

impl Breaker {
    pub(crate) const fn new(rules: BreakerConfig) -> Self {
        Self {
            rules,
            failures: 0,
            open: None,
        }
    }

    pub(crate) const fn failures(&self) -> u32 {
        self.failures
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Lets a request through, and returns whether it is a probe. The error is how long a rejected request should wait.
    pub(crate) fn enter(&mut self, now: Moment) -> Result<bool, Duration> {
        match &mut self.open {
            None => Ok(false),
            // The result of the probe will come soon.
            Some(open) if open.is_probing => Err(self.rules.floor),
            Some(open) if now < open.retry_at => Err(open.retry_at.since(now)),
            Some(open) => {
                open.is_probing = true;
                Ok(true)
            }
        }
    }

    /// Records that the admitted probe was not sent.
    pub(crate) fn abandon_probe(&mut self) {
        if let Some(open) = &mut self.open {
            open.is_probing = false;
        }
    }

    /// Records that the provider responded.
    pub(crate) fn succeeded(&mut self) {
        self.failures = 0;
        self.open = None;
    }

    /// Records a failed call. A `retry_after` from the provider opens the breaker immediately, and is capped at the
    /// ceiling. While the breaker is open, only the results of probes count.
    pub(crate) fn failed(&mut self, now: Moment, retry_after: Option<Duration>, jitter: u32, is_probe: bool) {
        if self.is_open() && !is_probe {
            return;
        }
        self.failures = self.failures.saturating_add(1);
        let extra_failures = self.failures.saturating_sub(self.rules.failures);
        if self.failures < self.rules.failures && retry_after.is_none() && !is_probe {
            return;
        }
        let BreakerConfig { floor, ceiling, .. } = self.rules;
        let backoff = floor.saturating_mul(2u32.saturating_pow(extra_failures.saturating_add(1)));
        let jitter_range = backoff.min(ceiling).saturating_sub(floor);
        let wait = floor + jitter_range.mul_f64(f64::from(jitter) / f64::from(u32::MAX));
        let requested_wait = retry_after.unwrap_or_default().min(ceiling);
        self.open = Some(OpenState {
            retry_at: now.plus(wait.max(requested_wait)),
            is_probing: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULES: BreakerConfig = BreakerConfig {
        failures: 5,
        floor: Duration::from_millis(500),
        ceiling: Duration::from_secs(30),
    };

    fn at(millis: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_millis(millis))
    }

    fn open() -> Breaker {
        let mut breaker = Breaker::new(RULES);
        for _ in 0..5 {
            assert_eq!(breaker.enter(at(0)), Ok(false));
            breaker.failed(at(0), None, 0, false);
        }
        breaker
    }

    #[test]
    fn five_failures_in_a_row_open_the_breaker() {
        let mut breaker = Breaker::new(RULES);
        for _ in 0..3 {
            for _ in 0..4 {
                breaker.failed(at(0), None, 0, false);
                assert_eq!(breaker.enter(at(0)), Ok(false));
            }
            breaker.succeeded();
        }
        assert_eq!(open().enter(at(0)), Err(Duration::from_millis(500)));
    }

    #[test]
    fn one_probe_runs_at_a_time_and_its_success_closes_the_breaker() {
        let mut breaker = open();
        assert_eq!(breaker.enter(at(499)), Err(Duration::from_millis(1)));
        assert_eq!(breaker.enter(at(500)), Ok(true));
        assert!(breaker.enter(at(9_000)).is_err(), "the probe is under way");
        // A request from before it opened ends late.
        breaker.failed(at(9_000), None, 0, false);
        assert!(breaker.enter(at(99_000)).is_err(), "the probe still is");
        breaker.abandon_probe();
        assert_eq!(breaker.enter(at(99_000)), Ok(true), "another may probe");
        breaker.succeeded();
        assert!(!breaker.is_open());
        assert_eq!([at(99_000); 2].map(|now| breaker.enter(now)), [Ok(false); 2]);
    }

    #[test]
    fn the_wait_doubles_up_to_its_ceiling_with_full_jitter() {
        for (jitter, waits) in [
            (u32::MAX, [1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]),
            (0, [500; 7]),
        ] {
            let mut breaker = Breaker::new(RULES);
            (0..4).for_each(|_| breaker.failed(at(0), None, jitter, false));
            for wait in waits {
                breaker.failed(at(0), None, jitter, breaker.is_open());
                assert_eq!(breaker.enter(at(0)), Err(Duration::from_millis(wait)));
            }
            (0..1_000).for_each(|_| breaker.failed(at(0), None, jitter, true));
            assert!(breaker.enter(at(30_000)).is_ok());
        }
    }

    #[test]
    fn retry_after_opens_the_breaker_at_once_and_is_capped() {
        let mut breaker = Breaker::new(RULES);
        breaker.failed(at(0), Some(Duration::from_secs(7)), 0, false);
        assert_eq!(breaker.enter(at(0)), Err(Duration::from_secs(7)));
        breaker.failed(at(0), Some(Duration::from_secs(86_400)), 0, true);
        assert_eq!(breaker.enter(at(0)), Err(RULES.ceiling));
    }
}
