//! Reads the server's variables `AUTHMESH_REDIS_*`.

use std::path::PathBuf;

use authmesh_core::BuildError;
use authmesh_core::setup::file::{
    check_certificate, check_password, check_private_key, check_readable, read_certificate_chain, read_private_key,
};
use authmesh_core::setup::values;
use authmesh_core::setup::variables::Variables;

use crate::config::Credentials;
use crate::files::check_roots;
use crate::{ConnectError, RedisConfig, Secret, check_client_certificate};

const URL: &str = "AUTHMESH_REDIS_URL";
const CERT_FILE: &str = "AUTHMESH_REDIS_CLIENT_CERT_FILE";
const KEY_FILE: &str = "AUTHMESH_REDIS_CLIENT_KEY_FILE";
const CREDENTIALS: [&str; 3] = [
    "AUTHMESH_REDIS_USERNAME",
    "AUTHMESH_REDIS_PASSWORD",
    "AUTHMESH_REDIS_PASSWORD_FILE",
];
const SENTINEL_CREDENTIALS: [&str; 3] = [
    "AUTHMESH_REDIS_SENTINEL_USERNAME",
    "AUTHMESH_REDIS_SENTINEL_PASSWORD",
    "AUTHMESH_REDIS_SENTINEL_PASSWORD_FILE",
];

impl RedisConfig {
    /// `None` if the variables configure no Redis. For `join_from_env`.
    #[doc(hidden)]
    pub fn from_variables(env: &mut Variables) -> Result<Option<Self>, BuildError> {
        // As in the server, settings with a default are allowed without Redis.
        let prefix = env.string("AUTHMESH_REDIS_PREFIX", values::node_name)?;
        let log_entries = env.count("AUTHMESH_REDIS_LOG_ENTRIES", Self::LOG_ENTRIES)?;
        let connect_timeout = env.duration("AUTHMESH_REDIS_CONNECT_TIMEOUT")?;
        let response_timeout = env.duration("AUTHMESH_REDIS_RESPONSE_TIMEOUT")?;

        let urls = env.list(URL)?;
        let Some((first, others)) = urls.split_first() else {
            return env.reject_section("AUTHMESH_REDIS_", URL).map(|()| None);
        };
        let config = Self::new(first)
            .and_then(|config| config.seeds(others))
            .map_err(|error| blame(env, error))?;
        // Servers use only database 0, and the URL is written to the note about Redis.
        if config.database != 0 || urls.iter().any(|url| url.contains(['@', '?', '#'])) {
            let problem = "may have only a host and a port: put credentials into AUTHMESH_REDIS_USERNAME and \
                           AUTHMESH_REDIS_PASSWORD_FILE";
            return Err(BuildError::new(URL, problem));
        }

        let config = Self {
            credentials: read_credentials(env, CREDENTIALS)?,
            sentinel_primary: env.string("AUTHMESH_REDIS_SENTINEL_PRIMARY", check_name)?,
            sentinel_credentials: read_credentials(env, SENTINEL_CREDENTIALS)?,
            ca_file: env.file("AUTHMESH_REDIS_CA_FILE", check_roots)?,
            client_certificate: read_client_certificate(env)?,
            prefix: prefix.unwrap_or(config.prefix),
            log_entries: log_entries.unwrap_or(config.log_entries),
            connect_timeout: connect_timeout.unwrap_or(config.connect_timeout),
            response_timeout: response_timeout.unwrap_or(config.response_timeout),
            any_eviction_policy: env.flag("AUTHMESH_DANGER_ANY_EVICTION_POLICY")?.unwrap_or_default(),
            ..config
        };
        config.check().map_err(|error| blame(env, error))?;
        Ok(Some(config))
    }
}

/// As in the server, the password takes precedence over its file.
fn read_credentials(
    env: &mut Variables,
    [username, password, file]: [&'static str; 3],
) -> Result<Credentials, BuildError> {
    let password = env.password(password)?.map(Secret::new);
    let password_file = match &password {
        Some(_) => env.file(file, check_readable).map(|_| None)?,
        None => env.file(file, check_password)?,
    };
    Ok(Credentials {
        username: env.string(username, check_name)?,
        password,
        password_file,
    })
}

fn check_name(name: &str) -> Result<(), String> {
    if !RedisConfig::is_plain_name(name) {
        return Err("has a space, a control character or a non-ASCII character".to_owned());
    }
    values::check_length(name, RedisConfig::MAX_NAME_BYTES)
}

fn read_client_certificate(env: &mut Variables) -> Result<Option<(PathBuf, PathBuf)>, BuildError> {
    let (certificate, key) = match (
        env.file(CERT_FILE, check_certificate)?,
        env.file(KEY_FILE, check_private_key)?,
    ) {
        (None, None) => return Ok(None),
        (Some(_), None) => return Err(BuildError::new(KEY_FILE, format!("is missing, but {CERT_FILE} is set"))),
        (None, Some(_)) => return Err(BuildError::new(CERT_FILE, format!("is missing, but {KEY_FILE} is set"))),
        (Some(certificate), Some(key)) => (certificate, key),
    };

    if let (Ok(chain), Ok(key)) = (read_certificate_chain(&certificate), read_private_key(&key)) {
        check_client_certificate(&chain, &key)
            .map_err(|reason| BuildError::new(CERT_FILE, format!("names a certificate that {reason}")))?;
    }
    Ok(Some((certificate, key)))
}

fn blame(env: &Variables, error: ConnectError) -> BuildError {
    let ConnectError::Setting { setting, what } = error else {
        return BuildError::new(URL, error.to_string());
    };
    match setting {
        "seeds" => BuildError::new(URL, what),
        "client_certificate" => BuildError::new(CERT_FILE, what),
        "replica_wait" => env.error(
            "redis.response_timeout",
            format!("must be at least {:?}", RedisConfig::MIN_RESPONSE_TIMEOUT),
        ),
        _ => env.error(&format!("redis.{setting}"), what),
    }
}
