//! The clock for the timestamps in token records.
//!
//! Nodes compare timestamps that other nodes wrote: when a refresh token was replaced, which one-time code is the
//! newest, whether a token has expired. A node with a wrong clock would sign users out. So each node uses the corrected
//! time: the median of its own clock, the database's and that of Redis, which tolerates one wrong clock.

use std::fmt;
use std::sync::{Arc, OnceLock};

use authmesh_core::ports::Clock;
use authmesh_proto::time::{Moment, Now, Unix};
use parking_lot::RwLock;

use crate::store::{Store, StoreError};

/// Clocks within this many seconds count as equal. The clock-skew alert uses the same threshold.
const MAX_SKEW_SECS: Unix = 5;

/// A node's clock, corrected by the median of three clocks.
pub(crate) struct TableClock {
    local: Arc<dyn Clock>,
    /// Returns the seconds that the node adds to the local clock.
    node_correction: OnceLock<Box<dyn Fn() -> i64 + Send + Sync>>,
    /// The monotonic time of the last comparison, and the median then. `None` until three clocks have been compared.
    last_comparison: RwLock<Option<(Moment, Unix)>>,
}

impl TableClock {
    pub(crate) fn new(local: Arc<dyn Clock>) -> Self {
        Self {
            local,
            node_correction: OnceLock::new(),
            last_comparison: RwLock::default(),
        }
    }

    /// Follows the node when the clocks of the cluster and of other issuers overrule the local clock. Otherwise a node
    /// without a database clock would reject the tokens that it signs.
    pub(crate) fn follow_node(&self, correction: impl Fn() -> i64 + Send + Sync + 'static) {
        let _ = self.node_correction.set(Box::new(correction));
    }

    /// The time that the node's verifier uses.
    pub(crate) fn node_time(&self) -> Now {
        let now = self.local.exactly();
        let correction = self.node_correction.get();
        let wall = now
            .wall
            .saturating_add_signed(correction.map_or(0, |seconds| seconds()));
        Now { wall, ..now }
    }

    /// Stores the median of the three clocks.
    pub(crate) fn compare(&self, database_time: Unix, secs_ahead_of_redis: i64) {
        let now = self.local.exactly();
        let mut clocks = [
            now.wall,
            database_time,
            now.wall.saturating_add_signed(-secs_ahead_of_redis),
        ];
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

impl fmt::Debug for TableClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableClock").finish_non_exhaustive()
    }
}

impl Clock for TableClock {
    fn now(&self) -> Now {
        let now = self.node_time();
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

    use authmesh_core::clock::ManualClock;

    use super::*;

    #[test]
    fn without_a_database_clock_records_follow_the_node() {
        let clock = TableClock::new(Arc::new(ManualClock::new(Now {
            boot: Moment::ORIGIN,
            wall: 10_000,
        })));
        clock.follow_node(|| -7200);
        assert_eq!((clock.now().wall, clock.node_time().wall), (2800, 2800));
    }

    /// A token that is signed in the second after a revocation must not carry the second before.
    #[test]
    fn records_use_the_exact_clock() {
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
        assert_eq!((clock.now().wall, clock.node_time().wall), (100, 100));
    }

    #[test]
    fn one_wrong_clock_is_outvoted() {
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
                assert_eq!((clock.now().wall, clock.node_time().wall), (right + 600, local + 600));
            }
        }
    }
}
