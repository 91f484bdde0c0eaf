//! Logs rejected gossip traffic, with at most one line per interval.

use std::time::Duration;

use authmesh_proto::time::Moment;

use crate::ports::GossipCounts;

/// Keeps a sender from flooding the log.
const MIN_LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct RejectionLogger {
    /// The totals at the last log line.
    logged: RejectionCounts,
    next_line_at: Option<Moment>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct RejectionCounts {
    /// Datagrams that could not be decrypted.
    unopened: u64,
    replayed: u64,
    malformed: u64,
}

impl RejectionLogger {
    pub(crate) fn log_new(&mut self, now: Moment, counts: &GossipCounts) {
        if let Some(new) = self.take_new(now, counts) {
            tracing::warn!(
                target: "authmesh::audit", unopened = new.unopened, replayed = new.replayed, malformed = new.malformed,
                "rejected gossip that was replayed or did not come from a member: another application sends to the \
                 port, or the nodes have different key rings"
            );
        }
    }

    /// The counts since the last line. `None` if there are none, or the last line is too recent.
    fn take_new(&mut self, now: Moment, counts: &GossipCounts) -> Option<RejectionCounts> {
        let totals = RejectionCounts {
            unopened: counts.decryption_failures,
            replayed: counts.replayed,
            malformed: counts.malformed,
        };
        if totals == self.logged || self.next_line_at.is_some_and(|next_line_at| now < next_line_at) {
            return None;
        }
        let previous = std::mem::replace(&mut self.logged, totals);
        self.next_line_at = Some(now.plus(MIN_LOG_INTERVAL));
        Some(RejectionCounts {
            unopened: totals.unopened.saturating_sub(previous.unopened),
            replayed: totals.replayed.saturating_sub(previous.replayed),
            malformed: totals.malformed.saturating_sub(previous.malformed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_logged_once_in_a_period_and_completely() {
        let mut logger = RejectionLogger::default();
        let mut counts = GossipCounts::default();
        let at = |seconds| Moment::ORIGIN.plus(Duration::from_secs(seconds));
        assert_eq!(logger.take_new(at(1), &counts), None, "nothing has come");
        counts.decryption_failures = 3;
        let first = logger.take_new(at(1), &counts).unwrap();
        assert_eq!((first.unopened, first.replayed, first.malformed), (3, 0, 0), "at once");
        counts.decryption_failures = 1000;
        counts.replayed = 7;
        assert_eq!(logger.take_new(at(10), &counts), None, "not so soon");
        counts.malformed = 2;
        let second = logger.take_new(at(11), &counts).unwrap();
        assert_eq!((second.unopened, second.replayed, second.malformed), (997, 7, 2));
        assert_eq!(logger.take_new(at(60), &counts), None, "no news");
    }
}
