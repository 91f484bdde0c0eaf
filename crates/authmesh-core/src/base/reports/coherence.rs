//! Logs when the node turns blind (it cannot prove that it has every revocation), and when it is coherent again.

use std::time::Duration;

use authmesh_proto::time::Moment;

use crate::base::budget::Budget;

const REMINDER_INTERVAL: Duration = Duration::from_secs(60);
/// A new cause is logged after it has lasted this long.
const MIN_CAUSE_AGE: Duration = Duration::from_secs(2);
/// The minimum time between the last line and a line about a new cause.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// This many changes between coherent and blind are logged immediately. After that, one per [`REFILL_INTERVAL`].
const MAX_BURST_LINES: u32 = 10;
const REFILL_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum CoherenceLine {
    Blind {
        cause: String,
        /// The number of earlier changes between coherent and blind that were not logged.
        omitted: u64,
    },
    StillBlind {
        blind_for: Duration,
        cause: String,
    },
    Coherent {
        blind_for: Duration,
        cause: String,
        omitted: u64,
    },
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct BlindCause {
    pub(crate) text: String,
    /// Whether this cause is a step of the recovery, such as reloading the log, rather than the reason for the outage.
    pub(crate) is_recovery_step: bool,
}

/// Tracks the node's coherence, and what has been logged about it.
#[derive(Debug)]
pub(crate) struct CoherenceWatch {
    blind_since: Option<Moment>,
    last_blind_duration: Duration,
    /// Changes between coherent and blind that were not logged yet.
    unlogged_changes: u64,
    cause: BlindCause,
    cause_since: Moment,
    /// The cause to log after the recovery: the latest one that lasted [`MIN_CAUSE_AGE`] and was not a recovery step.
    /// If there is none, the first cause.
    main_cause: String,
    logged_cause: String,
    logged_at: Moment,
    /// A token bucket for the lines about changes.
    line_budget: Budget,
}

impl CoherenceWatch {
    pub(crate) const fn new(now: Moment) -> Self {
        Self {
            blind_since: None,
            last_blind_duration: Duration::ZERO,
            unlogged_changes: 0,
            cause: BlindCause {
                text: String::new(),
                is_recovery_step: false,
            },
            cause_since: now,
            main_cause: String::new(),
            logged_cause: String::new(),
            logged_at: now,
            line_budget: Budget::new(MAX_BURST_LINES, REFILL_INTERVAL, now),
        }
    }

    /// The line to log at `now`, if any. `cause` is called only if the node is blind (`blind_since` is `Some`).
    pub(crate) fn poll(
        &mut self,
        now: Moment,
        blind_since: Option<Moment>,
        cause: impl FnOnce() -> BlindCause,
    ) -> Option<CoherenceLine> {
        match (self.blind_since, blind_since) {
            (None, Some(_)) => {
                self.unlogged_changes += 1;
                self.main_cause.clear();
            }
            (Some(since), None) => {
                self.unlogged_changes += 1;
                self.last_blind_duration = now.since(since);
            }
            _ => {}
        }
        self.blind_since = blind_since;
        if blind_since.is_some() {
            self.update_cause(now, cause());
        }
        if self.unlogged_changes > 0 {
            return self.line_budget.draw(now).is_ok().then(|| self.take_change_line(now));
        }
        let blind_for = now.since(blind_since?);
        let since_last_line = now.since(self.logged_at);
        let has_new_cause = self.cause.text != self.logged_cause
            && now.since(self.cause_since) >= MIN_CAUSE_AGE
            && since_last_line >= MIN_LOG_INTERVAL;
        (has_new_cause || since_last_line >= REMINDER_INTERVAL).then(|| {
            self.mark_logged(now);
            CoherenceLine::StillBlind {
                blind_for,
                cause: self.cause.text.clone(),
            }
        })
    }

    fn update_cause(&mut self, now: Moment, cause: BlindCause) {
        if cause != self.cause {
            self.cause = cause;
            self.cause_since = now;
        }
        let is_lasting = now.since(self.cause_since) >= MIN_CAUSE_AGE && !self.cause.is_recovery_step;
        if self.main_cause.is_empty() || is_lasting {
            self.main_cause.clone_from(&self.cause.text);
        }
    }

    fn mark_logged(&mut self, now: Moment) {
        self.logged_at = now;
        self.logged_cause.clone_from(&self.cause.text);
    }

    fn take_change_line(&mut self, now: Moment) -> CoherenceLine {
        let omitted = std::mem::take(&mut self.unlogged_changes) - 1;
        self.mark_logged(now);
        match self.blind_since {
            Some(_) => CoherenceLine::Blind {
                cause: self.cause.text.clone(),
                omitted,
            },
            None => CoherenceLine::Coherent {
                blind_for: self.last_blind_duration,
                cause: self.main_cause.clone(),
                omitted,
            },
        }
    }
}

impl CoherenceLine {
    pub(crate) fn log(&self) {
        match self {
            Self::Blind { cause, omitted } => tracing::warn!(
                target: "authmesh::reports::coherence",
                cause = cause.as_str(),
                changes_left_out = nonzero(*omitted),
                "this node is blind: it cannot prove that it has every revocation"
            ),
            Self::StillBlind { blind_for, cause } => tracing::warn!(
                target: "authmesh::reports::coherence",
                cause = cause.as_str(),
                blind_seconds = blind_for.as_secs(),
                "this node is still blind: it cannot prove that it has every revocation"
            ),
            Self::Coherent {
                blind_for,
                cause,
                omitted,
            } => tracing::info!(
                target: "authmesh::reports::coherence",
                blind_seconds = seconds_to_one_decimal(*blind_for),
                cause = cause.as_str(),
                changes_left_out = nonzero(*omitted),
                "this node is coherent again: it has every revocation"
            ),
        }
    }
}

fn nonzero(omitted: u64) -> Option<u64> {
    Some(omitted).filter(|omitted| *omitted > 0)
}

fn seconds_to_one_decimal(time: Duration) -> f64 {
    (time.as_secs_f64() * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_millis(millis))
    }

    /// A cause that begins with "reading" is a step of the recovery.
    fn cause(text: &str) -> BlindCause {
        BlindCause {
            text: text.to_owned(),
            is_recovery_step: text.starts_with("reading"),
        }
    }

    fn blind(cause: &str) -> Option<CoherenceLine> {
        Some(CoherenceLine::Blind {
            cause: cause.into(),
            omitted: 0,
        })
    }

    /// Looks every 250 ms from `from` to `to`, and returns all lines with their times.
    fn watched(
        watch: &mut CoherenceWatch,
        from: u64,
        to: u64,
        since: Option<u64>,
        cause: &str,
    ) -> Vec<(u64, CoherenceLine)> {
        let looks = (from..to).step_by(250);
        looks
            .filter_map(|now| Some((now, watch.poll(at(now), since.map(at), || self::cause(cause))?)))
            .collect()
    }

    #[test]
    fn an_outage_has_a_line_at_its_start_and_its_end() {
        let mut watch = CoherenceWatch::new(at(0));
        assert_eq!(watched(&mut watch, 0, 5_000, None, ""), []);
        let lines = watched(&mut watch, 5_000, 8_000, Some(4_900), "connection refused");
        assert_eq!(lines, [(5_000, blind("connection refused").unwrap())]);
        assert_eq!(watched(&mut watch, 8_000, 11_200, Some(4_900), "reading"), []);
        let end = CoherenceLine::Coherent {
            blind_for: Duration::from_millis(6_300),
            cause: "connection refused".into(),
            omitted: 0,
        };
        assert_eq!(watched(&mut watch, 11_200, 90_000, None, ""), [(11_200, end)]);
    }

    #[test]
    fn a_blind_node_logs_new_causes_and_reminders() {
        let mut watch = CoherenceWatch::new(at(0));
        assert_eq!(watch.poll(at(0), Some(at(0)), || cause("refused")), blind("refused"));
        // This cause does not last.
        assert_eq!(watched(&mut watch, 15_000, 16_500, Some(0), "loading"), []);
        assert_eq!(watched(&mut watch, 16_500, 20_000, Some(0), "refused"), []);
        let lines = watched(&mut watch, 20_000, 100_000, Some(0), "WRONGPASS");
        let still = |since| CoherenceLine::StillBlind {
            blind_for: Duration::from_millis(since),
            cause: "WRONGPASS".into(),
        };
        assert_eq!(lines, [(22_000, still(22_000)), (82_000, still(82_000))]);
    }

    #[test]
    fn a_node_that_keeps_changing_counts_the_omitted_lines() {
        let mut watch = CoherenceWatch::new(at(0));
        let (mut lines, mut logged) = (0, 0);
        // It changes every second for ten minutes, then stays coherent.
        for second in 0..700_u64 {
            let since = (second < 600 && second % 2 == 0).then(|| at(second * 1000));
            match watch.poll(at(second * 1000), since, || cause("x")) {
                Some(CoherenceLine::Blind { omitted, .. } | CoherenceLine::Coherent { omitted, .. }) => {
                    lines += 1;
                    logged += 1 + omitted;
                }
                Some(CoherenceLine::StillBlind { .. }) => panic!("it is never blind for long"),
                None => {}
            }
        }
        assert_eq!(logged, 600, "every change is logged or counted");
        assert!(
            (MAX_BURST_LINES as usize..=MAX_BURST_LINES as usize + 23).contains(&lines),
            "{lines}"
        );
    }
}
