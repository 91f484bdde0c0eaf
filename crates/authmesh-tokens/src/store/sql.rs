//! The token table in PostgreSQL or SQLite, with timeouts and retries.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::text::tls_in_words;
use authmesh_core::ports::BoxFuture;
use authmesh_core::setup::certificates::ClientCertificate;
use authmesh_core::setup::file::check_password;
use authmesh_core::setup::reload::WatchedFiles;
use authmesh_proto::time::Unix;
use sqlx::error::DatabaseError;
use sqlx::migrate::MigrateError;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqlitePoolOptions, SqliteSynchronous};
use sqlx::{PgConnection, PgPool, SqliteConnection, SqlitePool};
use tokio::time::{Instant, sleep, timeout_at};
use zeroize::Zeroizing;

use super::outage::Outage;
use super::pool::ConnectionPool;
use super::pooler::{refuses_login, refuses_transactions};
use super::postgres::{Begin, detect_standby, in_own_transaction, is_from_standby};
use super::probe::{Probe as _, probe_row};
use super::server::{Password, Server};
use super::statements::{CallerStatements, PgSession, Statements as _};
use super::url::PostgresUrl;
use super::{Row, Store, StoreError, Sweep, migrations};
use crate::value::{TokenId, random};

/// Default timeout for a statement, including the wait for a connection.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The upper limit for the statement timeout. sqlx's pool waits this long too, so that it never times out first.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a migration waits for a database that is starting.
const MIGRATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The default pool size. Ten nodes fit into PostgreSQL's default limit of 100 connections.
const DEFAULT_POOL_SIZE: u32 = 8;
/// The delay before a retry. The first retries skip it, because they only discard connections that a restart broke.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The table in a database. Cheap to clone.
#[derive(Clone)]
pub struct SqlStore {
    pub(super) pool: Pool,
    pub(super) timeout: Duration,
    /// The circuit breaker, which makes calls fail immediately while the database is down.
    pub(super) outage: Arc<Outage>,
    /// Whether the store may reopen a read-only SQLite connection. `false` for the application's own pool, whose
    /// connections may have their own settings.
    may_reopen: bool,
    password_file: Option<PathBuf>,
    certificate: Option<ClientCertificate>,
}

#[derive(Clone)]
pub(super) enum Pool {
    Postgres(ConnectionPool),
    /// The application's own PostgreSQL pool, which may connect through a pooler such as PgBouncer.
    External(PgPool),
    Sqlite(SqlitePool),
}

impl fmt::Debug for SqlStore {
    // The options of a pool contain the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.pool {
            Pool::Postgres(_) | Pool::External(_) => "SqlStore(PostgreSQL)",
            Pool::Sqlite(_) => "SqlStore(SQLite)",
        })
    }
}

/// Uses your own pool. It must connect to the primary, because a replica may show a revoked key as valid. It may
/// connect through a pooler, so each statement runs in its own transaction.
impl From<PgPool> for SqlStore {
    fn from(pool: PgPool) -> Self {
        Self::from_pool(Pool::External(pool))
    }
}

impl From<SqlitePool> for SqlStore {
    fn from(pool: SqlitePool) -> Self {
        Self::from_pool(Pool::Sqlite(pool))
    }
}

/// Your own database connection, for running a token operation inside your transaction: pass `&mut *tx`.
pub trait Connection: CallerStatements + Send {}

impl Connection for PgConnection {}
impl Connection for SqliteConnection {}

/// Runs a statement on a connection of the pool, within the timeout. Behind a pooler, the statement runs in its own
/// transaction, and `$begin` says whether that transaction reads or writes.
///
/// A server restart breaks all connections, so a statement that fails on a broken connection is retried. `$has_changed`
/// tells from the result whether the retry changed a row. If it did not, the first attempt may have made the change, so
/// the outcome is unknown and the call fails.
///
/// A connection can stay read-only after the database has become writable again, so it is replaced when it rejects a
/// write. The form `(store, statement, has_changed)` is for writes, and `(store, statement)` is for reads. A statement
/// that is safe to repeat passes a `has_changed` that is always true.
macro_rules! run_statement {
    ($store:ident, $begin:expr, $statement:ident ( $($argument:expr),* ), $has_changed:expr) => {
        Box::pin(async move {
            let deadline = Instant::now() + $store.timeout;
            let mut broken_count = 0;
            let mut is_uncertain = false;
            let mut may_reopen = $store.may_reopen;
            loop {
                let result = match &$store.pool {
                    Pool::Postgres(pool) => {
                        let checkout = $store.wait_for_connection(deadline, pool.acquire()).await;
                        let mut checkout = checkout.map_err(|error| after_attempts(error, $begin, is_uncertain))?;
                        let query = async {
                            let bypasses_pooler = checkout.is_direct();
                            let connection = checkout.connection_with_timeout($store.timeout).await?;
                            let result = if bypasses_pooler {
                                // Named prepared statements work only without a pooler.
                                PgSession::named(connection).$statement($($argument),*).await
                            } else {
                                let timeout = Some($store.timeout);
                                in_own_transaction!(connection, $begin, timeout, $statement($($argument),*)).await
                            };
                            detect_standby(connection, result).await
                        };
                        let result = timeout_at(deadline, query).await;
                        checkout.record_result(&result);
                        if matches!(&result, Ok(Err(error)) if is_read_only(error)) && checkout.close_read_only() {
                            continue;
                        }
                        result
                    }
                    Pool::External(pool) => {
                        let acquire = async { pool.acquire().await.map_err(|error| to_store_error(&error)) };
                        let mut connection = $store.wait_for_connection(deadline, acquire).await?;
                        let query = async {
                            let timeout = Some($store.timeout);
                            let result = in_own_transaction!(&mut connection, $begin, timeout, $statement($($argument),*)).await;
                            detect_standby(&mut connection, result).await
                        };
                        let result = timeout_at(deadline, query).await;
                        // After a timeout, the pool would otherwise wait for this connection indefinitely.
                        if result.is_err() || matches!(&result, Ok(Err(error)) if is_read_only(error)) {
                            connection.close_on_drop();
                        }
                        result
                    }
                    Pool::Sqlite(pool) => {
                        let acquire = async { pool.acquire().await.map_err(|error| to_store_error(&error)) };
                        let mut connection = $store.wait_for_connection(deadline, acquire).await?;
                        let result = timeout_at(deadline, connection.$statement($($argument),*)).await;
                        if may_reopen && matches!(&result, Ok(Err(error)) if is_read_only(error)) {
                            may_reopen = false;
                            connection.close_on_drop();
                            continue;
                        }
                        result
                    }
                };
                let Ok(result) = result else {
                    let message = format!("no response within {:?}", $store.timeout);
                    return Err(StoreError::Unavailable(message));
                };
                match result {
                    Err(error) if is_broken(&error) => {
                        broken_count += 1;
                        // A standby (a read-only replica) counts as a broken connection, but has changed nothing.
                        is_uncertain |= !is_from_standby(&error);
                        let pause = if broken_count > $store.pool.max_broken_connections() { RETRY_DELAY } else { Duration::ZERO };
                        if Instant::now() + pause >= deadline {
                            return Err(to_store_error(&error));
                        }
                        sleep(pause).await;
                    }
                    Ok(result) if is_uncertain && !$has_changed(&result) => {
                        let message = "the connection broke, and the change may or may not have been applied";
                        return Err(StoreError::Unavailable(message.into()));
                    }
                    result => {
                        $store.outage.record_response();
                        return result.map_err(|error| after_attempts(to_store_error(&error), $begin, is_uncertain));
                    }
                }
            }
        })
    };
    ($store:ident, $statement:ident ( $($argument:expr),* ), $has_changed:expr) => {
        run_statement!($store, Begin::ForWrite, $statement($($argument),*), $has_changed)
    };
    ($store:ident, $statement:ident ( $($argument:expr),* )) => {
        run_statement!($store, Begin::ForRead, $statement($($argument),*), |_: &_| true)
    };
}

/// The rejection of a retry does not show that the first attempt of a write has changed nothing.
fn after_attempts(error: StoreError, begin: Begin, is_uncertain: bool) -> StoreError {
    if is_uncertain && matches!(begin, Begin::ForWrite) && !error.is_outcome_unknown() {
        StoreError::Unavailable(format!("the connection broke during a change, and then {error}"))
    } else {
        error
    }
}

impl Pool {
    /// How many broken connections a caller may encounter after a server restart.
    fn max_broken_connections(&self) -> u32 {
        match self {
            // The first broken connection makes the pool discard its idle connections.
            Self::Postgres(_) => 1,
            Self::External(pool) => pool.size(),
            Self::Sqlite(_) => 0,
        }
    }
}

impl SqlStore {
    fn from_pool(pool: Pool) -> Self {
        Self {
            pool,
            timeout: DEFAULT_TIMEOUT,
            outage: Arc::default(),
            may_reopen: false,
            password_file: None,
            certificate: None,
        }
    }

    /// The timeout for a statement, including the wait for a connection. At most 10 min. Default: 5 s.
    #[must_use]
    pub fn statement_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(MAX_TIMEOUT);
        self
    }

    /// A store for `postgres://user:password@host/database` or `sqlite:///path/to/file`. It connects on the first
    /// statement. A missing SQLite file is created.
    ///
    /// # Errors
    /// When the URL is invalid.
    pub fn new(url: &str) -> Result<Self, StoreError> {
        for parameter in PostgresUrl::parse(url).iter().flat_map(PostgresUrl::ignored) {
            tracing::warn!(target: "authmesh::tokens", parameter, "a parameter of the database's URL has no effect");
        }
        Self::with_password(url, None)
    }

    /// [`SqlStore::new`] with a password that is not in the URL.
    ///
    /// # Errors
    /// When the URL is invalid.
    pub fn with_password(url: &str, password: Option<&str>) -> Result<Self, StoreError> {
        let invalid = |message: String| StoreError::Refused(format!("the URL of the database is invalid: {message}"));
        let certificate = ClientCertificate::for_database(url);

        if let Some(url) = PostgresUrl::parse(url) {
            let password = match password {
                Some(password) => Password::Text(Zeroizing::new(password.to_owned())),
                // The driver looks in the URL, the environment and `.pgpass`.
                None => Password::External,
            };
            let server = Server::new(url, password).map_err(|error| invalid(one_line(&error)))?;
            let pool = ConnectionPool::new(server, DEFAULT_POOL_SIZE);
            return Ok(Self {
                certificate,
                ..Self::from_pool(Pool::Postgres(pool))
            });
        }

        if !url.starts_with("sqlite:") {
            return Err(invalid("it must begin with postgres:// or sqlite://".into()));
        }
        let options = SqliteConnectOptions::from_str(url).map_err(|error| invalid(one_line(&error)))?;
        let folder = options.get_filename().parent();
        if let Some(folder) = folder.filter(|folder| !folder.as_os_str().is_empty() && !Path::is_dir(folder)) {
            return Err(invalid(format!("there is no directory {}", folder.display())));
        }

        let options = options
            .create_if_missing(true)
            .journal_mode(SqliteJournalMode::Wal)
            // A power failure must not undo a revocation.
            .synchronous(SqliteSynchronous::Full)
            .busy_timeout(DEFAULT_TIMEOUT);
        // SQLite allows one writer at a time, so callers queue for one connection instead of competing for the lock.
        let pool = SqlitePoolOptions::new()
            .max_connections(1)
            .acquire_timeout(MAX_TIMEOUT)
            .idle_timeout(None)
            .max_lifetime(None)
            .connect_lazy_with(options);
        Ok(Self {
            may_reopen: true,
            ..pool.into()
        })
    }

    /// The maximum number of connections to PostgreSQL. Call this before the first statement. It has no effect on
    /// SQLite or on your own pool. Default: 8.
    #[must_use]
    pub fn connections(self, max: u32) -> Self {
        self.rebuild(Some(max), None)
    }

    /// A file that contains only the PostgreSQL password. Each new connection rereads it. Call this before the first
    /// statement. Default: none.
    #[must_use]
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        self.password_file = Some(path.clone());
        self.rebuild(None, Some(Password::File(path)))
    }

    /// Reports a file that would make the next connection fail.
    pub(crate) fn watch_files(&self, files: &WatchedFiles) {
        if let Some(path) = &self.password_file {
            files.watch_for_errors("tokens.password_file", path, "password", check_password);
        }
        if let Some(certificate) = self.certificate.clone() {
            certificate.watch(files);
        }
    }

    fn rebuild(mut self, max_connections: Option<u32>, password: Option<Password>) -> Self {
        if let Pool::Postgres(pool) = &self.pool {
            self.pool = Pool::Postgres(pool.rebuild(max_connections, password));
        }
        self
    }

    /// Creates the table, or upgrades its schema. Waits up to a minute for a database that is starting.
    ///
    /// # Errors
    /// When the database rejects the migration or is unavailable.
    pub async fn migrate(&self) -> Result<(), StoreError> {
        self.run_migrations().await
    }

    /// Boxed, so that the drivers are compiled only in this crate.
    fn run_migrations(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let result = match &self.pool {
                Pool::Postgres(pool) => {
                    let store = self.clone().statement_timeout(MIGRATION_TIMEOUT);
                    let deadline = Instant::now() + MIGRATION_TIMEOUT;
                    let mut checkout = store.wait_for_connection(deadline, pool.acquire()).await?;
                    match checkout.connection_with_timeout(MIGRATION_TIMEOUT).await {
                        Ok(connection) => migrations::run_on_postgres(connection).await,
                        Err(error) => Err(error.into()),
                    }
                }
                Pool::External(pool) => match pool.acquire().await {
                    Ok(mut connection) => migrations::run_on_postgres(&mut connection).await,
                    Err(error) => Err(error.into()),
                },
                Pool::Sqlite(pool) => migrations::sqlite_migrator().run(pool).await,
            };
            result.map_err(|error| match error {
                MigrateError::Execute(error) | MigrateError::ExecuteMigration(error, _) => to_store_error(&error),
                other => StoreError::Table(format!("the table could not be created: {other}")),
            })
        })
    }

    /// Checks that the table exists, and that this version can use it.
    ///
    /// # Errors
    /// [`StoreError::Table`] says what to do.
    pub async fn check(&self) -> Result<(), StoreError> {
        for warning in self.check_schema().await? {
            tracing::warn!(target: "authmesh::tokens", "{warning}");
        }
        Ok(())
    }

    /// Checks everything that a node needs from the database, without changing it. Returns warnings about problems
    /// that do not prevent creating, verifying or revoking tokens. For `authmesh doctor`.
    ///
    /// # Errors
    /// Says why token records do not work.
    #[doc(hidden)]
    pub async fn diagnose(&self) -> Result<Vec<String>, StoreError> {
        // Connecting would create the file.
        if let Pool::Sqlite(pool) = &self.pool
            && matches!(pool.connect_options().get_filename().try_exists(), Ok(false))
        {
            return Err(migrations::missing_table_error());
        }
        let mut warnings = self.check_schema().await?;
        self.probe().await?;
        // `probe` has tested writes. This tests the permission to delete rows, and its limit of 0 deletes nothing.
        if let Err(error) = self.sweep(Sweep::Owner(""), 0).await {
            warnings.push(format!(
                "nodes can delete neither old records nor those of a deleted user: {error}"
            ));
        }
        Ok(warnings)
    }

    /// Fails if this release cannot use the table. Otherwise returns warnings about the table.
    fn check_schema(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        Box::pin(async move {
            let latest_version: Result<_, StoreError> = run_statement!(self, latest_migration()).await;
            let latest_version = latest_version?;
            migrations::check(latest_version)?;
            let mut warnings = Vec::new();
            if !matches!(self.pool, Pool::Sqlite(_)) && migrations::has_locale_collation(latest_version) {
                let message = "the table for token records depends on the locale of the database server: run `authmesh tokens \
                 migrate` before you upgrade or change that server's operating system";
                warnings.push(message.to_owned());
            }
            if let Some(roles) = self.other_writers().await {
                warnings.push(format!(
                    "other database roles can write to the table for token records, so they can create API keys: run \
                 `authmesh tokens migrate`, and revoke the privileges of any remaining roles ({roles})"
                ));
            }
            Ok(warnings)
        })
    }

    /// Other database roles that can write to the table. A failed query gives `None`, so that it cannot stop a node.
    pub(super) async fn other_writers(&self) -> Option<String> {
        let roles: Result<_, StoreError> = run_statement!(self, other_writers()).await;
        roles.ok().flatten()
    }

    /// Closes the connections after their running statements have finished.
    pub async fn close(&self) {
        match &self.pool {
            Pool::Postgres(pool) => pool.close().await,
            Pool::External(pool) => pool.close().await,
            Pool::Sqlite(pool) => pool.close().await,
        }
    }
}

impl Store for SqlStore {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        run_statement!(self, insert(row), |is_new: &bool| *is_new)
    }

    fn insert_each<'a>(&'a self, rows: &'a [Row]) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        run_statement!(self, insert_each(rows), |new_ids: &Vec<_>| !new_ids.is_empty())
    }

    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        run_statement!(self, get(id))
    }

    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        run_statement!(self, list(owner, kind, limit))
    }

    fn get_each<'a>(&'a self, ids: &'a [TokenId]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        run_statement!(self, get_each(ids))
    }

    fn list_each<'a>(&'a self, owners: &'a [&'a str]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        run_statement!(self, list_each(owners))
    }

    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        run_statement!(self, page(after, limit))
    }

    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        run_statement!(self, swap(row), |is_swapped: &bool| *is_swapped)
    }

    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: Unix,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        run_statement!(self, end(owner, kinds, now), |ended: &Vec<_>| !ended.is_empty())
    }

    fn end_each<'a>(&'a self, rows: &'a [Row], now: Unix) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        run_statement!(self, end_each(rows, now), |ended: &Vec<_>| !ended.is_empty())
    }

    fn touch(&self, id: TokenId, used_at: Unix) -> BoxFuture<'_, Result<(), StoreError>> {
        run_statement!(self, touch(id, used_at), |(): &()| true)
    }

    fn touch_each<'a>(&'a self, ids: &'a [TokenId], used_at: Unix) -> BoxFuture<'a, Result<(), StoreError>> {
        run_statement!(self, touch_each(ids, used_at), |(): &()| true)
    }

    fn sweep<'a>(&'a self, filter: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        run_statement!(self, sweep(filter, limit), |_: &u64| true)
    }

    fn now(&self) -> BoxFuture<'_, Result<Option<Unix>, StoreError>> {
        // SQLite uses this machine's clock.
        if matches!(self.pool, Pool::Sqlite(_)) {
            return Box::pin(std::future::ready(Ok(None)));
        }
        let now: BoxFuture<'_, Result<i64, StoreError>> = run_statement!(self, now());
        Box::pin(async move { now.await.map(|now| Some(now.cast_unsigned())) })
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let row = &probe_row(random().map_err(|error| StoreError::Unavailable(error.to_string()))?);
            let result: Result<_, StoreError> = run_statement!(self, probe(row), |_: &_| true).await;
            result?
        })
    }
}

/// Whether the server has closed the connection. PostgreSQL may first send admin_shutdown, crash_shutdown or
/// cannot_connect_now. A pooler that lost its server connection may send a code of class 08.
pub(super) fn is_broken(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Io(_) => true,
        sqlx::Error::Database(error) => error.code().is_some_and(|code| {
            let is_refusal = refuses_transactions(&**error) || refuses_login(&**error);
            ["57P01", "57P02", "57P03"].contains(&&*code) || code.starts_with("08") && !is_refusal
        }),
        _ => false,
    }
}

/// Whether a write was rejected with PostgreSQL's read_only_sql_transaction, or with SQLITE_READONLY.
fn is_read_only(error: &sqlx::Error) -> bool {
    error
        .as_database_error()
        .and_then(DatabaseError::code)
        .is_some_and(|code| ["25006", "8"].contains(&&*code))
}

/// Converts a database error to a [`StoreError`] with a message that an operator can act on.
pub(crate) fn to_store_error(error: &sqlx::Error) -> StoreError {
    let sqlx::Error::Database(db_error) = error else {
        return match error {
            sqlx::Error::ColumnDecode { .. } | sqlx::Error::Encode(_) | sqlx::Error::InvalidArgument(_) => {
                StoreError::Refused(one_line(error))
            }
            sqlx::Error::Configuration(message) => StoreError::Refused(one_line(message)),
            // `tls_in_words` rephrases TLS errors for operators.
            _ => StoreError::Unavailable(tls_in_words(&one_line(error))),
        };
    };
    let code = db_error.code().unwrap_or_default();
    let message = one_line(&db_error.message());
    match &*code {
        // PostgreSQL's undefined_table; SQLite has no code of its own for it.
        "42P01" => migrations::missing_table_error(),
        "1" if message.starts_with("no such table") => migrations::missing_table_error(),
        // lock_not_available
        "55P03" => StoreError::Unavailable("another migration or a long transaction is using the table: try again".into()),
        _ if refuses_transactions(&**db_error) => StoreError::Refused(
            "the connection pooler does not allow transactions: set its pool_mode to transaction, or connect to PostgreSQL directly"
                .into(),
        ),
        _ if refuses_login(&**db_error) => StoreError::Refused(message),
        // PostgreSQL's classes for connection, resources, operator intervention and rollback.
        _ if matches!((code.len(), code.get(..2)), (5, Some("08" | "53" | "57" | "40"))) => StoreError::Unavailable(message),
        // SQLite's codes for busy and locked.
        "5" | "6" | "261" | "517" => StoreError::Unavailable(message),
        _ => StoreError::Refused(message),
    }
}

fn one_line(error: &impl fmt::Display) -> String {
    let line = error.to_string().replace(char::is_control, " ");
    line.chars().take(200).collect()
}
