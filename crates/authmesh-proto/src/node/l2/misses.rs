//! Remembers in which channels gossip has replaced statements by an invalidation of the whole channel.
//!
//! Such a statement may have invalidated a known tag again, which no digest shows. Only the channel's log can then tell
//! whether an L2 value with that tag is still valid.

use alloc::collections::BTreeMap;

use crate::ident::ChannelId;
use crate::time::Moment;

/// The time of the newest miss in each channel.
#[derive(Debug, Clone, Default)]
pub(super) struct Misses(BTreeMap<ChannelId, Moment>);

impl Misses {
    pub(super) fn record(&mut self, channel: ChannelId, now: Moment) {
        self.0.insert(channel, now);
    }

    /// `proven_at` is the send time of the last read that proved the channel current.
    pub(super) fn needs_proof(&self, channel: ChannelId, proven_at: Option<Moment>) -> bool {
        self.0.get(&channel).copied() > proven_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANNEL: ChannelId = ChannelId::FIRST;

    fn missed_at(times: &[u64]) -> Misses {
        let mut misses = Misses::default();
        for time in times {
            misses.record(CHANNEL, Moment::from_nanos(*time));
        }
        misses
    }

    #[test]
    fn only_a_read_that_was_sent_since_the_last_miss_is_a_proof() {
        for (sent_at, needs_proof) in [(None, true), (Some(15), true), (Some(20), false)] {
            let proven_at = sent_at.map(Moment::from_nanos);
            assert_eq!(
                missed_at(&[10, 20]).needs_proof(CHANNEL, proven_at),
                needs_proof,
                "{sent_at:?}"
            );
        }
    }

    #[test]
    fn a_miss_concerns_one_channel() {
        assert!(!missed_at(&[10]).needs_proof(ChannelId::new(1).unwrap(), None));
    }
}
