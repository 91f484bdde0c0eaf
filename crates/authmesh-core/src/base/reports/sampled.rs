//! Rate-limits log lines that outsiders can trigger, and counts the omitted lines.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::time::Moment;

const MINUTE: Duration = Duration::from_secs(60);

/// What a rate-limited log line is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
#[non_exhaustive]
pub enum Topic {
    /// A request was rejected.
    Refusal,
    /// A request to the admin API had no valid credential.
    AdminCredential,
    /// An OAuth client, such as a caller of `/introspect`, had no valid credentials.
    ClientCredential,
    /// A logout token was rejected.
    Logout,
    /// A pub/sub message from Redis was not a valid entry of the revocation log.
    Notification,
    /// An ID was revoked in several spellings, such as with and without percent-encoding.
    RevokedId,
}

/// The lines of the current minute, for each topic and reason.
#[derive(Debug, Default)]
pub(super) struct LogLimiter(BTreeMap<(Topic, &'static str), LoggedMinute>);

#[derive(Debug)]
struct LoggedMinute {
    began: Moment,
    logged: u32,
    omitted: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct OmittedLines {
    topic: Topic,
    reason: &'static str,
    lines: u64,
}

impl LogLimiter {
    /// Counts a line, and returns whether it may be logged. With a limit of 0, the line is not even counted.
    pub(super) fn admits(&mut self, now: Moment, topic: Topic, reason: &'static str, per_minute: u32) -> bool {
        if per_minute == 0 {
            return false;
        }
        let minute = self.0.entry((topic, reason)).or_insert(LoggedMinute {
            began: now,
            logged: 0,
            omitted: 0,
        });
        if minute.logged < per_minute {
            minute.logged += 1;
            true
        } else {
            minute.omitted += 1;
            false
        }
    }

    /// Closes the minutes that are over, or all at shutdown, and returns their counts of omitted lines.
    pub(super) fn take_due(&mut self, now: Moment, is_shutdown: bool) -> Vec<OmittedLines> {
        let mut due = Vec::new();
        self.0.retain(|(topic, reason), minute| {
            let is_over = is_shutdown || now.since(minute.began) >= MINUTE;
            if is_over && minute.omitted > 0 {
                due.push(OmittedLines {
                    topic: *topic,
                    reason,
                    lines: minute.omitted,
                });
            }
            !is_over
        });
        due
    }
}

impl OmittedLines {
    pub(super) fn log(&self) {
        let Self { reason, lines, .. } = *self;
        match self.topic {
            Topic::Refusal => tracing::info!(
                target: "authmesh::refused",
                reason, left_out = lines, "more requests were rejected for this reason in the last minute"
            ),
            Topic::AdminCredential => tracing::warn!(
                target: "authmesh::audit",
                reason, left_out = lines, "more requests to the admin API had no valid credential in the last minute"
            ),
            Topic::ClientCredential => tracing::warn!(
                target: "authmesh::audit",
                reason, left_out = lines, "more clients were rejected for this reason in the last minute"
            ),
            Topic::Logout => tracing::info!(
                target: "authmesh::audit",
                code = reason, left_out = lines, "more logout tokens were rejected for this reason in the last minute"
            ),
            Topic::RevokedId => tracing::warn!(
                target: "authmesh::reports::sampled",
                left_out = lines, "more IDs were revoked in several forms in the last minute"
            ),
            Topic::Notification => tracing::warn!(
                target: "authmesh::reports::sampled",
                reason,
                left_out = lines,
                "more pub/sub messages were not valid log entries in the last minute"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_has_a_limit_and_counts_the_other_lines() {
        let at = |seconds| Moment::ORIGIN.plus(Duration::from_secs(seconds));
        let mut sampled = LogLimiter::default();
        let mut admit = |now, reason| sampled.admits(at(now), Topic::Refusal, reason, 2);
        let expired: Vec<bool> = (0..5).map(|now| admit(now, "expired")).collect();
        assert_eq!(expired, [true, true, false, false, false]);
        assert!(admit(5, "malformed"), "another reason");
        assert!(!sampled.admits(at(5), Topic::Refusal, "bad-signature", 0));
        assert_eq!(sampled.take_due(at(59), false), []);
        let left_out = OmittedLines {
            topic: Topic::Refusal,
            reason: "expired",
            lines: 3,
        };
        assert_eq!(sampled.take_due(at(60), false), [left_out]);
        assert!(sampled.admits(at(61), Topic::Refusal, "expired", 2), "a new minute");
        assert_eq!(sampled.take_due(at(62), true), []);
    }
}
