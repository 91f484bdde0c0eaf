//! Exhaustive searches through small worlds, with controls that show that they find faults.
//!
//! They need an optimized build: `cargo xtask release-check` runs them.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, unreachable_pub)]

mod explorer;
mod gossip_explorer;
mod search;
