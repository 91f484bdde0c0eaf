//! Runs SQL statements through a pooler, such as PgBouncer, and on connections that the application supplies.
//!
//! Each statement is an unnamed prepared statement. It runs in a transaction, because sqlx sends it in two parts
//! (prepare and execute), and a pooler must pass both to the same server connection.

use std::fmt;
use std::io;
use std::time::Duration;

use authmesh_proto::time::Unix;
use sqlx::{ConnectOptions as _, Connection as _, PgConnection, PgPool, Row as _, Transaction};

use super::Row;
use super::statements::{CallerStatements, PgSession, SqlFuture, Statements as _};
use crate::value::TokenId;

/// How much longer the server's statement timeout is than the caller's timeout.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);

/// A write that has waited for another one must see its result. At the stricter levels, which can be the default of a
/// database or a role, it fails instead.
pub(super) const ISOLATION_LEVEL: &str = "ISOLATION LEVEL READ COMMITTED";

// SQLSTATE codes.
const FEATURE_NOT_SUPPORTED: &str = "0A000";
const READ_ONLY_SQL_TRANSACTION: &str = "25006";
const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";

/// Selects how a transaction begins, so that it fails on a standby (a read replica).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Begin {
    /// `BEGIN READ WRITE`, which a standby rejects. A lagging standby may still show a revoked token as valid.
    ForRead,
    /// No access mode. A read-only server rejects the write itself.
    ForWrite,
}

/// Reported as an I/O error, so that it is retried: the server may be promoted, or replaced by the primary.
#[derive(Debug)]
struct StandbyError;

impl fmt::Display for StandbyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the server is a standby, which lags behind: connect to the primary")
    }
}

impl std::error::Error for StandbyError {}

pub(super) fn standby_error() -> sqlx::Error {
    sqlx::Error::Io(io::Error::other(StandbyError))
}

/// Whether a standby rejected the statement, which then had no effect.
pub(super) fn is_from_standby(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Io(error) if error.get_ref().is_some_and(|error| error.is::<StandbyError>()))
}

/// Whether the server is a standby. The query is a single message, so it works through any pooler.
pub(super) async fn is_standby(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    sqlx::raw_sql("SELECT pg_is_in_recovery()")
        .fetch_one(connection)
        .await?
        .try_get(0)
}

/// Converts a read-only error to the standby error if the server has become a standby.
pub(super) async fn detect_standby<T>(
    connection: &mut PgConnection,
    result: Result<T, sqlx::Error>,
) -> Result<T, sqlx::Error> {
    match result {
        Err(error) if has_code(&error, READ_ONLY_SQL_TRANSACTION) && is_standby(connection).await? => {
            Err(standby_error())
        }
        result => result,
    }
}

fn has_code(error: &sqlx::Error, code: &str) -> bool {
    matches!(error, sqlx::Error::Database(error) if error.code().is_some_and(|actual| actual == code))
}

/// Checks that a new connection reaches a primary.
pub(super) async fn try_to_connect(pool: &PgPool) -> Result<(), sqlx::Error> {
    let mut connection = pool.connect_options().connect().await?;
    if is_standby(&mut connection).await? {
        Err(standby_error())
    } else {
        Ok(())
    }
}

/// The server-side timeout setting for a statement whose caller waits for `caller_timeout`.
pub(super) fn statement_timeout(caller_timeout: Duration) -> String {
    format!("statement_timeout = {}", (caller_timeout + TIMEOUT_MARGIN).as_millis())
}

/// Begins a transaction, during which a pooler keeps the same server connection.
pub(super) async fn begin(
    connection: &mut PgConnection,
    mode: Begin,
    caller_timeout: Option<Duration>,
) -> Result<Transaction<'_, sqlx::Postgres>, sqlx::Error> {
    let mut begin = match mode {
        Begin::ForRead => format!("BEGIN {ISOLATION_LEVEL}, READ WRITE"),
        Begin::ForWrite => format!("BEGIN {ISOLATION_LEVEL}"),
    };
    if let Some(caller_timeout) = caller_timeout {
        begin = format!("{begin}; SET LOCAL {}", statement_timeout(caller_timeout));
    }

    connection
        .begin_with(sqlx::AssertSqlSafe(begin))
        .await
        .map_err(|error| {
            if has_code(&error, FEATURE_NOT_SUPPORTED) {
                standby_error()
            } else {
                error
            }
        })
}

/// Runs one method of `Statements` in a new transaction, and commits it.
macro_rules! in_own_transaction {
    ($connection:expr, $begin:expr, $timeout:expr, $statement:ident ( $($argument:expr),* )) => {
        async {
            let mut transaction = $crate::store::postgres::begin($connection, $begin, $timeout).await?;
            let result = PgSession::unnamed(&mut transaction).$statement($($argument),*).await?;
            transaction.commit().await?;
            Ok(result)
        }
    };
}
pub(super) use in_own_transaction;

/// Whether the application has begun a transaction, through sqlx or with its own `BEGIN`, which sqlx does not track.
async fn is_in_transaction(connection: &mut PgConnection) -> Result<bool, sqlx::Error> {
    if connection.is_in_transaction() {
        return Ok(true);
    }
    let result = sqlx::raw_sql("SAVEPOINT authmesh").execute(connection).await;
    match result {
        Ok(_) => Ok(true),
        Err(error) if has_code(&error, NO_ACTIVE_SQL_TRANSACTION) => Ok(false),
        Err(error) => Err(error),
    }
}

impl CallerStatements for PgConnection {
    fn row(&mut self, id: TokenId) -> SqlFuture<'_, Option<Row>> {
        Box::pin(async move {
            if is_in_transaction(self).await? {
                return PgSession::unnamed(self).get(id).await;
            }
            in_own_transaction!(self, Begin::ForRead, None, get(id)).await
        })
    }

    /// Revokes the token records of `owner` that have one of these kinds, and returns their IDs.
    fn end_rows<'a>(&'a mut self, owner: &'a str, kinds: [&'a str; 2], now: Unix) -> SqlFuture<'a, Vec<TokenId>> {
        Box::pin(async move {
            if is_in_transaction(self).await? {
                return PgSession::unnamed(self).end(owner, kinds, now).await;
            }
            in_own_transaction!(self, Begin::ForWrite, None, end(owner, kinds, now)).await
        })
    }
}
