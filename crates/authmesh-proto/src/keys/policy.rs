//! The settings for refreshing an issuer's JWKS, and the checks for settings that contradict each other.

use core::fmt;
use core::time::Duration;

/// Settings of the state machine that refreshes a JWKS ([`KeyMachine`](super::KeyMachine)). One per issuer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyPolicy {
    /// The time until a JWKS without `Cache-Control: max-age` is refreshed. Default: 10 min.
    pub soft_lifetime: Duration,
    /// The shortest soft lifetime that an issuer can set with `max-age`. Default: 30 s.
    pub lifetime_floor: Duration,
    /// The longest soft lifetime that an issuer can set. It limits how long a key stays in use after the issuer has
    /// removed it. Default: 1 h.
    pub lifetime_ceiling: Duration,
    /// A refresh begins at a random time within this last part of the soft lifetime, in percent. With 0, a refresh
    /// begins only when a request uses a JWKS after its soft lifetime. That request does not wait. Default: 10.
    pub refresh_ahead_percent: u8,
    /// How long a JWKS is trusted after its fetch, even if the issuer is down or nodes restart. Default: 24 h.
    pub max_trust_age: Duration,
    /// A node without a trusted JWKS may get a copy from another node. If the copy is older than `confirm_within`, one
    /// node of the cluster fetches the JWKS from the issuer within the next `confirm_within`. Default: 1 min.
    pub confirm_within: Duration,
    /// The shortest time between the end of one fetch and the start of the next one in the cluster. It also applies to
    /// fetches for unknown key IDs (kids), and to manual refreshes. Default: 1 s.
    pub min_interval: Duration,
    /// The burst size of a node's rate limit on fetches that unknown kids cause. Failed attempts count too.
    /// The cluster as a whole has a separate limit. Default: 10.
    pub unknown_kid_burst: u32,
    /// How often that rate limit allows one more fetch. Also the age that a JWKS must have before a failed signature
    /// causes a fetch, which counts towards the same limit. Default: 10 s.
    pub unknown_kid_period: Duration,
    /// How much of `unknown_kid_burst` is reserved for fetching a newer JWKS that another node has announced. Forged
    /// tokens cannot use up this part. Scheduled refreshes are exempt from the rate limit. Default: 2.
    pub reserve: u32,
    /// The TTL of the negative cache, which remembers kids that a freshly fetched JWKS lacks. Default: 30 s.
    pub absent_lifetime: Duration,
    /// How many kids that negative cache holds. Default: 1,024.
    pub absent_cap: usize,
    /// How many times one refresh calls the issuer before it fails. Default: 3.
    pub attempts: u32,
    /// How long all attempts of one refresh may take together. No request waits longer for a JWKS. Default: 10 s.
    pub deadline: Duration,
    /// About the mean wait after a first failure (not a minimum). It doubles after each further failure, with full
    /// jitter, both between the attempts of one refresh and between refreshes. Default: 500 ms.
    pub backoff_floor: Duration,
    /// The longest wait after a failure. A longer `Retry-After` is cut to it. Default: 30 s.
    pub backoff_ceiling: Duration,
    /// After this many failed refreshes in a row, the circuit breaker opens. Each refresh then makes a single attempt,
    /// and requests that need a fetch fail at once between refreshes. One success closes it. Default: 5.
    pub open_after: u32,
    /// Whether to reject a fetched key that reuses the `kid` of a different key in the node's current JWKS. If
    /// false, the new key replaces the old one. Both cases are reported as audit events. A node that has just started
    /// has no JWKS to compare with. Default: false.
    pub refuse_changed_keys: bool,
}

impl KeyPolicy {
    /// The defaults.
    pub const DEFAULT: Self = Self {
        soft_lifetime: Duration::from_secs(600),
        lifetime_floor: Duration::from_secs(30),
        lifetime_ceiling: Duration::from_secs(3_600),
        refresh_ahead_percent: 10,
        max_trust_age: Duration::from_secs(86_400),
        confirm_within: Duration::from_secs(60),
        min_interval: Duration::from_secs(1),
        unknown_kid_burst: 10,
        unknown_kid_period: Duration::from_secs(10),
        reserve: 2,
        absent_lifetime: Duration::from_secs(30),
        absent_cap: 1024,
        attempts: 3,
        deadline: Duration::from_secs(10),
        backoff_floor: Duration::from_millis(500),
        backoff_ceiling: Duration::from_secs(30),
        open_after: 5,
        refuse_changed_keys: false,
    };

    /// The highest `max_trust_age` that can be set. Announcements of a new JWKS are kept for about as long.
    pub const MAX_TRUST_AGE: Duration = Duration::from_secs(7 * 86_400);

    /// Rejects settings that contradict each other.
    ///
    /// # Errors
    /// [`PolicyConflict`] names the first invalid setting and the reason.
    pub fn check(&self) -> Result<(), PolicyConflict> {
        let durations = [
            ("lifetime_floor", self.lifetime_floor),
            ("confirm_within", self.confirm_within),
            ("unknown_kid_period", self.unknown_kid_period),
            ("deadline", self.deadline),
            ("backoff_floor", self.backoff_floor),
        ];
        if let Some((setting, _)) = durations.into_iter().find(|(_, value)| value.is_zero()) {
            let problem = "must be more than zero";
            return Err(PolicyConflict { setting, problem });
        }

        // Each rule is: whether it is broken, the setting, and the problem.
        let rules: [(bool, &'static str, &'static str); 15] = [
            (
                self.lifetime_floor > self.soft_lifetime,
                "soft_lifetime",
                "is shorter than lifetime_floor: an issuer could then only prolong the lifetime",
            ),
            (
                self.soft_lifetime > self.lifetime_ceiling,
                "soft_lifetime",
                "is longer than lifetime_ceiling",
            ),
            (
                self.lifetime_ceiling >= self.max_trust_age,
                "max_trust_age",
                "must be longer than lifetime_ceiling: a JWKS would stop being trusted before it is refreshed, and \
                 all callers would wait",
            ),
            (
                self.max_trust_age > Self::MAX_TRUST_AGE,
                "max_trust_age",
                "is over 7 days: while the issuer is unreachable, keys that it has removed would be trusted for that long",
            ),
            (
                self.refresh_ahead_percent > 50,
                "refresh_ahead_percent",
                "must be at most 50",
            ),
            (
                self.confirm_within > self.lifetime_ceiling,
                "confirm_within",
                "is longer than lifetime_ceiling: the ordinary refresh would come first",
            ),
            (
                self.min_interval > self.lifetime_floor,
                "min_interval",
                "is longer than lifetime_floor: a JWKS could not be refreshed in time",
            ),
            (
                self.min_interval >= self.deadline,
                "min_interval",
                "must be shorter than deadline: a request with a new key would time out before the key is fetched",
            ),
            (
                self.unknown_kid_burst == 0,
                "unknown_kid_burst",
                "is 0: a new key would be found only by the scheduled refresh",
            ),
            (
                self.reserve >= self.unknown_kid_burst,
                "reserve",
                "must be less than unknown_kid_burst: nothing would be left for unknown kids",
            ),
            (
                self.absent_lifetime > self.lifetime_ceiling,
                "absent_lifetime",
                "is longer than lifetime_ceiling: a new key would still be rejected after the scheduled refresh",
            ),
            (!(1..=10).contains(&self.attempts), "attempts", "must be 1 to 10"),
            (
                self.deadline > Duration::from_secs(60),
                "deadline",
                "is over 1 min: callers would have to wait that long",
            ),
            (
                self.backoff_floor > self.backoff_ceiling,
                "backoff_floor",
                "is longer than backoff_ceiling",
            ),
            (self.open_after == 0, "open_after", "must be at least 1"),
        ];

        match rules.into_iter().find(|(is_broken, ..)| *is_broken) {
            Some((_, setting, problem)) => Err(PolicyConflict { setting, problem }),
            None => Ok(()),
        }
    }

    /// The soft lifetime of a JWKS for which the issuer sent `max_age`.
    #[must_use]
    pub fn lifetime(&self, max_age: Option<Duration>) -> Duration {
        let requested = max_age.unwrap_or(self.soft_lifetime);
        requested.max(self.lifetime_floor).min(self.lifetime_ceiling)
    }

    /// The wait after a failure that follows `failures` consecutive earlier ones. The upper bound is `backoff_floor`,
    /// doubled for each failure including this one. The random number `jitter` selects between an eighth of that bound
    /// and all of it: full jitter (Brooker, "Exponential Backoff And Jitter", 2015), but never zero.
    #[must_use]
    pub fn backoff(&self, failures: u32, jitter: u32) -> Duration {
        let factor = 1 << failures.saturating_add(1).min(16);
        let longest = self.backoff_floor.saturating_mul(factor).min(self.backoff_ceiling);
        let shortest = longest / 8;
        shortest + fraction(longest - shortest, jitter)
    }
}

impl Default for KeyPolicy {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Scales a duration by `jitter / u32::MAX`.
pub(super) fn fraction(duration: Duration, jitter: u32) -> Duration {
    let nanos = duration.as_nanos().saturating_mul(u128::from(jitter)) / u128::from(u32::MAX);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// A setting of a [`KeyPolicy`] that is invalid or contradicts another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PolicyConflict {
    /// The name of the setting.
    pub setting: &'static str,
    /// What is wrong with it.
    pub problem: &'static str,
}

impl fmt::Display for PolicyConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.setting, self.problem)
    }
}

impl core::error::Error for PolicyConflict {}
