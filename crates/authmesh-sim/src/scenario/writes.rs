//! Inserts, contested keys and held writes, beside the ordinary requests.

use super::{Fault, Scenario, pick};
use crate::clock::{MS, Nanos};
use crate::rng::Rng;

#[derive(Debug, Clone, Copy)]
pub struct WriteLoad {
    /// The mean time between two writes.
    pub interval: Nanos,
    /// After how many of 1,000 changes of the source the writer crashes.
    pub crash_rate: u64,
}

impl Scenario {
    #[must_use]
    pub fn with_writes(mut self) -> Self {
        let mut rng = Rng::new(self.seed ^ 0x0010_ad37);
        // A scenario without crashes may require that every node stays coherent.
        let has_crashes = self.faults.iter().any(|(_, fault)| matches!(fault, Fault::Crash(..)));
        self.writes = Some(WriteLoad {
            interval: *pick(&mut rng, &[40 * MS, 150 * MS, 500 * MS]),
            crash_rate: if has_crashes { 100 } else { 0 },
        });
        // Otherwise an invalidation would soon remove every old value, and free every contested key.
        self.write_rate = self.write_rate.min(*pick(&mut rng, &[20, 100, 1000]));
        self
    }
}
