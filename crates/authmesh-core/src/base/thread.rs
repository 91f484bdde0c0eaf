//! Per-thread state: a thread number, a fast random generator, and the choice of which cache hits to sample or to time.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

struct ThreadState {
    /// The thread's index among all threads that have called [`number`], plus 1. 0 until this thread calls it.
    number: Cell<usize>,
    /// The number of hits until [`is_sampled`] selects the next one.
    hits_to_skip: Cell<u32>,
    /// The state of xorshift.
    rng: Cell<u32>,
    /// Counts hits, so that some of them can be timed.
    hits: Cell<u32>,
}

thread_local! {
    // `const` and without `Drop`, for the fastest access.
    static STATE: ThreadState = const { ThreadState { number: Cell::new(0), hits_to_skip: Cell::new(0), rng: Cell::new(0), hits: Cell::new(0) } };
}

static NEXT_NUMBER: AtomicUsize = AtomicUsize::new(1);

/// This thread's number, from 0.
#[inline]
pub(crate) fn number() -> usize {
    STATE.with(|state| {
        if state.number.get() == 0 {
            state.number.set(NEXT_NUMBER.fetch_add(1, Ordering::Relaxed));
        }
        state.number.get() - 1
    })
}

/// Call once per hit. Returns `true` for one in `interval` hits on average. The gaps are random, because a cyclic
/// access pattern could otherwise always select the same cache entry.
#[inline]
pub(crate) fn is_sampled(interval: u32) -> bool {
    STATE.with(|state| {
        let hits_to_skip = state.hits_to_skip.get();
        if hits_to_skip > 0 {
            state.hits_to_skip.set(hits_to_skip - 1);
            return false;
        }
        // Uniform from 0 to `2 * interval - 2`, so on average `interval - 1` hits are skipped.
        let gap = next_random(state) % (2 * interval - 1);
        state.hits_to_skip.set(gap);
        true
    })
}

/// One in this many hits is timed.
pub(crate) const HIT_TIMING_INTERVAL: u32 = 64;

/// Whether to measure the latency of the next cache hit. The first hit of each thread is always timed.
#[inline]
pub(crate) fn should_time_next_hit() -> bool {
    STATE.with(|state| state.hits.get().is_multiple_of(HIT_TIMING_INTERVAL))
}

#[inline]
pub(crate) fn count_hit() {
    STATE.with(|state| state.hits.set(state.hits.get().wrapping_add(1)));
}

#[inline]
pub(crate) fn random() -> usize {
    STATE.with(|state| next_random(state) as usize)
}

#[inline]
fn next_random(state: &ThreadState) -> u32 {
    let mut rng = state.rng.get();
    if rng == 0 {
        rng = (number() as u32 + 1).wrapping_mul(0x9e37_79b9) | 1;
    }
    rng ^= rng << 13;
    rng ^= rng >> 17;
    rng ^= rng << 5;
    state.rng.set(rng);
    rng
}
