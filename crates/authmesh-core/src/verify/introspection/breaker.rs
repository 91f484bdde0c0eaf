//! The circuit breaker of a provider. It reads no clock: callers pass in the time and the jitter.
//!
//! While it is closed, all requests pass. After several failures in a row it opens: then it lets through one probe at a
//! time, after a random wait whose upper limit doubles with every failure.
//!
//! If the failures come from only a few tokens, it holds back only the tokens that have failed before.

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
    /// Those that were no [repeats](Failure::is_repeat).
    distinct_failures: u32,
    /// `None` while all requests pass.
    pause: Option<Pause>,
}

#[derive(Debug)]
struct Pause {
    is_for_all_tokens: bool,
    retry_at: Moment,
    /// A token that has failed before may fail at a healthy provider too, so new tokens get the first chance to probe.
    failed_token_retry_at: Moment,
    is_probing: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Failure {
    /// The token has failed before, and may be the cause.
    pub(crate) is_repeat: bool,
    /// The provider's `Retry-After`.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) jitter: u32,
}

impl Breaker {
    pub(crate) const fn new(rules: BreakerConfig) -> Self {
        Self {
            rules,
            failures: 0,
            distinct_failures: 0,
            pause: None,
        }
    }

    pub(crate) const fn failures(&self) -> u32 {
        self.failures
    }

    /// Whether it holds back all tokens.
    pub(crate) fn is_open(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.is_for_all_tokens)
    }

    /// Whether a request would be a probe. The error is how long a rejected request should wait.
    pub(crate) fn check(&self, now: Moment, has_token_failed: bool) -> Result<bool, Duration> {
        let (pause, retry_at) = match &self.pause {
            Some(pause) if has_token_failed => (pause, pause.failed_token_retry_at),
            Some(pause) if pause.is_for_all_tokens => (pause, pause.retry_at),
            _ => return Ok(false),
        };
        if pause.is_probing {
            // The result of the probe will come soon.
            Err(self.rules.floor)
        } else if now < retry_at {
            Err(retry_at.since(now))
        } else {
            Ok(true)
        }
    }

    /// Lets a request through. Returns as [`Breaker::check`].
    pub(crate) fn enter(&mut self, now: Moment, has_token_failed: bool) -> Result<bool, Duration> {
        let is_probe = self.check(now, has_token_failed)?;
        if let Some(pause) = &mut self.pause {
            pause.is_probing |= is_probe;
        }
        Ok(is_probe)
    }

    /// Records that the admitted probe was not sent, or has shown nothing about the provider.
    pub(crate) fn abandon_probe(&mut self) {
        if let Some(pause) = &mut self.pause {
            pause.is_probing = false;
        }
    }

    /// Records that the provider responded.
    pub(crate) fn succeeded(&mut self) {
        *self = Self::new(self.rules);
    }

    /// Records a failed call. A `retry_after` from the provider opens the breaker immediately, and is capped at the
    /// ceiling. While the breaker is open, only the results of probes count.
    pub(crate) fn failed(&mut self, now: Moment, failure: Failure, is_probe: bool) {
        if self.is_open() && !is_probe {
            return;
        }
        self.distinct_failures = self.distinct_failures.saturating_add(u32::from(!failure.is_repeat));
        let is_for_all_tokens = self.is_open()
            || self.distinct_failures >= self.rules.failures
            || failure.retry_after.is_some()
            || (is_probe && self.pause.is_none() && !failure.is_repeat);
        if self.pause.is_some() && !is_probe && !is_for_all_tokens {
            return;
        }
        self.failures = self.failures.saturating_add(1);
        if self.failures < self.rules.failures && !is_probe && !is_for_all_tokens {
            return;
        }

        let BreakerConfig { floor, ceiling, .. } = self.rules;
        let extra_failures = self.failures.saturating_sub(self.rules.failures);
        let backoff = floor.saturating_mul(2u32.saturating_pow(extra_failures.saturating_add(1)));
        let longest_wait = backoff.min(ceiling);
        let jitter_range = longest_wait.saturating_sub(floor);
        let random_wait = floor + jitter_range.mul_f64(f64::from(failure.jitter) / f64::from(u32::MAX));
        let wait = random_wait.max(failure.retry_after.unwrap_or_default().min(ceiling));
        let failed_token_wait = if is_for_all_tokens {
            longest_wait.max(wait + floor)
        } else {
            wait
        };
        self.pause = Some(Pause {
            is_for_all_tokens,
            retry_at: now.plus(wait),
            failed_token_retry_at: now.plus(failed_token_wait),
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

    fn failure(jitter: u32) -> Failure {
        Failure {
            jitter,
            ..Failure::default()
        }
    }

    fn retry_after(seconds: u64) -> Failure {
        Failure {
            retry_after: Some(Duration::from_secs(seconds)),
            ..Failure::default()
        }
    }

    fn open() -> Breaker {
        let mut breaker = Breaker::new(RULES);
        for _ in 0..5 {
            assert_eq!(breaker.enter(at(0), false), Ok(false));
            breaker.failed(at(0), failure(0), false);
        }
        breaker
    }

    #[test]
    fn five_failures_in_a_row_open_the_breaker() {
        let mut breaker = Breaker::new(RULES);
        for _ in 0..3 {
            for _ in 0..4 {
                breaker.failed(at(0), failure(0), false);
                assert_eq!(breaker.enter(at(0), false), Ok(false));
            }
            breaker.succeeded();
        }
        assert_eq!(open().enter(at(0), false), Err(Duration::from_millis(500)));
    }

    #[test]
    fn one_probe_runs_at_a_time_and_its_success_closes_the_breaker() {
        let mut breaker = open();
        assert_eq!(breaker.enter(at(499), false), Err(Duration::from_millis(1)));
        assert_eq!(breaker.enter(at(500), false), Ok(true));
        assert!(breaker.enter(at(9_000), false).is_err(), "the probe is under way");
        // A request from before it opened ends late.
        breaker.failed(at(9_000), failure(0), false);
        assert!(breaker.enter(at(99_000), false).is_err(), "the probe still is");
        breaker.abandon_probe();
        assert_eq!(breaker.enter(at(99_000), false), Ok(true), "another may probe");
        breaker.succeeded();
        assert!(!breaker.is_open());
        assert_eq!([at(99_000); 2].map(|now| breaker.enter(now, false)), [Ok(false); 2]);
    }

    #[test]
    fn the_wait_doubles_up_to_its_ceiling_with_full_jitter() {
        for (jitter, waits) in [
            (u32::MAX, [1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000]),
            (0, [500; 7]),
        ] {
            let mut breaker = Breaker::new(RULES);
            (0..4).for_each(|_| breaker.failed(at(0), failure(jitter), false));
            for wait in waits {
                breaker.failed(at(0), failure(jitter), breaker.is_open());
                assert_eq!(breaker.enter(at(0), false), Err(Duration::from_millis(wait)));
            }
            (0..1_000).for_each(|_| breaker.failed(at(0), failure(jitter), true));
            assert!(breaker.enter(at(30_000), false).is_ok());
        }
    }

    #[test]
    fn retry_after_opens_the_breaker_at_once_and_is_capped() {
        let mut breaker = Breaker::new(RULES);
        breaker.failed(at(0), retry_after(7), false);
        assert_eq!(breaker.enter(at(0), false), Err(Duration::from_secs(7)));
        breaker.failed(at(0), retry_after(86_400), true);
        assert_eq!(breaker.enter(at(0), false), Err(RULES.ceiling));
    }

    #[test]
    fn repeats_hold_back_only_the_tokens_that_have_failed() {
        let mut breaker = Breaker::new(RULES);
        for is_repeat in [false, true, true, true, true] {
            breaker.failed(
                at(0),
                Failure {
                    is_repeat,
                    ..failure(0)
                },
                false,
            );
        }
        assert_eq!(breaker.check(at(0), true), Err(RULES.floor));
        for _ in 0..4 {
            assert_eq!(breaker.enter(at(0), false), Ok(false));
            breaker.failed(at(0), failure(0), false);
        }
        assert!(breaker.is_open(), "five different tokens have failed");
    }

    #[test]
    fn a_new_token_may_probe_before_one_that_has_failed() {
        let breaker = open();
        assert_eq!(breaker.check(at(500), false), Ok(true));
        assert_eq!(breaker.check(at(500), true), Err(Duration::from_millis(500)));
        assert_eq!(breaker.check(at(1_000), true), Ok(true));
    }
}
