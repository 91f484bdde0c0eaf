//! Notices a primary that has lost all its replicas and still accepts writes. One of them may have replaced it on the
//! other side of a partition, and nothing else on this side shows that.

use std::time::Duration;

use tokio::time::Instant;

use crate::check::RunId;

/// Long enough for a replica to restart.
const REPORT_AFTER: Duration = Duration::from_secs(20);
/// By then, the replicas were probably removed on purpose.
const REPORT_UNTIL: Duration = Duration::from_secs(3600);

/// What the probes have shown of one process.
#[derive(Default)]
pub(super) struct Isolation {
    run_id: Option<RunId>,
    had_replicas: bool,
    /// The first and the last of the probes that have passed in a row without a replica.
    alone: Option<(Instant, Instant)>,
}

impl Isolation {
    pub(super) fn record_writable(&mut self, run_id: Option<RunId>, has_replica: bool, now: Instant) {
        if has_replica || run_id != self.run_id {
            *self = Self {
                run_id,
                had_replicas: has_replica,
                alone: None,
            };
        } else if self.had_replicas {
            let first = self.alone.map_or(now, |(first, _)| first);
            self.alone = Some((first, now));
            self.had_replicas = now - first < REPORT_UNTIL;
        }
    }

    pub(super) fn record_refusal(&mut self) {
        self.alone = None;
    }

    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        self.alone
            .is_some_and(|(first, last)| last - first >= REPORT_AFTER && now - first < REPORT_UNTIL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_process_that_had_replicas_is_isolated_and_only_for_an_hour() {
        let start = Instant::now();
        let mut isolation = Isolation::default();
        // `None`: the process rejects writes.
        for (second, process, has_replica, expected) in [
            (0, 1, Some(false), false),
            (30, 1, Some(false), false),
            (31, 1, Some(true), false),
            (40, 1, Some(false), false),
            (59, 1, Some(false), false),
            (60, 1, Some(false), true),
            (61, 1, None, false),
            (70, 1, Some(false), false),
            (90, 1, Some(false), true),
            (91, 2, Some(false), false),
            (120, 2, Some(false), false),
            (121, 2, Some(true), false),
            (200, 2, Some(false), false),
            (3799, 2, Some(false), true),
            (3800, 2, Some(false), false),
            (3801, 2, None, false),
            (3802, 2, Some(false), false),
            (3900, 2, Some(false), false),
        ] {
            let now = start + Duration::from_secs(second);
            match has_replica {
                Some(has_replica) => isolation.record_writable(Some([process; 40]), has_replica, now),
                None => isolation.record_refusal(),
            }
            assert_eq!(isolation.is_isolated(now), expected, "after {second} s");
        }
    }
}
