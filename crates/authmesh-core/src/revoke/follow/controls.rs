//! Carries `cache clear`, `cache off` and `cache limit` to the followers of all nodes.
//!
//! Each is stored like the announcement of a JWKS, under a name that no issuer has. It therefore reaches Redis and the
//! snapshots, and nodes of older releases forward it. The version is in `not_before`, so the newest one wins.

use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::statement::StatementBody;
use authmesh_proto::time::Unix;

use crate::base::limits;
use crate::cluster::cache::scope_revocation;
use crate::cluster::node::Node;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CacheControls {
    /// The version of the last clear, or 0 if there was none.
    pub(super) last_clear: u64,
    /// An operator's temporary limit on the age of results. Zero turns the cache off.
    pub(super) max_age: Option<Duration>,
}

/// Where the revocation table has the [`CacheControls`].
#[derive(Debug)]
pub(crate) struct ControlScopes {
    clear: ScopeId,
    limit: ScopeId,
}

impl ControlScopes {
    pub(crate) fn new(node: &Node) -> Self {
        let scope = |name| node.codec.namer.scope(ScopeKind::KeySet, name, b"");
        Self {
            clear: scope("authmesh:cache-clear"),
            limit: scope("authmesh:cache-limit"),
        }
    }

    pub(super) fn read(&self, node: &Node) -> CacheControls {
        let now = node.now().wall;
        let table = node.revocations();
        // Nodes remove expired entries at different times, but must agree on the tags.
        let find = |scope| table.of_scope(scope).find(|entry| now < entry.expires);
        CacheControls {
            last_clear: find(self.clear).map_or(0, |entry| entry.not_before),
            max_age: find(self.limit).and_then(|entry| parse_limit(&entry.note.why, now)),
        }
    }

    pub(crate) fn announce_clear(&self, node: &Node) -> StatementBody {
        announce(node, self.clear, String::new())
    }

    /// A `duration` of zero ends the limit, whatever the other nodes' clocks say.
    pub(crate) fn announce_limit(&self, node: &Node, max_age: Duration, duration: Duration) -> StatementBody {
        let ends_at = match duration.as_secs() {
            0 => 0,
            seconds => node.now().wall.saturating_add(seconds),
        };
        announce(node, self.limit, format!("{} {ends_at}", max_age.as_secs()))
    }
}

fn announce(node: &Node, scope: ScopeId, value: String) -> StatementBody {
    let previous = node
        .revocations()
        .of_scope(scope)
        .next()
        .map_or(0, |entry| entry.not_before);
    let version = node.now().wall.max(previous + 1);
    let mut body = scope_revocation(node, ScopeKind::KeySet, scope, version, limits::TOKEN_LIFETIME);
    if let StatementBody::Revocation(entry) = &mut body {
        entry.note.why = value;
    }
    body
}

fn parse_limit(value: &str, now: Unix) -> Option<Duration> {
    let (max_age, ends_at) = value.split_once(' ')?;
    (now < ends_at.parse().ok()?).then_some(Duration::from_secs(max_age.parse().ok()?))
}
