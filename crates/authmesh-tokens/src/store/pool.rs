//! A node's pool of connections to PostgreSQL.
//!
//! Callers share the connections that the server grants, even if it grants fewer than the pool's limit. A caller never
//! waits for one particular connection: background tasks open connections, and the first connection that becomes ready
//! goes to the caller that has waited longest.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use sqlx::{Connection as _, PgConnection};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, timeout};

use super::StoreError;
use super::postgres::{ISOLATION_LEVEL, is_standby, statement_timeout};
use super::server::{NewConnection, Password, Server};
use super::sql::{is_broken, to_store_error};

const PING_AFTER_IDLE: Duration = Duration::from_secs(1);
/// Timeout for a ping or a close.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// A server that takes longer than this to accept a connection counts as unreachable.
const SLOW_CONNECT: Duration = Duration::from_secs(1);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The reconnect delay after a rejection, such as a wrong password, which only an operator can fix.
const REJECTED_RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Idle connections are closed, because other nodes may need them. The last idle connection is kept for longer.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
const LAST_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Older connections are closed (recycled), so that some nodes cannot hold all of the server's connections forever.
const MAX_LIFETIME: Duration = Duration::from_secs(30);
/// A connection that rejects writes is replaced only after this age, so a read-only database causes few reconnects.
const READ_ONLY_LIFETIME: Duration = Duration::from_millis(500);
/// The lifetime of a connection while the server is out of connections and callers are waiting.
const SHORTAGE_LIFETIME: Duration = Duration::from_secs(1);
/// During a shortage, how long a connection is kept while no caller needs it.
const SHORTAGE_IDLE_TIMEOUT: Duration = Duration::from_millis(200);
/// The shortest time between closing two connections for their age, so that they are not all closed at once.
const MIN_RECYCLE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a shortage lasts after the server has reported that it is out of connections.
const SHORTAGE_DURATION: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct ConnectionPool(Arc<PoolInner>);

struct PoolInner {
    server: Arc<Server>,
    capacity: u32,
    /// One permit for each connection that may exist.
    connection_permits: Arc<Semaphore>,
    /// One permit for each idle connection. The semaphore serves callers in FIFO order.
    ready: Semaphore,
    state: Mutex<State>,
    /// The error of the latest attempt to connect, if it failed.
    last_error: watch::Sender<Option<StoreError>>,
}

#[derive(Default)]
struct State {
    /// Ordered by last use, most recent last.
    idle: Vec<PooledConnection>,
    waiters: usize,
    connect_tasks: usize,
    /// When `connect_tasks` last rose from zero.
    connect_start: Option<Instant>,
    /// Whether an [`IdleReaper`] is running.
    has_reaper: bool,
    shortage_until: Option<Instant>,
    /// When a connection was last closed because of its age.
    recycled_at: Option<Instant>,
    is_closed: bool,
}

impl State {
    fn has_shortage(&self) -> bool {
        self.shortage_until.is_some_and(|until| Instant::now() < until)
    }
}

struct PooledConnection {
    connection: PgConnection,
    /// Whether the connection leads to PostgreSQL itself, and not to a pooler such as PgBouncer.
    is_direct: bool,
    /// The `limit` of the last [`Checkout::connection_with_timeout`] that has set `statement_timeout`, if any.
    timeout: Option<Duration>,
    opened_at: Instant,
    used_at: Instant,
    _permit: OwnedSemaphorePermit,
}

/// A borrowed connection. Unless a statement has succeeded on it, it is pinged before it returns to the pool.
pub(super) struct Checkout {
    pool: ConnectionPool,
    /// `None` if the connection was discarded.
    entry: Option<PooledConnection>,
    has_succeeded: bool,
}

impl ConnectionPool {
    pub(super) fn new(server: Server, capacity: u32) -> Self {
        let capacity = capacity.max(1);
        Self(Arc::new(PoolInner {
            server: Arc::new(server),
            capacity,
            connection_permits: Arc::new(Semaphore::new(capacity as usize)),
            ready: Semaphore::new(0),
            state: Mutex::default(),
            last_error: watch::Sender::default(),
        }))
    }

    /// A new, empty pool for the same database. An argument of `None` keeps the current value.
    pub(super) fn rebuild(&self, capacity: Option<u32>, password: Option<Password>) -> Self {
        Self::new(self.0.server.rebuild(password), capacity.unwrap_or(self.0.capacity))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Whether the last attempt to connect failed, or the current attempts are slow.
    pub(super) fn is_unreachable(&self) -> bool {
        let state = self.state();
        let is_slow =
            state.connect_tasks > 0 && state.connect_start.is_some_and(|since| since.elapsed() > SLOW_CONNECT);
        is_slow || self.0.last_error.borrow().is_some()
    }

    pub(super) fn last_error_message(&self) -> Option<String> {
        match &*self.0.last_error.borrow() {
            Some(StoreError::Unavailable(msg) | StoreError::Refused(msg) | StoreError::Table(msg)) => Some(msg.clone()),
            None => None,
        }
    }

    /// Waits for a working connection. Fails only if the pool is closed, or has none and the server rejects new ones.
    pub(super) async fn acquire(&self) -> Result<Checkout, StoreError> {
        loop {
            let mut checkout = self.next_checkout().await?;
            let Some(entry) = &mut checkout.entry else { continue };
            if entry.used_at.elapsed() < PING_AFTER_IDLE {
                return Ok(checkout);
            }
            // This query is the ping. The server may be gone, or may have become a standby.
            if let Ok(Ok(false)) = timeout(PING_TIMEOUT, is_standby(&mut entry.connection)).await {
                return Ok(checkout);
            }
            checkout.entry = None;
            self.drop_idle();
        }
    }

    async fn next_checkout(&self) -> Result<Checkout, StoreError> {
        let closed = || StoreError::Unavailable("the store was closed".into());
        if self.state().is_closed {
            return Err(closed());
        }
        if let Ok(permit) = self.0.ready.try_acquire() {
            permit.forget();
            return Ok(self.check_out(self.state().idle.pop()));
        }
        let mut last_error = self.0.last_error.subscribe();
        let _guard = WaitGuard::new(self);
        let mut ready = std::pin::pin!(self.0.ready.acquire());
        loop {
            tokio::select! {
                biased;
                permit = &mut ready => {
                    permit.map_err(|_| closed())?.forget();
                    return Ok(self.check_out(self.state().idle.pop()));
                }
                // Cannot fail, because `self` owns the sender.
                _ = last_error.changed() => {
                    let error = last_error.borrow_and_update().clone();
                    // Waiting does not help if the server has rejected the connection, or the table is unusable.
                    if let Some(error @ (StoreError::Refused(_) | StoreError::Table(_))) = error && !self.has_connection() {
                        return Err(error);
                    }
                }
            }
        }
    }

    fn check_out(&self, entry: Option<PooledConnection>) -> Checkout {
        Checkout {
            pool: self.clone(),
            entry,
            has_succeeded: false,
        }
    }

    /// Whether there is a connection, idle or in use: a permit that is neither free nor held by a connect task.
    fn has_connection(&self) -> bool {
        let state = self.state();
        self.0.capacity as usize > self.0.connection_permits.available_permits() + state.connect_tasks
    }

    /// Opens connections for the waiting callers. After a failure, only one attempt runs at a time.
    fn open_for_waiters(&self) {
        let is_failing = self.0.last_error.borrow().is_some();
        loop {
            let mut state = self.state();
            let has_enough_tasks = state.connect_tasks >= state.waiters || (is_failing && state.connect_tasks > 0);
            if has_enough_tasks || state.is_closed {
                return;
            }
            let Ok(permit) = Arc::clone(&self.0.connection_permits).try_acquire_owned() else {
                return;
            };

            if state.connect_tasks == 0 {
                state.connect_start = Some(Instant::now());
            }
            state.connect_tasks += 1;
            drop(state);
            spawn(ConnectTask(self.clone()).open(permit));
        }
    }

    /// Connects once, for the task that detects the end of an outage.
    pub(super) async fn try_to_connect(&self) -> Result<(), StoreError> {
        let new_connection = self.0.server.open().await.map_err(|error| to_store_error(&error))?;
        self.clear_error();
        if let Ok(permit) = Arc::clone(&self.0.connection_permits).try_acquire_owned() {
            self.put(PooledConnection::new(new_connection, permit));
        }
        Ok(())
    }

    /// Makes a connection available to the next caller.
    fn put(&self, entry: PooledConnection) {
        let mut state = self.state();
        if state.is_closed {
            return;
        }
        state.idle.push(entry);
        self.0.ready.add_permits(1);
        if !state.has_reaper {
            state.has_reaper = true;
            drop(state);
            spawn(IdleReaper(Some(Arc::downgrade(&self.0))).run());
        }
    }

    /// Takes a connection back, or closes it if it is too old, so that other nodes can connect.
    fn release(&self, mut entry: PooledConnection) {
        let now = Instant::now();
        entry.used_at = now;

        let mut state = self.state();
        let (lifetime, min_interval) = match (state.has_shortage(), state.waiters) {
            (false, _) => (MAX_LIFETIME, MIN_RECYCLE_INTERVAL),
            (true, 0) => (SHORTAGE_IDLE_TIMEOUT, Duration::ZERO),
            (true, _) => (SHORTAGE_LIFETIME, MIN_RECYCLE_INTERVAL),
        };
        let is_due =
            entry.opened_at.elapsed() > lifetime && state.recycled_at.is_none_or(|last| last.elapsed() >= min_interval);
        if is_due {
            state.recycled_at = Some(now);
        }
        let should_close = is_due || state.is_closed;
        drop(state);

        if should_close {
            self.replace(entry);
        } else {
            self.put(entry);
        }
    }

    /// Closes a connection in the background, and opens another if a caller is waiting.
    fn replace(&self, entry: PooledConnection) {
        let pool = self.clone();
        spawn(async move {
            entry.close().await;
            pool.open_for_waiters();
        });
    }

    fn clear_error(&self) {
        self.0.last_error.send_if_modified(|error| error.take().is_some());
    }

    /// Takes the connection that has been idle longest, if `is_due` accepts it.
    fn take_oldest(&self, is_due: impl FnOnce(&State, &PooledConnection) -> bool) -> Option<PooledConnection> {
        let permit = self.0.ready.try_acquire().ok()?;
        let mut state = self.state();
        if !is_due(&state, state.idle.first()?) {
            return None;
        }
        permit.forget();
        Some(state.idle.remove(0))
    }

    fn drop_idle(&self) {
        while self.take_oldest(|_, _| true).is_some() {}
    }

    /// Closes the connections after their running statements have finished.
    pub(super) async fn close(&self) {
        self.state().is_closed = true;
        while let Some(entry) = self.take_oldest(|_, _| true) {
            entry.close().await;
        }
        // Do not wait for a slow attempt to connect.
        let _ = timeout(PING_TIMEOUT, self.0.connection_permits.acquire_many(self.0.capacity)).await;
        self.0.ready.close();
    }
}

impl PooledConnection {
    fn new(new_connection: NewConnection, permit: OwnedSemaphorePermit) -> Self {
        let now = Instant::now();
        Self {
            connection: new_connection.connection,
            is_direct: new_connection.is_direct,
            timeout: None,
            opened_at: now,
            used_at: now,
            _permit: permit,
        }
    }

    /// Closes gracefully. Otherwise the server would log a broken connection.
    async fn close(self) {
        let _ = timeout(PING_TIMEOUT, self.connection.close()).await;
    }
}

/// Counts a caller in [`State::waiters`] until the guard is dropped.
struct WaitGuard<'a>(&'a ConnectionPool);

impl<'a> WaitGuard<'a> {
    fn new(pool: &'a ConnectionPool) -> Self {
        pool.state().waiters += 1;
        pool.open_for_waiters();
        Self(pool)
    }
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        self.0.state().waiters -= 1;
    }
}

/// Opens a connection. Decrements [`State::connect_tasks`] on drop, because the task may be cancelled with its runtime.
struct ConnectTask(ConnectionPool);

impl Drop for ConnectTask {
    fn drop(&mut self) {
        self.0.state().connect_tasks -= 1;
    }
}

impl ConnectTask {
    async fn open(self, permit: OwnedSemaphorePermit) {
        let pool = self.0.clone();
        loop {
            let error = match pool.0.server.open().await {
                Ok(new_connection) => {
                    pool.clear_error();
                    pool.put(PooledConnection::new(new_connection, permit));
                    break;
                }
                Err(error) => error,
            };
            if is_shortage_error(&error) {
                pool.state().shortage_until = Some(Instant::now() + SHORTAGE_DURATION);
            }
            let error = to_store_error(&error);
            let pause = match error {
                StoreError::Unavailable(_) => RECONNECT_DELAY,
                _ => REJECTED_RECONNECT_DELAY,
            };
            pool.0.last_error.send_replace(Some(error));
            // All failed tasks but one exit, so that only one keeps retrying.
            if pool.state().connect_tasks == 1 {
                sleep(pause).await;
                if pool.state().waiters > 0 {
                    continue;
                }
            }
            drop(permit);
            break;
        }
        drop(self);
        // A caller may have started to wait in the meantime, relying on this task.
        pool.open_for_waiters();
    }
}

/// Whether the server is out of connections: too_many_connections, or PgBouncer's max_client_conn.
fn is_shortage_error(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Database(error)
        if error.code().is_some_and(|code| code == "53300") || error.message().contains("max_client_conn"))
}

/// The task that closes idle connections. If it is cancelled, `drop` resets `has_reaper`. `None`: `run` has reset it.
struct IdleReaper(Option<Weak<PoolInner>>);

impl Drop for IdleReaper {
    fn drop(&mut self) {
        if let Some(inner) = self.0.take().and_then(|inner| inner.upgrade()) {
            ConnectionPool(inner).state().has_reaper = false;
        }
    }
}

impl IdleReaper {
    async fn run(mut self) {
        let mut pause = SHORTAGE_IDLE_TIMEOUT;
        loop {
            sleep(pause).await;
            let Some(pool) = self.0.as_ref().and_then(Weak::upgrade).map(ConnectionPool) else {
                return;
            };
            while let Some(entry) = pool.take_oldest(is_idle_too_long) {
                entry.close().await;
            }

            let mut state = pool.state();
            if state.idle.is_empty() {
                state.has_reaper = false;
                self.0 = None;
                return;
            }
            pause = if state.has_shortage() {
                SHORTAGE_IDLE_TIMEOUT
            } else {
                IDLE_CHECK_INTERVAL
            };
        }
    }
}

fn is_idle_too_long(state: &State, entry: &PooledConnection) -> bool {
    let idle_timeout = match state.idle.len() {
        _ if state.has_shortage() => SHORTAGE_IDLE_TIMEOUT,
        1 => LAST_IDLE_TIMEOUT,
        _ => IDLE_TIMEOUT,
    };
    entry.used_at.elapsed() > idle_timeout
}

/// Like `tokio::spawn`, but drops the task if there is no runtime. `Drop` implementations call this, and must not
/// panic.
fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = Handle::try_current() {
        runtime.spawn(task);
    }
}

impl Checkout {
    /// Whether the connection can keep prepared statements.
    pub(super) fn is_direct(&self) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.is_direct)
    }

    /// Returns the connection. On a direct connection this also sets the isolation level, and a statement timeout,
    /// because the server does not notice that a caller has stopped waiting.
    pub(super) async fn connection_with_timeout(&mut self, limit: Duration) -> Result<&mut PgConnection, sqlx::Error> {
        let entry = self.entry.as_mut().ok_or(sqlx::Error::PoolClosed)?;
        if entry.is_direct && entry.timeout != Some(limit) {
            let set = sqlx::AssertSqlSafe(format!(
                "SET {}; SET SESSION CHARACTERISTICS AS TRANSACTION {ISOLATION_LEVEL}",
                statement_timeout(limit)
            ));
            sqlx::raw_sql(set).execute(&mut entry.connection).await?;
            entry.timeout = Some(limit);
        }
        Ok(&mut entry.connection)
    }

    /// Closes a connection that has rejected a write as read-only, unless it is new. Returns whether it was closed. A
    /// connection keeps the `default_transaction_read_only` with which it began, so a new one may accept the write.
    pub(super) fn close_read_only(&mut self) -> bool {
        let Some(entry) = self
            .entry
            .take_if(|entry| entry.opened_at.elapsed() > READ_ONLY_LIFETIME)
        else {
            return false;
        };

        self.pool.replace(entry);
        true
    }

    /// Records the result of a statement, and discards the connection if it broke or timed out.
    pub(super) fn record_result<T>(&mut self, result: &Result<Result<T, sqlx::Error>, Elapsed>) {
        match result {
            Ok(Ok(_)) => self.has_succeeded = true,
            Ok(Err(error)) if !is_broken(error) => {}
            // The idle connections may be broken too.
            _ => {
                self.entry = None;
                self.pool.drop_idle();
            }
        }
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        let pool = self.pool.clone();
        match self.entry.take() {
            // The connection was discarded, so its permit is free.
            None => pool.open_for_waiters(),
            Some(entry) if self.has_succeeded => pool.release(entry),
            Some(mut entry) => spawn(async move {
                match timeout(PING_TIMEOUT, entry.connection.ping()).await {
                    Ok(Ok(())) => pool.release(entry),
                    _ => {
                        drop(entry);
                        pool.open_for_waiters();
                    }
                }
            }),
        }
    }
}
