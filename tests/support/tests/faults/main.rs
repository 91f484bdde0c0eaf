//! Tests the injection of faults with real sockets and processes.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod fleet;
mod gossip_proxy;
mod netns;
