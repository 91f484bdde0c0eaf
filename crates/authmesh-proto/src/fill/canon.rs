//! Hashes the state of a [`Fill`], so that the model checker recognizes states that it has already visited.

use core::hash::{Hash, Hasher};

use super::{Fill, FillState};
use crate::canon::ms_until;
use crate::time::Moment;

impl Fill {
    /// Hashes all state that affects this fill's behavior from `now` on.
    #[doc(hidden)]
    pub fn canonical(&self, now: Moment, hasher: &mut impl Hasher) {
        // The pattern is exhaustive, so that a new field causes a compile error here.
        let Self {
            config: _,
            nonce,
            state,
            captured_epoch,
            lease_place,
            on_hold,
            waited_for,
            actions,
        } = self;
        (nonce, on_hold, actions.len()).hash(hasher);
        // The captured epoch matters only in comparison with the epoch of the current or a future lease.
        let lease = lease_place.map(|place| (place, *captured_epoch == Some(place.0)));
        lease.hash(hasher);
        match state {
            FillState::ReadingL2 => (0_u8, waited_for).hash(hasher),
            FillState::Leasing => (1_u8, waited_for, captured_epoch).hash(hasher),
            FillState::Waiting { until } => (2_u8, waited_for, ms_until(now, *until)).hash(hasher),
            FillState::Loading { renew_at } => (3_u8, lease_place.map(|_| ms_until(now, *renew_at))).hash(hasher),
            FillState::Over => 4_u8.hash(hasher),
        }
    }
}
