//! Lets a node without the token table find out whether a revoked token has a record that must be updated too.

use authmesh_core::AuthMesh;
use authmesh_core::internal::API_KEYS_SUFFIX;
use authmesh_proto::time::Unix;

use crate::cache::is_announced;
use crate::new::DAY;
use crate::tokens::RevocationTarget;
use crate::value::{TokenId, api_key_id};

/// A session lasts at most 90 days, and its row is kept for a day longer. One more day is a margin.
const MAX_SESSION_ROW_DAYS: u64 = 92;

/// Says who updates the records of revoked tokens when this node has no table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Elsewhere {
    /// Other nodes have the table, and update it when they see the revocation.
    Ends,
    /// No node of this cluster has the table. Holds the arguments for `authmesh tokens end`, which an operator must run
    /// against a node that has it. They are empty for [`RevocationTarget::All`], which that command cannot express.
    Lacks(Vec<String>),
}

impl Elsewhere {
    /// Other nodes will revoke the records.
    pub(crate) const REVOKES: Self = Self::Ends;

    /// Finds out who updates the records of `target`. Returns `None` if there is no sign that `issuer`, the
    /// revocation's issuer, has token records.
    pub async fn of(mesh: &AuthMesh, issuer: Option<&str>, target: RevocationTarget<'_>, now: Unix) -> Option<Self> {
        let issuer = issuer.unwrap_or_default();
        // API keys have their own issuer: the main issuer plus a suffix. So this is `Some` only for API keys.
        let main_issuer = issuer.strip_suffix(API_KEYS_SUFFIX);
        let id = match target {
            RevocationTarget::Value(value) => Some(api_key_id(value.trim())?),
            RevocationTarget::Id(id) => id
                .parse::<TokenId>()
                .ok()
                .filter(|id| id.may_be_record_id(now, main_issuer.is_some())),
            RevocationTarget::Owner(_) | RevocationTarget::All => None,
        };

        let issuers = [Some(issuer), main_issuer].into_iter().flatten();
        for issuer in issuers.filter(|name| !name.is_empty()) {
            // Nodes that have an issuer's table announce this in L2.
            if is_announced(mesh, issuer, now).await {
                return Some(Self::REVOKES);
            }
        }

        let command = |arguments: &[&str]| Some(Self::Lacks(arguments.iter().map(|&text| text.to_owned()).collect()));
        // No node has announced the table. The issuer may still have records, if the `sid` of any of its cached tokens
        // looks like the ID of a record.
        match (id, target) {
            (Some(id), _) => command(&[&id.to_string()]),
            (None, RevocationTarget::Owner(owner)) if main_issuer.is_some() => {
                command(&["--owner", owner, "--kind", "api-key"])
            }
            (None, RevocationTarget::Owner(owner)) if has_record_sessions(mesh, issuer, now) => {
                command(&["--owner", owner, "--kind", "session"])
            }
            (None, RevocationTarget::All) if main_issuer.is_some() || has_record_sessions(mesh, issuer, now) => {
                command(&[])
            }
            _ => None,
        }
    }
}

fn has_record_sessions(mesh: &AuthMesh, issuer: &str, now: Unix) -> bool {
    let is_api_key = false;
    mesh.example_session(issuer)
        .and_then(|id| id.parse::<TokenId>().ok())
        .is_some_and(|id| id.may_be_record_id(now, is_api_key))
}

impl TokenId {
    /// Whether this could be the ID of a live record: a version 8 UUID that begins with the time when its row may be
    /// deleted. That time is checked only for sessions, because an API key may never expire. IDs of other issuers are
    /// random, or have another UUID version.
    fn may_be_record_id(self, now: Unix, is_api_key: bool) -> bool {
        let bytes = self.as_bytes();
        let is_uuid_v8 = bytes[6] >> 4 == 8 && bytes[8] >> 6 == 2;
        is_uuid_v8
            && (is_api_key
                || self
                    .delete_after()
                    .is_some_and(|time| (now..now + MAX_SESSION_ROW_DAYS * DAY.as_secs()).contains(&time)))
    }
}
