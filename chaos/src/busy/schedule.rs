//! Ways to start many requests.

use std::time::{Duration, Instant};

use tokio::task::JoinSet;

/// The requests of one tick start together, which saves CPU time.
const TICK: Duration = Duration::from_millis(20);
/// The limit of [`run_all`].
const MAX_CONCURRENT: usize = 48;

/// Starts requests at a fixed rate, however long the earlier ones take, while `is_running` and until `next_request`
/// returns `None`. That function gets the number of the request.
///
/// Waits for all responses, and returns the longest time by which a request started late.
pub(super) async fn run_at_rate<F>(
    began: Instant,
    per_second: u32,
    mut is_running: impl FnMut() -> bool,
    mut next_request: impl FnMut(u64) -> Option<F>,
) -> Duration
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut ticks = tokio::time::interval_at(began.into(), TICK);
    let mut in_flight = JoinSet::new();
    let mut started = 0;
    let mut max_lag = Duration::ZERO;
    'ticks: while is_running() {
        max_lag = max_lag.max(ticks.tick().await.elapsed());
        while started < (began.elapsed() * per_second).as_secs() {
            let Some(request) = next_request(started) else {
                break 'ticks;
            };
            in_flight.spawn(request);
            started += 1;
        }
        while let Some(result) = in_flight.try_join_next() {
            result.expect("a request does not panic");
        }
    }

    in_flight.join_all().await;
    max_lag
}

/// Starts the requests evenly within `time`.
pub(super) async fn spread_over(
    time: Duration,
    mut requests: impl ExactSizeIterator<Item = impl Future<Output = ()> + Send + 'static>,
) {
    let per_second = (requests.len() as u64).div_ceil(time.as_secs().max(1)).max(1) as u32;
    run_at_rate(Instant::now(), per_second, || true, |_| requests.next()).await;
}

/// Runs the requests as fast as they are answered. The results are in no particular order.
pub(super) async fn run_all<T: Send + 'static>(
    requests: impl Iterator<Item = impl Future<Output = T> + Send + 'static>,
) -> Vec<T> {
    let mut in_flight = JoinSet::new();
    let mut results = Vec::new();
    for request in requests {
        if in_flight.len() == MAX_CONCURRENT {
            let result = in_flight.join_next().await.transpose();
            results.extend(result.expect("a request does not panic"));
        }
        in_flight.spawn(request);
    }

    results.extend(in_flight.join_all().await);
    results
}
