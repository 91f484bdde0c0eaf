//! Classifies Redis errors by whether the request may have been executed.

mod advice;
mod tls;

use authmesh_core::ports::PortError;
use redis::{ErrorKind, RedisError, ServerError};

use crate::address::Address;
use crate::link::map::parse_redirection;
pub(crate) use tls::{cause, is_for_another_name};

/// Why an adapter could not be created. Nothing is running, and nothing in Redis has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// A setting is invalid.
    #[error("redis.{setting}: {what}")]
    Setting {
        /// The setting.
        setting: &'static str,
        /// What is wrong, and what to do.
        what: String,
    },
    /// Redis was not reachable in time.
    #[error("{0}")]
    Unavailable(String),
    /// Redis responded, but is unusable because of TLS, credentials, permissions, its version, its role or its eviction
    /// policy.
    #[error("{0}")]
    Refused(String),
}

impl ConnectError {
    pub(crate) fn setting(setting: &'static str, what: impl Into<String>) -> Self {
        Self::Setting {
            setting,
            what: what.into(),
        }
    }
}

impl From<PortError> for ConnectError {
    fn from(error: PortError) -> Self {
        match error {
            PortError::Refused(text) => Self::Refused(text),
            PortError::Unavailable(text) | PortError::Unknown(text) | PortError::Full(text) => Self::Unavailable(text),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

/// Why a request to one server did not succeed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// `MOVED`: the server at this address serves the slot. Nothing was executed.
    Moved(Address),
    /// `ASK`: the slot is migrating, and the keys are on, or belong on, the server at this address. Nothing was
    /// executed.
    Ask(Address),
    /// `TRYAGAIN`: the slot is migrating, and the keys are on two servers. Nothing was executed.
    TryAgain,
    /// `NOSCRIPT`: the server has not cached the script. Nothing was executed.
    NoScript,
    Failed(Failure),
}

/// The error for the caller, and what it reveals about the server.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    pub(crate) error: PortError,
    pub(crate) is_connection_broken: bool,
    /// Another server may have taken over this server's slots.
    pub(crate) suggests_failover: bool,
    /// The server still acts as a primary, but accepts no writes. A failover may then replace it at the same address.
    pub(crate) rejects_writes: bool,
}

impl From<PortError> for Failure {
    /// For errors from before the request was sent.
    fn from(error: PortError) -> Self {
        let suggests_failover = matches!(error, PortError::Unavailable(_));
        Self {
            error,
            is_connection_broken: false,
            suggests_failover,
            rejects_writes: false,
        }
    }
}

impl From<PortError> for CallError {
    fn from(error: PortError) -> Self {
        Self::Failed(error.into())
    }
}

/// The code and the text of the first error reply, if there was one.
fn first_error_reply(error: &RedisError) -> Option<(String, String)> {
    let errors = error.clone().into_server_errors()?;
    let (_, first) = errors.first()?;
    Some((first.code().to_owned(), first.details().unwrap_or_default().to_owned()))
}

/// Converts an error that occurred while connecting, before any request was sent.
pub(crate) fn from_connect(peer: &str, error: &RedisError) -> PortError {
    if let Some((code, details)) = first_error_reply(error) {
        return refusal(peer, &code, &details);
    }
    if let Some(failure) = tls::failure(peer, error) {
        return failure;
    }

    let reason = match error.kind() {
        ErrorKind::AuthenticationFailed => return refusal(peer, "WRONGPASS", ""),
        _ if error.to_string().contains("switch database") => {
            return PortError::Refused(format!(
                "{peer} has no such database, and a Redis Cluster has only database 0: remove the database from \
                 redis.url"
            ));
        }
        ErrorKind::RESP3NotSupported => return no_resp3(peer, "it rejects HELLO"),
        _ if error.is_connection_refusal() => {
            "the connection was refused; check redis.url, and that Redis listens there".to_owned()
        }
        _ if error.is_timeout() => "no response in time".to_owned(),
        _ if error.is_connection_dropped() => {
            "it closed the connection without a reply. Either it has too many clients (raise maxclients), or it is in \
             protected mode (set a password), or the port expects TLS (write rediss:// in redis.url)"
                .to_owned()
        }
        // The text comes from the operating system, which does not know our secrets.
        ErrorKind::Io => error.to_string(),
        ErrorKind::Parse => return no_redis(peer),
        _ => error.category().to_owned(),
    };
    PortError::Unavailable(format!("{peer} cannot be reached: {reason}"))
}

/// The error for a peer that supports only RESP2. `evidence` says what the peer did.
pub(crate) fn no_resp3(peer: &str, evidence: &str) -> PortError {
    PortError::Refused(format!(
        "{peer} does not support RESP3 ({evidence}): use Redis 7.0 or newer, directly or through a proxy that supports \
         RESP3"
    ))
}

/// The error for a peer that responds in another protocol.
pub(crate) fn no_redis(peer: &str) -> PortError {
    PortError::Refused(format!(
        "{peer} cannot be used: the server there is not Redis, or expects TLS (write rediss:// in redis.url)"
    ))
}

/// Converts the error of a request that may have been sent, and got no reply.
pub(crate) fn from_no_reply(peer: &str, error: &RedisError) -> Failure {
    if let Some((code, details)) = first_error_reply(error) {
        // The server refused the connection during its setup.
        return Failure {
            error: refusal(peer, &code, &details),
            is_connection_broken: true,
            suggests_failover: false,
            rejects_writes: false,
        };
    }
    let reason = match error.kind() {
        _ if error.is_timeout() => "did not reply in time",
        ErrorKind::Io => "closed the connection before it replied",
        _ => "sent an unreadable reply",
    };
    Failure {
        error: PortError::Unknown(format!("{peer} {reason}")),
        is_connection_broken: true,
        suggests_failover: true,
        rejects_writes: false,
    }
}

pub(crate) fn from_reply(address: &Address, error: &ServerError) -> CallError {
    let code = error.code();
    let details = error.details().unwrap_or_default();
    let peer = format!("Redis at {address}");
    let error = match code {
        "MOVED" | "ASK" => match details.split(' ').nth(1).and_then(|to| parse_redirection(address, to)) {
            Some(to) if code == "MOVED" => return CallError::Moved(to),
            Some(to) => return CallError::Ask(to),
            None => refusal(&peer, code, details),
        },
        "TRYAGAIN" => return CallError::TryAgain,
        "NOSCRIPT" => return CallError::NoScript,
        _ => refusal(&peer, code, details),
    };

    CallError::Failed(Failure {
        error,
        // A new connection to this address may reach the new primary; this one never will.
        is_connection_broken: code == "READONLY",
        suggests_failover: matches!(code, "CLUSTERDOWN" | "MASTERDOWN" | "READONLY" | "LOADING"),
        rejects_writes: matches!(code, "NOREPLICAS" | "MISCONF"),
    })
}

/// Converts the error for one entry of a batch, from the script that commits revocations and invalidations to the log.
pub(crate) fn from_commit_reply(peer: &str, text: &str) -> PortError {
    let split = |text| str::split_once(text, ' ').unwrap_or((text, ""));
    let (code, details) = split(text);
    // The script's own error code: a command failed after earlier ones had taken effect.
    if code == "HALFWAY" {
        let (code, details) = split(details);
        let reason = advice::explain(code, details);
        return PortError::Unknown(format!("{peer} stopped halfway through a commit: {reason}"));
    }
    refusal(peer, code, details)
}

/// Converts the error reply with which Redis rejected a request. The request had no effect.
pub(crate) fn refusal(peer: &str, code: &str, details: &str) -> PortError {
    let text = format!("{peer}: {}", advice::explain(code, details));
    match code {
        "OOM" => PortError::Full(text),
        "NOPROTO" => no_resp3(peer, "it replied NOPROTO"),
        _ if advice::missing_command(details).as_deref() == Some("HELLO") => no_resp3(peer, "it has no command HELLO"),
        // These conditions are temporary, whereas `Refused` needs an operator to change something.
        "CLUSTERDOWN" | "MASTERDOWN" | "READONLY" | "NOREPLICAS" | "MISCONF" => PortError::Unavailable(text),
        _ => PortError::Refused(text),
    }
}

#[cfg(test)]
mod tests {

    use std::io;

    use super::*;

    #[test]
    fn only_a_sent_request_has_an_unknown_outcome() {
        let refused = RedisError::from(io::Error::from(io::ErrorKind::ConnectionRefused));
        assert!(matches!(from_connect("r", &refused), PortError::Unavailable(_)));
        for kind in [
            io::ErrorKind::TimedOut,
            io::ErrorKind::BrokenPipe,
            io::ErrorKind::ConnectionReset,
        ] {
            let failure = from_no_reply("r", &RedisError::from(io::Error::from(kind)));
            assert!(matches!(failure.error, PortError::Unknown(_)), "{failure:?}");
            assert!(failure.is_connection_broken, "{failure:?}");
        }
    }

    #[test]
    fn a_failed_connection_reports_the_reason_of_the_operating_system() {
        let error = from_connect("r", &RedisError::from(io::Error::other("no route to host")));
        let expected = "r cannot be reached: no route to host";
        assert_eq!(error, PortError::Unavailable(expected.to_owned()));
    }
}
