//! Limits of a node's listeners.

use std::time::Duration;

use crate::config::Config;
use crate::files::ConnectionLimits;

/// A write then waits for its slot too, and its refusal should come within 2 s.
const CACHE_API_BACKLOG_WAIT: Duration = Duration::from_millis(500);
/// Envoy opens this many streams on a new connection before it has read our limit. The excess would fail.
const MAX_STREAMS: u32 = 1024;
const MAX_LOGOUT_STREAMS: u32 = 256;
/// The default of the `h2` crate, against floods of resets (CVE-2023-44487).
const MAX_LOGOUT_EARLY_RESETS: usize = 20;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Maximum number of connections to the forward-auth listener.
    pub(crate) connections: usize,
    /// Additional connections that serve health checks. Other requests on them wait until one of `connections` is free.
    pub(crate) overflow: usize,
    /// The longest time that such a request waits.
    pub(crate) overflow_wait: Duration,
    /// Maximum number of connections to each other listener. Further connections wait to be accepted.
    pub(crate) other_connections: usize,
    /// How long such a connection waits before it is closed. `None`: without a limit.
    pub(crate) backlog_wait: Option<Duration>,
    /// Maximum number of concurrent requests on an HTTP/2 connection.
    pub(crate) streams: u32,
    /// How many requests a client may cancel on an HTTP/2 connection while the node has not begun them. One more closes
    /// the connection, and a proxy has the requests of all its users on it.
    pub(crate) early_resets: usize,
    pub(crate) request_timeout: Duration,
    pub(crate) max_token_bytes: usize,
    /// Time for open requests to finish when the server stops.
    pub(crate) drain: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 10_000,
            overflow: 512,
            overflow_wait: Duration::from_secs(1),
            other_connections: 10_000,
            backlog_wait: None,
            streams: MAX_STREAMS,
            early_resets: MAX_STREAMS as usize,
            request_timeout: Duration::from_secs(10),
            max_token_bytes: 16 << 10,
            drain: Duration::from_secs(5),
        }
    }
}

impl Limits {
    /// Caps the configured limits so that all listeners together need at most `max_files` open files.
    pub(crate) fn new(config: &Config, max_files: usize, other_listeners: usize) -> Self {
        let configured_max = config.server.max_connections;
        // What `max_files` allows for the forward-auth listener, for its overflow, and for each other listener.
        let ConnectionLimits {
            forward,
            overflow,
            other,
        } = ConnectionLimits::new(max_files, other_listeners);
        let default = Self::default();
        if forward < configured_max {
            tracing::warn!(
                target: "authmesh::serve::limits",
                "the server is limited to {forward} connections instead of {configured_max} (server.max_connections), because \
                 the process may open only {max_files} files: raise the open file limit (LimitNOFILE= in systemd, \
                 --ulimit nofile= in Docker)"
            );
        }
        Self {
            connections: configured_max.min(forward),
            overflow,
            // An operator who sets a low `max_connections` wants requests to queue. If the open file limit caps the
            // connections instead, waiting rarely helps.
            overflow_wait: if forward < configured_max {
                Duration::ZERO
            } else {
                default.overflow_wait
            },
            other_connections: configured_max.min(other),
            request_timeout: config.server.request_timeout,
            max_token_bytes: config.cache.max_token_bytes,
            drain: config.server.drain,
            ..default
        }
    }

    /// The most bytes in the headers of a request. The longest token must fit twice, as in a header and a cookie.
    pub(crate) fn max_header_bytes(&self) -> usize {
        (self.max_token_bytes * 2).max(64 << 10)
    }

    /// The limits for a listener other than the forward-auth one: at most `connections`, and no overflow.
    pub(crate) fn without_overflow(self, connections: usize) -> Self {
        Self {
            connections: connections.min(self.other_connections),
            overflow: 0,
            ..self
        }
    }

    /// The logout listener is public, so a connection gets less than on the others.
    pub(crate) fn for_logout(self, connections: usize) -> Self {
        Self {
            streams: MAX_LOGOUT_STREAMS,
            early_resets: MAX_LOGOUT_EARLY_RESETS,
            ..self.without_overflow(connections)
        }
    }

    /// A client of the cache should rather fail than hang. A sign-out or a sign-in should rather wait.
    pub(crate) fn for_cache_api(self) -> Self {
        Self {
            backlog_wait: Some(CACHE_API_BACKLOG_WAIT),
            ..self.without_overflow(self.other_connections)
        }
    }
}
