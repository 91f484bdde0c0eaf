//! The adapter on a real `redis-server`: the conformance suites of its ports, faults, and nodes that share the server.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod builder;
mod cluster;
mod conformance;
mod demoted;
mod faults;
mod fixture;
mod hostile;
mod model;
mod nodes;
mod receipts;
mod refusals;
mod rotation;
mod server;
mod survey;
mod together;
mod tracking;
