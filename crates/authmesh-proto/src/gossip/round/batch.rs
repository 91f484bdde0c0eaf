//! Collects this node's new statements, and decides when they are pushed.

use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use super::{PUSH_SPACE, pushed_size};
use crate::ident::StatementId;
use crate::time::Moment;

/// The shortest time between two pushes, so that one datagram carries several statements.
const MIN_INTERVAL: Duration = Duration::from_millis(2);
/// The same for data invalidations while the node polls slowly. Redis then delivers them too, and no caller waits for
/// the members.
const DATA_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::gossip) enum Urgency {
    Urgent,
    MayWait,
}

#[derive(Debug, Clone, Default)]
pub(in crate::gossip) struct Batch {
    ids: Vec<StatementId>,
    bytes: usize,
    /// It has an urgent statement, or fills a datagram.
    is_ready: bool,
    taken_at: Moment,
}

impl Batch {
    pub(in crate::gossip) fn add(&mut self, id: StatementId, encoded_len: usize, urgency: Urgency) {
        let size = pushed_size(encoded_len);
        self.ids.push(id);
        self.bytes += size;
        self.is_ready |= urgency == Urgency::Urgent || self.bytes + size > PUSH_SPACE;
    }

    pub(in crate::gossip) const fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    pub(super) fn contains(&self, id: &StatementId) -> bool {
        self.ids.contains(id)
    }

    pub(in crate::gossip) const fn due_at(&self, is_polling_slowly: bool) -> Moment {
        if self.is_empty() {
            Moment::NEVER
        } else if self.is_ready || !is_polling_slowly {
            self.taken_at.plus(MIN_INTERVAL)
        } else {
            self.taken_at.plus(DATA_INTERVAL)
        }
    }

    pub(super) fn take(&mut self, now: Moment) -> Vec<StatementId> {
        let next = Self {
            taken_at: now,
            ..Self::default()
        };
        core::mem::replace(self, next).ids
    }

    /// The model checker's nodes never poll slowly.
    pub(in crate::gossip) fn hash_state(&self, now: Moment, hasher: &mut impl Hasher) {
        (&self.ids, self.taken_at.plus(MIN_INTERVAL).since(now)).hash(hasher);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ident::{ChannelId, Origin};

    const SLOWLY: bool = true;
    /// Ten of them fill a datagram.
    const LENGTH: usize = 100;

    const fn at(millis: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_millis(millis))
    }

    /// A batch whose predecessor was taken at 1 s.
    fn batch(urgencies: &[Urgency]) -> Batch {
        let id = StatementId::restatement(Origin([1; 16]), ChannelId::FIRST);
        let mut batch = Batch::default();
        batch.add(id, LENGTH, Urgency::Urgent);
        batch.take(at(1000));
        for urgency in urgencies {
            batch.add(id, LENGTH, *urgency);
        }
        batch
    }

    #[test]
    fn an_empty_batch_is_never_due() {
        assert_eq!(batch(&[]).due_at(SLOWLY), Moment::NEVER);
    }

    #[test]
    fn data_waits_only_while_the_node_polls_slowly() {
        assert_eq!(batch(&[Urgency::MayWait]).due_at(SLOWLY), at(1100));
        assert_eq!(batch(&[Urgency::MayWait]).due_at(!SLOWLY), at(1002));
    }

    #[test]
    fn an_urgent_statement_takes_the_others_along() {
        assert_eq!(batch(&[Urgency::Urgent, Urgency::MayWait]).due_at(SLOWLY), at(1002));
    }

    #[test]
    fn a_full_datagram_does_not_wait() {
        assert_eq!(batch(&[Urgency::MayWait; 9]).due_at(SLOWLY), at(1100));
        assert_eq!(batch(&[Urgency::MayWait; 10]).due_at(SLOWLY), at(1002));
    }
}
