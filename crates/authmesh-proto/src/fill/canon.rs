//! Hashes the state of a [`Fill`], so that the model checker recognizes states that it has already visited.
//!
//! A *lease* here is the fill's single-flight lock in L2. An *epoch* is the ID of a channel's log, and changes when
//! Redis loses writes. `lease_place` is the log's (epoch, generation) at the time when the lease was taken. The
//! *generation* grows whenever the whole channel is invalidated. `on_hold`: the value's source is being written.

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
        // The epoch from before the L2 read is only compared with the lease's epoch, so hash whether they are equal.
        // `Leasing` has no lease yet, and hashes the epoch itself.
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
