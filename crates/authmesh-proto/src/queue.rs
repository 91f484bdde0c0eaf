//! A helper for queues that grow in a burst and should not keep that memory.

use alloc::collections::VecDeque;

const MAX_IDLE_CAPACITY: usize = 256;

/// Pops the first element, and frees the memory of a large queue once it is empty.
pub(crate) fn take_first<T>(queue: &mut VecDeque<T>) -> Option<T> {
    let first = queue.pop_front();
    if queue.is_empty() && queue.capacity() > MAX_IDLE_CAPACITY {
        *queue = VecDeque::new();
    }
    first
}
