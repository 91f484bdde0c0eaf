//! The clocks that a node reads besides [`Now`].

use super::shared::SharedState;
use crate::log::Head;
use crate::time::{Moment, Now, Unix};

/// Redis Stream IDs below this Unix time are not wall-clock times, but counters that begin at 0.
pub(super) const MIN_PLAUSIBLE_TIME: Unix = 1_500_000_000;

/// An instant of the clock of [`SharedState::elapsed`], which schedules retries and periodic writes.
pub(super) type Elapsed = Moment;

pub(super) fn elapsed(now: Now, shared: &impl SharedState) -> Elapsed {
    shared.elapsed(now)
}

/// When Redis wrote a log entry, by its own clock.
pub(super) const fn written_at(entry: &Head) -> Unix {
    entry.position.id.millis / 1000
}
