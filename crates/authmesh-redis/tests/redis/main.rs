//! The adapter on a real `redis-server`: the conformance suites of its ports, faults, and nodes that share the server.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod batches;
mod builder;
mod cluster;
mod conformance;
mod demoted;
mod faults;
mod fills;
mod fixture;
mod hosted;
mod hostile;
mod inserts;
mod long_logs;
mod max_clients;
mod model;
mod namespaces;
mod nodes;
mod problems;
mod proxy;
mod receipts;
mod refusals;
mod replaced_upstreams;
mod rotation;
mod runtimes;
mod sentinel;
mod server;
mod several_primaries;
mod stamps;
mod stored_data;
mod stray_sentinels;
mod survey;
mod tracking;
