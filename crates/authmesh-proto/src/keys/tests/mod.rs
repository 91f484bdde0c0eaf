//! Tests of the machine and of a refresh alone, of one node with a simulated issuer, and of a simulated cluster.
//!
//! `AUTHMESH_KEY_SEEDS` sets how many seeds the tests of the cluster run. The default takes a few seconds.

mod budget;
mod cluster;
mod controls;
mod generation;
mod idp;
mod machine;
mod outage;
mod policy;
mod refresh;
mod single;
mod world;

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
