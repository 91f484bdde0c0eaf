//! Checks that a node trusts a log only if it has or replaces every invalidation that the node counts as applied, and
//! does not commit itself.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::ident::{ChannelId, StatementId};

use super::World;
use crate::checker::RunId;
use crate::rules::Defect;
use crate::trace::Topic;

/// The channels to check when a run next trusts them.
#[derive(Debug, Default)]
pub(super) struct Unchecked(BTreeMap<RunId, BTreeSet<ChannelId>>);

impl Unchecked {
    pub(super) fn add(&mut self, run: RunId, channels: &[ChannelId]) {
        self.0.entry(run).or_default().extend(channels);
    }
}

impl World {
    pub(super) fn check_covered(&mut self, run: RunId) {
        // With this defect, nodes send no anchors either.
        let is_checked = self.has_redis() && !self.month.is_active && !self.has_defect(Defect::MissedTagsTrusted);
        let (Some(unchecked), Some(node)) = (self.unchecked.0.get_mut(&run), &self.hosts[run.0].node) else {
            return;
        };
        let machine = &node.machine;
        let (trusted, untrusted): (BTreeSet<_>, _) = std::mem::take(unchecked)
            .into_iter()
            .partition(|channel| is_checked && machine.trusts_log(*channel));
        *unchecked = untrusted;
        let watermarks: BTreeMap<_, _> = trusted
            .into_iter()
            .filter(|channel| self.busy_channels.contains(channel))
            .filter_map(|channel| Some((channel, machine.applied(channel)?.1.nonce)))
            .collect();
        if watermarks.is_empty() {
            return;
        }

        let all = self.omissions.invalidated_at.keys().copied();
        let counted = all.filter(|id| machine.gossip().is_some_and(|gossip| gossip.has_applied(id)));
        let ids: Vec<StatementId> = counted
            .chain(self.checker.invalidations_of(Some(run)))
            .filter(|id| watermarks.contains_key(&id.channel) && !machine.is_committing(id))
            .collect();
        if let Some(id) = self.omissions.find_uncovered(&watermarks, &ids) {
            let message = format!(
                "node {} trusts a log that lacks {} of {:?}",
                run.0, id.counter, id.origin
            );
            let topics = vec![Topic::Channel(id.channel)];
            self.fail("4: a trusted log covers what its node has applied", topics, message);
        }
    }

    pub(super) fn count_lost_for_good(&mut self) {
        let heads = self.channel_states().zip(ChannelId::all());
        let heads = heads.filter_map(|(state, channel)| Some((channel, state.head()?.position.nonce)));
        let confirmed: Vec<StatementId> = self.checker.invalidations_of(None).collect();
        let lost = self.omissions.find_uncovered(&heads.collect(), &confirmed);
        self.tally.lost_for_good += u64::from(lost.is_some() && self.has_redis());
    }
}
