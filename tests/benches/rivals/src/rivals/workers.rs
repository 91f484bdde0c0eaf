//! Measures candidates in turns, on two threads that exist for the whole run.

use std::sync::{Barrier, Mutex};
use std::time::{Duration, Instant};

use authmesh_test_support::bench::{Figure, median};
use authmesh_test_support::rng::Rng;
use rustix::time::{ClockId, clock_gettime};
use tokio::runtime::Handle;

/// Operations per batch. Their tokens fit into the processor's cache with everything else.
pub(crate) const BATCH: usize = 64;

/// The results of a batch on one thread.
pub(crate) struct Batch {
    pub(crate) operations: usize,
    pub(crate) spent: TimeCost,
}

/// The time for operations, without their preparation.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TimeCost {
    /// Elapsed time.
    clock: Duration,
    /// Processor time of the thread, which excludes other programs.
    cpu: Duration,
}

pub(crate) struct Stopwatch {
    clock: Instant,
    cpu: Duration,
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        let cpu = cpu_time();
        Self {
            clock: Instant::now(),
            cpu,
        }
    }

    pub(crate) fn elapsed(&self) -> TimeCost {
        let clock = self.clock.elapsed();
        TimeCost {
            clock,
            cpu: cpu_time() - self.cpu,
        }
    }
}

/// Returns the processor time of this thread. Reading it costs the same for all candidates.
fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

/// A candidate to measure.
pub(crate) struct Candidate<'a> {
    pub(crate) name: &'static str,
    batch: Box<dyn Fn(&mut Rng) -> Batch + Sync + 'a>,
}

impl<'a> Candidate<'a> {
    pub(crate) fn new(name: &'static str, batch: impl Fn(&mut Rng) -> Batch + Sync + 'a) -> Self {
        Self {
            name,
            batch: Box::new(batch),
        }
    }
}

/// The medians of all cycles.
#[derive(Debug, Clone)]
pub(crate) struct Rate {
    pub(crate) name: &'static str,
    /// Processor time per operation on a single thread, in nanoseconds. This excludes other programs on the machine.
    pub(crate) alone: f64,
    /// Elapsed time per operation with two threads, in nanoseconds. This includes the time that they wait for each
    /// other.
    pub(crate) both: f64,
    /// Throughput of two threads divided by that of one.
    pub(crate) scaling: f64,
}

/// Measures each candidate `cycles` times for `time`, with one thread and with two.
///
/// Each cycle measures all candidates, so that changes of the machine's speed affect all of them. The threads are
/// reused, because some caches have data per thread.
pub(crate) fn take_turns(candidates: &[Candidate<'_>], cycles: usize, time: Duration, runtime: &Handle) -> Vec<Rate> {
    const THREADS: usize = 2;
    let barrier = Barrier::new(THREADS);
    // Nanoseconds per operation, by candidate, number of threads, cycle and thread.
    let times: Vec<[Mutex<Vec<Vec<[f64; 2]>>>; THREADS]> = candidates.iter().map(|_| Default::default()).collect();
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let barrier = &barrier;
            let times = &times;
            scope.spawn(move || {
                let _entered = runtime.enter();
                let mut rng = Rng::new(thread as u64, &[]);
                // The first cycle does not count. It fills caches and finishes their maintenance.
                for cycle in 0..=cycles {
                    for (candidate, times) in candidates.iter().zip(times) {
                        for threads in 1..=THREADS {
                            barrier.wait();
                            if thread < threads {
                                let spent = work(candidate, &mut rng, time);
                                let mut times = times[threads - 1].lock().unwrap();
                                times.resize_with(cycles + 1, Vec::new);
                                times[cycle].push(spent);
                            }
                            barrier.wait();
                        }
                    }
                }
            });
        }
    });
    let rates = candidates.iter().zip(times).map(|(candidate, times)| {
        // Elapsed time and processor time, by cycle and thread.
        let [alone, both] = times.map(|times| times.into_inner().unwrap().split_off(1));
        let rate = |cycle: &Vec<[f64; 2]>| cycle.iter().map(|[clock, _]| 1.0 / clock).sum::<f64>();
        let scaling: Vec<f64> = alone
            .iter()
            .zip(&both)
            .map(|(one, two)| rate(two) / rate(one))
            .collect();
        let both: Vec<f64> = both.iter().map(|cycle| cycle.len() as f64 / rate(cycle)).collect();
        let alone: Vec<f64> = alone.iter().flatten().map(|[_, cpu]| *cpu).collect();
        Rate {
            name: candidate.name,
            alone: median(&alone),
            both: median(&both),
            scaling: median(&scaling),
        }
    });
    rates.collect()
}

/// Measures the elapsed time and the processor time per operation, in nanoseconds.
fn work(candidate: &Candidate<'_>, rng: &mut Rng, time: Duration) -> [f64; 2] {
    // Warm up the processor's cache again after the previous candidate.
    for _ in 0..4 {
        (candidate.batch)(rng);
    }
    let end = Instant::now() + time;
    let mut operations = 0;
    let mut clock = Duration::ZERO;
    let mut cpu = Duration::ZERO;
    while operations == 0 || Instant::now() < end {
        let batch = (candidate.batch)(rng);
        operations += batch.operations;
        clock += batch.spent.clock;
        cpu += batch.spent.cpu;
    }
    [clock, cpu].map(|spent| spent.as_nanos() as f64 / operations as f64)
}

/// Creates the figures of a chart. The first rate is the one of authmesh, which must be faster than each of `rivals`.
pub(crate) fn figures(chart: &'static str, rates: &[Rate], rivals: &[&str]) -> Vec<Figure> {
    let ours = &rates[0];
    let mut figures = Vec::new();
    for rate in rates {
        let name = rate.name;
        let figure = |threads: &'static str, value: f64, reference: f64| {
            let figure = Figure::new(format!("{chart}: {name}, {threads}"), value, "ns").drawn(chart, name, threads);
            match rivals.contains(&name) {
                true => figure.beside(ours.name, reference).at_least_times(1.0),
                false => figure,
            }
        };
        figures.push(figure("1 thread", rate.alone, ours.alone));
        figures.push(figure("2 threads", rate.both, ours.both));
        figures.push(Figure::new(
            format!("{chart}: {name}, throughput of 2 threads compared with 1"),
            rate.scaling,
            "times",
        ));
    }
    figures
}
