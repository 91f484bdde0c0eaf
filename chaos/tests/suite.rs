//! Tests of the chaos suite itself, with real processes.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod controls;
mod embedded;
mod staging;
