//! Checks that a node trusts its L2 only if its log covers the invalidations that a member was spared and passed on as
//! counters.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::ident::{ChannelId, StatementId};

use super::World;
use crate::checker::RunId;
use crate::trace::Topic;

#[derive(Debug, Default)]
pub(super) struct SkippedStatements {
    /// The invalidations that full syncs have omitted for each run, or for the members before it.
    skipped: BTreeMap<RunId, BTreeSet<StatementId>>,
    /// Those that a member could not supply, until the run first trusts their channel.
    unchecked: BTreeMap<RunId, BTreeMap<ChannelId, Vec<StatementId>>>,
}

impl SkippedStatements {
    pub(super) fn on_omitted(&mut self, run: RunId, ids: &[StatementId]) {
        self.skipped.entry(run).or_default().extend(ids);
    }

    /// `is_lacking`: the requester neither has the statement, nor is sent it.
    pub(super) fn on_full_sync(
        &mut self,
        responder: RunId,
        requester: RunId,
        is_lacking: impl Fn(&StatementId) -> bool,
    ) {
        let skipped = self.skipped.get(&responder).into_iter().flatten();
        let inherited: Vec<StatementId> = skipped.copied().filter(is_lacking).collect();

        self.on_omitted(requester, &inherited);
        for id in inherited {
            let unchecked = self.unchecked.entry(requester).or_default();
            unchecked.entry(id.channel).or_default().push(id);
        }
    }
}

impl World {
    pub(super) fn check_inherited(&mut self, run: RunId) {
        let (Some(unchecked), Some(node)) = (self.spared.unchecked.get_mut(&run), &self.hosts[run.0].node) else {
            return;
        };
        let Some(gossip) = node.machine.gossip() else { return };
        let trusted_head = |channel| {
            let head = node.machine.log_reader().settled(channel);
            head.filter(|_| !node.machine.awaits_flush(channel))
        };

        let mut uncovered = None;
        unchecked.retain(|channel, ids| {
            let Some(head) = trusted_head(*channel).filter(|_| ids.iter().all(|id| gossip.has_applied(id))) else {
                return true;
            };

            // Another member may have supplied them since.
            let received: BTreeSet<StatementId> = gossip.recent_ids().collect();
            ids.retain(|id| !received.contains(id));
            self.tally.inherited += ids.len() as u64;

            let watermarks = [(*channel, head.position.nonce)].into();
            uncovered = uncovered.or(self.omissions.find_uncovered(&watermarks, ids));
            false
        });

        if let Some(id) = uncovered {
            let message = format!(
                "node {} trusts a log that lacks {} of {:?}, which a member was spared",
                run.0, id.counter, id.origin
            );
            let topics = vec![Topic::Channel(id.channel)];
            self.fail("4: a log covers what a member was spared", topics, message);
        }
    }
}
