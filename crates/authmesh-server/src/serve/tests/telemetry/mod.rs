//! Tests the traces and metrics of a running node.

pub(super) mod collector;
mod double;
mod metrics;
mod traces;
mod trail;
