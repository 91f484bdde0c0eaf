//! The state hash of a [`Fill`], for the model checker.

use core::hash::{Hash, Hasher};

use super::{Fill, FillState};
use crate::state_hash::ms_until;
use crate::time::Moment;

impl Fill {
    /// Hashes all state that affects this fill's behavior from `now` on.
    #[doc(hidden)]
    pub fn hash_state(&self, now: Moment, hasher: &mut impl Hasher) {
        // The pattern is exhaustive, so that a new field causes a compile error here.
        let Self {
            config,
            nonce,
            state,
            captured_epoch,
            lock_place,
            on_hold,
            refreshed,
            has_fallback,
            search_at,
            first_wait_at,
            load_deadline,
            waited_for,
            actions,
        } = self;
        (nonce, on_hold, refreshed, has_fallback, actions.len()).hash(hasher);
        if config.load_timeout.is_some() || *has_fallback {
            (first_wait_at.map(|at| now.since(at)), ms_until(now, *load_deadline)).hash(hasher);
        }
        search_at.map(|at| ms_until(now, at)).hash(hasher);

        // `captured_epoch` is only compared with the lock's epoch, so it is enough to hash whether they are equal.
        // The state `Locking` still waits for its lock, so its arm below hashes `captured_epoch` itself.
        let lock = lock_place.map(|place| (place, *captured_epoch == Some(place.0)));
        lock.hash(hasher);
        match state {
            FillState::ReadingL2 => (0_u8, waited_for).hash(hasher),
            FillState::Locking => (1_u8, waited_for, captured_epoch).hash(hasher),
            FillState::Waiting { until } => (2_u8, waited_for, ms_until(now, *until)).hash(hasher),
            FillState::Loading { renew_at } => (3_u8, lock_place.map(|_| ms_until(now, *renew_at))).hash(hasher),
            FillState::Over => 4_u8.hash(hasher),
            FillState::AwaitingFallback { until } => (5_u8, ms_until(now, *until)).hash(hasher),
        }
    }
}
