//! What the tests of this workspace share: real programs on loopback ports, which end with the test, and mocks.
//!
//! | module | provides |
//! | --- | --- |
//! | [`ports`] | reserved loopback ports |
//! | [`process`] | child processes with logs, which end with the test |
//! | [`tools`] | paths of external programs, and instructions if they are missing |
//! | [`idp`] | `oidc-provider`, a certified identity provider, with rotation, faults and counters |
//! | [`mock_provider`] | a mock of an identity provider, which can misbehave |
//! | [`upstream`] | a service that responds with the headers that it received |
//! | [`gateway`] | nginx, Caddy, HAProxy and Envoy with the snippets of the documentation |
//! | [`envoy`] | the settings of gateways that are built on Envoy |
//! | [`apache`] | Apache with `mod_auth_openidc` |
//! | [`repository`] | the files of this repository |
//! | [`manual`] | the pages of the manual and their code blocks |
//! | [`authmesh`] | the binary under test with a configuration file |
//! | [`node_builder`] | further settings of such a node |
//! | [`cluster`] | what the nodes of a test share: a provider, a Redis and a key ring |
//! | [`fleet`] | several nodes, which can be killed, suspended and restarted separately |
//! | [`gossip_proxy`] | a proxy that duplicates, reorders, records and injects datagrams between nodes |
//! | [`relay`] | a TCP relay that can delay, change, reroute or stall connections |
//! | [`netns`] | network namespaces with faults by iptables, if the system allows them |
//! | [`dev`] | the binary under test in development mode, with the commands that it prints |
//! | [`rng`] | reproducible random numbers |
//! | [`logs`] | a subscriber for the events and spans of one test |
//! | [`redis_cluster`] | a Redis Cluster with six nodes and faults |
//! | [`packages`] | the installed packages for Node.js and Python, and services that use a package |
//! | [`servers`] | the test service of each package, under each of its servers and frameworks |
//! | [`postgres`] | a PostgreSQL server with faults |
//! | [`pgbouncer`] | a connection pooler in front of PostgreSQL |
//! | [`certificates`] | a certificate authority |
//! | [`redis_server`] | a Redis server with faults |
//! | [`stack`] | nginx, authmesh, an identity provider and a service together |
//! | [`client`] | an HTTP client |
//! | [`raw`] | raw HTTP connections for invalid requests |
//! | [`forge`] | forged tokens |
//! | [`spellings`] | forged identity headers in all spellings |
//! | [`guesses`] | requests with ambiguous credentials, for all frameworks |
//! | [`mod@bench`] | common parts of benchmarks |
//!
//! Everything here panics on failure with an explanation, so the functions do not document it. Failed tests also print
//! the logs of their processes.

#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::time::Duration;

pub mod apache;
pub mod authmesh;
pub mod bench;
pub mod certificates;
pub mod client;
pub mod cluster;
pub mod dev;
pub mod envoy;
pub mod fleet;
pub mod gateway;
pub mod gossip_proxy;
pub mod guesses;
pub mod idp;
pub mod logs;
pub mod manual;
pub mod mock_provider;
pub mod netns;
mod nginx;
pub mod node_builder;
pub mod packages;
pub mod pgbouncer;
pub mod ports;
pub mod postgres;
pub mod process;
pub mod raw;
pub mod redis_cluster;
pub mod redis_server;
pub mod relay;
pub mod repository;
pub mod rng;
pub mod servers;
pub mod spellings;
pub mod stack;
pub mod tools;
pub mod upstream;

pub use authmesh_testkit::forge;

/// The time in seconds since the Unix epoch.
pub fn now() -> u64 {
    std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs()
}

/// Waits until the condition is true, for at most a minute, which is enough for busy machines.
pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let reached = tokio::time::timeout(Duration::from_secs(60), polling).await;
    assert!(reached.is_ok(), "not within a minute: {what}");
}
