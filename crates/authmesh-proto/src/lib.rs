//! The pure core of authmesh.
//!
//! **This crate has no stable API.** Use the types that `authmesh` re-exports.
//!
//! This crate contains the protocol's data types, wire format and state machines. They do no I/O, read no clock,
//! generate no random numbers and use no unordered maps: time and random numbers are arguments. A whole cluster can
//! therefore run inside a unit test, and the same seed gives the same trace.
//!
//! The crate is `no_std` + `alloc`. The lint task checks that by linking the test crate `probe/` without `std`.
//!
//! | module | responsibility |
//! | --- | --- |
//! | [`ident`] | the IDs of channels, logs, log entries, nodes, cache entries and revocation targets |
//! | [`crypto`] | the key ring, authenticated encryption (sealing), and keyed hashes of cache keys and claims |
//! | [`wire`] | how values are encoded: bincode with limits |
//! | [`statement`] | the messages that carry revocations and cache invalidations |
//! | [`log`] | the entries of a channel's revocation log, and the log's state after each entry |
//! | [`revocations`] | the in-memory revocation table |
//! | [`lifetimes`] | how long revocations live |
//! | [`freshness`] | whether a cached entry may still be served |
//! | [`log_reader`] | whether this node has applied everything that the logs in Redis hold |
//! | [`commit`] | how this node's revocations and invalidations get into the log |
//! | [`fill`] | which node loads a key for the cluster, and which ones wait |
//! | [`write`](mod@write) | how values are inserted, and how keys stay uncached while their source changes |
//! | [`gossip`] | whether this node has applied everything that the other members have |
//! | [`node`] | the state machine of a whole node, which combines the machines above |
//! | [`member`] | a member's registration and statistics |
//! | [`announced`] | the time and the settings that a node announces to the other nodes |
//! | [`clocks`] | by which clock a node judges an issuer's tokens |
//! | [`notice`] | messages between members through Redis |
//! | [`observe`] | how the observer, a background consistency check, compares the members of a cluster |
//! | [`outage`] | whether a node that has loaded no revocations may serve requests |
//! | [`record`] | the format of values in the L2 cache |
//! | [`hot`] | which frequently used cache entries a new node preloads |
//! | [`snapshot`] | how a node keeps its revocations on disk |
//! | [`keys`] | when an issuer's JWKS is fetched, and how long it is trusted |
#![no_std]
#![forbid(unsafe_code)]
#![deny(missing_docs)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod announced;
pub mod clocks;
pub mod commit;
pub mod crypto;
pub mod fill;
pub mod freshness;
pub mod gossip;
pub mod hot;
pub mod ident;
pub mod internal;
pub mod keys;
pub mod lifetimes;
pub mod log;
pub mod log_reader;
pub mod member;
pub mod node;
pub mod notice;
pub mod observe;
pub mod outage;
mod queue;
pub mod record;
pub mod revocations;
pub mod snapshot;
mod state_hash;
pub mod statement;
pub mod time;
pub mod token_bucket;
pub mod wire;
pub mod write;
