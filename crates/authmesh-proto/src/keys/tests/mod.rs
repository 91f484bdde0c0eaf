//! Tests of each part alone. `authmesh-sim` runs the parts together, on simulated nodes.

mod generation;
mod machine;
mod policy;
mod refresh;

use core::time::Duration;

use crate::time::Moment;

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The instant this many seconds after the origin.
const fn at(seconds: u64) -> Moment {
    Moment::ORIGIN.plus(secs(seconds))
}
