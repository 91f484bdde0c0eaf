//! Redis settings.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo};
use zeroize::Zeroizing;

use crate::address::Address;
use crate::connect::ConnectorCache;
use crate::error::ConnectError;
use crate::runtime::HomeRuntime;

const MAX_SEEDS: usize = 32;
const DEFAULT_REPLICA_WAIT: Duration = Duration::from_millis(100);
/// The maximum of `reconnect_after`: how long a node may keep using the old server after a DNS or proxy failover.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(30);

/// A password. Its `Debug` output is redacted, and it is wiped from memory when dropped.
#[derive(Clone)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Wraps a password.
    #[must_use]
    pub fn new(secret: impl Into<String>) -> Self {
        Self(Zeroizing::new(secret.into()))
    }

    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(redacted)")
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) password_file: Option<PathBuf>,
}

/// How to connect to Redis and use it. The documentation of each setter ends with the default.
///
/// A Redis Cluster needs no setting: the adapter detects it from the first server that responds. Redis Sentinel needs
/// [`RedisConfig::sentinel_primary`].
///
/// Every new connection rereads the password and certificate files, so rotating them needs no restart. While a file is
/// unusable, its last usable content is used.
#[derive(Debug, Clone)]
#[must_use = "settings do nothing until `RedisAdapter::connect`"]
pub struct RedisConfig {
    pub(crate) tls: bool,
    /// The servers to contact first: the address of the URL, then those of [`RedisConfig::seeds`].
    pub(crate) seeds: Vec<Address>,
    pub(crate) database: i64,
    pub(crate) credentials: Credentials,
    /// If set, the `seeds` are Sentinels that monitor a primary of this name.
    pub(crate) sentinel_primary: Option<String>,
    pub(crate) sentinel_credentials: Credentials,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) client_certificate: Option<(PathBuf, PathBuf)>,
    /// The last usable content of the password and TLS files.
    pub(crate) connector_cache: ConnectorCache,
    /// Runs every task that opens a connection.
    pub(crate) runtime: HomeRuntime,
    pub(crate) cluster: String,
    pub(crate) prefix: String,
    pub(crate) log_entries: usize,
    pub(crate) members: usize,
    pub(crate) connect_timeout: Duration,
    pub(crate) response_timeout: Duration,
    pub(crate) replica_wait: Duration,
    pub(crate) reconnect_after: Duration,
    pub(crate) any_eviction_policy: bool,
}

impl RedisConfig {
    /// The limits of `log_entries`. The server's settings and the variables use these constants too.
    #[doc(hidden)]
    pub const LOG_ENTRIES: RangeInclusive<usize> = 128..=1_000_000;
    /// The limits of both timeouts.
    #[doc(hidden)]
    pub const TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(60);
    /// The shortest `response_timeout` unless `replica_wait` is lowered, which only Rust code can do.
    #[doc(hidden)]
    pub const MIN_RESPONSE_TIMEOUT: Duration = DEFAULT_REPLICA_WAIT.saturating_mul(2);
    /// The prefix of a URL without TLS.
    #[doc(hidden)]
    pub const PLAIN_SCHEME: &str = "redis://";
    /// The prefix of a URL with TLS.
    #[doc(hidden)]
    pub const TLS_SCHEME: &str = "rediss://";
    /// The longest name of a user or a primary in the server's settings and the variables.
    #[doc(hidden)]
    pub const MAX_NAME_BYTES: usize = 256;

    /// Whether the name of a user or a primary has only allowed characters.
    #[doc(hidden)]
    #[must_use]
    pub fn is_plain_name(name: &str) -> bool {
        name.bytes().all(|byte| byte.is_ascii_graphic())
    }

    /// Settings for `redis://[user[:password]@]host[:port][/database]`, or `rediss://` for TLS. The URL names a single
    /// server, or any server of a Redis Cluster. With TLS, each server's certificate must be signed by an authority
    /// that the machine trusts (or by that of [`RedisConfig::ca_file`]). It must be valid for the host of the URL or,
    /// in a Redis Cluster, for the host that the server announces. Default port: 6379.
    ///
    /// # Errors
    /// When the URL is invalid. The error does not repeat the URL, which may contain a password.
    pub fn new(url: &str) -> Result<Self, ConnectError> {
        let (tls, address, info) = parse("url", url)?;
        let settings = info.redis_settings();
        Ok(Self {
            tls,
            seeds: vec![address],
            database: settings.db(),
            credentials: Credentials {
                username: settings.username().map(str::to_owned),
                password: settings.password().map(Secret::new),
                password_file: None,
            },
            sentinel_primary: None,
            sentinel_credentials: Credentials::default(),
            ca_file: None,
            client_certificate: None,
            connector_cache: ConnectorCache::default(),
            runtime: HomeRuntime::default(),
            cluster: "authmesh".into(),
            prefix: "authmesh".into(),
            log_entries: 4096,
            members: 1024,
            connect_timeout: Duration::from_secs(1),
            response_timeout: Duration::from_secs(1),
            replica_wait: DEFAULT_REPLICA_WAIT,
            reconnect_after: MAX_CONNECTION_AGE,
            any_eviction_policy: false,
        })
    }

    /// Up to 31 more servers of the same Redis Cluster, or more Sentinels, to connect to while the first is unavailable.
    /// They use the same credentials as the first. Do not set this for a single server. Default: none.
    ///
    /// # Errors
    /// When a URL is invalid, has credentials or a database, or differs from the first in its use of TLS.
    pub fn seeds<U: AsRef<str>>(mut self, urls: impl IntoIterator<Item = U>) -> Result<Self, ConnectError> {
        for url in urls {
            let (tls, address, info) = parse("seeds", url.as_ref())?;
            let settings = info.redis_settings();
            if settings.username().is_some() || settings.password().is_some() || settings.db() != 0 {
                return Err(ConnectError::setting(
                    "seeds",
                    format!("{address}: leave out credentials and database; those of redis.url apply"),
                ));
            }
            if tls != self.tls {
                return Err(ConnectError::setting(
                    "seeds",
                    format!("{address}: either all addresses must use TLS (rediss://) or none"),
                ));
            }
            if !self.seeds.contains(&address) {
                self.seeds.push(address);
            }
        }
        Ok(self)
    }

    /// The ACL user. Default: that of the URL, else Redis' user `default`.
    pub fn username(mut self, username: impl Into<String>) -> Self {
        self.credentials.username = Some(username.into());
        self
    }

    /// The password. Default: that of the URL, else none.
    pub fn password(mut self, password: Secret) -> Self {
        self.credentials.password = Some(password);
        self
    }

    /// A file that contains only the password; a line break at the end is ignored. It takes precedence over
    /// [`RedisConfig::password`]. Default: none.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.credentials.password_file = Some(path.into());
        self
    }

    /// Finds the primary through Redis Sentinel. `name` is the one from `sentinel monitor`. The URL and the
    /// [`seeds`](RedisConfig::seeds) are then the addresses of Sentinels. The URL's credentials and database still apply
    /// to Redis, and the TLS settings apply to both. Default: no Sentinel.
    ///
    /// ```
    /// # use authmesh_redis::{ConnectError, RedisConfig};
    /// let config = RedisConfig::new("rediss://sentinel-1.example.com:26379")?
    ///     .seeds(["rediss://sentinel-2.example.com:26379", "rediss://sentinel-3.example.com:26379"])?
    ///     .sentinel_primary("mymaster")
    ///     .sentinel_password_file("/run/secrets/sentinel-password")
    ///     .password_file("/run/secrets/redis-password");
    /// # Ok::<(), ConnectError>(())
    /// ```
    pub fn sentinel_primary(mut self, name: impl Into<String>) -> Self {
        self.sentinel_primary = Some(name.into());
        self
    }

    /// The ACL user at the Sentinels. Default: their user `default`.
    pub fn sentinel_username(mut self, username: impl Into<String>) -> Self {
        self.sentinel_credentials.username = Some(username.into());
        self
    }

    /// The password of the Sentinels, which never get the password of Redis. Default: none.
    pub fn sentinel_password(mut self, password: Secret) -> Self {
        self.sentinel_credentials.password = Some(password);
        self
    }

    /// Like [`RedisConfig::password_file`], for the Sentinels. Default: none.
    pub fn sentinel_password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.sentinel_credentials.password_file = Some(path.into());
        self
    }

    /// A file with the certificates (PEM) of the authorities that may sign the servers' certificates. It **replaces**
    /// the authorities that the machine trusts. Requires TLS. Default: the machine's authorities.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(path.into());
        self
    }

    /// Files with this client's certificate (PEM, with its intermediates) and its private key (PEM), for servers that
    /// require one. Requires TLS. Default: none.
    pub fn client_certificate(mut self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.client_certificate = Some((certificate.into(), key.into()));
        self
    }

    /// The name of the authmesh cluster (not of a Redis Cluster), 1 to 64 bytes. It must match the node's cluster
    /// name. Several clusters can share a Redis. Default: `authmesh`.
    pub fn cluster(mut self, cluster: impl Into<String>) -> Self {
        self.cluster = cluster.into();
        self
    }

    /// The prefix of every key, 1 to 64 letters, digits, `.`, `_` or `-`. Default: `authmesh`.
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// How many entries each of the 64 channels of the revocation log keeps, 128 to 1,000,000. A node that misses
    /// trimmed entries loads all revocations of the channel again. Default: 4,096.
    pub fn log_entries(mut self, entries: usize) -> Self {
        self.log_entries = entries;
        self
    }

    /// The maximum number of authmesh nodes that can register themselves in Redis, 1 to 65,536. Default: 1,024.
    pub fn members(mut self, members: usize) -> Self {
        self.members = members;
        self
    }

    /// Timeout for connecting, including authentication, 10 ms to 60 s. Default: 1 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Timeout for a reply, 10 ms to 60 s, and at least twice [`RedisConfig::replica_wait`]. Default: 1 s.
    pub fn response_timeout(mut self, timeout: Duration) -> Self {
        self.response_timeout = timeout;
        self
    }

    /// How long a write to the revocation log waits for one replica to confirm it (`WAIT`), 1 ms to half of the
    /// response timeout. Without replicas, writes do not wait. Default: 100 ms.
    pub fn replica_wait(mut self, timeout: Duration) -> Self {
        self.replica_wait = timeout;
        self
    }

    /// How long to use a connection before connecting to its address again, 1 s to 30 s. This is how a node notices that
    /// an address now leads to another server or Redis Cluster while the old one still responds. Default: 30 s.
    pub fn reconnect_after(mut self, time: Duration) -> Self {
        self.reconnect_after = time;
        self
    }

    /// Accepts a Redis whose `maxmemory-policy` may evict revocations and logs. **Redis can then lose a revocation**,
    /// which nodes notice only afterwards. Default: `false`; such a Redis is rejected.
    pub fn danger_any_eviction_policy(mut self, allow: bool) -> Self {
        self.any_eviction_policy = allow;
        self
    }

    /// How long before `reconnect_after` a renewal begins, so that it is done in time.
    pub(crate) fn renewal_margin(&self) -> Duration {
        self.reconnect_after / 6
    }

    /// The name of this Redis for error messages, without credentials.
    pub(crate) fn peer(&self) -> String {
        if let Some(name) = &self.sentinel_primary {
            return format!("Redis primary \"{name}\"");
        }
        match &self.seeds[..] {
            [only] => format!("Redis at {only}"),
            [first, other_seeds @ ..] => format!("Redis at {first} and {} more", other_seeds.len()),
            [] => "Redis".to_owned(),
        }
    }

    /// Validates the settings. The setters accept any value.
    pub(crate) fn check(&self) -> Result<(), ConnectError> {
        check_range("log_entries", self.log_entries, Self::LOG_ENTRIES)?;
        check_range("members", self.members, 1..=65_536)?;
        check_range("seeds", self.seeds.len(), 1..=MAX_SEEDS)?;
        self.check_durations()?;
        self.check_tls_files()?;
        self.check_sentinel()
    }

    fn check_durations(&self) -> Result<(), ConnectError> {
        for (setting, timeout) in [
            ("connect_timeout", self.connect_timeout),
            ("response_timeout", self.response_timeout),
        ] {
            if !Self::TIMEOUTS.contains(&timeout) {
                return Err(ConnectError::setting(
                    setting,
                    format!("is {timeout:?}: choose a time from 10 ms to 60 s"),
                ));
            }
        }

        if !(Duration::from_secs(1)..=MAX_CONNECTION_AGE).contains(&self.reconnect_after) {
            return Err(ConnectError::setting(
                "reconnect_after",
                format!(
                    "is {:?}: choose a time from 1 s to {MAX_CONNECTION_AGE:?}",
                    self.reconnect_after
                ),
            ));
        }

        let max = self.response_timeout / 2;
        if !(Duration::from_millis(1)..=max).contains(&self.replica_wait) {
            return Err(ConnectError::setting(
                "replica_wait",
                format!(
                    "is {:?}: choose a time from 1 ms to {max:?}, half of redis.response_timeout",
                    self.replica_wait
                ),
            ));
        }
        Ok(())
    }

    fn check_tls_files(&self) -> Result<(), ConnectError> {
        for (setting, is_set) in [
            ("ca_file", self.ca_file.is_some()),
            ("client_certificate", self.client_certificate.is_some()),
        ] {
            if is_set && !self.tls {
                return Err(ConnectError::setting(
                    setting,
                    "requires TLS: write rediss:// in redis.url, or remove this setting",
                ));
            }
        }
        Ok(())
    }

    fn check_sentinel(&self) -> Result<(), ConnectError> {
        let Credentials {
            username,
            password,
            password_file,
        } = &self.sentinel_credentials;
        let problem = match &self.sentinel_primary {
            Some(name) if name.is_empty() || !Self::is_plain_name(name) => {
                "must be the name from `sentinel monitor`, in ASCII and without spaces"
            }
            None if username.is_some() || password.is_some() || password_file.is_some() => {
                "is missing, but the Sentinels have credentials: set it, or remove them"
            }
            _ => return Ok(()),
        };
        Err(ConnectError::setting("sentinel_primary", problem))
    }
}

fn check_range(setting: &'static str, value: usize, range: RangeInclusive<usize>) -> Result<(), ConnectError> {
    if range.contains(&value) {
        return Ok(());
    }

    let (min, max) = range.into_inner();
    Err(ConnectError::setting(
        setting,
        format!("is {value}: choose a value from {min} to {max}"),
    ))
}

/// Returns whether the URL uses TLS, its address, and its other settings. The error omits the URL.
fn parse(setting: &'static str, url: &str) -> Result<(bool, Address, ConnectionInfo), ConnectError> {
    let error = |problem: &str| ConnectError::setting(setting, problem);
    if !url.starts_with(RedisConfig::PLAIN_SCHEME) && !url.starts_with(RedisConfig::TLS_SCHEME) {
        return Err(error("must begin with redis:// or, for TLS, rediss://"));
    }

    let info = url.into_connection_info().map_err(|_| {
        error("is not a valid Redis URL: write redis://HOST:PORT, and percent-encode special characters in a password")
    })?;
    let (tls, address) = match info.addr() {
        ConnectionAddr::Tcp(host, port) => (false, Address::new(host, *port)),
        ConnectionAddr::TcpTls {
            host,
            port,
            insecure: false,
            ..
        } => (true, Address::new(host, *port)),
        _ => return Err(error("disables certificate checks: remove #insecure")),
    };
    Ok((tls, address, info))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_password_is_never_shown() {
        let config = RedisConfig::new("rediss://node:s3cret@redis.example.com:6380/2").unwrap();
        assert!(config.tls);
        assert_eq!(config.seeds, [Address::new("redis.example.com", 6380)]);
        assert_eq!(config.database, 2);
        let config = config.password(Secret::new("s3cret too"));
        let shown = format!("{config:?} {}", config.peer());
        assert!(shown.contains("redis.example.com"), "{shown}");
        assert!(!shown.contains("s3cret"), "{shown}");
    }

    #[test]
    fn invalid_url_is_rejected_and_not_echoed() {
        for url in [
            "",
            "localhost",
            "http://u:s3cret@h",
            "unix:///s3cret",
            "redis://u:s3cret@",
            "redis://u:s3cret@h:99999",
            "redis://u:s3cret@h/not-a-number",
            "rediss://u:s3cret@h/#insecure",
        ] {
            let error = RedisConfig::new(url).map(|config| config.peer()).unwrap_err();
            assert!(error.to_string().starts_with("redis.url: "), "{url}: {error}");
            assert!(!error.to_string().contains("s3cret"), "{error}");
        }
    }

    #[test]
    fn settings_out_of_range_are_named() {
        let config = || RedisConfig::new("redis://127.0.0.1:1").unwrap();
        assert_eq!(config().check(), Ok(()));
        let wrong = [
            (config().log_entries(0), "log_entries"),
            (config().members(0), "members"),
            (config().connect_timeout(Duration::ZERO), "connect_timeout"),
            (config().response_timeout(Duration::MAX), "response_timeout"),
            (config().replica_wait(Duration::from_millis(501)), "replica_wait"),
            (config().reconnect_after(Duration::from_secs(31)), "reconnect_after"),
            (config().sentinel_primary("my master"), "sentinel_primary"),
            (config().sentinel_password_file("password"), "sentinel_primary"),
            (config().ca_file("ca.pem"), "ca_file"),
            (config().client_certificate("c.pem", "k.pem"), "client_certificate"),
            (
                config()
                    .seeds((2..40).map(|n| format!("redis://127.0.0.1:{n}")))
                    .unwrap(),
                "seeds",
            ),
        ];
        for (config, setting) in wrong {
            let error = config.check().unwrap_err().to_string();
            assert!(error.starts_with(&format!("redis.{setting}: ")), "{error}");
        }
    }

    #[test]
    fn further_addresses_have_no_settings_of_their_own() {
        let config = || RedisConfig::new("redis://node:s3cret@a").unwrap();
        let seeds = config()
            .seeds(["redis://a:6379", "redis://b", "redis://c:1"])
            .unwrap()
            .seeds;
        assert_eq!(
            seeds,
            [Address::new("a", 6379), Address::new("b", 6379), Address::new("c", 1)]
        );
        for url in ["redis://:s3cret@b", "redis://b/3", "rediss://b", "b:6379"] {
            let error = config().seeds([url]).unwrap_err().to_string();
            assert!(error.starts_with("redis.seeds: "), "{error}");
            assert!(!error.contains("s3cret"), "{error}");
        }
    }
}
