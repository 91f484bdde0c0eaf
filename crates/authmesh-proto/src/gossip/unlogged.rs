//! The channels whose logs lack invalidations that this node has applied, and their list in a full sync.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::ident::{CHANNELS, ChannelId};

/// A channel that only needs a flush is listed a second time, with this offset.
const FLUSH_OFFSET: u8 = CHANNELS as u8;

/// The channels whose L2 may have values that no commit will invalidate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct UnloggedChannels {
    /// The channels that wait for a new epoch.
    pub dirty: BTreeSet<ChannelId>,
    /// The channels that wait for a flush of L2.
    pub flagged: BTreeSet<ChannelId>,
}

impl UnloggedChannels {
    pub(super) fn is_empty(&self) -> bool {
        self.dirty.is_empty() && self.flagged.is_empty()
    }

    pub(super) fn to_wire(&self) -> Vec<u8> {
        let all = self.dirty.union(&self.flagged).map(|channel| channel.number());
        let only_flagged = self.flagged.difference(&self.dirty);
        all.chain(only_flagged.map(|channel| channel.number() + FLUSH_OFFSET))
            .collect()
    }

    pub(super) fn from_wire(numbers: &[u8]) -> Self {
        let (flagged, dirty) = ChannelId::all()
            .filter(|channel| numbers.contains(&channel.number()))
            .partition(|channel| numbers.contains(&(channel.number() + FLUSH_OFFSET)));
        Self { dirty, flagged }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channels(dirty: &[u8], flagged: &[u8]) -> UnloggedChannels {
        let [dirty, flagged] =
            [dirty, flagged].map(|numbers| numbers.iter().copied().filter_map(ChannelId::new).collect());
        UnloggedChannels { dirty, flagged }
    }

    #[test]
    fn a_channel_that_is_only_flagged_is_listed_twice() {
        assert_eq!(channels(&[1, 2], &[2, 63]).to_wire(), [1, 2, 63, 127]);
    }

    #[test]
    fn a_channel_that_is_listed_once_is_dirty() {
        assert_eq!(
            UnloggedChannels::from_wire(&[1, 2, 63, 127, 255]),
            channels(&[1, 2], &[63])
        );
    }
}
