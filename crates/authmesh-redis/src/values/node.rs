//! The connection type that the `redis` crate's cluster client uses for a node of a Redis Cluster.
//!
//! That crate's own connections never reload passwords and certificates, and accept only one name in a certificate. Its
//! client also keeps querying a hung server after a failover. So [`NodeConnection`] wraps a [`RedisServer`], which
//! connects lazily, and responds to topology queries from the slot map of the [`Link`].

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use redis::aio::ConnectionLike;
use redis::cluster_async::Connect;
use redis::{
    Arg, AsyncConnectionConfig, Cmd, ConnectionAddr, ErrorKind, IntoConnectionInfo, Pipeline, RedisError, RedisFuture,
    Value,
};

use crate::address::Address;
use crate::link::map::SlotMap;
use crate::link::{Link, RedisServer, RouteError, SlotId};

/// The link of each Redis adapter, keyed by the number of its [`LinkRegistration`].
static LINKS: Mutex<BTreeMap<i64, Link>> = Mutex::new(BTreeMap::new());

/// Makes a link available to [`NodeConnection::connect_with_config`], which receives only the cluster client's
/// settings. The link's number is passed as the database number, which a Redis Cluster does not use.
pub(super) struct LinkRegistration(i64);

impl LinkRegistration {
    pub(super) fn new(link: &Link) -> Self {
        static NEXT: AtomicI64 = AtomicI64::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        LINKS.lock().insert(number, link.clone());
        Self(number)
    }

    pub(super) fn number(&self) -> i64 {
        self.0
    }
}

impl Drop for LinkRegistration {
    fn drop(&mut self) {
        LINKS.lock().remove(&self.0);
    }
}

#[derive(Clone)]
pub(super) struct NodeConnection {
    link: Link,
    server: RedisServer,
    /// The next request follows a redirection to this node, which does not serve the slot yet.
    is_importing: bool,
}

impl Connect for NodeConnection {
    fn connect_with_config<'a, T>(info: T, _: AsyncConnectionConfig) -> RedisFuture<'a, Self>
    where
        T: IntoConnectionInfo + Send + 'a,
    {
        Box::pin(async move {
            let info = info.into_connection_info()?;
            let link = LINKS.lock().get(&info.redis_settings().db()).cloned();
            let (Some(link), ConnectionAddr::Tcp(host, port)) = (link, info.addr()) else {
                return Err((ErrorKind::Client, "the adapter was dropped").into());
            };
            let server = link.server(&Address::new(host, *port));
            Ok(Self {
                link,
                server,
                is_importing: false,
            })
        })
    }
}

impl ConnectionLike for NodeConnection {
    /// Handles the client's own commands: `PING`, `CLUSTER SLOTS`, and `ASKING` before a redirected request.
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        Box::pin(async move {
            match command.args_iter().next() {
                Some(Arg::Simple(b"CLUSTER")) => {
                    let map = self.link.map().await;
                    return map
                        .map(|map| slots_reply(&map))
                        .map_err(|error| final_error(error.into()));
                }
                Some(Arg::Simple(b"ASKING")) => self.is_importing = true,
                _ => {}
            }
            // `PING` and `ASKING` are not sent here. `is_importing` makes the next request send its own `ASKING`.
            Ok(Value::Okay)
        })
    }

    /// Sends a request. The client repeats it after a redirection, and never after an error of this function.
    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        Box::pin(async move {
            // An empty pipeline is a dummy that must never finish. While it is pending, the client's task skips a
            // needless wake-up after each request, which makes L2 hits faster.
            if pipeline.is_empty() {
                return std::future::pending().await;
            }

            let is_importing = std::mem::take(&mut self.is_importing);
            let replies = self
                .server
                .send_values(pipeline, offset, count, is_importing)
                .await
                .map_err(|failure| final_error(self.link.handle_failure(failure).into()))?;

            let redirections = replies.iter().filter(|reply| is_redirection(reply)).count();
            if redirections > 0 {
                // Refreshes the slot map in the background.
                self.link.spawn_slot_map_refresh();
            }
            // If only some commands were redirected, the client would wrongly resend all of them.
            if redirections == 0 || redirections == replies.len() {
                Ok(replies)
            } else {
                Err(final_error(RouteError::Migrating))
            }
        })
    }

    fn get_db(&self) -> i64 {
        0
    }
}

fn is_redirection(reply: &Value) -> bool {
    matches!(reply, Value::ServerError(error) if matches!(error.code(), "MOVED" | "ASK"))
}

/// Wraps an error in a kind that the client returns unchanged. With most other kinds it would retry the request.
fn final_error(route_error: RouteError) -> RedisError {
    io::Error::new(io::ErrorKind::Unsupported, route_error).into()
}

/// The map as the reply to `CLUSTER SLOTS`, with a one-slot range for each of the few slots that authmesh uses.
fn slots_reply(map: &SlotMap) -> Value {
    Value::Array(SlotId::all().filter_map(|slot| slot_range(map, slot)).collect())
}

fn slot_range(map: &SlotMap, slot: SlotId) -> Option<Value> {
    let primary = map.primary(slot)?;
    let host = Value::BulkString(primary.host.clone().into_bytes());
    let primary = Value::Array(vec![host, Value::Int(primary.port.into())]);
    let number = Value::Int(slot.number().into());
    Some(Value::Array(vec![number.clone(), number, primary]))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::config::RedisConfig;

    #[test]
    fn a_dropped_adapter_leaves_no_link() {
        let link = Link::new(&RedisConfig::new("redis://127.0.0.1:1").unwrap()).unwrap();
        let registration = LinkRegistration::new(&link);
        let number = registration.number();
        assert!(LINKS.lock().contains_key(&number));
        drop(registration);
        assert!(!LINKS.lock().contains_key(&number));
    }
}
