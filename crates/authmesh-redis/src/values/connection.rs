//! The connection for cached values to one server of a Redis Cluster. It is separate from the shared connection, so
//! that large values do not delay the reads of the revocation log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_core::ports::PortError;
use redis::aio::ConnectionLike as _;
use redis::{Pipeline, Value};
use tokio::time::Instant;

use crate::error::{self, Failure};
use crate::link::{CommandConnection, RedisServer, pipeline};

const CLIENT_NAME: &str = "authmesh-values";

impl RedisServer {
    /// Sends a pipeline, skips `offset` replies and returns the next `count`. `is_importing`: the server is still
    /// importing the pipeline's slot, so each command needs `ASKING`.
    pub(super) async fn send_values(
        &self,
        commands: &Pipeline,
        offset: usize,
        count: usize,
        is_importing: bool,
    ) -> Result<Vec<Value>, Failure> {
        let mut connection = self.connect_for_values().await?;
        let _guard = TimeoutGuard {
            closed: connection.closed.clone(),
            started_at: Instant::now(),
            timeout: self.config().response_timeout,
        };

        let replies = if is_importing {
            let commands = pipeline(commands.cmd_iter(), is_importing);
            commands.query_async(&mut connection.redis).await
        } else {
            connection.redis.req_packed_commands(commands, offset, count).await
        };
        replies.map_err(|error| error::from_no_reply(self.peer(), &error))
    }

    /// Returns the connection for values. Opens a new one if there is none, or if the shared connection was replaced,
    /// which means that the server failed or was replaced. To detect that, the connection for values is cached together
    /// with the shared connection's sequence `number`.
    async fn connect_for_values(&self) -> Result<CommandConnection, PortError> {
        if let Some(connection) = reuse(self.values_connection().lock().await.as_ref(), self.connection_number()) {
            return Ok(connection);
        }

        let server = self.clone();
        let task = self.config().runtime.run(async move {
            let shared = server.shared_connection().await?;
            let mut cached = server.values_connection().lock().await;
            if let Some(connection) = reuse(cached.as_ref(), shared.number) {
                return Ok(connection);
            }

            let mut connection = server.open_command_connection(&shared).await?;
            let mut set_name = redis::pipe();
            set_name.cmd("CLIENT").arg("SETNAME").arg(CLIENT_NAME);
            // If the user lacks the permission, the connection stays unnamed.
            let _ = server.exchange(&mut connection.redis, &mut set_name).await;
            *cached = Some((shared.number, connection.clone()));
            Ok(connection)
        });
        task.await
    }
}

/// The cached connection, if it is open and was opened under this `number` of the shared connection.
fn reuse(cached: Option<&(u64, CommandConnection)>, number: u64) -> Option<CommandConnection> {
    let (opened_under, connection) = cached?;
    (*opened_under == number && !connection.is_closed()).then(|| connection.clone())
}

/// On drop, marks the connection as closed if the request has exceeded its timeout. This also covers cancelled
/// requests.
struct TimeoutGuard {
    closed: Arc<AtomicBool>,
    started_at: Instant,
    timeout: Duration,
}

impl Drop for TimeoutGuard {
    fn drop(&mut self) {
        if self.started_at.elapsed() >= self.timeout {
            self.closed.store(true, Ordering::Release);
        }
    }
}
