//! Routes the requests that a node depends on: commits, registrations, pub/sub messages, and the reads that prove that
//! the node has missed no log entry. Each goes to the single server, or to the primary of its hash slot. Those reads
//! follow a [`probe`], or else they could come from a former primary that lacks the newest entries.
//!
//! The cluster client of the `redis` crate, which [`values`](crate::values) uses, does not fit here. It cannot keep a
//! commit and its `WAIT` on one connection, and a read of all logs must fail as a whole within the timeout.
//!
//! In redis-rs 1.8.1, that client's subscriptions can also stop for good after a failover or a slot migration.

mod call;
pub(crate) mod choice;
mod commits;
mod heads;
mod identity;
mod isolation;
pub(crate) mod log_space;
pub(crate) mod map;
pub(crate) mod poll;
mod probe;
mod query;
mod resolve;
mod search;
mod seeds;
mod sentinel;
mod server;
mod slot;
mod tracking;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use authmesh_core::ports::PortError;
use authmesh_proto::ident::ServerId;
use parking_lot::Mutex;
use redis::{Cmd, Value};
use tokio::sync::watch;

use crate::address::Address;
use crate::check::ReplicationId;
use crate::config::RedisConfig;
use crate::error::{CallError, ConnectError, Failure};
use crate::reply::unreadable;
use map::{MAX_SERVERS, SlotMap};
use resolve::{Attempts, Schedule};
use search::LastSearch;

pub(crate) use call::{Call, Script};
pub(crate) use heads::head_command;
pub(crate) use sentinel::Sentinels;
pub(crate) use server::{CommandConnection, RedisServer, Replies, pipeline};
pub(crate) use slot::SlotId;

/// How many times one request may be sent, including redirections.
const MAX_HOPS: usize = 4;

/// Sends each request to the server of its slot. Clones share the connections.
#[derive(Clone)]
pub(crate) struct Link(Arc<LinkState>);

struct LinkState {
    config: Arc<RedisConfig>,
    /// The name of this Redis server or cluster in error messages.
    peer: String,
    servers: Mutex<BTreeMap<Address, RedisServer>>,
    /// Which server owns each slot. `None` until a server has reported it.
    map: watch::Sender<Option<Arc<SlotMap>>>,
    /// Incremented when the main command connection to any server is replaced.
    reconnections: Arc<watch::Sender<u64>>,
    /// The last query of the known servers for a new slot map.
    search: tokio::sync::Mutex<LastSearch>,
    is_searching: AtomicBool,
    /// Round-robin offset of the server that the next search starts with.
    search_offset: AtomicUsize,
    /// Also locked while `map` is replaced.
    schedule: Mutex<Schedule>,
    attempts: tokio::sync::Mutex<Attempts>,
    /// A server at a configured address has replied, or has rejected the node.
    has_replied: AtomicBool,
    sentinels: Option<Sentinels>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RouteError {
    /// Nothing was executed.
    #[error("the slot is moving to another node of the Redis Cluster, and its keys are on both")]
    Migrating,
    #[error(transparent)]
    Error(#[from] PortError),
}

impl From<RouteError> for PortError {
    fn from(route_error: RouteError) -> Self {
        match route_error {
            RouteError::Error(error) => error,
            RouteError::Migrating => Self::Unavailable(route_error.to_string()),
        }
    }
}

#[derive(Clone, Copy)]
enum Request<'a> {
    Command(&'a Cmd),
    Script(&'a Call<'a>),
    /// A script that is followed by `WAIT`.
    Commit(&'a Call<'a>),
    /// A read-only script, preceded by a primary probe.
    Read(&'a Call<'a>),
    /// A key and a read-only command on it, preceded by a primary probe.
    ReadKey(&'a str, &'a Cmd),
}

impl Request<'_> {
    /// Sends the request to one server, and follows no redirection.
    async fn send_to(self, server: &RedisServer, is_importing: bool) -> Result<RoutedReply, CallError> {
        let (value, replicas) = match self {
            Self::Command(command) => (server.command(command, is_importing).await?, 0),
            Self::Script(call) => (server.script(call, is_importing).await?, 0),
            Self::Commit(call) => server.commit(call, is_importing).await?,
            Self::Read(call) => return server.read(call, is_importing).await,
            Self::ReadKey(key, command) => {
                return server
                    .probed_read(key, std::slice::from_ref(command), is_importing)
                    .await;
            }
        };

        Ok(RoutedReply {
            value,
            replicas,
            is_importing,
            probe_error: None,
            history_id: None,
            server: ServerId::UNKNOWN,
        })
    }
}

pub(crate) struct RoutedReply {
    pub(crate) value: Value,
    /// For a commit: how many replicas confirmed it.
    pub(crate) replicas: u32,
    /// The server that executed the request is importing the slot, and does not own it yet.
    pub(crate) is_importing: bool,
    /// Set if the primary probe failed. The reply then does not prove that the node is current.
    pub(crate) probe_error: Option<PortError>,
    /// After a probe: the server's `master_replid`, or else its `run_id`. A change means that writes may have been lost.
    pub(crate) history_id: Option<ReplicationId>,
    /// Known only after a probe.
    pub(crate) server: ServerId,
}

impl RoutedReply {
    /// The value and its server, if they prove that the node is current.
    pub(crate) fn proven(self) -> Result<(Value, ServerId), PortError> {
        self.probe_error.map_or(Ok((self.value, self.server)), Err)
    }
}

impl Link {
    pub(crate) fn new(config: &RedisConfig) -> Result<Self, ConnectError> {
        config.check()?;
        Ok(Self(Arc::new(LinkState {
            config: Arc::new(config.clone()),
            peer: config.peer(),
            servers: Mutex::default(),
            map: watch::channel(None).0,
            reconnections: Arc::new(watch::Sender::new(0)),
            search: tokio::sync::Mutex::default(),
            is_searching: AtomicBool::new(false),
            search_offset: AtomicUsize::new(0),
            schedule: Mutex::default(),
            attempts: tokio::sync::Mutex::default(),
            has_replied: AtomicBool::new(false),
            sentinels: Sentinels::new(config),
        })))
    }

    pub(crate) fn peer(&self) -> &str {
        &self.0.peer
    }

    pub(crate) fn config(&self) -> &RedisConfig {
        &self.0.config
    }

    pub(crate) fn known_map(&self) -> Option<Arc<SlotMap>> {
        self.0.map.borrow().clone()
    }

    /// A server that was reset, or that pauses writes, replies without yielding a map.
    pub(crate) fn has_replied(&self) -> bool {
        let mut seeds = self.config().seeds.iter();
        self.0.has_replied.load(Ordering::Acquire) || seeds.any(|seed| self.server(seed).has_replied())
    }

    pub(crate) fn watch_map(&self) -> watch::Receiver<Option<Arc<SlotMap>>> {
        self.0.map.subscribe()
    }

    pub(crate) fn watch_reconnections(&self) -> watch::Receiver<u64> {
        self.0.reconnections.subscribe()
    }

    pub(crate) fn server(&self, address: &Address) -> RedisServer {
        let mut servers = self.0.servers.lock();
        if servers.len() >= MAX_SERVERS && !servers.contains_key(address) {
            // Bounds the memory if servers keep redirecting to new addresses.
            servers.clear();
        }
        let server = servers.entry(address.clone()).or_insert_with(|| {
            RedisServer::new(
                address.clone(),
                Arc::clone(&self.0.config),
                Arc::clone(&self.0.reconnections),
            )
        });
        server.clone()
    }

    /// Replaces the known map, and forgets servers that it does not contain.
    fn set_map(&self, map: SlotMap) -> Arc<SlotMap> {
        let mut servers = self.0.servers.lock();
        servers.retain(|address, _| map.servers.contains(address));
        drop(servers);
        for (address, host_name) in &map.names {
            // The server's TLS certificate may be for the host name that the cluster announces.
            self.server(address).certificate_name().set_announced(host_name);
        }
        let map = Arc::new(map);
        self.0.map.send_if_modified(|current_map| {
            let has_changed = current_map.as_deref() != Some(&*map);
            *current_map = Some(Arc::clone(&map));
            has_changed
        });
        map
    }

    /// Connects to the primaries. Fails if any of them rejects this client, or if none is reachable.
    pub(crate) async fn connect(&self) -> Result<(), PortError> {
        let map = self.map().await?;
        let primaries: BTreeSet<&Address> = SlotId::all().filter_map(|slot| map.primary(slot)).collect();
        let mut outcome = Err(PortError::Unavailable(format!(
            "{}: no node serves any slot",
            self.peer()
        )));
        for address in primaries {
            match self.server(address).shared_connection().await {
                Err(refused @ PortError::Refused(_)) => return Err(refused),
                Err(unavailable) if outcome.is_err() => outcome = Err(unavailable),
                Err(_) => {}
                Ok(_) => outcome = Ok(()),
            }
        }
        outcome
    }

    pub(crate) async fn invoke(&self, slot: SlotId, call: &Call<'_>) -> Result<Value, RouteError> {
        Ok(self.route(slot, Request::Script(call)).await?.value)
    }

    /// Runs a read-only script after a primary probe.
    pub(crate) async fn read(&self, slot: SlotId, call: &Call<'_>) -> Result<RoutedReply, RouteError> {
        self.route(slot, Request::Read(call)).await
    }

    /// Runs a commit script, and waits for a replica to confirm it.
    pub(crate) async fn commit(&self, slot: SlotId, call: &Call<'_>) -> Result<RoutedReply, RouteError> {
        self.route(slot, Request::Commit(call)).await
    }

    /// Runs commit scripts at `primary` in one pipeline, and waits for a replica to confirm them. The result of a
    /// script is `None` if it was not executed, and needs [`Self::commit`].
    pub(crate) async fn commit_all(
        &self,
        primary: &Address,
        calls: &[(SlotId, Call<'_>)],
    ) -> Vec<Result<Option<RoutedReply>, PortError>> {
        let same_for_all = |error: Option<PortError>| {
            let results = calls.iter().map(|_| error.clone().map_or(Ok(None), Err));
            results.collect::<Vec<_>>()
        };
        match self.map().await {
            Ok(map) if calls.iter().all(|(slot, _)| map.primary(*slot) == Some(primary)) => {}
            Ok(_) => return same_for_all(None),
            Err(error) => return same_for_all(Some(error)),
        }

        let commands = calls.iter().map(|(_, call)| call.by_hash()).collect();
        let is_importing = false;
        let (replies, replicas) = match self.server(primary).send_commits(commands, is_importing).await {
            Ok(confirmed) => confirmed,
            Err(failure) => return same_for_all(Some(self.handle_failure(failure))),
        };

        let results = replies.into_iter().map(|reply| match reply {
            Ok(value) => Ok(Some(RoutedReply {
                value,
                replicas,
                is_importing,
                probe_error: None,
                history_id: None,
                server: ServerId::UNKNOWN,
            })),
            Err(CallError::Failed(failure)) => Err(self.handle_failure(failure)),
            Err(CallError::Moved(_) | CallError::Ask(_) | CallError::TryAgain | CallError::NoScript) => Ok(None),
        });
        results.collect()
    }

    pub(crate) async fn command(&self, slot: SlotId, command: &Cmd) -> Result<Value, PortError> {
        Ok(self.route(slot, Request::Command(command)).await?.value)
    }

    /// Runs a read-only command on `key` after a primary probe. Fails if the probe does.
    pub(crate) async fn read_key(
        &self,
        slot: SlotId,
        key: &str,
        command: &Cmd,
    ) -> Result<(Value, ServerId), PortError> {
        self.route(slot, Request::ReadKey(key, command)).await?.proven()
    }

    /// Sends a request to the server of its slot, and follows redirections. Never resends a request that may have been
    /// executed.
    async fn route(&self, slot: SlotId, request: Request<'_>) -> Result<RoutedReply, RouteError> {
        let mut server = self.server_for(slot).await?;
        let mut is_importing = false;
        for hop in 0..MAX_HOPS {
            let result = request.send_to(&server, is_importing).await;
            match result {
                Ok(reply) => return Ok(reply),
                Err(CallError::Moved(to)) => {
                    self.handle_moved(slot, server.address(), &to);
                    if hop > 0 {
                        // A redirection named this address, so it may lead to a new server while the connection still
                        // leads to the replaced one.
                        server.renew_now().await;
                    }
                    server = self.server(&to);
                    is_importing = false;
                }
                Err(CallError::Ask(to)) => {
                    server = self.server(&to);
                    is_importing = true;
                }
                Err(CallError::TryAgain) => return Err(RouteError::Migrating),
                // `RedisServer` sends a missing script itself, so this reply is unexpected here.
                Err(CallError::NoScript) => return Err(unreadable(self.peer()).into()),
                Err(CallError::Failed(failure)) => return Err(self.handle_failure(failure).into()),
            }
        }

        self.spawn_slot_map_refresh();
        let problem = "the nodes of the cluster disagree on which of them serves a slot";
        Err(PortError::Unavailable(format!("{}: {problem}", self.peer())).into())
    }

    pub(crate) async fn server_for(&self, slot: SlotId) -> Result<RedisServer, PortError> {
        let map = self.map().await?;
        match map.primary(slot) {
            Some(address) => Ok(self.server(address)),
            None => Err(self.unserved_error()),
        }
    }

    fn unserved_error(&self) -> PortError {
        self.spawn_slot_map_refresh();
        PortError::Unavailable(format!("{}: no node serves the slot", self.peer()))
    }

    /// Refreshes the slot map if the failure suggests a failover. Returns the error for the caller.
    pub(crate) fn handle_failure(&self, failure: Failure) -> PortError {
        if failure.suggests_failover || failure.rejects_writes {
            self.spawn_slot_map_refresh();
        }
        failure.error
    }
}
