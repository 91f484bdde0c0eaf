//! Tests of the wiring, which need a whole node. Each part has its own tests, and the simulator runs whole clusters.

mod expiry_wiring;
pub(super) mod fixtures;
