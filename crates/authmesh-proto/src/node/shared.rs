//! The state that a node's state machine shares with the threads that serve requests.

use alloc::vec::Vec;

use crate::crypto::{Namer, ScopeKind};
use crate::ident::{ChannelId, Digest, EntryName, Epoch, Position, ScopeId};
use crate::revocations::{RevocationTable, bucket_of, element_digest};
use crate::statement::{Revocation, RevocationKey, Statement, StatementBody};
use crate::time::{Moment, Now, Unix};

/// Limits how long requests wait for the lock.
const MAX_REVOCATIONS_PER_LOCK: usize = 256;

/// The state that other threads read while the machine runs.
///
/// The machine changes the revocations first, and then increments the counters by which cached entries are checked.
/// Readers load the counters first, and then check the revocations (see [`freshness`](crate::freshness)). None of these
/// methods may call the machine.
pub trait SharedState {
    /// Reads the revocations under their read lock.
    fn read<T>(&self, read: impl FnOnce(&RevocationTable) -> T) -> T;
    /// Changes the revocations under their write lock.
    fn change<T>(&self, change: impl FnOnce(&mut RevocationTable) -> T) -> T;
    /// Invalidates L1 entries, by adding to the history that lookups check.
    fn invalidate(&self, invalidation: Invalidation);
    /// Reports new revocations in these scopes, so that cached verdicts are checked against the table again.
    fn revoked(&self, scopes: &[ScopeId]);
    /// Publishes whether this node may serve requests.
    fn publish(&self, serving_state: ServingState);
    /// A hook that is called before a statement takes effect on this node, or is applied again because the log has it.
    fn applies(&self, statement: &Statement, from: StatementSource);
    /// A hook for revocations of tokens that were added, or now cover more. Called after the change, and before
    /// `publish` announces a lease that relies on it.
    fn extended(&self, _revocations: &[RevocationKey]) {}
    /// A hook that is called for each revocation that this node applies, even if the node already had it.
    fn enforced(&self, _revocation: &Revocation) {}
    /// The clock for retries and for the node's registration. Unlike `now.boot`, a test cannot stop it.
    fn elapsed(&self, now: Now) -> Moment {
        now.boot
    }
    /// A lower bound on the clock of Redis. `None`: Redis is not configured, or its clock was not read yet.
    fn other_clock(&self, _now: Now) -> Option<Unix> {
        None
    }
    /// Whether any Redis server has replied to this node, even if every call has failed.
    fn has_redis_replied(&self) -> bool {
        false
    }
    /// The keyed hash that derives scope IDs and digests.
    fn namer(&self) -> &Namer;
    /// Random bytes.
    fn random(&self) -> [u8; 16];
}

/// Which cached entries are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalidation {
    /// The entry with this name.
    Entry(EntryName),
    /// All entries with a tag.
    Tag(ScopeId),
    /// All entries whose name or tag belongs to a channel.
    Channel(ChannelId),
    /// Like `Channel`, but only because an invalidation may have been lost. Provider responses about tokens stay cached
    /// until their normal expiry, except on sensitive routes.
    LostChannel(ChannelId),
    /// Like `LostChannel`, for all entries with a tag. Redis has delivered an invalidation of the tag that this node
    /// already knew, so a newer one may have been lost.
    LostTag(ScopeId),
}

/// Where a statement came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatementSource {
    /// This node.
    Here,
    /// A member, by gossip. The log may not have it yet.
    Gossip,
    /// The log.
    Log,
}

/// Whether a node may serve requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ServingState {
    /// Until when the node is coherent, which means that it has applied every statement that others may rely on.
    /// [`Moment::ORIGIN`] if it has never been coherent.
    pub coherent_until: Moment,
    /// The node has read the cluster's revocations, from Redis or from a coherent member. If Redis is empty, the node
    /// may serve with the revocations from its snapshot while it writes them to Redis.
    pub loaded: bool,
    /// The node could not load the revocations, and neither Redis nor a member responds: an outage.
    pub cut_off: bool,
    /// This node was removed from the cluster for good. The node stays blind until it is restarted.
    pub forgotten: bool,
}

/// Applies a statement: changes the revocations, then invalidates. If a restatement repeats a known tag invalidation,
/// this returns [`Invalidation::LostTag`], which the caller needs to execute only if this node has missed a statement.
#[must_use]
pub(super) fn apply(
    now: Now,
    body: &StatementBody,
    position: Option<(Epoch, Position)>,
    is_restated: bool,
    shared: &impl SharedState,
) -> Option<Invalidation> {
    match body {
        StatementBody::KeyInvalidation(entry) => shared.invalidate(Invalidation::Entry(*entry)),
        StatementBody::Revocation(revocation) => {
            let scope = revocation.key.scope;
            let is_known = is_restated && shared.read(|table| table.covers(revocation));
            let has_changed = shared.change(|table| table.apply(now, revocation.clone(), position, shared.namer()));
            shared.enforced(revocation);
            if revocation.kind == ScopeKind::Tag && is_known {
                return Some(Invalidation::LostTag(scope));
            } else if revocation.kind == ScopeKind::Tag {
                shared.invalidate(Invalidation::Tag(scope));
            } else if has_changed {
                shared.revoked(&[revocation.covering_scope()]);
                shared.extended(&[revocation.key]);
            }
        }
    }
    None
}

/// Applies the next batch of `revocations` under one lock, and calls `on_new` with the channel and bucket of each new
/// revocation. Like [`apply`], returns an [`Invalidation::LostTag`] for each known tag invalidation.
pub(super) fn merge(
    now: Now,
    revocations: &mut impl Iterator<Item = (Revocation, Digest)>,
    position: Option<(Epoch, Position)>,
    shared: &impl SharedState,
    mut on_new: impl FnMut(ChannelId, usize),
) -> Vec<Invalidation> {
    let revocations: Vec<(Revocation, Digest)> = revocations.take(MAX_REVOCATIONS_PER_LOCK).collect();
    if revocations.is_empty() {
        return Vec::new();
    }
    for (revocation, _) in &revocations {
        shared.enforced(revocation);
    }

    let mut tags = Vec::new();
    let mut lost_tags = Vec::new();
    let mut scopes = Vec::new();
    let mut keys = Vec::new();
    shared.change(|table| {
        for (revocation, digest) in revocations {
            let kind = revocation.kind;
            let key = revocation.key;
            let affected_scope = revocation.covering_scope();
            let scope = key.scope;
            let is_known = table.covers(&revocation);
            if !is_known {
                on_new(scope.slot().channel, bucket_of(revocation.expires));
            }

            let has_changed = table.apply_digested(now, (revocation, digest), position, shared.namer());
            if kind == ScopeKind::Tag && is_known {
                lost_tags.push(Invalidation::LostTag(scope));
            } else if kind == ScopeKind::Tag {
                tags.push(scope);
            } else if has_changed {
                scopes.push(affected_scope);
                keys.push(key);
            }
        }
    });

    // The table changes first, so that a lookup that notices these calls also finds the revocations.
    for tag in tags {
        shared.invalidate(Invalidation::Tag(tag));
    }
    if !scopes.is_empty() {
        shared.revoked(&scopes);
        shared.extended(&keys);
    }
    lost_tags
}

/// The revocations that this node does not have, with their digests.
pub(super) fn filter_new(revocations: &[Revocation], shared: &impl SharedState) -> Vec<(Revocation, Digest)> {
    let mut new_revocations = Vec::new();
    for revocations in revocations.chunks(MAX_REVOCATIONS_PER_LOCK) {
        shared.read(|table| {
            new_revocations.extend(
                revocations
                    .iter()
                    .filter(|revocation| !table.covers(revocation))
                    .cloned(),
            )
        });
    }
    let with_digests = new_revocations.into_iter().map(|revocation| {
        let digest = element_digest(shared.namer(), &revocation);
        (revocation, digest)
    });
    with_digests.collect()
}
