//! Rules for tokens that a provider validates by introspection or userinfo, and for the calls to it.

use std::time::Duration;

use crate::base::error::BuildError;
use crate::verify::policy::Rules;

/// Well above the 100 to 500 ms of a healthy provider, whose revoked tokens would otherwise be served stale.
const DEFAULT_SOFT_TIMEOUT: Duration = Duration::from_secs(1);

/// Rules for tokens that a provider validates.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpstreamRules {
    /// The issuer's rules in the default policy: the checks of claims, and whether opaque tokens are accepted.
    /// `algorithms` is ignored, since no signature is checked.
    pub tokens: Rules,
    /// How long a response is cached. The token's `exp`, the provider, or a verifier's `max_age` can shorten this time.
    /// At most 24 h. Default: 5 min.
    pub lifetime: Duration,
    /// Whether nodes share responses through Redis, so that the cluster calls the provider only once. Default: yes.
    pub l2: bool,
    /// How long a node rejects an inactive token without calling the provider again. At most 1 min. Default: 10 s.
    pub inactive_lifetime: Duration,
    /// How many inactive tokens are remembered. The oldest one makes room for a new one. Default: 16,384.
    pub inactive_cap: u64,
    /// How long an expired response may be served while the provider is slow or unavailable (stale-if-error). It is
    /// never served after `exp`, after a revocation, or on a sensitive route. 0 disables stale-serve. At most 1 h, see
    /// [`UpstreamRules::danger_stale_for`]. Default: 5 min.
    pub stale_for: Duration,
    /// How long a caller waits for the provider if a stale response exists. The call continues. A shorter
    /// `hard_timeout` also ends the wait. Default: 1 s.
    pub soft_timeout: Duration,
    /// The timeout of a call. Callers without a stale response wait this long. At most 1 min. Default: 10 s.
    pub hard_timeout: Duration,
    /// Concurrent calls for tokens that this node has not seen active. Limits the effect of a flood of invalid tokens.
    /// Default: 64.
    pub calls: usize,
    /// How many more calls may wait in the queue. Further requests fail immediately. Default: 256.
    pub queue: usize,
    /// Further concurrent calls, reserved for tokens that this node has seen active. These tokens can use `calls` too.
    /// Default: 16.
    pub reserved_calls: usize,
    /// Failures in a row that open the circuit breaker. An error that a token may have caused counts at most once for
    /// that token, which backs off alone after this many failures. Default: 5.
    pub failures: u32,
    /// The shortest wait before an open circuit breaker lets a test call through. Default: 500 ms.
    pub backoff_floor: Duration,
    /// The longest wait before such a test call. Default: 30 s.
    pub backoff_ceiling: Duration,
    /// Set by [`UpstreamRules::danger_stale_for`].
    allows_long_stale: bool,
}

impl UpstreamRules {
    /// The defaults for tokens with one of these audiences, including opaque tokens. A response must have `aud`.
    #[must_use]
    pub fn for_audiences<S: Into<String>>(audiences: impl IntoIterator<Item = S>) -> Self {
        Self::new(Rules::for_audiences(audiences).opaque(true))
    }

    /// The defaults for [`Builder::recheck`](crate::Builder::recheck), with this [`lifetime`](Self::lifetime).
    #[must_use]
    pub fn recheck_every(lifetime: Duration) -> Self {
        Self {
            lifetime,
            // Accepts no token. A recheck uses the rules of its issuer.
            ..Self::new(Rules::for_audiences([""]))
        }
    }

    /// The defaults with these rules for claims. Opaque tokens are accepted only if [`Rules::opaque`] says so.
    #[must_use]
    pub const fn new(tokens: Rules) -> Self {
        Self {
            tokens,
            lifetime: Duration::from_secs(300),
            l2: true,
            inactive_lifetime: Duration::from_secs(10),
            inactive_cap: 16_384,
            stale_for: Duration::from_secs(300),
            soft_timeout: DEFAULT_SOFT_TIMEOUT,
            hard_timeout: Duration::from_secs(10),
            calls: 64,
            queue: 256,
            reserved_calls: 16,
            failures: 5,
            backoff_floor: Duration::from_millis(500),
            backoff_ceiling: Duration::from_secs(30),
            allows_long_stale: false,
        }
    }

    /// Serves stale responses for longer than an hour, at most 24 h. While the provider is unavailable, a token that
    /// the provider has revoked stays valid for this time.
    #[must_use]
    pub const fn danger_stale_for(mut self, stale_for: Duration) -> Self {
        self.stale_for = stale_for;
        self.allows_long_stale = true;
        self
    }

    /// Checks the settings, as [`Builder::start`](crate::Builder::start) does. `issuer` appears in error messages.
    ///
    /// # Errors
    /// [`BuildError`] names the first invalid setting.
    pub fn check(&self, issuer: &str) -> Result<(), BuildError> {
        let reject = |setting, problem: &str| Err(BuildError::new(setting, format!("{issuer}: {problem}")));
        let hour = Duration::from_secs(3600);
        let day = Duration::from_secs(86_400);
        let max_stale = if self.allows_long_stale { day } else { hour };

        if issuer.is_empty() {
            return Err(BuildError::new("upstream", "has no name: use the name of its issuer"));
        }

        if self.lifetime.is_zero() {
            return reject(
                "lifetime",
                "is zero: to call the provider for every request, use max_age(0) on a verifier",
            );
        }
        if self.lifetime > day {
            return reject(
                "lifetime",
                "must be at most 24 h: a token revoked at the provider stays valid for this long",
            );
        }
        if self.inactive_lifetime > Duration::from_secs(60) {
            return reject(
                "inactive_lifetime",
                "must be at most 1 min: an inactive token can become active",
            );
        }
        if !self.inactive_lifetime.is_zero() && self.inactive_cap == 0 {
            return reject("inactive_cap", "is 0: set inactive_lifetime to zero instead");
        }
        if self.stale_for > max_stale {
            return reject("stale_for", "must be at most 1 h, or 24 h with danger_stale_for");
        }

        if self.hard_timeout.is_zero() || self.hard_timeout > Duration::from_secs(60) {
            return reject("hard_timeout", "must be more than zero and at most 1 min");
        }
        if self.soft_timeout >= self.hard_timeout && self.soft_timeout != DEFAULT_SOFT_TIMEOUT {
            return reject("soft_timeout", "is not below hard_timeout, so it has no effect");
        }
        if !(1..=4096).contains(&self.calls) || !(1..=4096).contains(&self.reserved_calls) {
            return reject("calls", "and reserved_calls must be 1 to 4,096");
        }
        if self.queue > 65_536 {
            return reject("queue", "must be at most 65,536");
        }

        if self.failures == 0 {
            return reject("failures", "is 0: the provider would never be called");
        }
        if self.backoff_floor.is_zero() || self.backoff_floor > self.backoff_ceiling {
            return reject("backoff_floor", "must be more than zero and at most backoff_ceiling");
        }
        if self.backoff_ceiling > Duration::from_secs(600) {
            return reject("backoff_ceiling", "must be at most 10 min");
        }
        Ok(())
    }
}
