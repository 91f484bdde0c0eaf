//! Runs scenarios side by side. Each has its own processes, ports, network namespaces and folders, and mostly waits.

use std::num::NonZeroUsize;
use std::{iter, thread};

use parking_lot::Mutex;

use crate::runner::Scenario;

/// The scenarios that never share the CPU.
const RUN_ALONE: [&str; 13] = [
    // These load it.
    "lost-writes",
    "slow-subscriber",
    "storm",
    "rotation-16-nodes",
    "bogus-kids",
    "value-connections-cut",
    "busy",
    // These measure short times.
    "control",
    "primary-stopped",
    "one-redis-black-holed",
    "starved",
    "fetcher-killed",
    "clocks",
];

/// Calls `run` for up to `jobs` scenarios at a time, and then for each that must run alone. An error ends its job.
pub fn run_all<E: Send>(
    scenarios: &[&Scenario],
    jobs: NonZeroUsize,
    run: impl Fn(&Scenario) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let (alone, others): (Vec<&Scenario>, _) = scenarios.iter().partition(|each| RUN_ALONE.contains(&each.name));
    let queue = Mutex::new(others.into_iter());
    let job = || iter::from_fn(|| queue.lock().next()).try_for_each(&run);
    thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs.get()).map(|_| scope.spawn(job)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().unwrap())
    })?;
    alone.into_iter().try_for_each(run)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use parking_lot::Condvar;

    use super::*;

    #[test]
    fn scenarios_run_side_by_side_unless_they_must_run_alone() {
        const JOBS: usize = 3;
        let all = crate::scenarios::all();
        // Each scenario's name, and how many had ended before it began.
        let (started, ended) = (Mutex::new(Vec::new()), Mutex::new(0));
        let has_started = Condvar::new();
        let result = run_all(&Vec::from_iter(&all), JOBS.try_into().unwrap(), |scenario| {
            let mut started = started.lock();
            started.push((scenario.name, *ended.lock()));
            has_started.notify_all();
            let wait = has_started.wait_while_for(&mut started, |all| all.len() < JOBS, Duration::from_secs(30));
            *ended.lock() += 1;
            if wait.timed_out() {
                Err("no other job ran")
            } else {
                Ok(())
            }
        });
        assert_eq!(result, Ok(()));

        let started = started.into_inner();
        assert_eq!(started.len(), all.len());
        for (index, (name, ended)) in started.into_iter().enumerate() {
            let is_last = index >= all.len() - RUN_ALONE.len();
            assert_eq!(RUN_ALONE.contains(&name), is_last, "{name}");
            assert!(index - ended < if is_last { 1 } else { JOBS }, "{name}");
        }
    }
}
