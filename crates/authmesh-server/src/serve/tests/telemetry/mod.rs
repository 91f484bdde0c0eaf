//! Tests the traces and metrics of a running node.

pub(super) mod collector;
mod metrics;
mod mocks;
mod timeouts;
mod traces;
mod trail;
