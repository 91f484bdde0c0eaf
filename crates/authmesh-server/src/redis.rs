//! Converts the configuration to settings of the Redis adapter.

use authmesh_redis::{ConnectError, RedisConfig};

use crate::config::Config;

/// `None` if no Redis is configured.
pub(crate) fn settings(config: &Config) -> Result<Option<RedisConfig>, ConnectError> {
    let Some(redis) = &config.redis else {
        return Ok(None);
    };
    let Some((first, other_urls)) = redis.url.split_first() else {
        return Ok(None);
    };

    let mut settings = RedisConfig::new(first)?
        .seeds(other_urls)?
        .cluster(&config.cluster.name)
        .prefix(&redis.prefix)
        .log_entries(redis.log_entries)
        .connect_timeout(redis.connect_timeout)
        .response_timeout(redis.response_timeout)
        .danger_any_eviction_policy(config.danger.any_eviction_policy);

    if let Some(username) = &redis.username {
        settings = settings.username(username);
    }
    match (&redis.password, &redis.password_file) {
        (Some(password), _) => settings = settings.password(authmesh_redis::Secret::new(password.expose())),
        (None, Some(path)) => settings = settings.password_file(path),
        (None, None) => {}
    }

    if let Some(name) = &redis.sentinel_primary {
        settings = settings.sentinel_primary(name);
    }
    if let Some(username) = &redis.sentinel_username {
        settings = settings.sentinel_username(username);
    }
    match (&redis.sentinel_password, &redis.sentinel_password_file) {
        (Some(password), _) => settings = settings.sentinel_password(authmesh_redis::Secret::new(password.expose())),
        (None, Some(path)) => settings = settings.sentinel_password_file(path),
        (None, None) => {}
    }

    if let Some(path) = &redis.ca_file {
        settings = settings.ca_file(path);
    }
    if let (Some(certificate), Some(key)) = (&redis.client_cert_file, &redis.client_key_file) {
        settings = settings.client_certificate(certificate, key);
    }
    Ok(Some(settings))
}
