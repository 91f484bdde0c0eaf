//! The mixed load with concurrent callers, each of which takes the next operation of the trace.
//!
//! Only one library runs at a time, because gossip continues after a call and would count for the next library.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use authmesh_test_support::bench::{Figure, runtime};
use tokio::task::JoinSet;

use super::clients::Library;
use super::trace::ExactCache;
use super::{CONCURRENT_CALLERS, Cluster, LOADS, execute};
use crate::RunSize;

/// The first is the baseline.
const LIBRARIES: [Library; 5] = [
    Library::AmalgamWithLock,
    Library::Authmesh,
    Library::AuthmeshWithGossip,
    Library::Amalgam,
    Library::Redis,
];
/// Covers the next poll of gossip, so that its work counts too.
const SETTLING_TIME: Duration = Duration::from_secs(1);

pub(crate) fn measure(run_size: &RunSize) -> Vec<Figure> {
    let keys = run_size.mixed_keys[0];
    let micros = LIBRARIES.map(|library| runtime(0).block_on(measure_rows(library, keys, run_size.mixed_operations)));

    let mut figures = Vec::new();
    for (row, (label, ..)) in LOADS.iter().enumerate() {
        for (library, own_micros) in LIBRARIES.iter().zip(&micros) {
            let name = format!("Concurrent: {keys} keys, {label}: {}, CPU time", library.name());
            let cpu = Figure::new(name, own_micros[row], "us").beside(LIBRARIES[0].name(), micros[0][row]);
            figures.push(match library {
                Library::Authmesh | Library::AuthmeshWithGossip => cpu.at_most_times(1.0),
                _ => cpu,
            });
        }
    }
    figures
}

/// The microseconds of CPU time for an operation, under each load.
async fn measure_rows(library: Library, keys: usize, operations: usize) -> Vec<f64> {
    let cluster = Cluster::start(library, keys).await;
    let mut exact = ExactCache::new(keys);
    let mut micros = Vec::new();
    for (_, popularity, operations_per_write) in LOADS {
        let trace = exact.record(operations, popularity, operations_per_write);
        let queue = Arc::new(Mutex::new(trace.operations.into_iter()));
        let replay = async {
            let mut callers = JoinSet::new();
            for _ in 0..CONCURRENT_CALLERS {
                let queue = Arc::clone(&queue);
                callers.spawn(execute(
                    cluster.nodes.clone(),
                    std::iter::from_fn(move || queue.lock().unwrap().next()),
                ));
            }
            callers.join_all().await;
            tokio::time::sleep(SETTLING_TIME).await;
        };
        micros.push(cluster.cpu_time_of(replay).await.as_secs_f64() * 1e6 / operations as f64);
    }
    micros
}
