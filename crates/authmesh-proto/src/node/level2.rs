//! Decides which L2 values are valid. A value is read together with the *head* (the last entry) of its channel's log.
//! An invalidation has a *position* once this node has read it from that log, and a channel is *settled* while it needs
//! no repair. A *statement* is the message that carries an invalidation, and a *tag* invalidates a group of entries.
//! A head's *place* is its epoch (`incarnation`), which changes when Redis loses writes, and its generation, a counter.
//! A change of either invalidates the channel's values. The *follower* applies the logs and knows their positions.
//! Each `Rule` is a safety check that is always on, except when the simulator shows why it is needed.

use alloc::vec::Vec;
use core::ops::Deref;

use super::shared::SharedState;
use super::{NodeMachine, Rule, Rules};
use crate::commit::Voids;
use crate::ident::{EntryName, Epoch, ScopeId};
use crate::log::Head;
use crate::record::{Content, Record, Stored, TagPosition};
use crate::time::{Moment, Now, Unix};
use crate::wire::WireError;

/// An L2 read that is about to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct L2Read {
    /// The keyed hash of the cache key.
    pub name: EntryName,
    /// The instant before the read was sent.
    pub asked: Moment,
}

/// How a node judges an L2 value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// The value (*record*) is valid, and expires at this Unix time.
    Counts(Record, Unix),
    /// The value has expired or was invalidated, so a fill may replace it.
    Void,
    /// The source of the key is being written, so nothing may be cached.
    OnHold,
    /// The bytes are not an L2 value of this wire version.
    Malformed(WireError),
    /// A miss: there is no value, or this node cannot tell whether the value is valid.
    Nothing,
}

impl<S: Rules> NodeMachine<S> {
    /// Begins an L2 read. `None`: treat it as a miss, because an invalidation of the entry has no log position yet.
    /// The response may be older than a statement that gets its position during the read, so this is checked both
    /// before the read *and* by [`judge`].
    #[must_use]
    pub fn begin_read(&self, now: Now, name: EntryName) -> Option<L2Read> {
        let is_blocked = self.awaits_position(Voids::Entry(name)) && self.rules.on(Rule::PositionBeforeRequest);
        let asked = now.boot;
        (!is_blocked).then_some(L2Read { name, asked })
    }

    /// Whether this node has applied everything up to the head that was read with a value. The log must not have lost
    /// writes, and no invalidation of the entry may await its position. The channel must also be settled, because the
    /// head does not show a pending invalidation of the whole channel.
    fn proves_entry(&self, read: &L2Read, head: &Head) -> bool {
        let channel = read.name.slot().channel;
        let is_proven = self.follower.settled(channel).is_some() && self.follower.proves(channel, head, read.asked);
        (is_proven || !self.rules.on(Rule::HeadBesideValue)) && !self.awaits_position(Voids::Entry(read.name))
    }

    /// Whether no tag of a record was invalidated since the node that wrote the record read the source. `None`: this
    /// node cannot tell.
    ///
    /// For each tag, the record has the log position that its writer had `applied`. If the tag was ever invalidated,
    /// this node must have applied that position too, because after a failover the positions of the lost log look like
    /// those of the surviving one. The tag's channel must also be settled, because a revocation table from the new
    /// primary may have been merged while this node still has the old positions.
    fn tags_allow(&self, tags: &[TagPosition], shared: &impl SharedState) -> Option<bool> {
        if tags.iter().any(|tag| self.awaits_position(Voids::Tag(tag.tag))) {
            return None;
        }
        let tag_states: Vec<(bool, bool)> = shared.read(|table| {
            let state = |tag: &TagPosition| (table.tag_is_stated(tag.tag), table.tag_allows(tag.tag, tag.applied));
            tags.iter().map(state).collect()
        });
        let mut all_valid = true;
        for (TagPosition { tag, applied }, (was_invalidated, is_newer)) in tags.iter().zip(tag_states) {
            let channel = tag.slot().channel;
            if was_invalidated && self.rules.on(Rule::SettledTags) {
                self.follower.settled(channel)?;
            }
            if was_invalidated && self.rules.on(Rule::KnownTags) {
                all_valid &= applied.is_some_and(|(_, position)| self.follower.knows(channel, &position));
            }
            all_valid &= is_newer;
        }
        Some(all_valid)
    }

    /// Whether this node has applied an invalidation of an entry or tag (`target`), but not yet read it from the log.
    fn awaits_position(&self, target: Voids) -> bool {
        self.unpositioned.holds(&target) && self.rules.on(Rule::PositionBeforeRead)
    }
}

/// Judges the value that a read has found.
///
/// `machine` locks the state machine, and is not called while `open` runs. `open` decrypts the value, given its place
/// and expiry; its error becomes the result. `namespace_tag` is the tag that all entries of this cache must have.
pub fn judge<S: Rules, M: Deref<Target = NodeMachine<S>>>(
    machine: impl Fn() -> M,
    now: Now,
    read: &L2Read,
    (head, value): (&Head, &[u8]),
    namespace_tag: ScopeId,
    open: impl FnOnce((Epoch, u64), Unix, &[u8]) -> Result<Record, Judgement>,
    shared: &impl SharedState,
) -> Judgement {
    let (expires, sealed) = match Stored::decode(value) {
        // A value from another epoch or generation is outdated. Redis sees that too, and lets a fill replace it.
        Ok(stored) if (stored.incarnation, stored.generation) != head.place() => return Judgement::Nothing,
        // A hold (a writer is changing the source) needs no check against the log, since it only delays caching.
        Ok(stored) if matches!(stored.content, Content::Hold(_)) => return Judgement::OnHold,
        _ if !machine().proves_entry(read, head) => return Judgement::Nothing,
        Ok(Stored {
            content: Content::Record { expires, sealed },
            ..
        }) => (expires, sealed),
        Ok(_) => return Judgement::Nothing,
        Err(error) => return Judgement::Malformed(error),
    };
    let record = match open(head.place(), expires, &sealed) {
        Ok(record) => record,
        Err(judgement) => return judgement,
    };
    let is_live = expires > now.wall && record.tags.iter().any(|tag| tag.tag == namespace_tag);
    match machine().tags_allow(&record.tags, shared) {
        None => Judgement::Nothing,
        Some(tags_valid) if tags_valid && is_live => Judgement::Counts(record, expires),
        Some(_) => Judgement::Void,
    }
}
