//! Measures CPU time.

use std::collections::HashMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// The CPU time of each thread of a process. The total in `/proc/PID/stat` counts in steps of 10 ms, which is too
/// coarse for an idle node.
#[derive(Debug)]
pub struct CpuTimes {
    read_at: Instant,
    nanos_by_thread: HashMap<OsString, u64>,
}

impl CpuTimes {
    /// Reads the times of the process with this ID.
    pub fn read(process: u32) -> Self {
        crate::tools::require_linux("/proc");
        let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("the process is running");
        let nanos_by_thread = threads.flatten().filter_map(|thread| {
            // The thread may have ended meanwhile.
            let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            Some((thread.file_name(), statistics.split(' ').next()?.parse().ok()?))
        });
        let nanos_by_thread: HashMap<_, _> = nanos_by_thread.collect();
        assert!(!nanos_by_thread.is_empty(), "the kernel has no /proc/PID/schedstat");
        Self {
            read_at: Instant::now(),
            nanos_by_thread,
        }
    }

    /// Compares thread by thread, because a sum would shrink when an idle worker thread ends.
    pub fn since(&self, earlier: &Self) -> Duration {
        let nanos = self.nanos_by_thread.iter().map(|(thread, nanos)| {
            let nanos_before = earlier.nanos_by_thread.get(thread).copied().unwrap_or(0);
            nanos.saturating_sub(nanos_before)
        });
        Duration::from_nanos(nanos.sum())
    }

    /// The average number of busy cores.
    pub fn cores_since(&self, earlier: &Self) -> f64 {
        self.since(earlier).div_duration_f64(self.read_at - earlier.read_at)
    }
}

/// The CPU time of the calling thread since its start.
pub fn thread_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.try_into().expect("CPU time is not negative")
}
