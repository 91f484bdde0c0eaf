//! One Redis server and its *shared connection*, which carries all commands that need no connection of their own. That
//! connection is replaced when it breaks, when the server becomes a replica, and at regular intervals (a *renewal*).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use authmesh_core::ports::PortError;
use parking_lot::Mutex;
use redis::{AsyncConnectionConfig, Cmd, Pipeline, PushInfo, PushKind, Value};
use tokio::sync::watch;
use tokio::time::Instant;

use super::call::Call;
use super::commits::CommitPool;
use super::identity::{AddressSample, setup_error};
use super::isolation::Isolation;
use super::probe::{self, ProbeOutcome};
use super::tracking::TrackingState;
use super::{RoutedReply, log_space};
use crate::address::Address;
use crate::check::{self, ServerFacts};
use crate::config::RedisConfig;
use crate::connect::{self, CertificateName};
use crate::error::{self, CallError, Failure};
use crate::keys::Keys;
use crate::reply::unreadable;

/// Limit on concurrent requests per connection. Further requests wait.
const MAX_CONCURRENT_REQUESTS: usize = 1024;
/// The delay after a failed attempt to connect. It doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Only a connection that is at least this old is renewed early. Otherwise every failed write would reconnect.
const MIN_RENEWAL_AGE: Duration = Duration::from_millis(500);

/// Sends commands to one server. Clones share the connection.
#[derive(Clone)]
pub(crate) struct RedisServer(Arc<ServerState>);

struct ServerState {
    address: Address,
    /// The server's name in error messages.
    peer: String,
    certificate_name: CertificateName,
    config: Arc<RedisConfig>,
    state: Mutex<ConnectionState>,
    /// A new connection is being opened while the old one still works.
    is_renewing: AtomicBool,
    /// The server has completed a handshake at least once, even if the checks after it failed.
    has_replied: AtomicBool,
    /// Counts replacements of the shared connection, to notify the pub/sub subscriptions.
    reconnections: Arc<watch::Sender<u64>>,
    /// Locked while connecting, so that only one attempt runs at a time.
    attempts: tokio::sync::Mutex<ConnectBackoff>,
    address_sample: Mutex<AddressSample>,
    isolation: Mutex<Isolation>,
    /// The connections for writes to the revocation log.
    commits: CommitPool,
    /// The client-side cache (`CLIENT TRACKING`) of the last entry in each channel of the revocation log.
    tracking: Mutex<TrackingState>,
    /// The connection for L2 values, with the `number` that the shared connection had when this one was opened.
    values_connection: tokio::sync::Mutex<Option<(u64, CommandConnection)>>,
}

#[derive(Default)]
struct ConnectionState {
    /// Increments with each new connection, so that a late error from an old one does not end the current one.
    number: u64,
    current: Option<OpenConnection>,
}

pub(super) struct OpenConnection {
    connection: CommandConnection,
    /// What the server reported about itself when the connection was opened.
    pub(super) facts: ServerFacts,
    /// When the address was last seen to lead to this server. The connection's age counts from then.
    confirmed_at: Instant,
    /// The connection is due for renewal regardless of its age.
    renews_early: bool,
    /// Why the last renewal has failed.
    renewal_error: Option<PortError>,
    /// A server of a Redis Cluster reports itself when it is replaced. So its connection stays in use while no new one
    /// can be opened, as with failing DNS or an outdated password.
    outlives_max_age: bool,
}

#[derive(Clone)]
pub(crate) struct CommandConnection {
    pub(crate) redis: connect::Connection,
    /// Set when the server closes the connection or stops replying on it.
    pub(crate) closed: Arc<AtomicBool>,
}

impl CommandConnection {
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }
}

struct ConnectBackoff {
    backoff: Duration,
    /// `None` if the last attempt to connect succeeded.
    last_failure: Option<(Instant, PortError)>,
    last_logged: Option<(Instant, PortError)>,
}

impl ConnectBackoff {
    /// Logs an error, unless it repeats the last one or follows it too soon.
    fn log(&mut self, error: &PortError) {
        let is_suppressed = self
            .last_logged
            .as_ref()
            .is_some_and(|(when, last)| last == error || when.elapsed() < ERROR_LOG_INTERVAL);
        if !is_suppressed {
            match error {
                // Redis has rejected the node or is misconfigured, which does not go away by itself.
                PortError::Refused(_) => tracing::error!(%error, "cannot connect to Redis; retrying"),
                _ => tracing::warn!(%error, "cannot connect to Redis; retrying"),
            }
            self.last_logged = Some((Instant::now(), error.clone()));
        }
    }
}

/// A handle to the shared connection as it was at one moment.
pub(crate) struct SharedConnection {
    pub(super) connection: CommandConnection,
    pub(super) facts: ServerFacts,
    /// See [`ConnectionState::number`].
    pub(crate) number: u64,
    /// See [`OpenConnection::confirmed_at`].
    pub(super) confirmed_at: Instant,
    is_renewal_due: bool,
    is_expired: bool,
}

/// The reply to each command of a pipeline. A command whose reply is an error had no effect.
pub(crate) type Replies = Vec<Result<Value, CallError>>;

/// `is_importing`: the server is still importing the slot of the commands, so each needs `ASKING`.
pub(crate) fn pipeline<'a>(commands: impl IntoIterator<Item = &'a Cmd>, is_importing: bool) -> Pipeline {
    let mut pipeline = redis::pipe();
    for command in commands {
        if is_importing {
            pipeline.cmd("ASKING").ignore();
        }
        pipeline.add_command(command.clone());
    }
    pipeline.ignore_errors();
    pipeline
}

/// Sends a pipeline to the server at `address`. Fails only if the replies did not arrive.
pub(super) async fn exchange(
    address: &Address,
    connection: &mut connect::Connection,
    pipeline: &mut Pipeline,
) -> Result<Replies, Failure> {
    let replies: Result<Vec<Value>, _> = pipeline.ignore_errors().query_async(connection).await;
    match replies {
        Ok(replies) => Ok(replies
            .into_iter()
            .map(|reply| match reply {
                Value::ServerError(error) => Err(error::from_reply(address, &error)),
                reply => Ok(reply),
            })
            .collect()),
        Err(error) => Err(error::from_no_reply(&format!("Redis at {address}"), &error)),
    }
}

impl RedisServer {
    pub(super) fn new(address: Address, config: Arc<RedisConfig>, reconnections: Arc<watch::Sender<u64>>) -> Self {
        Self(Arc::new(ServerState {
            peer: format!("Redis at {address}"),
            address,
            certificate_name: CertificateName::default(),
            config,
            state: Mutex::default(),
            is_renewing: AtomicBool::new(false),
            has_replied: AtomicBool::new(false),
            reconnections,
            attempts: tokio::sync::Mutex::new(ConnectBackoff {
                backoff: INITIAL_BACKOFF,
                last_failure: None,
                last_logged: None,
            }),
            address_sample: Mutex::default(),
            isolation: Mutex::default(),
            commits: CommitPool::default(),
            tracking: Mutex::default(),
            values_connection: tokio::sync::Mutex::default(),
        }))
    }

    pub(crate) fn address(&self) -> &Address {
        &self.0.address
    }

    pub(crate) fn peer(&self) -> &str {
        &self.0.peer
    }

    pub(crate) fn config(&self) -> &RedisConfig {
        &self.0.config
    }

    pub(super) fn address_sample(&self) -> &Mutex<AddressSample> {
        &self.0.address_sample
    }

    pub(super) fn commits(&self) -> &CommitPool {
        &self.0.commits
    }

    pub(super) fn tracking(&self) -> &Mutex<TrackingState> {
        &self.0.tracking
    }

    pub(crate) fn values_connection(&self) -> &tokio::sync::Mutex<Option<(u64, CommandConnection)>> {
        &self.0.values_connection
    }

    pub(super) fn certificate_name(&self) -> &CertificateName {
        &self.0.certificate_name
    }

    /// Whether there is a shared connection. It may have broken unnoticed.
    pub(super) fn is_connected(&self) -> bool {
        self.current_connection().is_some()
    }

    pub(super) fn has_replied(&self) -> bool {
        self.0.has_replied.load(Ordering::Acquire)
    }

    /// What the server reported when the shared connection was opened. Each renewal reads its settings again.
    pub(super) fn reported_facts(&self) -> Option<ServerFacts> {
        Some(self.0.state.lock().current.as_ref()?.facts)
    }

    /// Whether the server has lost all its replicas, and still accepts writes.
    pub(super) fn is_isolated(&self) -> bool {
        self.0.isolation.lock().is_isolated(Instant::now())
    }

    /// Records what a probe has shown of the replicas of the server of `shared`.
    pub(super) fn record_probe(&self, shared: &SharedConnection, probe: &ProbeOutcome) {
        match *probe {
            ProbeOutcome::Passed {
                replicas,
                has_live_replica,
                ..
            } => {
                // A commit waits for a replica only if there is one.
                self.commits().set_replicas(replicas);
                let mut isolation = self.0.isolation.lock();
                isolation.record_writable(shared.facts.run_id, has_live_replica, Instant::now());
            }
            ProbeOutcome::Refused { .. } => self.0.isolation.lock().record_refusal(),
            ProbeOutcome::Moved(_) => {}
        }
    }

    /// Why no new connection can be opened, although the shared one still works.
    pub(super) fn renewal_error(&self) -> Option<PortError> {
        self.current_connection()?;
        self.0.state.lock().current.as_ref()?.renewal_error.clone()
    }

    /// The number of the shared connection. Connections opened under a lower number may lead to another server.
    pub(crate) fn connection_number(&self) -> u64 {
        self.0.state.lock().number
    }

    /// Runs a script by its hash, or by its code if the server does not know it yet. `is_importing`: see [`pipeline`].
    pub(super) async fn script(&self, call: &Call<'_>, is_importing: bool) -> Result<Value, CallError> {
        match self.command(&call.by_hash(), is_importing).await {
            Err(CallError::NoScript) => self.command(&call.by_code(), is_importing).await,
            other => other,
        }
    }

    pub(super) async fn command(&self, command: &Cmd, is_importing: bool) -> Result<Value, CallError> {
        let replies = self.commands(std::slice::from_ref(command), is_importing).await;
        match replies.map_err(CallError::Failed)?.pop() {
            Some(reply) => reply,
            None => Err(PortError::Unknown(format!("{} sent no reply", self.peer())).into()),
        }
    }

    pub(crate) async fn commands(&self, commands: &[Cmd], is_importing: bool) -> Result<Replies, Failure> {
        let mut shared = self.shared_connection().await?;
        self.send_on(&mut shared, commands, is_importing).await
    }

    /// Like [`Self::commands`], preceded by a probe that the server still accepts writes, so that its data is current.
    /// `key` must be in a slot of this server.
    pub(super) async fn probed_send(
        &self,
        key: &str,
        commands: &[Cmd],
        is_importing: bool,
    ) -> Result<(ProbeOutcome, Replies), Failure> {
        let shared = self.shared_connection().await?;
        self.probed_send_on(shared, key, commands, is_importing).await
    }

    async fn probed_send_on(
        &self,
        mut shared: SharedConnection,
        key: &str,
        commands: &[Cmd],
        is_importing: bool,
    ) -> Result<(ProbeOutcome, Replies), Failure> {
        let batch = [&probe::commands(key), commands].concat();
        let mut replies = self.send_on(&mut shared, &batch, is_importing).await?;
        let command_replies = replies.split_off(probe::COMMAND_COUNT);
        let mut replies = replies.into_iter();
        let (Some(script_reply), Some(role_reply)) = (replies.next(), replies.next()) else {
            return Err(PortError::Unknown(format!("{} sent too few replies", self.peer())).into());
        };
        let probe = probe::evaluate(self.peer(), shared.facts.is_cluster, script_reply, role_reply);
        match &probe {
            ProbeOutcome::Passed { replication_id, .. } => self.check_same_process(&shared, *replication_id).await?,
            ProbeOutcome::Refused { demoted: true, .. } => self.discard(&shared),
            ProbeOutcome::Refused { .. } | ProbeOutcome::Moved(_) => {}
        }
        self.record_probe(&shared, &probe);
        Ok((probe, command_replies))
    }

    /// Runs a read-only script after a primary probe. Also returns the probe's error, if it failed.
    pub(super) async fn read(&self, call: &Call<'_>, is_importing: bool) -> Result<RoutedReply, CallError> {
        let key = call.first_key();
        let selecting = |script: Cmd| -> Vec<Cmd> { self.select_command().into_iter().chain([script]).collect() };
        match self.probed_read(key, &selecting(call.by_hash()), is_importing).await {
            Err(CallError::NoScript) => self.probed_read(key, &selecting(call.by_code()), is_importing).await,
            other => other,
        }
    }

    /// The `SELECT` that precedes a read of the logs, unless they are in the default database. A proxy that has
    /// replaced its own connection to Redis may not have selected the database again.
    pub(super) fn select_command(&self) -> Option<Cmd> {
        let database = self.config().database;
        (database != 0).then(|| redis::cmd("SELECT").arg(database).clone())
    }

    /// Runs read-only commands on `key` after a primary probe. Returns the last reply, and the probe's error if any.
    pub(super) async fn probed_read(
        &self,
        key: &str,
        commands: &[Cmd],
        is_importing: bool,
    ) -> Result<RoutedReply, CallError> {
        let shared = self.shared_connection().await?;
        let run_id = shared.facts.run_id;
        let (probe, mut replies) = self
            .probed_send_on(shared, key, commands, is_importing)
            .await
            .map_err(CallError::Failed)?;
        let value = replies
            .pop()
            .ok_or_else(|| PortError::Unknown(format!("{} sent no reply", self.peer())))??;

        let server = self.server_id(&probe);
        let (history_id, probe_error) = match probe {
            ProbeOutcome::Passed { replication_id, .. } => (replication_id.or(run_id), None),
            ProbeOutcome::Refused { error, .. } => (None, Some(error)),
            ProbeOutcome::Moved(to) => (
                None,
                Some(PortError::Unavailable(format!("the slot is moving to {to}"))),
            ),
        };
        Ok(RoutedReply {
            value,
            replicas: 0,
            is_importing,
            probe_error,
            history_id,
            server,
        })
    }

    async fn send_on(
        &self,
        conn: &mut SharedConnection,
        commands: &[Cmd],
        is_importing: bool,
    ) -> Result<Replies, Failure> {
        let mut pipeline = pipeline(commands, is_importing);
        let replies = self.exchange(&mut conn.connection.redis, &mut pipeline).await;
        match replies {
            Ok(replies) if replies.len() == commands.len() => {
                for reply in &replies {
                    if let Err(CallError::Failed(failure)) = reply {
                        self.on_failure(conn, failure);
                    }
                }
                Ok(replies)
            }
            Ok(_) => Err(Failure {
                error: PortError::Unknown(format!("{} sent too few replies", self.peer())),
                is_connection_broken: true,
                suggests_failover: false,
                rejects_writes: false,
            }),
            Err(failure) => {
                self.on_failure(conn, &failure);
                Err(failure)
            }
        }
    }

    /// Sends a pipeline on any connection to this server. Fails only if the replies did not arrive.
    pub(crate) async fn exchange(
        &self,
        connection: &mut connect::Connection,
        pipeline: &mut Pipeline,
    ) -> Result<Replies, Failure> {
        exchange(self.address(), connection, pipeline).await
    }

    /// Replaces the shared connection if it broke, or if the address may now lead to a new primary.
    pub(super) fn on_failure(&self, shared: &SharedConnection, failure: &Failure) {
        if failure.is_connection_broken {
            self.discard(shared);
        } else if failure.rejects_writes {
            // Sentinel demotes a replaced primary only about 10 s after a failover. Until then, the only sign is that
            // it rejects writes for lack of replicas.
            self.renew_early(shared);
        }
    }

    /// The old connection serves reads until the new one is open.
    pub(super) fn renew_early(&self, shared: &SharedConnection) {
        let mut state = self.0.state.lock();
        if state.number == shared.number
            && let Some(current) = &mut state.current
            && current.confirmed_at.elapsed() >= MIN_RENEWAL_AGE
        {
            current.renews_early = true;
            drop(state);
            self.spawn_renewal();
        }
    }

    /// Like [`Self::renew_early`], but waits for the new connection. If that fails, the next request reports it.
    pub(super) async fn renew_now(&self) {
        if let Some(shared) = self.current_connection() {
            self.renew_early(&shared);
            let _ = self.renewed_connection().await;
        }
    }

    /// Opens the next connection in the background, unless that is already happening.
    fn spawn_renewal(&self) {
        if !self.0.is_renewing.swap(true, Ordering::AcqRel) {
            let server = self.clone();
            self.config().runtime.spawn(async move {
                // If this fails, the old connection serves until it is too old.
                let _ = server.reconnect().await;
                server.0.is_renewing.store(false, Ordering::Release);
            });
        }
    }

    /// Does nothing if the shared connection has been replaced.
    pub(super) fn update_shared(&self, shared: &SharedConnection, update: impl FnOnce(&mut OpenConnection)) {
        let mut state = self.0.state.lock();
        if state.number == shared.number
            && let Some(current) = &mut state.current
        {
            update(current);
        }
    }

    /// Drops the shared connection, because it broke or may lead to the wrong server.
    pub(super) fn discard(&self, shared: &SharedConnection) {
        let mut state = self.0.state.lock();
        if state.number == shared.number {
            state.current = None;
            // The idle commit connections have most likely broken too.
            self.0.commits.clear();
        }
    }

    /// The shared connection, unless it is closed, or so old that its address may now lead to another server.
    pub(super) fn current_connection(&self) -> Option<SharedConnection> {
        self.open_connection().filter(|open| !open.is_expired)
    }

    /// The shared connection of any age, unless it is closed.
    fn open_connection(&self) -> Option<SharedConnection> {
        let max_age = self.config().reconnect_after;
        let state = self.0.state.lock();
        let current = state
            .current
            .as_ref()
            .filter(|current| !current.connection.is_closed())?;
        let age = current.confirmed_at.elapsed();
        Some(SharedConnection {
            connection: current.connection.clone(),
            facts: current.facts,
            number: state.number,
            confirmed_at: current.confirmed_at,
            is_renewal_due: current.renews_early || age + self.config().renewal_margin() >= max_age,
            is_expired: age >= max_age && !current.outlives_max_age,
        })
    }

    pub(crate) async fn shared_connection(&self) -> Result<SharedConnection, PortError> {
        if let Some(current) = self.current_connection() {
            if current.is_renewal_due {
                self.spawn_renewal();
            }
            return Ok(current);
        }
        self.renewed_connection().await
    }

    /// The shared connection, after its renewal if that is due.
    pub(super) async fn renewed_connection(&self) -> Result<SharedConnection, PortError> {
        let server = self.clone();
        self.config().runtime.run(async move { server.reconnect().await }).await
    }

    async fn reconnect(&self) -> Result<SharedConnection, PortError> {
        let mut attempts = self.0.attempts.lock().await;
        if let Some(current) = self.current_connection().filter(|current| !current.is_renewal_due) {
            return Ok(current);
        }
        if let Some((when, error)) = &attempts.last_failure
            && when.elapsed() < attempts.backoff
        {
            return Err(error.clone());
        }
        let (has_opened, result) = match self.open_with_invalidations(|_| {}).await {
            Ok(connection) => (true, self.check_server(connection).await),
            Err(error) => (false, Err(error)),
        };
        match result {
            Ok((connection, facts)) => {
                attempts.backoff = INITIAL_BACKOFF;
                attempts.last_failure = None;
                attempts.last_logged = None;
                self.0.commits.set_replicas(facts.replicas);
                Ok(self.adopt(connection, facts))
            }
            Err(error) => {
                attempts.log(&error);
                if attempts.last_failure.is_some() {
                    attempts.backoff = (attempts.backoff * 2).min(MAX_BACKOFF);
                }
                if let Some(old) = &mut self.0.state.lock().current {
                    let is_unsuitable = has_opened && matches!(error, PortError::Refused(_));
                    old.outlives_max_age = old.facts.is_cluster && !is_unsuitable;
                    old.renewal_error = Some(error.clone());
                }
                let kept = self.keep_or_discard().await;
                attempts.last_failure = Some((Instant::now(), error.clone()));
                kept.ok_or(error)
            }
        }
    }

    /// Makes a new connection the shared one, which also replaces the other connections to this address.
    ///
    /// If it leads to the same process of a Redis Cluster, it only confirms the old connections. Subscribing again takes
    /// two commands for each channel there, and another read of all heads.
    fn adopt(&self, connection: CommandConnection, facts: ServerFacts) -> SharedConnection {
        let mut state = self.0.state.lock();
        let confirmed = state.current.take().filter(|old| {
            facts.is_cluster
                && facts.run_id.is_some()
                && old.facts.run_id == facts.run_id
                && !old.connection.is_closed()
        });
        let is_replacement = confirmed.is_none();
        state.number += u64::from(is_replacement);
        let shared = SharedConnection {
            connection: confirmed.map_or(connection, |old| old.connection),
            facts,
            number: state.number,
            confirmed_at: Instant::now(),
            is_renewal_due: false,
            is_expired: false,
        };
        state.current = Some(OpenConnection {
            connection: shared.connection.clone(),
            facts,
            confirmed_at: shared.confirmed_at,
            renews_early: false,
            renewal_error: None,
            outlives_max_age: false,
        });
        drop(state);
        if is_replacement {
            self.0.commits.clear();
            self.0.reconnections.send_modify(|count| *count += 1);
        }
        shared
    }

    /// Decides on the old connection after a failed renewal. Returns it if the address still leads to its server.
    async fn keep_or_discard(&self) -> Option<SharedConnection> {
        let old = self.open_connection()?;
        let checked_at = Instant::now();
        let has_conflict = self.leads_to_several_primaries();
        if !has_conflict && self.rejects_connections_to_address(&old.connection.redis).await {
            self.update_shared(&old, |open| open.confirmed_at = checked_at);
            return self.current_connection();
        }
        // An expired connection only takes up a place that a proxy could give to the new one.
        if has_conflict || old.is_expired {
            self.discard(&old);
        }
        None
    }

    /// Checks that the server of a new connection meets the requirements.
    async fn check_server(
        &self,
        mut connection: CommandConnection,
    ) -> Result<(CommandConnection, ServerFacts), PortError> {
        self.0.has_replied.store(true, Ordering::Release);

        // Check every new connection: the address may now lead to another server, or to a reconfigured one.
        // To test that `EVAL` and `EVALSHA` are allowed, run the primary probe's script on any key of this node.
        let keys = Keys::new(&self.config().prefix, &self.config().cluster);
        let key = keys.map(|keys| keys.members()).unwrap_or_default();
        let mut checks = redis::pipe();
        checks
            .cmd("INFO")
            .add_command(probe::script(&key))
            .add_command(probe::by_hash(&key));
        let replies = self
            .exchange(&mut connection.redis, &mut checks)
            .await
            .map_err(setup_error)?;

        let mut replies = replies.into_iter();
        let mut info = match replies.next() {
            Some(Ok(info)) => redis::from_redis_value::<String>(info).map_err(|_| unreadable(self.peer()))?,
            Some(Err(CallError::Failed(failure))) => return Err(failure.error),
            Some(Err(_)) | None => return Err(unreadable(self.peer())),
        };
        if !check::reports_eviction_policy(&info)
            && let Ok(Some(policy)) = connect::read_setting(&mut connection.redis, "maxmemory-policy").await
        {
            info.push_str(&format!("\nmaxmemory_policy:{policy}"));
        }

        if self.config().sentinel_primary.is_some() && !check::is_primary(&info) {
            return Err(PortError::Unavailable(format!(
                "{} is not a primary, although the Sentinels named it: wait for the failover to end",
                self.peer()
            )));
        }
        let facts = check::verify(self.peer(), &info, self.config().any_eviction_policy).map_err(PortError::Refused)?;

        // A server that rejects scripts is unusable, unless it is still loading its data. Other reasons to reject a
        // write may be temporary, and each call reports them.
        let is_loading = info.lines().any(|line| line.trim_end() == "loading:1");
        for reply in replies {
            if let Err(CallError::Failed(failure)) = reply
                && let PortError::Refused(_) = failure.error
                && !is_loading
            {
                return Err(failure.error);
            }
        }

        if let Some(run_id) = facts.run_id {
            self.sample_address(&connection.redis, run_id).await?;
        }

        if self.connection_number() == 0
            && let Some(warning) = log_space::check(self.config(), self.address(), &mut connection.redis, &info).await
        {
            tracing::warn!(address = %self.address(), "{warning}");
        }
        Ok((connection, facts))
    }

    pub(crate) async fn open_command_connection(
        &self,
        shared: &SharedConnection,
    ) -> Result<CommandConnection, PortError> {
        self.open_watching_connection(shared, |_| {}).await
    }

    /// Opens a further connection for commands, to the same data as `shared`. `on_invalidation` gets the content of
    /// each `CLIENT TRACKING` invalidation, before any later reply is returned. It must not block.
    pub(super) async fn open_watching_connection(
        &self,
        shared: &SharedConnection,
        on_invalidation: impl Fn(&[Value]) + Send + Sync + 'static,
    ) -> Result<CommandConnection, PortError> {
        let connection = self.open_with_invalidations(on_invalidation).await?;
        self.check_new_connection(shared, &connection.redis).await?;
        Ok(connection)
    }

    async fn open_with_invalidations(
        &self,
        on_invalidation: impl Fn(&[Value]) + Send + Sync + 'static,
    ) -> Result<CommandConnection, PortError> {
        let closed = Arc::new(AtomicBool::new(false));
        let on_push = {
            let closed = Arc::clone(&closed);
            move |push: PushInfo| {
                match push.kind {
                    PushKind::Disconnection => closed.store(true, Ordering::Release),
                    PushKind::Invalidate => on_invalidation(&push.data),
                    _ => {}
                }
                Ok::<(), ()>(())
            }
        };
        let redis = self.open(self.settings().set_push_sender(on_push)).await?;
        Ok(CommandConnection { redis, closed })
    }

    /// Opens a separate connection for pub/sub messages. `receive` must not block.
    pub(crate) async fn open_subscriber_connection(
        &self,
        response_timeout: Duration,
        receive: impl Fn(PushInfo) + Send + Sync + 'static,
    ) -> Result<connect::Connection, PortError> {
        let settings = self
            .settings()
            .set_response_timeout(Some(response_timeout))
            .set_push_sender(move |push| {
                receive(push);
                Ok::<(), ()>(())
            });
        let connection = self.open(settings).await?;
        // No proof rests on pub/sub, so it need not wait for a shared connection.
        if let Some(shared) = self.current_connection() {
            self.check_new_connection(&shared, &connection).await?;
        }
        Ok(connection)
    }

    /// Opens a connection without checking where it leads.
    pub(super) async fn open_unchecked(&self) -> Result<connect::Connection, PortError> {
        self.open(self.settings()).await
    }

    fn settings(&self) -> AsyncConnectionConfig {
        connect::timeouts(self.config()).set_concurrency_limit(MAX_CONCURRENT_REQUESTS)
    }

    async fn open(&self, settings: AsyncConnectionConfig) -> Result<connect::Connection, PortError> {
        connect::open(self.config(), self.address(), self.certificate_name(), &settings).await
    }
}
