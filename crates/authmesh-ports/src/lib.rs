//! The traits through which a node reaches Redis, gossip and identity providers (the [`ports`]), with
//! [clocks](clock) and [in-memory implementations](memory).
//!
//! Use these modules through the crate `authmesh`, which re-exports them under the same names.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

pub mod clock;
pub mod memory;
pub mod ports;
