//! Avoids polling a rarely ready future that shares its task with a busy one.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Wake, Waker};

struct FlagWaker {
    was_woken: AtomicBool,
    task: OnceLock<Waker>,
}

impl Wake for FlagWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.was_woken.store(true, Ordering::Release);
        if let Some(task) = self.task.get() {
            task.wake_by_ref();
        }
    }
}

/// Polls a future only when its own waker fired, not whenever its task wakes. The future must stay in one task.
pub(super) async fn poll_on_wake<T>(future: impl Future<Output = T>) -> T {
    let flag = Arc::new(FlagWaker {
        was_woken: AtomicBool::new(true),
        task: OnceLock::new(),
    });
    let waker = Waker::from(Arc::clone(&flag));
    let mut future = pin!(future);
    poll_fn(|cx| {
        // A load is much cheaper than a swap.
        if !flag.was_woken.load(Ordering::Relaxed) || !flag.was_woken.swap(false, Ordering::Acquire) {
            return Poll::Pending;
        }
        flag.task.get_or_init(|| cx.waker().clone());
        future.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use tokio::sync::Notify;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn future_is_polled_only_after_its_own_waker_fires() {
        let polls = Cell::new(0);
        let ready = Notify::new();
        let mut notified = pin!(ready.notified());
        let rare = poll_on_wake(poll_fn(|cx| {
            polls.set(polls.get() + 1);
            notified.as_mut().poll(cx)
        }));
        let often = async {
            for _ in 0..100 {
                sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(polls.get(), 1);
            ready.notify_one();
        };
        let begin = Instant::now();
        tokio::join!(rare, often);
        assert_eq!((polls.get(), begin.elapsed()), (2, Duration::from_millis(100)));
    }
}
