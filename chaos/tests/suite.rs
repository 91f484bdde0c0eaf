//! Tests of the chaos suite: short scenarios that must pass and controls that must fail.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod controls;
mod embedded;
mod short;
mod staging;
