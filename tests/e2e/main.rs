//! Tests the packages and the SDK with real programs. `cargo xtask integration` runs this.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod followers;
mod rust_services;
