//! Lists the revocations of a node, and finds those of one subject, session or client.
//!
//! A revocation stores a scope instead of the revoked ID, so neither Redis nor this list reveals a subject. To find the
//! revocations of a subject, search by its ID ([`Revoker::revocations_against`]).

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::ident::{ChannelId, ScopeId};
use authmesh_proto::lifetimes::is_guarantee;
use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::statement::{Condition, Revocation, RevocationKey};
use authmesh_proto::time::Unix;
use hex::FromHex as _;
use serde::{Serialize, Serializer};

use super::collapse::TOKEN_RECORDS_SCOPE;
use super::{RevocationRequest, Revoker, Target};
use crate::base::error::RevokeError;
use crate::cluster::node::Revocable;

const MAX_PAGE_SIZE: usize = 1000;
/// Limits the scan for one page, so that listing cannot hold the lock and delay new revocations for long.
const MAX_SCANNED: usize = 16_384;

/// The ID of a revocation: its scope in 32 hex digits. An exception ([`RevocationInfo::except`]) adds `-` and 32 more
/// digits. A second scope that tokens must also match ([`RevocationInfo::only`]) adds `.` and 32 more digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RevocationId(pub(super) RevocationKey);

impl RevocationId {
    pub(crate) const fn from_revocation(revocation: &Revocation) -> Self {
        Self(revocation.key)
    }
}

/// The string is not a valid revocation ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a revocation ID is 32 hexadecimal digits, or two groups of 32 separated by a hyphen or a dot")]
pub struct ParseRevocationIdError;

impl fmt::Display for RevocationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0.scope.as_bytes()))?;
        match self.0.condition {
            Condition::None => Ok(()),
            Condition::Except(except) => write!(f, "-{}", hex::encode(except.as_bytes())),
            Condition::Only(only) => write!(f, ".{}", hex::encode(only.as_bytes())),
        }
    }
}

impl FromStr for RevocationId {
    type Err = ParseRevocationIdError;

    fn from_str(text: &str) -> Result<Self, ParseRevocationIdError> {
        let (scope, condition) = match (text.split_once('-'), text.split_once('.')) {
            (Some((scope, except)), _) => (scope, Condition::Except(scope_id(except)?)),
            (None, Some((scope, only))) => (scope, Condition::Only(scope_id(only)?)),
            (None, None) => (text, Condition::None),
        };
        let scope = scope_id(scope)?;
        Ok(Self(RevocationKey { scope, condition }))
    }
}

impl Serialize for RevocationId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

fn scope_id(text: &str) -> Result<ScopeId, ParseRevocationIdError> {
    <[u8; 16]>::from_hex(text)
        .map(ScopeId)
        .map_err(|_| ParseRevocationIdError)
}

/// The names of the kinds of revocations, optionally including cache tags.
#[cfg(feature = "schemars")]
pub(super) fn kinds(with_tags: bool) -> Vec<&'static str> {
    ScopeKind::ALL
        .into_iter()
        .filter(|kind| kind.is_about_tokens() || (with_tags && *kind == ScopeKind::Tag))
        .map(ScopeKind::as_str)
        .collect()
}

/// Which revocations to list.
#[derive(Debug, Clone, Copy, Default)]
pub struct RevocationQuery {
    /// Lists only this kind. Default: all kinds that revoke tokens. [`ScopeKind::Tag`] lists tag invalidations, and
    /// [`ScopeKind::KeySet`] lists the announcements of new JWKS versions.
    pub kind: Option<ScopeKind>,
    /// The cursor: [`RevocationPage::next`] of the previous page.
    pub after: Option<RevocationId>,
    /// The page size, 1 to 1,000. The default, 0, means 100.
    pub limit: usize,
}

/// A page of revocations, in an order that does not change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RevocationPage {
    #[serde(rename = "marks")]
    pub(crate) revocations: Vec<RevocationInfo>,
    /// [`RevocationQuery::after`] for the next page; `None` on the last one.
    pub next: Option<RevocationId>,
}

impl RevocationPage {
    /// The revocations. There may be fewer than the limit, or none, although more follow.
    #[must_use]
    pub fn revocations(&self) -> &[RevocationInfo] {
        &self.revocations
    }
}

/// A human-readable description of a revocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Mark"))]
pub struct RevocationInfo {
    /// The revocation's ID.
    #[cfg_attr(feature = "schemars", schemars(with = "String"))]
    pub id: RevocationId,
    /// The kind of scope that was revoked: token, jti, session, subject, client, key, issuer, claim or tag.
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = kinds(true))))]
    pub kind: &'static str,
    /// The keyed hash of the scope, in hexadecimal. The revoked value cannot be recovered from it.
    pub scope: String,
    /// The keyed hash of the session or token that is exempt from the revocation.
    pub except: Option<String>,
    /// The keyed hash of the session, subject, claim or client that a token must also have to be revoked.
    pub only: Option<String>,
    /// The kind of `only`: session, subject, claim or client.
    #[cfg_attr(feature = "schemars", schemars(extend("enum" = ["subject", "claim", "client", null])))]
    pub only_kind: Option<&'static str>,
    /// Tokens issued in or before this second, by the issuer's clock, are revoked. `None` if the time of issue does not
    /// matter. For a JWKS, this is its newest generation.
    pub not_before: Option<Unix>,
    /// When the revocation expires. Nodes keep it for one more hour.
    pub expires: Unix,
    /// When the revocation was created, by the wall clock of the node that created it.
    pub at: Unix,
    /// Who created the revocation.
    pub by: String,
    /// The reason that was given for the revocation.
    pub why: String,
}

impl From<Revocation> for RevocationInfo {
    fn from(revocation: Revocation) -> Self {
        let to_hex = |scope: ScopeId| Some(hex::encode(scope.as_bytes()));
        let (except, only) = match revocation.key.condition {
            // This exception spares sessions and API keys in the database (see `revoked_by_claims`). It is internal.
            Condition::None | Condition::Except(TOKEN_RECORDS_SCOPE) => (None, None),
            Condition::Except(except) => (to_hex(except), None),
            Condition::Only(only) => (None, to_hex(only)),
        };
        let only_kind = revocation.extension.as_ref().and_then(|extension| extension.condition);
        Self {
            id: RevocationId(revocation.key),
            kind: revocation.kind.as_str(),
            scope: hex::encode(revocation.key.scope.as_bytes()),
            except,
            only,
            only_kind: only_kind.map(ScopeKind::as_str),
            not_before: match revocation.kind {
                ScopeKind::KeySet => Some(revocation.generation()),
                _ => revocation.cutoff(),
            },
            expires: revocation.expires,
            at: revocation.note.at,
            by: revocation.note.by,
            why: revocation.note.why,
        }
    }
}

/// Caches the list of the newest revocations. Operators read it often, and computing it scans all revocations.
#[derive(Debug, Default)]
pub(super) struct NewestCache {
    /// The cache key: the counter of changes to the revocation table, the table's size, and the requested limit.
    key: (u64, usize, usize),
    revocations: Vec<RevocationInfo>,
}

impl Revoker {
    pub(crate) fn revocations(&self, query: RevocationQuery) -> RevocationPage {
        let limit = match query.limit {
            0 => 100,
            limit => limit.min(MAX_PAGE_SIZE),
        };
        let is_wanted = |kind: ScopeKind| match query.kind {
            Some(only) => kind == only,
            None => kind.is_about_tokens(),
        };
        let after = query.after.map(|id| id.0);
        let page = self.node().revocations().page(after, limit, MAX_SCANNED, is_wanted);

        // Lifetime guarantees and reminders are stored as revocations, but revoke nothing.
        let marks = page
            .revocations
            .into_iter()
            .filter(|revocation| {
                !is_guarantee(revocation.kind, &revocation.key.condition)
                    && !self.reminders.has_scope(revocation.key.scope)
            })
            .map(RevocationInfo::from)
            .collect();
        RevocationPage {
            revocations: marks,
            next: page.next.map(RevocationId),
        }
    }

    /// The newest revocations of tokens, the newest first.
    pub(crate) fn newest(&self, limit: usize) -> Vec<RevocationInfo> {
        let limit = limit.min(MAX_PAGE_SIZE);
        // Read the counter before the scan, so that a change during the scan invalidates the cached list.
        let counter = self.node().validity.revocation_counter.load();
        let key = (counter, self.node().revocations().revocation_count(), limit);
        let cache = self.newest.lock();
        if cache.key == key {
            return cache.revocations.clone();
        }
        drop(cache);
        let revocations = self.find_newest(limit);
        *self.newest.lock() = NewestCache {
            key,
            revocations: revocations.clone(),
        };
        revocations
    }

    fn find_newest(&self, limit: usize) -> Vec<RevocationInfo> {
        let mut newest = BTreeSet::new();
        for channel in ChannelId::all() {
            // Lock once per channel, so that listing cannot delay new revocations for long.
            for (created_at, kind, key) in self.node().revocations().ages(channel) {
                let is_among_newest =
                    newest.len() < limit || newest.first().is_some_and(|oldest| *oldest < (created_at, key));
                if is_among_newest && kind.is_about_tokens() && !self.reminders.has_scope(key.scope) {
                    newest.insert((created_at, key));
                    if newest.len() > limit {
                        newest.pop_first();
                    }
                }
            }
        }
        let table = self.node().revocations();
        let matches = newest
            .into_iter()
            .rev()
            .filter_map(|(_, key)| table.of_scope(key.scope).find(|revocation| revocation.key == key));
        matches.map(RevocationInfo::from).collect()
    }

    /// The revocations of the target (such as a subject), in any spelling of its ID, and of its whole issuer.
    pub(crate) async fn revocations_against(&self, target: Target) -> Result<Vec<RevocationInfo>, RevokeError> {
        let resolved = target.resolve_spellings(self).await?;
        let node = self.node();
        let target_scopes = resolved
            .iter()
            .flat_map(|scope| [Some(scope.id), scope.only.map(|(_, only)| only)]);
        // `namer` computes the keyed hashes.
        let issuers = resolved
            .iter()
            .map(|scope| node.codec.namer.scope(ScopeKind::Issuer, &scope.issuer, b""));
        let mut seen_scopes = BTreeSet::new();
        let scopes: Vec<_> = target_scopes
            .flatten()
            .chain(issuers)
            .filter(|scope| seen_scopes.insert(*scope))
            .collect();
        let revocations = node.revocations();
        let matches = scopes.into_iter().flat_map(|scope| revocations.of_scope(scope));
        Ok(matches.map(RevocationInfo::from).collect())
    }

    /// The scopes under which an order may be stored: those of its target, and for a token also that of its subject.
    pub(crate) async fn scopes_of(&self, order: &RevocationRequest) -> Result<Vec<ScopeId>, RevokeError> {
        let resolved = order.target.clone().resolve_spellings(self).await?;
        let scopes = resolved
            .iter()
            .flat_map(|scope| [Some(scope.id), scope.token_subject.map(|token| token.subject)]);
        Ok(scopes.flatten().collect())
    }

    /// The kind of revocation, if any, that covers a token record (a session or API key in the database) with these
    /// IDs, such as its subject and session.
    pub(crate) fn revoked_by(&self, issuer: &str, issued_at: Unix, values: &[(ScopeKind, &[u8])]) -> Option<ScopeKind> {
        self.revoked_by_claims(issuer, issued_at, values, &Vec::new)
    }

    /// Like [`Self::revoked_by`], for a record whose tokens have claims. `claims` returns them as JSON.
    pub(crate) fn revoked_by_claims(
        &self,
        issuer: &str,
        issued_at: Unix,
        values: &[(ScopeKind, &[u8])],
        claims: &dyn Fn() -> Vec<u8>,
    ) -> Option<ScopeKind> {
        let node = self.node();
        let scopes = TokenScopes::new(&node.codec.namer, issuer, Some(issued_at), values.iter().copied());
        // Every record has this made-up session, and no token does. A revocation that makes an exception for this
        // session therefore covers a user's tokens, but not the user's records.
        self.covering_kind(issuer, &scopes.with(ScopeKind::Session, TOKEN_RECORDS_SCOPE), claims)
    }

    pub(super) fn covering_kind(
        &self,
        issuer: &str,
        scopes: &TokenScopes,
        claims: &dyn Fn() -> Vec<u8>,
    ) -> Option<ScopeKind> {
        let node = self.node();
        let read_claims = |pointers: &[&str]| {
            let claims = &claims();
            Revocable { scopes, issuer, claims }.claim_scopes(&node.codec.namer, pointers)
        };
        let revocation = node.revocations().check_claims(scopes, read_claims);
        revocation.map(|revocation| revocation.kind)
    }

    /// Counts the verdicts in L1 that the target covers.
    pub(crate) async fn preview(&self, target: Target) -> Result<u64, RevokeError> {
        let targets = target.resolve_spellings(self).await?;
        let shared = self.shared.clone();
        let count = tokio::task::spawn_blocking(move || {
            let covered = shared.verdicts.rows().filter(|entry| {
                let verdict = &entry.verdict;
                let namer = &shared.node.codec.namer;
                let token = verdict.revocable();
                let now = shared.node.issuer_now(verdict.issuer()).wall;
                verdict.valid_until > now && targets.iter().any(|scope| scope.covers(namer, &token))
            });
            covered.count() as u64
        });
        count.await.map_err(|_| RevokeError::ShutDown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revocation_ids_round_trip_and_invalid_ones_are_rejected() {
        let other = ScopeId([0xfe; 16]);
        for condition in [Condition::None, Condition::Except(other), Condition::Only(other)] {
            let id = RevocationId(RevocationKey {
                scope: ScopeId([0x0a; 16]),
                condition,
            });
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        let good = "0a".repeat(16);
        assert!(good.parse::<RevocationId>().is_ok());
        for bad in [
            String::new(),
            good[1..].to_owned(),
            format!("{good}0"),
            format!("{good}-"),
            format!("{good}-{good}-{good}"),
            format!("{good}.{good}-{good}"),
            format!("{good}."),
            format!("-{good}"),
            good.replacen('0', "+", 1),
            good.replacen("0a", "\u{f6}", 1),
        ] {
            assert_eq!(bad.parse::<RevocationId>(), Err(ParseRevocationIdError), "{bad}");
        }
    }
}
