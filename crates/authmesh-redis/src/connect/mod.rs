//! Opens connections with the configured credentials and certificates.

mod endpoint;
mod names;
mod rejection;
mod resp3;
mod scheme;
mod tls;

use std::fmt;
use std::io::Read as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::internal::text;
use authmesh_core::ports::PortError;
use parking_lot::Mutex;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::io::tcp::{TcpSettings, socket2::TcpKeepalive};
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, IntoConnectionInfo, Pipeline, ProtocolVersion,
    RedisConnectionInfo, RedisError, RedisFuture, RedisResult, Value,
};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio_rustls::rustls::ClientConfig;
use zeroize::Zeroizing;

use crate::address::Address;
use crate::config::RedisConfig;
use crate::error;
use crate::reply::{bytes, pairs};
pub(crate) use endpoint::Endpoint;
pub(crate) use names::CertificateName;

/// How much of a password or certificate file is read.
const MAX_FILE_BYTES: u64 = 256 * 1024;
/// Load balancers drop connections that are silent for minutes.
const KEEPALIVE_AFTER_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The longest wait for a server before probing whether it expects the other scheme (TLS or plain text).
const MAX_PROBE_DELAY: Duration = Duration::from_millis(500);

/// Opens a connection within `connect_timeout`. `name` supplies the host names that the server's certificate may have,
/// and remembers the one that matched.
pub(crate) async fn open(
    config: &RedisConfig,
    address: &Address,
    name: &CertificateName,
    settings: &AsyncConnectionConfig,
) -> Result<Connection, PortError> {
    Connector::load(config)?
        .open(config, &Endpoint::direct(address), name, settings)
        .await
}

/// The settings of a connection with the configured timeouts.
pub(crate) fn timeouts(config: &RedisConfig) -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(Some(config.connect_timeout))
        .set_response_timeout(Some(config.response_timeout))
}

/// Reads a setting of the server. `None`: the server has no such setting. Most managed services reject `CONFIG`.
pub(crate) async fn read_setting(connection: &mut Connection, name: &str) -> RedisResult<Option<String>> {
    let reply: Value = redis::cmd("CONFIG")
        .arg("GET")
        .arg(name)
        .query_async(connection)
        .await?;
    let value = pairs(reply).and_then(|pair| bytes(pair.into_iter().nth(1)?));
    Ok(value.and_then(|value| String::from_utf8(value).ok()))
}

fn timeout_error(config: &RedisConfig, endpoint: &Endpoint) -> PortError {
    // A server without TLS may treat a TLS handshake as an incomplete command, and so never respond.
    let advice = if config.tls {
        "check redis.url; if the port does not use TLS, write redis:// there"
    } else {
        "check redis.url, and that Redis listens there"
    };
    let timeout = config.connect_timeout;
    PortError::Unavailable(format!(
        "Redis at {endpoint} cannot be reached: no connection within {timeout:?}; {advice}"
    ))
}

/// Tries the names that the server's certificate may contain, one after the other.
async fn connect(
    config: &RedisConfig,
    connector: &Connector,
    endpoint: &Endpoint,
    name: &CertificateName,
    settings: &AsyncConnectionConfig,
) -> Result<Connection, PortError> {
    let peer = format!("Redis at {endpoint}");
    let mut name_error = None;
    for host in name.candidates(config, &endpoint.address) {
        match connector.connect(&endpoint.target, &host, settings).await {
            Ok(connection) => {
                name.set_verified(host);
                return Ok(connection);
            }
            Err(error) if error::is_for_another_name(&error) => {
                name_error.get_or_insert(error);
            }
            Err(error) if error.is_timeout() => return Err(timeout_error(config, endpoint)),
            Err(error) => return Err(diagnose(connector, &endpoint.target, &host, &peer, &error).await),
        }
    }
    Err(match name_error {
        Some(error) => error::from_connect(&peer, &error),
        None => PortError::Unavailable(format!("{peer} has no host name")),
    })
}

/// Finds out why a connection failed. If the server accepted and then closed it, this probes the server for the reason.
async fn diagnose(connector: &Connector, address: &Address, host: &str, peer: &str, error: &RedisError) -> PortError {
    let fallback = error::from_connect(peer, error);
    if matches!(fallback, PortError::Refused(_)) || error.is_connection_refusal() || !error.is_connection_dropped() {
        return fallback;
    }
    let uses_tls = connector.tls.is_some();
    let mut diagnosis = scheme::mismatch(address, uses_tls).await;
    if diagnosis.is_none() && !uses_tls {
        // Redis may send an error before it closes a connection.
        diagnosis = rejection::read(address).await;
    }
    if diagnosis.is_none() && connector.is_resp3_rejected(address, host).await {
        return error::no_resp3(peer, "it answers PING, but closes the connection on HELLO");
    }
    diagnosis.unwrap_or(fallback)
}

/// Connection settings, with the password and certificates read from their files.
#[derive(Clone)]
pub(crate) struct Connector {
    redis: RedisConnectionInfo,
    tcp: TcpSettings,
    tls: Option<Arc<ClientConfig>>,
}

impl Connector {
    /// Reads the files again.
    pub(crate) fn load(config: &RedisConfig) -> Result<Self, PortError> {
        config.connector_cache.reload(config)
    }

    /// Like [`open`], for a chosen DNS record.
    pub(crate) async fn open(
        &self,
        config: &RedisConfig,
        endpoint: &Endpoint,
        name: &CertificateName,
        settings: &AsyncConnectionConfig,
    ) -> Result<Connection, PortError> {
        let timeout = config.connect_timeout;
        let probe = async {
            tokio::time::sleep(MAX_PROBE_DELAY.min(timeout / 2)).await;
            scheme::mismatch(&endpoint.target, config.tls).await
        };
        let attempt = async {
            tokio::select! {
                result = connect(config, self, endpoint, name, settings) => result,
                Some(mismatch) = probe => Err(mismatch),
            }
        };
        // Boxed, because it would enlarge the future of every request.
        let attempt = tokio::time::timeout(timeout, Box::pin(attempt)).await;
        attempt.unwrap_or_else(|_| Err(timeout_error(config, endpoint)))
    }

    fn new(config: &RedisConfig) -> Result<Self, PortError> {
        let mut redis = RedisConnectionInfo::default()
            .set_protocol(ProtocolVersion::RESP3)
            .set_db(config.database)
            .set_lib_name("authmesh", env!("CARGO_PKG_VERSION"));
        if let Some(username) = &config.credentials.username {
            redis = redis.set_username(username);
        }
        if let Some(path) = &config.credentials.password_file {
            redis = redis.set_password(read_password(path)?.as_str());
        } else if let Some(password) = &config.credentials.password {
            redis = redis.set_password(password.expose());
        }
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_AFTER_IDLE)
            .with_interval(KEEPALIVE_INTERVAL);
        Ok(Self {
            redis,
            // The client writes a pipeline in pieces. With Nagle's algorithm, the last piece would wait for an ACK.
            tcp: TcpSettings::default().set_nodelay(true).set_keepalive(keepalive),
            tls: config.tls.then(|| tls::settings(config)).transpose()?,
        })
    }

    /// `host`: the name that the server's certificate must contain.
    async fn connect(
        &self,
        address: &Address,
        host: &str,
        settings: &AsyncConnectionConfig,
    ) -> RedisResult<Connection> {
        let Some(tls) = &self.tls else {
            let info = ConnectionAddr::Tcp(address.host.clone(), address.port)
                .into_connection_info()?
                .set_tcp_settings(self.tcp.clone())
                .set_redis_settings(self.redis.clone());
            let redis = Client::open(info)?
                .get_multiplexed_async_connection_with_config(settings)
                .await?;
            return Ok(Connection { redis, driver: None });
        };
        let stream = tls::connect(address, host, tls, &self.tcp).await?;
        let (redis, driver) = MultiplexedConnection::new_with_config(&self.redis, stream, settings.clone()).await?;
        let driver = Some(Arc::new(AbortOnDrop(tokio::spawn(driver))));
        Ok(Connection { redis, driver })
    }

    async fn is_resp3_rejected(&self, address: &Address, host: &str) -> bool {
        let probe = async {
            std::io::Result::Ok(match &self.tls {
                Some(tls) => resp3::is_rejected_by(tls::connect(address, host, tls, &self.tcp).await?).await,
                None => resp3::is_rejected_by(TcpStream::connect((address.host.as_str(), address.port)).await?).await,
            })
        };
        // Boxed, because the TLS stream would enlarge the future of every request.
        Box::pin(probe).await.unwrap_or(false)
    }
}

/// The last connector whose password and certificate files were usable. It is the fallback if rereading them fails.
#[derive(Default)]
pub(crate) struct ConnectorCache(Mutex<Option<Connector>>);

impl ConnectorCache {
    fn reload(&self, config: &RedisConfig) -> Result<Connector, PortError> {
        let mut last_usable = self.0.lock();
        match (Connector::new(config), &*last_usable) {
            (Ok(connector), _) => {
                *last_usable = Some(connector.clone());
                Ok(connector)
            }
            (Err(error), Some(last_usable)) => {
                tracing::warn!(%error, "cannot reload the files for the Redis connection; using their previous content");
                Ok(last_usable.clone())
            }
            (Err(error), None) => Err(error),
        }
    }
}

/// A clone starts empty, because the cloned config may be changed to use other files.
impl Clone for ConnectorCache {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl fmt::Debug for ConnectorCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConnectorCache(redacted)")
    }
}

/// A connection to one server, shared by all clones. It closes when the last clone drops, even if replies are pending.
#[derive(Clone)]
pub(crate) struct Connection {
    redis: MultiplexedConnection,
    /// The I/O task of a TLS connection, aborted on drop. The `redis` crate only stops tasks that it spawned itself.
    #[expect(dead_code, reason = "only dropped")]
    driver: Option<Arc<AbortOnDrop>>,
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, command: &'a Cmd) -> RedisFuture<'a, Value> {
        self.redis.req_packed_command(command)
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.redis.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.redis.get_db()
    }
}

struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn read_password(path: &Path) -> Result<Zeroizing<String>, PortError> {
    let bytes = read("password_file", path)?;
    let refused = |problem: &str| PortError::Refused(format!("redis.password_file: {} {problem}", path.display()));
    let text = text::decode(&bytes).map_err(|error| refused(&error.to_string()))?;
    let text = Zeroizing::new(text.into_owned());
    let line = text::line(&text).ok_or_else(|| refused("must contain one line, the password"))?;
    Ok(Zeroizing::new(line.to_owned()))
}

/// Reads a PEM file. `extract` returns the expected blocks, or the problem. Errors name the `setting`.
fn read_pem(setting: &str, path: &Path, extract: fn(&[u8]) -> Result<String, String>) -> Result<Vec<u8>, PortError> {
    let pem = extract(&read(setting, path)?);
    pem.map(String::into_bytes)
        .map_err(|problem| PortError::Refused(format!("redis.{setting}: {} {problem}", path.display())))
}

fn read(setting: &str, path: &Path) -> Result<Zeroizing<Vec<u8>>, PortError> {
    let mut bytes = Zeroizing::new(Vec::new());
    let result = std::fs::File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    match result {
        Ok(_) => Ok(bytes),
        Err(error) => Err(PortError::Refused(format!(
            "redis.{setting}: {} cannot be read: {error}",
            path.display()
        ))),
    }
}

#[cfg(test)]
mod tests {

    use tokio_rustls::rustls::crypto::CryptoProvider;

    use super::*;

    #[test]
    fn tls_installs_no_global_crypto_provider() {
        let config = RedisConfig::new("rediss://127.0.0.1:1").unwrap();
        assert!(Connector::new(&config).unwrap().tls.is_some());
        assert!(CryptoProvider::get_default().is_none());
    }

    #[test]
    fn a_password_file_saved_by_any_editor_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        let utf16 = "\u{feff}s3 cret\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for bytes in [
            b"s3 cret".to_vec(),
            b"\xef\xbb\xbfs3 cret\r\n".to_vec(),
            b"s3 cret\n\n".to_vec(),
            utf16,
        ] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(read_password(&path).unwrap().as_str(), "s3 cret");
        }
    }

    #[test]
    fn unusable_new_files_leave_the_former_content_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("password");
        let config = RedisConfig::new("redis://127.0.0.1:1").unwrap().password_file(&path);
        let password = || {
            let connector = config.connector_cache.reload(&config)?;
            Ok::<_, PortError>(connector.redis.password().unwrap().to_owned())
        };
        password().unwrap_err();
        for (text, used) in [("one", "one"), ("", "one"), ("two", "two")] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(password().unwrap(), used);
        }
        std::fs::remove_file(&path).unwrap();
        assert_eq!(password().unwrap(), "two");
    }

    #[test]
    fn an_unusable_file_is_named_with_its_setting() {
        let generic = RedisConfig::new("redis://127.0.0.1:1").unwrap();
        let tls = RedisConfig::new("rediss://127.0.0.1:1").unwrap();
        let none = "/does/not/exist";
        let cases = [
            (
                generic.clone().password_file(none),
                "redis.password_file: /does/not/exist",
            ),
            (generic.password_file("/dev/null"), "one line"),
            (tls.clone().ca_file(none), "redis.ca_file: /does/not/exist"),
            (tls.clone().client_certificate(none, none), "redis.client_certificate: "),
            (tls.clone().ca_file("/dev/null"), "/dev/null contains no certificate"),
            (
                tls.client_certificate("/dev/null", "/dev/null"),
                "redis.client_certificate: /dev/null contains no certificate",
            ),
        ];
        for (config, says) in cases {
            let refused = Connector::new(&config).map(|_| ()).unwrap_err();
            assert!(
                matches!(&refused, PortError::Refused(text) if text.contains(says)),
                "{refused:?}"
            );
        }
    }
}
