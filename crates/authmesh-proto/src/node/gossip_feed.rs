//! Tells gossip about the state of the logs, once for each change.

use super::outbox::Outbox;
use crate::gossip::{self, UnloggedChannels};
use crate::ident::ChannelId;
use crate::time::Moment;

/// What gossip was last told.
#[derive(Debug, Clone, Default)]
pub(super) struct GossipFeed {
    unlogged: UnloggedChannels,
    proven: Option<Moment>,
}

impl GossipFeed {
    /// Both lists are in ascending order.
    pub(super) fn forward_unlogged(
        &mut self,
        dirty: impl Iterator<Item = ChannelId> + Clone,
        flagged: impl Iterator<Item = ChannelId> + Clone,
        outbox: &mut Outbox,
    ) {
        let old = &self.unlogged;
        if dirty.clone().eq(old.dirty.iter().copied()) && flagged.clone().eq(old.flagged.iter().copied()) {
            return;
        }

        self.unlogged = UnloggedChannels {
            dirty: dirty.collect(),
            flagged: flagged.collect(),
        };
        outbox.tell_gossip(gossip::Input::Unlogged(self.unlogged.clone()));
    }

    /// All logs were current at `proven`. Returns whether that is news.
    pub(super) fn forward_proof(&mut self, proven: Moment, outbox: &mut Outbox) -> bool {
        let is_newer = Some(proven) > self.proven;
        if is_newer {
            self.proven = Some(proven);
            outbox.tell_gossip(gossip::Input::Proven(proven));
        }
        is_newer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::fixtures::*;

    #[test]
    fn only_a_newer_proof_is_forwarded() {
        let mut feed = GossipFeed::default();
        let sent = sent(|outbox| [2, 2, 1, 3].map(|secs| feed.forward_proof(at(secs).boot, outbox)));
        assert_eq!(sent.to_gossip, [2, 3].map(|secs| gossip::Input::Proven(at(secs).boot)));
    }

    #[test]
    fn the_unlogged_channels_are_forwarded_when_they_change() {
        let mut feed = GossipFeed::default();
        let mut count = |dirty: Option<ChannelId>, flagged: Option<ChannelId>| {
            sent(|outbox| feed.forward_unlogged(dirty.into_iter(), flagged.into_iter(), outbox))
                .to_gossip
                .len()
        };
        assert_eq!(count(None, None), 0);
        assert_eq!(count(Some(CHANNEL), None), 1);
        assert_eq!(count(Some(CHANNEL), None), 0);
        assert_eq!(count(Some(CHANNEL), Some(CHANNEL)), 1);
        assert_eq!(count(None, None), 1);
    }
}
