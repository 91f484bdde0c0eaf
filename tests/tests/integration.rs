//! Tests with real programs: proxies, an identity provider and Helm. `cargo xtask integration` runs them.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod chart;
mod end_to_end;
mod followers;
mod manual;
mod mcp;
mod programs;
mod rust_services;
mod signals;
mod workflows;
