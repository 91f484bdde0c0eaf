//! Tests several nodes with faults that the chaos scenarios do not cover.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod bad_input;
mod floods;
mod memory;
mod nodes;
mod real_provider;
mod status_page;
