//! Tracks which calls to the revocation log in Redis are currently failing, to explain why the node is blind.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::time::Moment;

/// The operations that a node needs to be coherent. If several fail, the first is probably the cause.
/// `heads` reads the newest entry of each log, `load` reads a whole revocation table, `read` reads log entries, and
/// `mint` gives a log a new ID, so that all nodes reload its table.
const ESSENTIAL_CALLS: [&str; 8] = [
    "heads",
    "load",
    "read",
    "mint",
    "register",
    "list",
    "subscribe",
    "statistics",
];
/// A registration counts only after the node has also read the list of members.
const REGISTRATION_CALLS: [&str; 2] = ["register", "list"];
/// A node repeats a failed call within 10 s. If it has not done so after this time, it no longer needs the call.
pub(super) const MAX_ERROR_AGE: Duration = Duration::from_secs(15);

/// The time and the error of the last failure of each call that has not succeeded since.
#[derive(Debug, Default)]
pub(super) struct FailingCalls(BTreeMap<&'static str, (Moment, String)>);

impl FailingCalls {
    /// Records the result of a call. `error` is `None` after a success.
    pub(super) fn record(&mut self, now: Moment, call: &'static str, error: Option<&str>) {
        match error {
            Some(error) if ESSENTIAL_CALLS.contains(&call) => {
                self.0.insert(call, (now, error.to_owned()));
            }
            _ => {
                self.0.remove(call);
            }
        }
    }

    /// The error of the first failing call, in the order of [`ESSENTIAL_CALLS`].
    pub(super) fn first_error(&self, now: Moment) -> Option<String> {
        self.first_error_of(&ESSENTIAL_CALLS, now)
    }

    pub(super) fn registration_error(&self, now: Moment) -> Option<String> {
        self.first_error_of(&REGISTRATION_CALLS, now)
    }

    fn first_error_of(&self, calls: &[&'static str], now: Moment) -> Option<String> {
        let mut failures = calls.iter().filter_map(|call| self.0.get(call));
        let (_, error) = failures.find(|(failed_at, _)| now.since(*failed_at) < MAX_ERROR_AGE)?;
        Some(error.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_present_failure_is_reported() {
        let mut calls = FailingCalls::default();
        let now = Moment::ORIGIN;
        calls.record(now, "read", Some("connection refused"));
        calls.record(now, "heads", Some("connection refused"));
        calls.record(now, "heads", Some("WRONGPASS"));
        assert_eq!(calls.first_error(now).as_deref(), Some("WRONGPASS"));
        calls.record(now, "heads", None);
        let first_error = calls.first_error(now);
        assert_eq!(first_error.as_deref(), Some("connection refused"), "reads still fail");
        calls.record(now, "read", None);
        calls.record(now, "commit", Some("full"));
        assert_eq!(calls.first_error(now), None, "a node that cannot revoke is not blind");
    }

    #[test]
    fn the_error_of_a_call_that_is_not_repeated_expires() {
        let mut calls = FailingCalls::default();
        let now = Moment::ORIGIN;
        calls.record(now, "mint", Some("refused"));
        assert!(calls.first_error(now.plus(Duration::from_secs(11))).is_some());
        assert_eq!(calls.first_error(now.plus(MAX_ERROR_AGE)), None);
    }
}
