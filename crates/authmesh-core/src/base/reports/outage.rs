//! Logs the start and the end of an outage, and changes of its cause.

use std::time::Duration;

use authmesh_proto::time::Moment;

/// An outage whose cause stays the same is logged again after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);
/// The shortest time between two lines, even if the cause changes more often.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Decides which failures of an outside service are logged. Holds `None` while the service works.
#[derive(Debug, Default)]
pub struct Outage(Option<OutageState>);

#[derive(Debug)]
struct OutageState {
    since: Moment,
    cause: String,
    logged_at: Moment,
    omitted_count: u64,
}

impl Outage {
    /// Records a failure. If it should be logged, returns the number of earlier failures that were not logged.
    pub fn failed(&mut self, now: Moment, cause: &str) -> Option<u64> {
        let Some(outage) = &mut self.0 else {
            self.0 = Some(OutageState {
                since: now,
                cause: cause.to_owned(),
                logged_at: now,
                omitted_count: 0,
            });
            return Some(0);
        };
        let since_last_line = now.since(outage.logged_at);
        if since_last_line >= REMINDER_INTERVAL || (since_last_line >= MIN_LOG_INTERVAL && outage.cause != cause) {
            cause.clone_into(&mut outage.cause);
            outage.logged_at = now;
            Some(std::mem::take(&mut outage.omitted_count))
        } else {
            outage.omitted_count += 1;
            None
        }
    }

    /// Records a success. Returns the duration of the outage that this ends, if any.
    pub fn succeeded(&mut self, now: Moment) -> Option<Duration> {
        self.0.take().map(|outage| now.since(outage.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn causes_are_logged_and_failures_counted() {
        let logged_at = |seconds| Moment::ORIGIN.plus(Duration::from_secs(seconds));
        let mut outage = Outage::default();
        assert_eq!(outage.succeeded(logged_at(0)), None);
        assert_eq!(outage.failed(logged_at(1), "refused"), Some(0));
        assert_eq!(outage.failed(logged_at(5), "404"), None, "too soon");
        assert_eq!(outage.failed(logged_at(11), "404"), Some(1));
        let rest = (12..700).filter_map(|second| outage.failed(logged_at(second), "404"));
        let rest: Vec<u64> = rest.collect();
        assert_eq!(rest, [599], "a reminder after ten minutes");
        assert_eq!(outage.succeeded(logged_at(701)), Some(Duration::from_secs(700)));
        assert_eq!(outage.failed(logged_at(702), "404"), Some(0), "another outage");
    }
}
