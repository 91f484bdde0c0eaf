//! Limits the invalidated tags in the revocation table, so that they never take the room of a revocation.

use super::shared::SharedState;

/// A limit beyond which a node invalidates no new tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TagLimit {
    /// The table has as many tags as it may have revocations.
    Own,
    /// An older member counts tags as revocations, and both together fill 90 % of its table.
    Shared,
}

impl TagLimit {
    /// The limit that leaves no room for a new tag, if there is one. `has_older_member` says whether any member counts
    /// tags as revocations.
    pub(super) fn reached(has_older_member: impl FnOnce() -> bool, shared: &impl SharedState) -> Option<Self> {
        let (tags, total, cap) = shared.read(|table| (table.tag_count(), table.len(), table.cap()));
        if tags >= cap {
            return Some(Self::Own);
        }
        (total >= cap - cap / 10 && has_older_member()).then_some(Self::Shared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ident::ScopeId;
    use crate::node::tests::fixtures::*;

    /// The table's cap is 10.
    fn limit_with(tags: u8, revocations: u8, has_older_member: bool) -> Option<TagLimit> {
        let shared = TestState::new();
        (0..tags).for_each(|number| shared.apply(at(0), tag_invalidation(ScopeId([100 + number; 16])), None));
        (0..revocations).for_each(|number| shared.apply(at(0), revocation(number, NOON + HOUR), None));
        TagLimit::reached(|| has_older_member, &shared)
    }

    #[test]
    fn tags_have_a_limit_of_their_own() {
        assert_eq!(limit_with(9, 10, false), None);
        assert_eq!(limit_with(10, 0, false), Some(TagLimit::Own));
    }

    #[test]
    fn tags_leave_a_tenth_of_an_older_members_table_free() {
        assert_eq!(limit_with(4, 4, true), None);
        assert_eq!(limit_with(4, 5, true), Some(TagLimit::Shared));
    }
}
