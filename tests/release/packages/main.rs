//! Installs what `cargo xtask dist` made, and uses it as its users do.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod chart;
mod chroot;
mod containers;
mod debian;
mod image;
mod manual;
mod outside;
