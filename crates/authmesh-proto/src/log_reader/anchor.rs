//! A member's position that this node's log must have.
//!
//! A member that was spared invalidations cannot supply them, and relies on its log instead. A node that takes over its
//! counters may follow another primary, whose L2 still has the invalidated values.

use core::time::Duration;

use super::Slice;
use crate::ident::Position;
use crate::time::Moment;

/// This node may be at a deposed primary that is about to be demoted. If it had started an epoch there, it would then
/// take the other log for one that has lost writes, and discard its L2. A statement from gossip waits as long.
const REPAIR_DELAY: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Anchor {
    pub(super) position: Position,
    /// When a read first showed that the log lacks the position. From then on, a new epoch ends the wait.
    pub(super) missing_since: Option<Moment>,
}

impl Anchor {
    pub(super) const fn new(position: Position) -> Self {
        Self {
            position,
            missing_since: None,
        }
    }

    /// When to read the log from the anchor. A second read that lacks it starts a repair.
    pub(super) fn read_at(&self) -> Moment {
        self.missing_since.map_or(Moment::ORIGIN, |at| at.plus(REPAIR_DELAY))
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
