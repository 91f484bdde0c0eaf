//! The clock for the timestamps in token records.
//!
//! Nodes compare timestamps that other nodes wrote: when a refresh token was replaced, which one-time code is the
//! newest, whether a token has expired. A node with a wrong clock would sign users out. So each node uses the corrected
//! time: the median of its own clock, the database's and that of Redis, which tolerates one wrong clock.
//!
//! `exactly()` reads the precise clock instead of the coarse one. Its `boot` is monotonic, and its `wall` is Unix time.

use std::sync::Arc;

use authmesh::ports::Clock;
use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::RwLock;

use crate::store::{Store, StoreError};

/// Clocks within this many seconds count as equal. The clock-skew alert uses the same threshold.
const MAX_SKEW_SECS: Unix = 5;

/// A node's clock, corrected by the median of three clocks.
#[derive(Debug)]
pub(crate) struct TableClock {
    local: Arc<dyn Clock>,
    /// The monotonic time of the last comparison, and the median then. `None` until three clocks have been compared.
    last_comparison: RwLock<Option<(Moment, Unix)>>,
}

impl TableClock {
    pub(crate) fn new(local: Arc<dyn Clock>) -> Self {
        Self {
            local,
            last_comparison: RwLock::default(),
        }
    }

    /// The time of the node's own clock, which the node's verifier uses.
    pub(crate) fn uncorrected(&self) -> Unix {
        self.local.exactly().wall
    }

    /// Stores the median of the three clocks. `database` is the database's time, and `ahead_secs` says how far this
    /// node's clock is ahead of Redis.
    pub(crate) fn compare(&self, database: Unix, ahead_secs: i64) {
        let now = self.local.exactly();
        let mut clocks = [now.wall, database, now.wall.saturating_add_signed(-ahead_secs)];
        clocks.sort_unstable();
        *self.last_comparison.write() = Some((now.boot, clocks[1]));
    }

    /// The time that decides when signing keys rotate: the corrected time, once the clocks have been compared.
    pub(crate) async fn key_schedule_time(&self, store: &dyn Store) -> Result<Unix, StoreError> {
        let last_comparison = *self.last_comparison.read();
        match last_comparison {
            Some(_) => Ok(self.now().wall),
            None => self.earlier_of_corrected_and_database(store).await,
        }
    }

    /// The earlier of the corrected time and the database's time, so that a fast clock deletes nothing early.
    pub(crate) async fn earlier_of_corrected_and_database(&self, store: &dyn Store) -> Result<Unix, StoreError> {
        let database = store.now().await?;
        let corrected = self.now().wall;
        Ok(database.map_or(corrected, |database| database.min(corrected)))
    }
}

impl Clock for TableClock {
    fn now(&self) -> Now {
        let now = self.local.exactly();
        let last_comparison = *self.last_comparison.read();
        let median = last_comparison.map(|(at, wall)| wall.saturating_add(now.boot.since(at).as_secs()));
        Now {
            // The median is accurate only to a second or so. Use it only if the local clock is clearly wrong.
            wall: median
                .filter(|median| median.abs_diff(now.wall) > MAX_SKEW_SECS)
                .unwrap_or(now.wall),
            ..now
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use authmesh::clock::ManualClock;

    use super::*;

    /// A token that is signed in the second after a revocation must not carry the second before.
    #[test]
    fn records_go_by_the_exact_clock() {
        #[derive(Debug)]
        struct LaggingClock;

        impl Clock for LaggingClock {
            fn now(&self) -> Now {
                Now {
                    wall: 99,
                    ..self.exactly()
                }
            }

            fn exactly(&self) -> Now {
                Now {
                    boot: Moment::ORIGIN,
                    wall: 100,
                }
            }
        }

        let clock = TableClock::new(Arc::new(LaggingClock));
        assert_eq!((clock.now().wall, clock.uncorrected()), (100, 100));
    }

    #[test]
    fn no_single_wrong_clock_counts() {
        let right: Unix = 1_800_000_000;
        for wrong in [-100_000_i64, -60, 60, 100_000] {
            let off = right.saturating_add_signed(wrong);
            for (local, database, redis) in [(off, right, right), (right, off, right), (right, right, off)] {
                let manual = Arc::new(ManualClock::new(Now {
                    boot: Moment::ORIGIN,
                    wall: local,
                }));
                let clock = TableClock::new(manual.clone());
                assert_eq!(clock.now().wall, local);
                clock.compare(database, local.cast_signed() - redis.cast_signed());
                assert_eq!(clock.now().wall, right);
                manual.advance(Duration::from_secs(600));
                assert_eq!((clock.now().wall, clock.uncorrected()), (right + 600, local + 600));
            }
        }
    }
}
