//! Injects faults into a cluster of real processes and checks the recorded responses against authmesh's guarantees.
//!
//! `cargo xtask chaos` runs the [`scenarios`]. Each starts its own [`deployment`] (authmesh nodes, a Redis
//! Cluster, identity providers, a database and the network between them) and a steady [`load`]. It injects faults,
//! proves that they happened, ends them, waits until the cluster is healthy, and verifies every token at every node.
//! The [`history`] records all requests and responses, and the [`checker`] uses nothing else.
//!
//! | module | contains |
//! | --- | --- |
//! | [`scenarios`] | the faults |
//! | [`busy`] | the scenario with heavy traffic, and its budgets |
//! | [`runner`] | runs one scenario, and takes its measurements |
//! | [`jobs`] | runs scenarios side by side |
//! | [`deployment`] | the processes and the network of one scenario |
//! | [`sentinels`] | a primary with replicas and Sentinels, in place of the Redis Cluster |
//! | [`workers`] | services that use the packages for Python, Node.js and Go |
//! | [`load`], [`tokens`] | requests, revocations, users |
//! | [`database`], [`token_database`] | the records that services cache, and the token records |
//! | [`history`], [`checker`] | all events, and the rules that they must obey |
//! | [`shift`] | shifts the clocks of processes, to simulate clock skew |
//! | [`lossy_relay`] | a relay in front of Redis that drops pub/sub messages |
//! | [`report`] | results as Markdown and JSON |

#![forbid(unsafe_code)]
// In a test harness, an error can only fail the scenario.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod busy;
pub mod checker;
pub mod database;
pub mod deployment;
pub mod history;
pub mod jobs;
pub mod load;
pub mod lossy_relay;
pub mod report;
pub mod runner;
pub mod scenarios;
pub mod sentinels;
pub mod shift;
pub mod token_database;
pub mod tokens;
pub mod workers;
