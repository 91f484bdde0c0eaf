//! The system's clock in the first milliseconds of a second, in slow motion.

use std::sync::Arc;

use authmesh_core::ports::Clock;
use authmesh_core::proto::time::Now;

/// A clock whose coarse reading still shows the second before.
#[derive(Debug)]
pub(crate) struct LaggingClock(pub(crate) Arc<dyn Clock>);

impl Clock for LaggingClock {
    fn now(&self) -> Now {
        let now = self.exactly();
        Now {
            wall: now.wall - 1,
            ..now
        }
    }

    fn exactly(&self) -> Now {
        self.0.exactly()
    }
}
