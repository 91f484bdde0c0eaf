//! Opens connections to PostgreSQL, or to a pooler in front of it, such as PgBouncer.
//!
//! sqlx names the prepared statements of each connection `sqlx_s_1`, `sqlx_s_2` and so on. Behind a transaction pooler,
//! such a name may refer to another client's statement, which would run instead of ours. So only direct connections to
//! PostgreSQL keep prepared statements.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::str::FromStr as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use authmesh_core::internal::text;
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, PgConnection, Row as _};
use tokio::task::JoinSet;
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::postgres::standby_error;
use super::url::PostgresUrl;

/// After this long without a response, another attempt starts in parallel. It may reach another address or host.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Limit on the total number of attempts while hosts do not respond. With more hosts than this, each gets one attempt.
const MAX_ATTEMPTS: usize = 5;
const MAX_PASSWORD_BYTES: u64 = 4096;

/// A startup setting that detects poolers: they ignore or reject it, so it reaches PostgreSQL only on a direct
/// connection. It is harmless, since the token table has no floating-point column. No other client uses this value.
const MARKER_SETTING: &str = "extra_float_digits";
const MARKER_VALUE: i8 = -11;
/// Queries whether the server is a standby, whether it has received [`MARKER_SETTING`], and whether it allows writes.
/// Works through any pooler.
const DESCRIBE_SERVER: &str = "SELECT pg_is_in_recovery(), EXISTS (SELECT FROM pg_settings \
    WHERE name = 'extra_float_digits' AND setting = '-11' AND source = 'client'), \
    current_setting('transaction_read_only') = 'off'";

#[derive(Clone)]
pub(super) enum Password {
    /// sqlx takes the password from the URL, the environment or `.pgpass`.
    External,
    Text(Zeroizing<String>),
    /// Read for each connection, because the password may be rotated.
    File(PathBuf),
}

/// Opens connections to one database, whose URL may list several hosts.
pub(super) struct Server {
    url: PostgresUrl,
    password: Password,
    /// The index of the host that last accepted writes. That host is tried first.
    preferred_host: AtomicUsize,
    /// The last usable content of the password file. It is used while the file is unusable.
    last_password: Mutex<Option<Zeroizing<String>>>,
    /// Whether a connection was rejected because of [`MARKER_SETTING`]. Later connections omit the setting.
    rejects_marker: AtomicBool,
    /// Whether a pooler was detected before, so that this is logged only once.
    has_seen_pooler: AtomicBool,
}

/// A new connection to a server that is not a standby.
pub(super) struct NewConnection {
    pub(super) connection: PgConnection,
    /// Whether it leads to PostgreSQL itself, and can keep prepared statements.
    pub(super) is_direct: bool,
    accepts_writes: bool,
}

impl Server {
    /// Validates the URL. The error does not include the URL.
    pub(super) fn new(url: PostgresUrl, password: Password) -> Result<Self, sqlx::Error> {
        for host in 0..url.host_count() {
            PgConnectOptions::from_str(&url.host_url(host))?;
        }
        Ok(Self::with_valid_url(url, password))
    }

    /// The same database, with a new password if one is given.
    pub(super) fn rebuild(&self, password: Option<Password>) -> Self {
        Self::with_valid_url(self.url.clone(), password.unwrap_or_else(|| self.password.clone()))
    }

    fn with_valid_url(url: PostgresUrl, password: Password) -> Self {
        Self {
            url,
            password,
            preferred_host: AtomicUsize::new(0),
            last_password: Mutex::default(),
            rejects_marker: AtomicBool::new(false),
            has_seen_pooler: AtomicBool::new(false),
        }
    }

    /// Connects to the first host that accepts writes, or else to a primary that is set to read-only.
    pub(super) async fn open(self: &Arc<Self>) -> Result<NewConnection, sqlx::Error> {
        let host_count = self.url.host_count();
        let preferred_host = self.preferred_host.load(Ordering::Relaxed);
        let mut attempts = JoinSet::new();
        let mut attempt_count = 0;
        let mut read_only_fallback = None;
        let mut last_error = None;
        let mut should_hedge = false;

        loop {
            if attempt_count < host_count || (should_hedge && attempt_count < MAX_ATTEMPTS) {
                let server = Arc::clone(self);
                let host = (preferred_host + attempt_count) % host_count;
                attempts.spawn(async move { (host, timeout(CONNECT_TIMEOUT, server.connect(host)).await) });
                attempt_count += 1;
            }

            let result = timeout(HEDGE_DELAY, attempts.join_next()).await;
            should_hedge = result.is_err();
            // From the outside in: `HEDGE_DELAY`, whether a task ran, its panic, `CONNECT_TIMEOUT`, and its result.
            match result {
                Ok(Some(Ok((host, Ok(Ok(connection)))))) => {
                    if connection.accepts_writes || host_count == 1 {
                        self.preferred_host.store(host, Ordering::Relaxed);
                        return Ok(connection);
                    }
                    read_only_fallback = Some(connection);
                }
                Ok(Some(Ok((_, Ok(Err(error)))))) => last_error = Some(error),
                // An attempt timed out or panicked, or none is running.
                Ok(_) => {}
                Err(_) => continue,
            }

            if attempt_count >= host_count && attempts.is_empty() {
                return read_only_fallback.ok_or_else(|| {
                    last_error.unwrap_or_else(|| {
                        io::Error::new(io::ErrorKind::TimedOut, "the server does not respond").into()
                    })
                });
            }
        }
    }

    async fn connect(&self, host: usize) -> Result<NewConnection, sqlx::Error> {
        let options = self.options(host)?;
        let result = if self.rejects_marker.load(Ordering::Relaxed) {
            options.clone().extra_float_digits(None).connect().await
        } else {
            options.clone().extra_float_digits(MARKER_VALUE).connect().await
        };
        let mut connection = match result {
            Err(error) if is_marker_rejection(&error) => {
                self.rejects_marker.store(true, Ordering::Relaxed);
                options.extra_float_digits(None).connect().await?
            }
            result => result?,
        };

        let description = sqlx::raw_sql(DESCRIBE_SERVER).fetch_one(&mut connection).await?;
        let is_standby: bool = description.try_get(0)?;
        if is_standby {
            return Err(standby_error());
        }

        let is_direct: bool = description.try_get(1)?;
        if !is_direct && !self.has_seen_pooler.swap(true, Ordering::Relaxed) {
            let message =
                "the token records database is behind a connection pooler: each statement runs in its own transaction";
            tracing::info!(target: "authmesh::tokens", "{message}");
        }

        Ok(NewConnection {
            connection,
            is_direct,
            accepts_writes: description.try_get(2)?,
        })
    }

    /// The options for the host with this index. Rereads the TLS and password files, which may be rotated.
    fn options(&self, host: usize) -> Result<PgConnectOptions, sqlx::Error> {
        for (parameter, path) in self.url.files() {
            // Check the file here, because sqlx's error would not name it. The value may also be inline PEM.
            if !path.starts_with("-----BEGIN") {
                File::open(path).map_err(|error| configuration_error(format!("{parameter}: {path}: {error}")))?;
            }
        }
        let options = PgConnectOptions::from_str(&self.url.host_url(host))?.application_name("authmesh");
        Ok(match &self.password {
            Password::External => options,
            Password::Text(password) => options.password(password),
            Password::File(path) => {
                let mut last_password = self.last_password.lock();
                match read_password(path).map_err(|reason| format!("{}: {reason}", path.display())) {
                    Ok(password) => *last_password = Some(password),
                    Err(reason) if last_password.is_none() => return Err(configuration_error(reason)),
                    Err(error) => {
                        tracing::warn!(target: "authmesh::tokens", error, "cannot read the database password file; using the previous password");
                    }
                }
                options.password(last_password.as_deref().map_or("", |password| password))
            }
        })
    }
}

/// Parses the file in the same way as authmesh's other secret files.
fn read_password(path: &Path) -> Result<Zeroizing<String>, String> {
    let mut bytes = Zeroizing::new(Vec::new());
    File::open(path)
        .and_then(|file| file.take(MAX_PASSWORD_BYTES).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;

    let text = text::decode(&bytes).map_err(|error| error.to_string())?;
    text::line(&text)
        .map(|line| Zeroizing::new(line.to_owned()))
        .ok_or_else(|| "it must contain one line, the password".to_owned())
}

fn configuration_error(problem: String) -> sqlx::Error {
    sqlx::Error::Configuration(problem.into())
}

/// PgBouncer rejects the setting unless it is listed in `ignore_startup_parameters`.
fn is_marker_rejection(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Database(error) if error.message().contains(MARKER_SETTING))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_unusable_new_file_keeps_the_former_password() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        let url = PostgresUrl::parse("postgres://auth@127.0.0.1:1/auth").unwrap();
        let server = Server::new(url, Password::File(path.clone())).unwrap();
        assert!(server.options(0).is_err());
        std::fs::write(&path, "one").unwrap();
        assert!(server.options(0).is_ok());
        std::fs::write(&path, "").unwrap();
        assert!(server.options(0).is_ok());
    }
}
