//! A member's position that this node's log must have.
//!
//! A member that was spared invalidations cannot supply them, and relies on its log instead. A node that takes over its
//! counters may follow another primary, whose L2 still has the invalidated values.

use super::Slice;
use crate::ident::Position;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Anchor {
    pub(super) position: Position,
    /// A read has shown that the log lacks the position, so only a new epoch ends the wait.
    pub(super) is_missing: bool,
}

impl Anchor {
    pub(super) const fn new(position: Position) -> Self {
        Self {
            position,
            is_missing: false,
        }
    }

    /// Whether a slice from the anchor on allows the use of L2. A log that begins after the anchor, or has started an
    /// epoch since, is trusted as it would be by the member itself.
    pub(super) fn is_covered_by(&self, slice: &Slice) -> bool {
        let has_position = slice
            .entries
            .first()
            .is_some_and(|entry| entry.head.position == self.position);
        let begins_later = slice.first.is_some_and(|first| first.id > self.position.id);
        has_position || begins_later || slice.starts_epoch()
    }
}
