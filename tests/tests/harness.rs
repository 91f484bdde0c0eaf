//! Tests the adapters with the conformance suites, the mock of an identity provider, the handling of keys, and that the
//! manual is tested.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod conformance;
mod embedded_settings;
mod idp_double;
mod inventory;
mod key_complaints;
mod support;
