//! Conformance suites for the adapters of ports such as [`Log`].
//!
//! There is one suite per port of [`authmesh::ports`](authmesh_core::ports). Before each check, a suite gets an empty
//! cluster from a factory. It only uses the ports, so all adapters must pass the same checks. [`Abilities`] describes
//! optional features.
//!
//! ```no_run
//! use authmesh_conformance::{self as conformance, ClusterFactory};
//!
//! # async fn doc(factory: &dyn ClusterFactory) {
//! conformance::log::suite(factory).await;
//! conformance::bus::suite(factory).await;
//! conformance::store::suite(factory).await;
//! conformance::members::suite(factory).await;
//! # }
//! ```
//!
//! | suite | port |
//! | --- | --- |
//! | [`log`] | [`Log`]: commits, their effects, links between entries, reads, revocations, epochs |
//! | [`bus`] | [`Bus`]: log notifications, which must follow the effect |
//! | [`store`] | [`Store`]: fill locks, values, waiting for locks, counters |
//! | [`members`] | [`Members`]: announce, forget, list |
//! | [`gossip`] | [`Gossip`](authmesh_core::ports::Gossip): members, items, requests |
//! | [`key_store`] | [`KeyStore`](authmesh_core::ports::KeyStore): names, lifetimes |
//! | [`key_source`] | [`KeySource`](authmesh_core::ports::KeySource): fetches of key sets |
//!
//! Failed checks panic with their name. Checks wait with a timeout ([`Abilities::timeout`]). They only wait for a
//! fixed time to verify that something does not happen.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod bus;
mod epochs;
mod fixture;
pub mod gossip;
mod holds;
pub mod key_source;
pub mod key_store;
mod locks;
pub mod log;
pub mod members;
pub mod store;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, Bus, Log, Members, Store};
use authmesh_proto::ident::{ChannelId, EntryName};
use authmesh_proto::log::Head;

/// A connection to a cluster, with an adapter for each port.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The revocation log.
    pub log: Arc<dyn Log>,
    /// The pub/sub notifications of the log.
    pub bus: Arc<dyn Bus>,
    /// The L2 cache.
    pub store: Arc<dyn Store>,
    /// The registration of members.
    pub members: Arc<dyn Members>,
}

impl Peer {
    /// Creates a peer from an adapter that implements all ports.
    pub fn of<A: Log + Bus + Store + Members + 'static>(adapter: Arc<A>) -> Self {
        Self {
            log: Arc::clone(&adapter) as _,
            bus: Arc::clone(&adapter) as _,
            store: Arc::clone(&adapter) as _,
            members: adapter,
        }
    }
}

/// Creates clusters for the suites.
pub trait ClusterFactory: Sync {
    /// Creates an empty cluster that nothing else uses, and returns two connections to it.
    fn cluster(&self) -> BoxFuture<'_, [Peer; 2]>;

    /// The optional features of the adapter. Default: [`Abilities::default`].
    fn abilities(&self) -> Abilities {
        Abilities::default()
    }
}

/// The optional features and limits of an adapter.
#[derive(Clone, Copy, Debug)]
pub struct Abilities {
    /// Number of commits to a channel after which its oldest log entries have been deleted. Default: `None`, not
    /// checked.
    pub log_cap: Option<usize>,
    /// Maximum number of members. Default: `None`, not checked.
    pub member_cap: Option<usize>,
    /// Maximum number of replicas that can confirm a commit. Default: 0.
    pub replicas: u32,
    /// Timeout for events that must happen. Default: 20 s, much longer than any adapter needs.
    pub timeout: Duration,
}

impl Default for Abilities {
    fn default() -> Self {
        Self {
            log_cap: None,
            member_cap: None,
            replicas: 0,
            timeout: Duration::from_secs(20),
        }
    }
}

/// An empty cluster for one check, with two connections to it.
struct TestEnv {
    /// The main connection.
    a: Peer,
    /// A second connection, to read results or act concurrently.
    b: Peer,
    abilities: Abilities,
}

impl TestEnv {
    async fn new(factory: &dyn ClusterFactory) -> Self {
        let [a, b] = factory.cluster().await;
        Self {
            a,
            b,
            abilities: factory.abilities(),
        }
    }

    /// Creates the log of a channel. Returns the channel, its head, and the name of an entry.
    async fn channel_with_log(&self, number: u8) -> (ChannelId, Head, EntryName) {
        let channel = fixture::channel(number);
        let head = self.a.create_log(channel).await;
        (channel, head, fixture::entry_name(channel, 1))
    }

    /// Awaits a future, and panics after [`Abilities::timeout`].
    async fn before_timeout<T>(&self, what: &str, future: impl Future<Output = T>) -> T {
        match tokio::time::timeout(self.abilities.timeout, future).await {
            Ok(value) => value,
            Err(_) => panic!("{what}: did not happen within {:?}", self.abilities.timeout),
        }
    }

    async fn until(&self, what: &str, mut condition: impl AsyncFnMut() -> bool) {
        let polling = async {
            while !condition().await {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        self.before_timeout(what, polling).await;
    }
}

/// Runs the checks in order, each with a new value of `argument`. Prints the name of each check first.
macro_rules! checks {
    ($argument:expr, $($check:path),* $(,)?) => {
        $(
            eprintln!("{}: {}", module_path!(), stringify!($check));
            $check($argument).await;
        )*
    };
}
use checks;
