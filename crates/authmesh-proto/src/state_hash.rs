//! Helpers for the state hashes by which the model checkers recognize a state that they have visited. A hash covers
//! only what affects future behavior.

use core::time::Duration;

use crate::time::Moment;

/// The time until `at` in milliseconds, rounded up. Finer differences do not matter, because the model checker
/// adds nanoseconds only to order events.
pub(crate) const fn ms_until(now: Moment, at: Moment) -> u64 {
    match at {
        Moment::NEVER => u64::MAX,
        at => at.since(now).as_nanos().div_ceil(1_000_000) as u64,
    }
}

/// The milliseconds since the event at `at`. `None`: the event never happened, or is older than `limit`. If `limit` is
/// `Duration::MAX`, the age never matters and is always 0.
pub(crate) fn age(now: Moment, at: Option<Moment>, limit: Duration) -> Option<u128> {
    let age = now.since(at?);
    match limit {
        Duration::MAX => Some(0),
        limit => (age <= limit).then_some(age.as_millis()),
    }
}
