//! Tests of the protocol: golden vectors, hostile bytes, rate limits, and the orders that freshness relies on.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, unreachable_pub)]

mod freshness;
mod golden;
mod hostile;
mod rate_limit;
