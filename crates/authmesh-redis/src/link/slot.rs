//! The Redis Cluster hash slots that authmesh uses: one for each of the 64 channels, and one for the registrations.

use std::sync::LazyLock;

use authmesh_proto::ident::{CHANNELS, ChannelId};
use redis::cluster_routing::Slot;

use crate::keys::{MEMBERS_TAG, TAGS};

/// The position of a slot among the 65 slots in use. It is not the slot's number in Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotId(usize);

impl SlotId {
    pub(crate) const MEMBERS: Self = Self(CHANNELS);

    pub(crate) fn for_channel(channel: ChannelId) -> Self {
        Self(channel.index())
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        (0..=CHANNELS).map(Self)
    }

    pub(super) fn index(self) -> usize {
        self.0
    }

    pub(crate) fn to_redis(self) -> Slot {
        Slot::for_key(TAGS.get(self.0).copied().unwrap_or(MEMBERS_TAG))
    }

    /// The slot's number, which the `redis` crate does not expose.
    pub(crate) fn number(self) -> u16 {
        static NUMBERS: LazyLock<Vec<u16>> = LazyLock::new(|| {
            SlotId::all()
                .map(SlotId::to_redis)
                .filter_map(|slot| (0..u16::MAX).find(|number| Slot::new(*number) == Some(slot)))
                .collect()
        });
        NUMBERS.get(self.0).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_slot_id_has_its_own_hash_slot() {
        let mut slots: Vec<u16> = SlotId::all().map(SlotId::number).collect();
        slots.sort_unstable();
        slots.dedup();
        assert_eq!(slots.len(), CHANNELS + 1);
    }
}
