//! Lets cache writes start only as fast as the node and Redis can do them, so that sign-outs never queue behind them.
//!
//! A write needs a turn. It returns the turn when it ends, or when the node next has spare time. From then on the write
//! only waits for Redis, which costs nothing. So a slow Redis lets many writes run at once, and a busy node few.
//!
//! A limit on writes in flight would reject ordinary traffic while Redis hangs, and a fixed rate would depend on the
//! machines.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::MAX_LAG;

/// Few, because every node of the cluster has to apply each write.
pub const MAX_TURNS: usize = 8;

#[derive(Debug)]
pub(crate) struct Turns {
    free: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// How often all turns were reclaimed.
    round: u64,
    /// Exceeds `wanted` until enough writes have ended.
    total: usize,
    wanted: usize,
    taken: usize,
    waiting_writes: usize,
    is_reclaiming: bool,
}

/// The permission to start a cache write.
#[derive(Debug)]
#[must_use]
pub struct Turn {
    turns: Arc<Turns>,
    round: u64,
}

/// Counts a write as waiting, also if it is cancelled.
struct Waiting<'a>(&'a Turns);

impl Default for Turns {
    fn default() -> Self {
        Self {
            free: Semaphore::new(MAX_TURNS),
            state: Mutex::new(State {
                round: 0,
                total: MAX_TURNS,
                wanted: MAX_TURNS,
                taken: 0,
                waiting_writes: 0,
                is_reclaiming: false,
            }),
        }
    }
}

impl Turns {
    pub(crate) fn try_take(self: &Arc<Self>) -> Option<Turn> {
        Some(self.turn_for(self.free.try_acquire().ok()?))
    }

    /// Writes get their turns in the order of their arrival. `start_reclaiming` must start a task that calls
    /// [`Self::reclaim`] until that returns `false`. Cancel safe.
    pub(crate) async fn take(self: &Arc<Self>, start_reclaiming: impl FnOnce()) -> Option<Turn> {
        let was_reclaiming = {
            let mut state = self.state.lock();
            state.waiting_writes += 1;
            std::mem::replace(&mut state.is_reclaiming, true)
        };
        let _waiting = Waiting(self);
        if !was_reclaiming {
            start_reclaiming();
        }
        Some(self.turn_for(self.free.acquire().await.ok()?))
    }

    fn turn_for(self: &Arc<Self>, permit: SemaphorePermit<'_>) -> Turn {
        permit.forget();
        let mut state = self.state.lock();
        state.taken += 1;
        Turn {
            turns: Arc::clone(self),
            round: state.round,
        }
    }

    /// Reclaims the taken turns and adds one, or halves the turns if the node has needed `lag` to handle its ready
    /// events and so has no spare time. Returns whether writes are waiting.
    pub(crate) fn reclaim(&self, lag: Duration) -> bool {
        let mut state = self.state.lock();
        if state.waiting_writes == 0 {
            state.is_reclaiming = false;
        } else if lag > MAX_LAG {
            state.wanted = state.wanted.div_ceil(2);
        } else {
            // The other turns belong to writes that have not run since they got them.
            state.total -= std::mem::take(&mut state.taken);
            state.round += 1;
            state.wanted = (state.wanted + 1).min(MAX_TURNS);

            let free = state.wanted.saturating_sub(state.total);
            state.total += free;
            self.free.add_permits(free);
        }
        state.is_reclaiming
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut state = self.turns.state.lock();
        if state.round != self.round {
            return;
        }

        state.taken -= 1;
        if state.total > state.wanted {
            state.total -= 1;
        } else {
            self.turns.free.add_permits(1);
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.state.lock().waiting_writes -= 1;
    }
}
