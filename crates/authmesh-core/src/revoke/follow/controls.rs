//! Carries `cache clear`, `cache off` and `cache limit` to the followers of all nodes.
//!
//! Each is stored like the announcement of a JWKS, under a name that no issuer has. It therefore reaches Redis and the
//! snapshots. The highest generation wins.

use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::ScopeId;
use authmesh_proto::revocations::RevocationTable;
use authmesh_proto::statement::StatementBody;
use authmesh_proto::time::Unix;

use crate::base::limits;
use crate::cluster::cache::scope_revocation;
use crate::cluster::node::Node;
use crate::verify::verifier::AgeLimit;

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
        let clear = table.of_scope(self.clear).find(|entry| now < entry.expires);
        let limit = self.find_age_limit(&table, now);
        CacheControls {
            last_clear: clear.map_or(0, |entry| entry.generation()),
            max_age: limit.map(|limit| Duration::from_secs(limit.max_age_seconds)),
        }
    }

    pub(crate) fn age_limit(&self, node: &Node) -> Option<AgeLimit> {
        let now = node.now().wall;
        self.find_age_limit(&node.revocations(), now)
    }

    fn find_age_limit(&self, table: &RevocationTable, now: Unix) -> Option<AgeLimit> {
        let entry = table.of_scope(self.limit).next()?;
        let (max_age, ends_at) = entry.note.why.split_once(' ')?;
        let limit = AgeLimit {
            max_age_seconds: max_age.parse().ok()?,
            ends_in_seconds: ends_at.parse::<Unix>().ok()?.saturating_sub(now),
        };
        (limit.ends_in_seconds > 0).then_some(limit)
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
        .map_or(0, |entry| entry.generation());
    let generation = node.now().wall.max(previous + 1);
    let mut body = scope_revocation(node, ScopeKind::KeySet, scope, generation, limits::TOKEN_LIFETIME);
    if let StatementBody::Revocation(entry) = &mut body {
        entry.note.why = value;
    }
    body
}
