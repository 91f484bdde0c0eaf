//! Decides whether a node that has never loaded the revocations is in an outage, and so may serve without them.
//!
//! A Redis that rejects the node (password, version, key ring) or is still loading does respond, so it is not an
//! outage. Only the time during which neither Redis nor a member responds counts. Time during which the process was
//! suspended does not count. If there is evidence that revocations exist, the node never starts to serve without them,
//! however long the silence lasts.

use core::time::Duration;

use crate::time::Moment;

/// How long Redis and all other nodes must be silent before the node counts as cut off.
pub const SILENCE: Duration = Duration::from_secs(10);
/// How long a node that was cut off may take to load the revocations once Redis or a member responds again. After that,
/// the node assumes that it is being rejected, and stops serving.
pub const LOAD_WITHIN: Duration = Duration::from_secs(60);
/// The most time that one call adds to `Outage::streak`. A call times out after 2 s and the next one follows within
/// 1 s, so a longer gap means that the node was suspended.
const MAX_SILENCE_PER_CALL: Duration = Duration::from_secs(3);

/// What a node without revocations knows about an outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outage {
    last_call_at: Moment,
    /// How long calls have been consistently answered, or consistently unanswered.
    streak: Duration,
    was_last_call_answered: bool,
    is_cut_off: bool,
    expects_revocations: bool,
}

impl Outage {
    /// The state of a node that has just started.
    #[must_use]
    pub const fn new(now: Moment) -> Self {
        Self {
            last_call_at: now,
            streak: Duration::ZERO,
            was_last_call_answered: false,
            is_cut_off: false,
            expects_revocations: false,
        }
    }

    /// Records evidence that revocations exist. From now on, the node never starts to serve without them.
    pub const fn expect_revocations(&mut self) {
        self.expects_revocations = true;
    }

    /// Records the end of a call. `is_answered`: Redis, or a member that may have the revocations, responded, even if
    /// with an error. Returns whether the node may now serve without the revocations.
    pub fn record_call(&mut self, now: Moment, is_answered: bool) -> bool {
        let elapsed = now.since(self.last_call_at).min(MAX_SILENCE_PER_CALL);
        self.last_call_at = self.last_call_at.max(now);
        // A new streak of silence starts at the previous call. A new streak of responses starts now.
        self.streak = if self.was_last_call_answered == is_answered {
            self.streak.saturating_add(elapsed)
        } else if is_answered {
            Duration::ZERO
        } else {
            elapsed
        };
        self.was_last_call_answered = is_answered;
        self.is_cut_off = if self.is_cut_off {
            !is_answered || self.streak < LOAD_WITHIN
        } else {
            !is_answered && self.streak >= SILENCE && !self.expects_revocations
        };
        self.is_cut_off
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_secs(seconds))
    }

    #[test]
    fn only_ten_seconds_of_silence_count_as_an_outage() {
        let mut outage = Outage::new(at(0));
        assert!((1..10).all(|second| !outage.record_call(at(second), false)));
        assert!(outage.record_call(at(10), false));
        let mut refused = Outage::new(at(0));
        assert!((1..1000).all(|second| !refused.record_call(at(second), true)));
        let mut wavers = Outage::new(at(0));
        assert!((1..1000).all(|second| !wavers.record_call(at(second), second % 10 == 0)));
    }

    #[test]
    fn time_in_suspend_is_not_silence() {
        let mut outage = Outage::new(at(0));
        assert!(!outage.record_call(at(3600), false));
        assert!(!outage.record_call(at(7200), false));
    }

    #[test]
    fn after_an_outage_revocations_must_load_within_a_minute() {
        let mut outage = Outage::new(at(0));
        assert!((1..=10).any(|second| outage.record_call(at(second), false)));
        assert!((11..=70).all(|second| outage.record_call(at(second), true)));
        assert!(!outage.record_call(at(71), true), "the node was refused");
        assert!(
            !outage.record_call(at(72), false),
            "another ten seconds of silence are needed"
        );
    }
}
