//! Bounds how many requests wait for the turn of a cache write, and for how long. The others are refused.
//!
//! Rejecting every write without a turn would fail bursts. Delaying all rejections makes clients open more sockets.

use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_core::internal::{Turn, await_turn, try_take_turn};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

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
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    waiting_writes: usize,
    is_overloaded: bool,
    prompt_refusals: usize,
}

/// Counts a write as waiting, also if its request is cancelled.
struct Waiting<'a>(&'a WriteLimit);

impl WriteLimit {
    /// Waiting writes may occupy half of the listener's `connections`. The rest remain for reads and refusals.
    pub(crate) fn new(mesh: AuthMesh, connections: usize) -> Self {
        Self {
            mesh,
            queue_length: (connections / 2).clamp(1, MAX_QUEUE_LENGTH),
            state: Mutex::default(),
        }
    }

    /// `None`: the write is refused. Cancel safe.
    pub(crate) async fn admit(&self) -> Option<Turn> {
        let turn = match try_take_turn(&self.mesh) {
            Some(turn) => turn,
            None => {
                let _waiting = self.begin_waiting()?;
                timeout(MAX_WAIT, await_turn(&self.mesh)).await.ok()??
            }
        };

        let mut state = self.state.lock();
        state.prompt_refusals = (state.prompt_refusals + PROMPT_REFUSALS_PER_WRITE).min(MAX_PROMPT_REFUSALS);
        Some(turn)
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

    fn begin_waiting(&self) -> Option<Waiting<'_>> {
        let mut state = self.state.lock();
        if state.is_full(self.queue_length) {
            return None;
        }

        state.waiting_writes += 1;
        state.is_overloaded |= state.waiting_writes == self.queue_length;
        Some(Waiting(self))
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
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.waiting_writes -= 1;
        state.is_overloaded &= state.waiting_writes > 0;
    }
}
