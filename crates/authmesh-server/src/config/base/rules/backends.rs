//! Rules for the settings of gossip, Redis and the token database.

use authmesh_gossip::GossipConfig;
use authmesh_gossip::internal::SeedError;
use authmesh_redis::RedisConfig;
use authmesh_tokens::internal::{MAX_PREFIX_BYTES, is_valid_prefix};
use http::Uri;

use super::{MAX_URL_BYTES, ValidationResult, check_length, host_and_port, is_visible_ascii};

/// The longest host name with a port.
const MAX_SEED_BYTES: usize = GossipConfig::MAX_HOST_BYTES + ":65535".len();

/// The address of a possible cluster member: `host:port`.
pub(crate) fn gossip_seed(text: &str) -> ValidationResult {
    check_length(text, MAX_SEED_BYTES)?;
    if text.contains("://") {
        return Err("is a URL: write only host and port, as in \"authmesh.prod.svc:7946\"".into());
    }

    let message = match GossipConfig::check_seed_syntax(text) {
        Ok(()) => return Ok(()),
        Err(SeedError::UnspecifiedAddress) => {
            "is not a specific address: use one at which the other node can be reached"
        }
        Err(SeedError::InvalidHost) => {
            "has no host name or address before its port, as in \"authmesh.prod.svc:7946\" or \"[2001:db8::7]:7946\""
        }
        Err(SeedError::MissingPort) => "has no port: write it as in \"authmesh.prod.svc:7946\"",
        Err(SeedError::InvalidPort) => "has no port from 1 to 65535",
    };
    Err(message.into())
}

/// A URL with only a scheme, a host and a port.
pub(crate) fn redis_url(text: &str) -> ValidationResult {
    check_length(text, MAX_URL_BYTES)?;
    if text.trim() != text {
        return Err("begins or ends with a space".into());
    }

    let rest = text
        .strip_prefix(RedisConfig::PLAIN_SCHEME)
        .or_else(|| text.strip_prefix(RedisConfig::TLS_SCHEME))
        .ok_or("does not begin with \"redis://\" or, for TLS, \"rediss://\" (in lower case)")?;
    if rest.contains('@') {
        return Err(
            "has a user name or password: remove everything before the \"@\", and use redis.username and \
             redis.password_file or AUTHMESH_REDIS_PASSWORD instead"
                .into(),
        );
    }
    if rest.contains(['?', '#']) {
        return Err("has a query or fragment: write only a host and a port".into());
    }

    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if !matches!(path, "" | "0") {
        return Err(
            "selects a database: a Redis Cluster has only database 0. Remove the path, and set redis.prefix if other \
             programs use the same Redis"
                .into(),
        );
    }
    let uri: Uri = format!("redis://{authority}")
        .parse()
        .map_err(|_| "is not a URL: write it as in \"rediss://redis.example.com:6379\"".to_owned())?;
    host_and_port(&uri)
}

pub(crate) fn redis_username(text: &str) -> ValidationResult {
    check_length(text, RedisConfig::MAX_NAME_BYTES)?;
    if RedisConfig::is_plain_name(text) {
        return Ok(());
    }
    Err("has a space, a control character or a non-ASCII character: write it as in the ACL of Redis".into())
}

pub(crate) fn sentinel_primary(text: &str) -> ValidationResult {
    check_length(text, RedisConfig::MAX_NAME_BYTES)?;
    if RedisConfig::is_plain_name(text) {
        return Ok(());
    }
    Err("has a space, a control character or a non-ASCII character: write only the name from `sentinel monitor`".into())
}

/// A PostgreSQL or SQLite URL without a password.
pub(crate) fn database_url(text: &str) -> ValidationResult {
    check_length(text, MAX_URL_BYTES)?;
    if !is_visible_ascii(text) {
        return Err("has a space, a control character or a non-ASCII character: percent-encode it, as in %20".into());
    }

    let schemes = ["postgres://", "postgresql://", "sqlite://"];
    let rest = schemes
        .iter()
        .find_map(|scheme| text.strip_prefix(scheme))
        .filter(|rest| !rest.is_empty())
        .ok_or(
            "is not the URL of a database: write it as in \"postgres://auth@db.example.com/auth\" or \
             \"sqlite:///var/lib/authmesh/tokens.db\"",
        )?;
    // As in `sqlite://:memory:`.
    if text.starts_with("sqlite://:") {
        return Err(
            "does not name a file, so the records would be lost when the process ends: write it as in \
                    \"sqlite:///var/lib/authmesh/tokens.db\""
                .into(),
        );
    }

    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let user = authority.split_once('@').map_or("", |(user, _)| user);
    if user.contains(':') || text.contains("password=") {
        return Err(
            "has a password: remove it, and use tokens.password_file or AUTHMESH_TOKENS_PASSWORD instead".into(),
        );
    }
    Ok(())
}

/// The prefix of the tokens that the node issues: API keys, refresh tokens and the tokens in one-time links.
pub(crate) fn token_prefix(text: &str) -> ValidationResult {
    check_length(text, MAX_PREFIX_BYTES)?;
    if is_valid_prefix(text) {
        return Ok(());
    }
    Err("may contain only lower-case letters and digits".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::assert_rule;

    #[test]
    fn seeds() {
        let good = [
            "10.0.0.7:7946",
            "authmesh.prod.svc:7946",
            "node_1:1",
            "[2001:db8::7]:7946",
        ];
        assert_rule(
            gossip_seed,
            &good,
            &[
                ("", "is empty"),
                ("authmesh.prod.svc", "has no port"),
                ("10.0.0.7:0", "port from 1"),
                ("host:0", "port from 1"),
                ("host:x", "port from 1"),
                ("host:65536", "port from 1"),
                (":7946", "no host name"),
                ("a b:7946", "no host name"),
                ("2001:db8::7:7946", "no host name"),
                ("0.0.0.0:7946", "specific address"),
                ("udp://host:7946", "is a URL"),
            ],
        );
        // The adapter accepts the same seeds.
        let config = GossipConfig {
            seeds: good.map(str::to_owned).to_vec(),
            ..GossipConfig::default()
        };
        assert_eq!(config.check(), Ok(()));
    }

    #[test]
    fn redis_urls() {
        assert_rule(
            redis_url,
            &[
                "redis://127.0.0.1",
                "redis://127.0.0.1:6379",
                "rediss://redis.example.com:6380/",
                "rediss://redis.example.com/0",
                "redis://[::1]:6379",
            ],
            &[
                ("", "is empty"),
                ("127.0.0.1:6379", "does not begin with"),
                ("http://h", "does not begin with"),
                ("Redis://h", "in lower case"),
                ("unix:///run/redis.sock", "does not begin with"),
                ("redis://u:p@h", "redis.password_file"),
                ("redis://h/1", "selects a database"),
                ("redis://h?protocol=3", "query or fragment"),
                ("rediss://h#insecure", "query or fragment"),
                ("redis://", "is not a URL"),
                ("redis://:6379", "host"),
                ("redis://h:0", "port"),
                ("redis://h:x", "port"),
                (" redis://h", "begins or ends with a space"),
            ],
        );
        assert_rule(
            redis_username,
            &["authmesh", "a@b"],
            &[("", "is empty"), ("a b", "has a space")],
        );
    }

    #[test]
    fn databases_and_prefixes() {
        assert_rule(
            database_url,
            &[
                "postgres://auth@db/auth?sslmode=verify-full",
                "postgresql:///auth?host=/run/pg",
                "sqlite:///a/t.db",
            ],
            &[
                ("", "is empty"),
                ("mysql://auth@db/auth", "is not the URL"),
                ("postgres://", "is not the URL"),
                ("postgres://auth:pw@db/auth", "tokens.password_file"),
                ("postgres://db/auth?user=auth&password=pw", "tokens.password_file"),
                ("sqlite://:memory:", "does not name a file"),
                ("sqlite:///a b", "%20"),
            ],
        );
        assert_rule(
            token_prefix,
            &["acme", "a1"],
            &[("", "is empty"), ("a_b", "lower-case"), ("É", "lower-case")],
        );
    }
}
