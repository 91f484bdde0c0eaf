//! Tests of the SDK's public API: the invariants, many issuers, token providers, rechecks and the observer.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod files;
mod followers;
mod invariants;
mod issuers;
mod observer;
mod own_data;
mod own_tokens;
mod rechecks;
mod support;
mod upstreams;
