//! Keeps the retries of an outage from growing with its backlog.
//!
//! A channel of a lane *stalls* when a data invalidation keeps failing there. Only one statement, the *probe*, is then
//! retried. The others are *parked* when they become due, until an attempt succeeds or the probe is gone.

use alloc::collections::{BTreeMap, BTreeSet};

use super::LaneId;
use crate::ident::{ChannelId, StatementId};

#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Stalls(BTreeMap<(LaneId, ChannelId), Stall>);

#[derive(Debug, Clone, Hash)]
struct Stall {
    probe: StatementId,
    parked: BTreeSet<StatementId>,
}

impl Stalls {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Does nothing if the channel is already stalled.
    pub(super) fn begin(&mut self, lane: LaneId, probe: StatementId) {
        let parked = BTreeSet::new();
        self.0.entry((lane, probe.channel)).or_insert(Stall { probe, parked });
    }

    /// Returns `false` if the statement may be attempted.
    pub(super) fn try_park(&mut self, lane: LaneId, id: StatementId) -> bool {
        let stall = self.0.get_mut(&(lane, id.channel)).filter(|stall| stall.probe != id);
        stall.is_some_and(|stall| stall.parked.insert(id))
    }

    pub(super) fn parked(&self, channel: ChannelId) -> impl Iterator<Item = StatementId> {
        let in_channel = self.0.values().filter(move |stall| stall.probe.channel == channel);
        in_channel.flat_map(|stall| stall.parked.iter().copied())
    }

    /// Returns the new probe. Statements take turns, because a failure may concern only one of them.
    pub(super) fn replace_probe(&mut self, lane: LaneId, failed: StatementId) -> Option<StatementId> {
        let stall = self
            .0
            .get_mut(&(lane, failed.channel))
            .filter(|stall| stall.probe == failed)?;
        stall.probe = *stall.parked.range(failed..).chain(&stall.parked).next()?;
        stall.parked.take(&stall.probe)
    }

    /// Forgets a statement, and returns whether it was the probe.
    pub(super) fn remove(&mut self, lane: LaneId, id: StatementId) -> bool {
        self.0.get_mut(&(lane, id.channel)).is_some_and(|stall| {
            stall.parked.remove(&id);
            stall.probe == id
        })
    }

    /// Returns the parked statements.
    pub(super) fn end(&mut self, lane: LaneId, channel: ChannelId) -> BTreeSet<StatementId> {
        self.0
            .remove(&(lane, channel))
            .map(|stall| stall.parked)
            .unwrap_or_default()
    }
}
