//! Remembers gone runs, and computes the digests by which nodes compare their views.
//!
//! Normally, a view's digest hashes only its members. Nodes need not agree on the gone runs, because each node keeps
//! a bounded list and evicts different ones. A member that may have missed a removal gets a digest of both.

use alloc::collections::{BTreeSet, VecDeque};
use core::time::Duration;

use super::Gossip;
use super::view::{Member, View};
use crate::ident::Origin;
use crate::time::Moment;

pub(super) const MAX_GONE: usize = 4096;

#[derive(Debug, Clone)]
pub(super) struct GoneRuns {
    pub(super) origins: BTreeSet<Origin>,
    /// The runs that can be evicted, oldest first.
    by_age: VecDeque<Origin>,
    pub(super) cap: usize,
    /// The XOR of the digests of all gone runs.
    digest: u64,
}

impl Default for GoneRuns {
    fn default() -> Self {
        Self {
            origins: BTreeSet::new(),
            by_age: VecDeque::new(),
            cap: MAX_GONE,
            digest: 0,
        }
    }
}

impl GoneRuns {
    pub(super) fn contains(&self, origin: &Origin) -> bool {
        self.origins.contains(origin)
    }

    /// Remembers a gone run, and evicts the oldest one if the list is full.
    pub(super) fn insert(&mut self, origin: Origin) {
        if !self.insert_permanently(origin) {
            return;
        }
        self.by_age.push_back(origin);
        if self.by_age.len() > self.cap
            && let Some(oldest) = self.by_age.pop_front()
            && self.origins.remove(&oldest)
        {
            self.digest ^= gone_digest(&oldest);
        }
    }

    /// Remembers a gone run that is never evicted. `false`: it was already known.
    pub(super) fn insert_permanently(&mut self, origin: Origin) -> bool {
        let is_new = self.origins.insert(origin);
        if is_new {
            self.digest ^= gone_digest(&origin);
        }
        is_new
    }

    pub(super) fn is_full(&self) -> bool {
        self.by_age.len() >= self.cap
    }
}

fn read_u64_at(origin: &Origin, offset: usize) -> u64 {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&origin.as_bytes()[offset..offset + 8]);
    u64::from_le_bytes(bytes)
}

pub(super) fn member_digest(origin: &Origin) -> u64 {
    read_u64_at(origin, 0)
}

/// Origins are random, so their bytes serve as digests. This uses other bytes than [`member_digest`], so that a run
/// changes the digest of a view when it goes from member to gone.
fn gone_digest(origin: &Origin) -> u64 {
    read_u64_at(origin, 8).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ViewDigests {
    /// The digest of the members.
    pub(super) members: u64,
    /// The digest of the members and the remembered gone runs.
    pub(super) all: u64,
}

impl ViewDigests {
    /// The digests of a view that another member has sent.
    pub(super) fn from_listing<'a>(members: impl Iterator<Item = &'a Origin>, gone: &[Origin]) -> Self {
        let members = members.fold(0, |xor, origin| xor ^ member_digest(origin));
        Self::new(members, gone.iter().fold(0, |xor, origin| xor ^ gone_digest(origin)))
    }

    const fn new(members: u64, gone: u64) -> Self {
        Self {
            members,
            all: members ^ gone,
        }
    }

    /// Whether `digest`, which a member has sent, identifies this view. A member may send either kind of digest.
    pub(super) const fn matches_digest(&self, digest: u64) -> bool {
        self.members == digest || self.all == digest
    }
}

impl View {
    pub(super) fn digests(&self) -> ViewDigests {
        let me = (!self.gone.contains(&self.me)).then_some(&self.me);
        ViewDigests::new(self.members_digest ^ me.map_or(0, member_digest), self.gone.digest)
    }

    /// The digest to send to a member. If the member may have missed a removal, or its view still has a gone run, the
    /// digest includes the gone runs, so that the member notices the difference and fetches this view.
    ///
    /// The same holds for a new member. If it learned of an old gone run only after joining, it would have to wait for
    /// that run's lease, and could complete no receipt meanwhile.
    pub(super) fn digest_for(&self, now: Moment, requester: &Origin, lease: Duration) -> u64 {
        let digests = self.digests();
        let is_settled = |member: &Member| !member.lists_gone_run && now.since(member.added_at) >= lease;
        if self.members.get(requester).is_some_and(is_settled) && !self.removed.is_unaware(requester) {
            digests.members
        } else {
            digests.all
        }
    }

    /// Whether this node need not fetch the view that the member `from` identifies by `digest`, because this node has
    /// already merged that view or has an equal one.
    pub(super) fn covers(&self, from: &Origin, digest: u64) -> bool {
        let fetched_view_digests = self.members.get(from).and_then(|member| member.fetched_view_digests);
        fetched_view_digests.is_some_and(|view| view.matches_digest(digest)) || self.has_same_view(from, digest)
    }

    /// If `from` may have missed a removal, the gone runs must match too.
    fn has_same_view(&self, from: &Origin, digest: u64) -> bool {
        let digests = self.digests();
        digests.all == digest || (digests.members == digest && !self.removed.is_unaware(from))
    }

    /// Clears a member's `fetched_view_digests` once its view equals this node's. If nodes leave later, the member's
    /// view can shrink back to the old digest. A stale `fetched_view_digests` would then keep this node from learning
    /// that they left.
    pub(super) fn clear_fetched_view_if_equal(&mut self, from: &Origin, digest: u64) {
        if self.has_same_view(from, digest)
            && let Some(member) = self.members.get_mut(from)
        {
            member.fetched_view_digests = None;
            member.lists_gone_run = false;
        }
    }

    /// Whether the view that `from` identifies by `digest` has exactly this node's members, so that a list in its
    /// response with one value per member can be matched to this node's members by index.
    pub(super) fn has_same_members(&self, from: &Origin, digest: u64) -> bool {
        let digests = self.digests();
        let fetched_view_digests = self.members.get(from).and_then(|member| member.fetched_view_digests);
        digests.matches_digest(digest)
            || fetched_view_digests.is_some_and(|view| view.matches_digest(digest) && view.members == digests.members)
    }

    /// Records that another member considers a run gone.
    pub(super) fn learn_gone(&mut self, origin: Origin) {
        // Once its list of gone runs is full, a node adds only its former members. Otherwise each new entry would evict
        // an old one, which the node would then learn again from another member, forever.
        let was_member = self.contains(&origin) || self.dropped.contains_key(&origin);
        if was_member || !self.gone.is_full() {
            self.forget(origin);
        }
    }
}

impl Gossip {
    /// Limits how many gone runs are remembered, so that a short simulation can fill the list.
    #[doc(hidden)]
    pub const fn limit_gone_runs(&mut self, cap: usize) {
        self.view.gone.cap = cap;
    }
}
