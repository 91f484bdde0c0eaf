//! Sends the requests for L2 values, and all other requests except log reads and commits. On a Redis Cluster they use
//! the cluster client of the `redis` crate, with the slot map and the connections of the [`Link`].
//!
//! With its own connections, that client would not pick up a new password or certificate, and could keep calling a
//! frozen primary. Supplying them needs `get_async_generic_connection`, which redis-rs does not promise to keep.

mod connection;
mod node;

use std::sync::Arc;

use authmesh_core::ports::PortError;
use parking_lot::Mutex;
use redis::cluster::ClusterClient;
use redis::cluster_async::ClusterConnection;
use redis::cluster_routing::{Route, SingleNodeRoutingInfo, SlotAddr};
use redis::{Cmd, ConnectionAddr, RedisError, Value};
use tokio::task::JoinSet;

use crate::address::Address;
use crate::error::{self, CallError};
use crate::link::map::SlotMap;
use crate::link::{Call, Link, Replies, RouteError, SlotId};
use crate::reply::unreadable;
use node::{LinkRegistration, NodeConnection};

/// How many times the client resends a request that was not executed, after a redirection or during a slot migration.
const MAX_RETRIES: u32 = 3;
/// The minimum and maximum retry delay during a slot migration. They are short, because an L2 read times out after
/// 250 ms.
const RETRY_DELAY_MILLIS: (u64, u64) = (5, 50);

/// Sends requests, and never retries a request that may have been executed.
pub(crate) struct Values {
    link: Link,
    /// Lets the client's connections find `link`. Its number is passed as the database ID, which a cluster ignores.
    registration: LinkRegistration,
    client: Mutex<Option<Client>>,
}

/// The cluster client, and the slot map that it began with.
struct Client {
    map: Arc<SlotMap>,
    connection: ClusterConnection<NodeConnection>,
    /// An empty pipeline, which [`NodeConnection`] leaves pending forever. While a request is pending, the client's
    /// task skips a needless wake-up after each other request. That wake-up would slow an L2 hit by 20%.
    #[expect(dead_code, reason = "only dropped")]
    dummy_request: JoinSet<()>,
}

impl Values {
    pub(crate) fn new(link: &Link) -> Self {
        Self {
            link: link.clone(),
            registration: LinkRegistration::new(link),
            client: Mutex::default(),
        }
    }

    /// Runs a Lua script by its hash, or sends its code if the server does not know the hash.
    pub(crate) async fn invoke(&self, slot: SlotId, call: &Call<'_>) -> Result<Value, PortError> {
        match self.send_one(slot, &call.by_hash()).await? {
            Err(CallError::NoScript) => self.command(slot, &call.by_code()).await,
            reply => reply.map_err(|call_error| self.convert_error(call_error).into()),
        }
    }

    pub(crate) async fn command(&self, slot: SlotId, command: &Cmd) -> Result<Value, PortError> {
        let reply = self.send_one(slot, command).await?;
        reply.map_err(|call_error| self.convert_error(call_error).into())
    }

    /// Sends single-key commands for one slot in one round trip. During a slot migration they may be sent one by one.
    pub(crate) async fn commands(&self, slot: SlotId, commands: &[Cmd]) -> Result<Vec<Value>, PortError> {
        let replies = match self.send(slot, commands).await {
            Ok(replies) => replies,
            Err(RouteError::Error(error)) => return Err(error),
            Err(RouteError::Migrating) => {
                let mut replies = Vec::with_capacity(commands.len());
                for command in commands {
                    replies.push(self.send_one(slot, command).await?);
                }
                replies
            }
        };

        replies
            .into_iter()
            .map(|reply| reply.map_err(|call_error| self.convert_error(call_error).into()))
            .collect()
    }

    /// The outer error means that no reply arrived, and the inner one is an error reply of Redis.
    async fn send_one(&self, slot: SlotId, command: &Cmd) -> Result<Result<Value, CallError>, PortError> {
        let reply = self.send(slot, std::slice::from_ref(command)).await?.pop();
        reply.ok_or_else(|| unreadable(self.link.peer()))
    }

    /// Sends commands in one pipeline. [`RouteError::Migrating`]: their keys are on two servers.
    async fn send(&self, slot: SlotId, commands: &[Cmd]) -> Result<Replies, RouteError> {
        let map = self.link.map().await?;
        if map.is_single {
            // After a move from a Redis Cluster, its client would keep the connections open.
            *self.client.lock() = None;
            let server = self.link.server_for(slot).await?;
            let is_importing_slot = false;
            let replies = server.commands(commands, is_importing_slot).await;
            return replies.map_err(|failure| failure.error.into());
        }
        let mut pipeline = redis::Pipeline::with_capacity(commands.len());
        for command in commands {
            pipeline.add_command(command.clone());
        }
        let route = Route::with_slot(slot.to_redis(), SlotAddr::Master);
        let mut client = self.client(&map).await?;
        let route = SingleNodeRoutingInfo::SpecificNode(route);
        let replies = client.route_pipeline(pipeline, 0, commands.len(), route).await;
        let address = map.primary(slot).unwrap_or(&self.link.config().seeds[0]);
        match replies {
            Ok(replies) if replies.len() == commands.len() => {
                let replies = replies.into_iter().map(|reply| match reply {
                    Value::ServerError(error) => Err(error::from_reply(address, &error)),
                    reply => Ok(reply),
                });
                Ok(replies.collect())
            }
            Ok(_) => Err(unreadable(self.link.peer()).into()),
            Err(error) => Err(self.convert_client_error(address, &error)),
        }
    }

    fn convert_client_error(&self, address: &Address, error: &RedisError) -> RouteError {
        if let Some(route_error) = error::cause::<RouteError>(error) {
            return route_error.clone();
        }
        if let Some([(_, refusal), ..]) = error.clone().into_server_errors().as_deref() {
            return self.convert_error(error::from_reply(address, refusal));
        }
        if error.is_connection_dropped() {
            // The client's task has ended with its runtime.
            *self.client.lock() = None;
        }
        error::from_no_reply(self.link.peer(), error).error.into()
    }

    fn convert_error(&self, call_error: CallError) -> RouteError {
        match call_error {
            CallError::Failed(failure) => self.link.handle_failure(failure).into(),
            CallError::NoScript => unreadable(self.link.peer()).into(),
            CallError::Moved(_) | CallError::Ask(_) | CallError::TryAgain => RouteError::Migrating,
        }
    }

    /// Returns the cluster client for this slot map. The client learns a new map only from redirections, which a hung
    /// server does not send, so each map gets a new client. This opens no connection, because each `RedisServer` keeps
    /// its own.
    async fn client(&self, map: &Arc<SlotMap>) -> Result<ClusterConnection<NodeConnection>, PortError> {
        if let Some(client) = &mut *self.client.lock()
            && client.map == *map
        {
            // Lets the next comparison succeed by pointer equality.
            client.map = Arc::clone(map);
            return Ok(client.connection.clone());
        }
        let seed = &self.link.config().seeds[0];
        let client = ClusterClient::builder([ConnectionAddr::Tcp(seed.host.clone(), seed.port)])
            .database_id(self.registration.number())
            .retries(MAX_RETRIES)
            .min_retry_wait(RETRY_DELAY_MILLIS.0)
            .max_retry_wait(RETRY_DELAY_MILLIS.1)
            // Each attempt has its own timeout: see `RedisServer::send_values`.
            .overall_response_timeout(None)
            .build();
        let link = self.link.clone();
        let connecting = self.link.config().runtime.run(async move {
            let connection = async { client?.get_async_generic_connection().await }.await;
            connection.map_err(|error| error::from_connect(link.peer(), &error))
        });
        let connection: ClusterConnection<NodeConnection> = connecting.await?;

        let mut dummy = connection.clone();
        let mut dummy_request = JoinSet::new();
        dummy_request.spawn(async move {
            let _ = dummy
                .route_pipeline(redis::pipe(), 0, 0, SingleNodeRoutingInfo::Random)
                .await;
        });
        *self.client.lock() = Some(Client {
            map: Arc::clone(map),
            connection: connection.clone(),
            dummy_request,
        });
        Ok(connection)
    }
}
