//! The clocks that a node reads besides [`Now`].

use core::time::Duration;

use super::shared::SharedState;
use crate::log::Head;
use crate::time::{Moment, Now, Unix};

/// Redis Stream IDs below this Unix time are not wall-clock times, but counters that begin at 0.
pub(super) const MIN_PLAUSIBLE_TIME: Unix = 1_500_000_000;

/// An instant of the clock of [`SharedState::elapsed`], which schedules retries and periodic writes. A test can stop
/// the clock of [`Now::boot`] while this one runs, so their instants are not comparable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Elapsed(Moment);

impl Elapsed {
    pub(super) const ORIGIN: Self = Self(Moment::ORIGIN);
    pub(super) const NEVER: Self = Self(Moment::NEVER);

    pub(super) const fn plus(self, by: Duration) -> Self {
        Self(self.0.plus(by))
    }

    /// For the driver, which has one type for both clocks.
    pub(super) const fn for_driver(self) -> Moment {
        self.0
    }
}

pub(super) fn elapsed(now: Now, shared: &impl SharedState) -> Elapsed {
    Elapsed(shared.elapsed(now))
}

/// When Redis wrote a log entry, by its own clock.
pub(super) const fn written_at(entry: &Head) -> Unix {
    entry.position.id.millis / 1000
}
