//! The driver's calls to its ports that are in flight.

use std::future::{pending, poll_fn};
use std::panic::AssertUnwindSafe;
use std::task::Poll;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::task::JoinSet;

use crate::ports::BoxFuture;

/// Further jobs get tasks, so that a burst does not hold up the driver.
const MAX_INLINE: usize = 256;

/// A job whose adapter panics ends with the result `on_panic`.
pub(super) struct Jobs<T> {
    tasks: JoinSet<T>,
    inline: FuturesUnordered<BoxFuture<'static, T>>,
}

impl<T: Send + 'static> Jobs<T> {
    pub(super) fn new() -> Self {
        // After polling all of its futures, the set reschedules its task, which wakes another thread. So it gets one
        // future that is never polled again.
        let never: BoxFuture<'static, T> = Box::pin(pending());
        Self {
            tasks: JoinSet::new(),
            inline: FuturesUnordered::from_iter([never]),
        }
    }

    /// Runs a job in a task of its own.
    pub(super) fn spawn(&mut self, on_panic: T, job: impl Future<Output = T> + Send + 'static) {
        self.tasks.spawn(catch_panic(on_panic, job));
    }

    /// Runs a job within [`Self::next`]. This suits frequent jobs that need little CPU time, because several tasks
    /// that start or end at once wake another thread.
    pub(super) fn run_inline(&mut self, on_panic: T, job: impl Future<Output = T> + Send + 'static) {
        if self.inline.len() < MAX_INLINE {
            self.inline.push(catch_panic(on_panic, job));
        } else {
            self.spawn(on_panic, job);
        }
    }

    /// Waits for the next result, also while there is no job. Cancel safe.
    pub(super) async fn next(&mut self) -> T {
        poll_fn(|context| {
            // A task fails only if the runtime ends.
            while let Poll::Ready(Some(joined)) = self.tasks.poll_join_next(context) {
                if let Ok(result) = joined {
                    return Poll::Ready(result);
                }
            }
            match self.inline.poll_next_unpin(context) {
                Poll::Ready(Some(result)) => Poll::Ready(result),
                Poll::Ready(None) | Poll::Pending => Poll::Pending,
            }
        })
        .await
    }

    /// Runs the jobs, and discards their results. Never returns.
    pub(super) async fn drive(&mut self) {
        loop {
            self.next().await;
        }
    }

    pub(super) async fn shutdown(&mut self) {
        self.inline.clear();
        self.tasks.shutdown().await;
    }
}

fn catch_panic<T: Send + 'static>(on_panic: T, job: impl Future<Output = T> + Send + 'static) -> BoxFuture<'static, T> {
    Box::pin(
        AssertUnwindSafe(job)
            .catch_unwind()
            .map(|result| result.unwrap_or(on_panic)),
    )
}
