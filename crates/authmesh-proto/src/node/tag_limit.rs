//! Limits the invalidated tags in the revocation table, so that they never take the room of a revocation.

use super::{NodeMachine, SafetyRules, SharedState};
use crate::announced::SEPARATE_INVALIDATIONS;
use crate::ident::ScopeId;
use crate::time::Now;

/// A limit beyond which a node invalidates no new tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TagLimit {
    /// The table has as many tags as it may have revocations.
    Own,
    /// An older member counts tags as revocations, and both together fill 90 % of its table.
    Shared,
}

impl<S: SafetyRules> NodeMachine<S> {
    /// Whether a tag may be invalidated. If not, the caller clears the tag's namespace, which always fits.
    #[must_use]
    pub fn has_room_for_tag(&self, now: Now, tag: ScopeId, shared: &impl SharedState) -> bool {
        shared.read(|table| table.has_tag_invalidation(tag)) || self.reached_tag_limit(now, shared).is_none()
    }

    /// The limit that leaves no room for a new tag, if there is one.
    #[must_use]
    pub fn reached_tag_limit(&self, now: Now, shared: &impl SharedState) -> Option<TagLimit> {
        let (tags, total, cap) = shared.read(|table| (table.tag_count(), table.len(), table.cap()));
        if tags >= cap {
            return Some(TagLimit::Own);
        }
        (total >= cap - cap / 10 && self.any_member_counts_tags_as_revocations(now)).then_some(TagLimit::Shared)
    }

    fn any_member_counts_tags_as_revocations(&self, now: Now) -> bool {
        // Stale registrations count too, because no member can renew its registration while Redis is down.
        let mut registered = self.registration.members();
        registered.any(|member| !self.registration.knows_kind(&member, SEPARATE_INVALIDATIONS))
            || self
                .announced_kinds(now)
                .any(|kinds| !kinds.contains(&SEPARATE_INVALIDATIONS))
    }
}
