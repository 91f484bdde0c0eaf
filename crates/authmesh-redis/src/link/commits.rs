//! Sends commits, and waits for a replica to confirm them.
//!
//! `WAIT` covers only the writes of its own connection, and blocks every later request on it. So a commit and its
//! `WAIT` use one of a few connections that carry nothing else.

use std::time::Duration;

use authmesh_core::ports::PortError;
use parking_lot::Mutex;
use redis::{Cmd, Value};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::call::Call;
use super::server::{CommandConnection, RedisServer, Replies, SharedConnection};
use crate::check;
use crate::error::{CallError, Failure};
use crate::reply::number;

/// Limit on concurrent pipelines of commits to a server with replicas. Further commits wait.
const MAX_CONCURRENT: usize = 8;
const REPLICA_COUNT_TTL: Duration = Duration::from_secs(1);
/// How long a failed `WAIT` is a problem if no further commit follows.
const WAIT_ERROR_TTL: Duration = Duration::from_secs(600);

/// The connections for commits to one server.
pub(super) struct CommitPool {
    permits: Semaphore,
    state: Mutex<PoolState>,
}

#[derive(Default)]
struct PoolState {
    /// Idle connections, each with the number that the shared connection had at that time. The shared connection gets a
    /// new number when it reconnects, possibly to a new primary. Idle connections with an older number are then
    /// dropped.
    idle: Vec<(u64, CommandConnection)>,
    replicas: u32,
    replicas_counted_at: Option<Instant>,
    /// When and why the last `WAIT` failed. `None` if it succeeded.
    wait_error: Option<(Instant, PortError)>,
}

impl Default for CommitPool {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MAX_CONCURRENT),
            state: Mutex::default(),
        }
    }
}

impl CommitPool {
    pub(super) fn set_replicas(&self, replicas: u32) {
        let mut state = self.state.lock();
        state.replicas = replicas;
        state.replicas_counted_at = Some(Instant::now());
    }

    /// The error with which Redis has recently rejected `WAIT`.
    pub(super) fn recent_wait_error(&self) -> Option<PortError> {
        let state = self.state.lock();
        let (_, error) = state
            .wait_error
            .as_ref()
            .filter(|(at, _)| at.elapsed() < WAIT_ERROR_TTL)?;
        Some(error.clone())
    }

    pub(super) fn clear(&self) {
        self.state.lock().idle.clear();
    }

    fn take_idle(&self, shared_number: u64) -> Option<CommandConnection> {
        let mut state = self.state.lock();
        while let Some((opened_with, connection)) = state.idle.pop() {
            if opened_with == shared_number && !connection.is_closed() {
                return Some(connection);
            }
        }
        None
    }

    fn put_idle(&self, shared_number: u64, connection: CommandConnection) {
        self.state.lock().idle.push((shared_number, connection));
    }

    /// The number of replicas, and whether that number needs a refresh.
    fn replicas(&self) -> (u32, bool) {
        let state = self.state.lock();
        let is_fresh = state
            .replicas_counted_at
            .is_some_and(|at| at.elapsed() < REPLICA_COUNT_TTL);
        (state.replicas, !is_fresh)
    }
}

impl RedisServer {
    /// Runs a script that commits, then waits until one replica has the commit, at most `replica_wait`. Returns the
    /// script's reply and how many replicas confirmed. `is_importing`: the slot is migrating to this server.
    ///
    /// Tries `EVALSHA` (`by_hash`) first, and `EVAL` (`by_code`) if the server has not cached the script.
    pub(super) async fn commit(&self, call: &Call<'_>, is_importing: bool) -> Result<(Value, u32), CallError> {
        match self.send_commit(call.by_hash(), is_importing).await {
            Err(CallError::NoScript) => self.send_commit(call.by_code(), is_importing).await,
            other => other,
        }
    }

    async fn send_commit(&self, command: Cmd, is_importing: bool) -> Result<(Value, u32), CallError> {
        let confirmed = self.send_commits(vec![command], is_importing).await;
        let (mut replies, replicas) = confirmed.map_err(CallError::Failed)?;
        let reply = replies.pop().ok_or_else(|| self.too_few_replies())??;
        Ok((reply, replicas))
    }

    /// Waits while all connections for commits are in use.
    pub(crate) async fn await_commit_connection(&self) {
        drop(self.commits().permits.acquire().await);
    }

    /// Sends scripts in one pipeline with one `WAIT`. Returns their replies, and how many replicas confirmed them.
    pub(super) async fn send_commits(&self, commands: Vec<Cmd>, is_importing: bool) -> Result<(Replies, u32), Failure> {
        // Connecting also finds out the number of replicas.
        let mut shared = self.shared_connection().await?;
        let (replicas, is_count_stale) = self.commits().replicas();
        let dedicated = match replicas {
            0 => None,
            _ => self.commit_connection(&shared).await?,
        };

        let has_wait = dedicated.is_some();
        let script_count = commands.len();
        let mut pipeline = redis::pipe();
        for command in commands {
            if is_importing {
                pipeline.cmd("ASKING").ignore();
            }
            pipeline.add_command(command);
        }
        if has_wait {
            let ms = self.config().replica_wait.as_millis().max(1);
            pipeline.cmd("WAIT").arg(1).arg(u64::try_from(ms).unwrap_or(u64::MAX));
        }
        if is_count_stale {
            pipeline.cmd("INFO").arg("replication");
        }

        let replies = match dedicated {
            Some(mut dedicated) => {
                let replies = self.exchange(&mut dedicated.connection.redis, &mut pipeline).await;
                replies.inspect(|_| self.commits().put_idle(shared.number, dedicated.connection))
            }
            None => self.exchange(&mut shared.connection.redis, &mut pipeline).await,
        };

        let mut replies = replies.inspect_err(|failure| self.on_failure(&shared, failure))?;
        let other_replies = replies.split_off(script_count.min(replies.len()));
        if replies.len() < script_count {
            return Err(self.too_few_replies().into());
        }

        // A script's own error, such as `READONLY`, can also show that the connection must be replaced.
        for reply in &replies {
            if let Err(CallError::Failed(failure)) = reply {
                self.on_failure(&shared, failure);
            }
        }

        // A server that rejects every script may reject `WAIT` for the same reason, which is no problem of its own.
        let confirmations = if replies.iter().any(Result::is_ok) {
            self.parse_replication(other_replies, has_wait, is_count_stale)
        } else {
            0
        };
        Ok((replies, confirmations))
    }

    fn too_few_replies(&self) -> PortError {
        PortError::Unknown(format!("{} sent too few replies", self.peer()))
    }

    /// Reads the replies to `WAIT` and `INFO`. Returns how many replicas have confirmed.
    fn parse_replication(&self, replies: Replies, has_wait: bool, has_info: bool) -> u32 {
        let mut replies = replies.into_iter();
        let confirmations = if has_wait {
            match replies.next() {
                Some(Ok(count)) => {
                    self.commits().state.lock().wait_error = None;
                    number(&count).and_then(|count| u32::try_from(count).ok()).unwrap_or(0)
                }
                Some(Err(CallError::Failed(failure))) => {
                    self.commits().state.lock().wait_error = Some((Instant::now(), failure.error));
                    0
                }
                Some(Err(_)) | None => 0,
            }
        } else {
            0
        };

        if has_info
            && let Some(Ok(info)) = replies.next()
            && let Ok(info) = redis::from_redis_value::<String>(info)
        {
            self.commits().set_replicas(check::replicas(&info));
        }
        confirmations
    }

    /// `None` if no connection can be opened while the shared connection works, as at `maxclients`. A commit without a
    /// replica's confirmation is better than no commit.
    async fn commit_connection(&self, shared: &SharedConnection) -> Result<Option<CommitConnection<'_>>, PortError> {
        let commits = self.commits();
        let permit = tokio::time::timeout(self.config().response_timeout, commits.permits.acquire()).await;
        let Ok(Ok(permit)) = permit else {
            return Err(PortError::Unavailable(format!(
                "{MAX_CONCURRENT} commits are waiting for {}, which has not replied to any of them",
                self.peer()
            )));
        };
        let connection = match commits.take_idle(shared.number) {
            Some(connection) => connection,
            None => match self.open_command_connection(shared).await {
                Ok(connection) => connection,
                Err(error) => {
                    let is_shared_open = self
                        .current_connection()
                        .is_some_and(|open| open.number == shared.number);
                    return if is_shared_open { Ok(None) } else { Err(error) };
                }
            },
        };
        Ok(Some(CommitConnection {
            connection,
            _permit: permit,
        }))
    }
}

struct CommitConnection<'a> {
    connection: CommandConnection,
    _permit: tokio::sync::SemaphorePermit<'a>,
}
