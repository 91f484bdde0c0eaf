//! Tests the parts of this library that need no external program.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod calculations;
mod embedded_settings;
mod logs;
mod mock_provider;
