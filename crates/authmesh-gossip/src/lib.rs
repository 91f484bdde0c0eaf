//! Gossip between authmesh nodes, over UDP and TCP: membership, broadcasts to all members, and requests to one.
//!
//! [`SwimGossip`] implements the [`Gossip`](authmesh_core::ports::Gossip) trait. It needs one port number, for both UDP
//! and TCP, and a *seed*: a configured `host:port` at which it looks for other nodes. An *item* is the payload of a
//! broadcast. This crate only transports bytes; `authmesh_proto::gossip` defines their meaning.
//!
//! | module | role |
//! | --- | --- |
//! | `adapter`, [`GossipConfig`] | the trait's implementation and its settings |
//! | [`WithSwim`] | adds gossip to a builder in one line |
//! | `driver` | the task of a node: sockets, DNS lookups, timers |
//! | `engine` | the protocol over datagrams, as a state machine without sockets and clock |
//! | `datagram` | layout, sessions, replay window, rate limits before decryption |
//! | `swim` | membership and failure detection, by the `foca` crate |
//! | `broadcast` | broadcasts |
//! | `stream` | one request and one response over TCP |
//! | [`PacketFilter`] | drops traffic in tests |
//!
//! `docs/design/protocol/gossip.md` describes the bytes.

#![deny(missing_docs)]
#![cfg_attr(test, allow(clippy::unwrap_used, clippy::expect_used, clippy::panic))]

mod adapter;
mod broadcast;
mod builder;
mod config;
mod counters;
mod datagram;
mod driver;
mod engine;
mod packet_filter;
mod stream;
mod swim;
#[cfg(test)]
mod testing;

pub use adapter::SwimGossip;
pub use builder::WithSwim;
pub use config::{ConfigError, GossipConfig};
pub use packet_filter::PacketFilter;

/// Items that only authmesh's own crates share. The SDK does not export them, and any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::config::SeedError;
}
