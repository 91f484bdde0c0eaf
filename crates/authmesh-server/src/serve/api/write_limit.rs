//! Lets cache writes start only as fast as the node and Redis can do them, so that sign-outs never queue behind them.
//!
//! A write needs a slot. It returns the slot when it ends, or when the node next has spare time. From then on the write
//! only waits for Redis, which costs nothing. So a slow Redis lets many writes run at once, and a busy node few.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_core::internal::await_spare_time;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::serve::base::task;

/// Few, because every node of the cluster has to apply each write.
pub(crate) const MAX_SLOTS: usize = 8;
/// A node that needs longer to handle its ready events has no spare time, and halves its slots.
const MAX_LAG: Duration = Duration::from_millis(20);
/// A refusal should come within 2 s, also if the connection has waited first and the node is short of CPU.
pub(crate) const MAX_WAIT: Duration = Duration::from_millis(800);
/// Bounds the memory of waiting requests.
const MAX_QUEUE_LENGTH: usize = 4096;
/// Applies from the moment at which the queue is full until it is empty. A long queue only costs time in an overload.
pub(crate) const OVERLOAD_QUEUE_LENGTH: usize = 128;
/// Further refusals are delayed, because clients that retry at once would use up the node's CPU time.
const PROMPT_REFUSALS_PER_WRITE: usize = 2;
pub(crate) const MAX_PROMPT_REFUSALS: usize = 256;
pub(crate) const REFUSAL_DELAY: Duration = Duration::from_millis(80);

#[derive(Debug)]
pub(crate) struct WriteLimit {
    mesh: AuthMesh,
    queue_length: usize,
    free_slots: Semaphore,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// How often all slots were reclaimed.
    round: u64,
    /// Exceeds `wanted_slots` until enough writes have ended.
    slots: usize,
    wanted_slots: usize,
    taken_slots: usize,
    waiting_writes: usize,
    is_overloaded: bool,
    is_reclaiming: bool,
    prompt_refusals: usize,
}

#[must_use]
pub(crate) struct Slot<'a> {
    limit: &'a WriteLimit,
    round: u64,
}

/// Counts a write as waiting, also if its request is cancelled.
struct Waiting<'a>(&'a WriteLimit);

impl WriteLimit {
    /// Waiting writes may occupy half of the listener's `connections`. The rest remain for reads and refusals.
    pub(crate) fn new(mesh: AuthMesh, connections: usize) -> Arc<Self> {
        Arc::new(Self {
            mesh,
            queue_length: (connections / 2).clamp(1, MAX_QUEUE_LENGTH),
            free_slots: Semaphore::new(MAX_SLOTS),
            state: Mutex::new(State {
                round: 0,
                slots: MAX_SLOTS,
                wanted_slots: MAX_SLOTS,
                taken_slots: 0,
                waiting_writes: 0,
                is_overloaded: false,
                is_reclaiming: false,
                prompt_refusals: 0,
            }),
        })
    }

    /// Writes get their slots in the order of their arrival. `None`: the write is refused. Cancel safe.
    pub(crate) async fn admit(self: &Arc<Self>) -> Option<Slot<'_>> {
        let permit = match self.free_slots.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                let _waiting = self.begin_waiting()?;
                timeout(MAX_WAIT, self.free_slots.acquire()).await.ok()?.ok()?
            }
        };
        permit.forget();

        let mut state = self.state.lock();
        state.taken_slots += 1;
        state.prompt_refusals = (state.prompt_refusals + PROMPT_REFUSALS_PER_WRITE).min(MAX_PROMPT_REFUSALS);
        Some(Slot {
            limit: self,
            round: state.round,
        })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().is_full(self.queue_length)
    }

    pub(crate) async fn pace_refusal(&self) {
        let is_prompt = self.state.lock().take_prompt_refusal();
        if !is_prompt {
            sleep(REFUSAL_DELAY).await;
        }
    }

    fn begin_waiting(self: &Arc<Self>) -> Option<Waiting<'_>> {
        let mut state = self.state.lock();
        if state.is_full(self.queue_length) {
            return None;
        }

        state.waiting_writes += 1;
        state.is_overloaded |= state.waiting_writes == self.queue_length;
        if !std::mem::replace(&mut state.is_reclaiming, true) {
            task::spawn(Arc::clone(self).reclaim_while_writes_wait());
        }
        Some(Waiting(self))
    }

    async fn reclaim_while_writes_wait(self: Arc<Self>) {
        loop {
            let lag = await_spare_time(&self.mesh).await;

            let mut state = self.state.lock();
            if state.waiting_writes == 0 {
                state.is_reclaiming = false;
                return;
            }
            if lag > MAX_LAG {
                state.wanted_slots = state.wanted_slots.div_ceil(2);
            } else {
                self.free_slots.add_permits(state.begin_round());
            }
        }
    }
}

impl State {
    fn is_full(&self, queue_length: usize) -> bool {
        self.is_overloaded && self.waiting_writes >= OVERLOAD_QUEUE_LENGTH.min(queue_length)
    }

    const fn take_prompt_refusal(&mut self) -> bool {
        let is_left = self.prompt_refusals > 0;
        self.prompt_refusals = self.prompt_refusals.saturating_sub(1);
        is_left
    }

    /// Reclaims the taken slots, and adds one. Returns how many slots become free.
    fn begin_round(&mut self) -> usize {
        // The others belong to writes that have not run since they got them.
        self.slots -= std::mem::take(&mut self.taken_slots);
        self.round += 1;
        self.wanted_slots = (self.wanted_slots + 1).min(MAX_SLOTS);

        let free_slots = self.wanted_slots.saturating_sub(self.slots);
        self.slots += free_slots;
        free_slots
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut state = self.limit.state.lock();
        if state.round != self.round {
            return;
        }

        state.taken_slots -= 1;
        if state.slots > state.wanted_slots {
            state.slots -= 1;
        } else {
            self.limit.free_slots.add_permits(1);
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.waiting_writes -= 1;
        state.is_overloaded &= state.waiting_writes > 0;
    }
}
