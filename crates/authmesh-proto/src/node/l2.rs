//! Decides which L2 values are valid.

use core::ops::Deref;

use super::shared::SharedState;
use super::{NodeMachine, SafetyRule, SafetyRules};
use crate::commit::InvalidationTarget;
use crate::ident::{ChannelId, EntryName, Epoch, ScopeId};
use crate::log::Head;
use crate::record::{Content, Record, Stored, TagPosition};
use crate::time::{Moment, Now, Unix};
use crate::wire::WireError;

/// An L2 read that is about to be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct L2Read {
    /// The entry to read.
    pub name: EntryName,
    /// The instant before the read was sent.
    pub sent_at: Moment,
}

/// Whether an L2 value may be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum L2Validity {
    /// The record is valid, and expires at this Unix time.
    Valid(Record, Unix),
    /// The record is valid except for its age. It expired at this Unix time.
    Expired(Record, Unix),
    /// No node can use the value, so a lock may replace it.
    Outdated,
    /// This node cannot prove that the record is newer than the invalidations of its tags. Other nodes may remember more
    /// of the log, so only a new value may replace it.
    Unproven,
    /// A writer is changing the key's data in the database, so nothing may be cached.
    OnHold,
    /// The bytes are not an L2 value of this wire version.
    Malformed(WireError),
    /// A miss for now. The node can judge the record once it has caught up with this channel's log.
    Behind(ChannelId),
    /// The record's writer had read further in the log of a tag's channel. Unless this node then finds that position
    /// too, the log has lost it, and the record counts as [`Self::Unproven`].
    BehindWriter(ChannelId),
    /// A miss: there is no value that this node can use.
    Miss,
}

impl<S: SafetyRules> NodeMachine<S> {
    /// Begins an L2 read. `None`: treat it as a miss, because an invalidation of the entry has no log position yet.
    /// [`validate_l2`] checks that too, but would miss an invalidation that gets its position while the read is in
    /// flight.
    #[must_use]
    pub fn begin_read(&self, now: Now, name: EntryName) -> Option<L2Read> {
        let is_blocked =
            self.awaits_position(InvalidationTarget::Entry(name)) && self.rules.on(SafetyRule::PositionBeforeRequest);
        let sent_at = now.boot;
        (!is_blocked).then_some(L2Read { name, sent_at })
    }

    /// Whether reading a channel's log is enough to use its L2 values.
    #[must_use]
    pub fn can_catch_up(&self, channel: ChannelId) -> bool {
        !self.log_reader.is_dirty(channel)
    }

    /// Reads a channel's log without waiting for a notification or the next poll.
    pub fn catch_up(&mut self, now: Now, channel: ChannelId, shared: &impl SharedState) {
        self.log_reader.request_proof(now.boot, channel);
        self.log_reader_step(now, None, shared);
        self.run(now, shared);
    }

    /// Whether this node has applied everything up to the head that was read with a value. The log must not have lost
    /// writes, and no invalidation of the entry may await its position. The channel must also be settled, because the
    /// head does not show a pending invalidation of the whole channel.
    fn is_caught_up_for(&self, read: &L2Read, head: &Head) -> bool {
        let channel = read.name.slot().channel;
        let is_proven =
            self.log_reader.settled(channel).is_some() && self.log_reader.proves(channel, head, read.sent_at);
        (is_proven || !self.rules.on(SafetyRule::HeadBesideValue))
            && !self.awaits_position(InvalidationTarget::Entry(read.name))
    }

    /// Call this when this node commits an invalidation again, because the log may have lost it.
    pub(super) fn on_repeat(&mut self, now: Now, target: InvalidationTarget) {
        self.unpositioned.add(target);
        if let InvalidationTarget::Entry(name) = target {
            self.repeated_at.insert(name.slot().channel, now.boot);
        }
    }

    /// Whether this node has begun to repeat a key invalidation in a read's channel since it sent the read.
    pub(super) fn precedes_repeat(&self, read: &L2Read) -> bool {
        let repeated_at = self.repeated_at.get(&read.name.slot().channel);
        repeated_at.is_some_and(|at| read.sent_at <= *at)
    }

    /// Whether a repeated invalidation may have overtaken a read. Other log entries may do so, because their writes
    /// ran at the same time as the read. A repeat stands for a write that had ended before.
    fn lacks_repeat(&self, read: &L2Read, head: &Head) -> bool {
        self.precedes_repeat(read) && self.log_reader.watermark(read.name.slot().channel) != Some(*head)
    }

    /// Checks that no tag of a record was invalidated since its writer loaded the value.
    ///
    /// For each tag, the record has the log position that its writer had `applied`. If the tag was ever invalidated,
    /// this node must have applied that very entry too. After a failover, the position may belong to a log that was
    /// lost, and comparing it with the surviving log would be meaningless. The tag's channel must also be settled:
    /// otherwise this node may have the new primary's invalidations, but still the old primary's positions.
    fn check_tags(&self, tags: &[TagPosition], shared: &impl SharedState) -> Result<(), L2Validity> {
        if let Some(tag) = tags
            .iter()
            .find(|tag| self.awaits_position(InvalidationTarget::Tag(tag.tag)))
        {
            return Err(L2Validity::Behind(tag.tag.slot().channel));
        }

        let mut all_valid = true;
        let mut behind_writer = None;
        for TagPosition { tag, applied } in tags {
            let channel = tag.slot().channel;
            let (was_invalidated, is_value_newer) =
                shared.read(|table| (table.has_tag_invalidation(*tag), table.tag_allows(*tag, *applied)));
            if was_invalidated && self.rules.on(SafetyRule::SettledTags) {
                self.log_reader.settled(channel).ok_or(L2Validity::Behind(channel))?;
            }
            if was_invalidated && self.may_lack_statements(channel) {
                return Err(L2Validity::Behind(channel));
            }
            if !is_value_newer && self.tables.awaited_histories.contains(&channel) {
                return Err(L2Validity::Behind(channel));
            }

            if was_invalidated && self.rules.on(SafetyRule::KnownTags) {
                match (applied, self.applied(channel)) {
                    (Some((_, writers)), Some((_, own))) if writers.id > own.id => behind_writer = Some(channel),
                    _ => all_valid &= applied.is_some_and(|(_, position)| self.log_reader.knows(channel, &position)),
                }
            }
            all_valid &= is_value_newer;
        }

        match behind_writer {
            _ if !all_valid => Err(L2Validity::Unproven),
            Some(channel) => Err(L2Validity::BehindWriter(channel)),
            None => Ok(()),
        }
    }

    fn may_lack_statements(&self, channel: ChannelId) -> bool {
        self.misses.needs_proof(channel, self.log_reader.proven_at(channel))
            && self.rules.on(SafetyRule::ProofAfterMiss)
    }

    /// Whether this node has applied an invalidation of an entry or tag (`target`), but not yet read it from the log.
    #[must_use]
    pub fn awaits_position(&self, target: InvalidationTarget) -> bool {
        self.unpositioned.contains(&target) && self.rules.on(SafetyRule::PositionBeforeRead)
    }
}

/// Validates the value that a read has found.
///
/// `machine` locks the state machine, and is not called while `open` runs. `open` decrypts the value, given its place
/// and expiry; its error becomes the result. `namespace_tag` is the tag that all entries of this cache must have.
pub fn validate_l2<S: SafetyRules, M: Deref<Target = NodeMachine<S>>>(
    machine: impl Fn() -> M,
    now: Now,
    read: &L2Read,
    (head, value): (&Head, &[u8]),
    namespace_tag: ScopeId,
    open: impl FnOnce((Epoch, u64), Unix, &[u8]) -> Result<Record, L2Validity>,
    shared: &impl SharedState,
) -> L2Validity {
    let (expires, sealed) = match Stored::decode(value) {
        // A value from another epoch or L2 generation is outdated. Not `Outdated`: Redis lets a fill replace it anyway.
        Ok(stored) if (stored.epoch, stored.generation) != head.place() => return L2Validity::Miss,
        // A hold needs no check against the log, since it only delays caching.
        Ok(stored) if matches!(stored.content, Content::Hold(_)) => return L2Validity::OnHold,
        Ok(Stored {
            content: Content::Record { expires, sealed },
            ..
        }) => (expires, sealed),
        Ok(_) => return L2Validity::Miss,
        Err(error) => return L2Validity::Malformed(error),
    };
    if machine().lacks_flush(read.name.slot().channel, head) {
        return L2Validity::Miss;
    }

    if !machine().is_caught_up_for(read, head) {
        return L2Validity::Behind(read.name.slot().channel);
    }
    // This check comes second, because a repeat can begin and end between the two.
    if machine().lacks_repeat(read, head) {
        return L2Validity::Miss;
    }

    let record = match open(head.place(), expires, &sealed) {
        Ok(record) => record,
        Err(validity) => return validity,
    };

    let is_in_namespace = record.tags.iter().any(|tag| tag.tag == namespace_tag);
    match machine().check_tags(&record.tags, shared) {
        Err(validity) => validity,
        Ok(()) if is_in_namespace && expires > now.wall => L2Validity::Valid(record, expires),
        Ok(()) if is_in_namespace => L2Validity::Expired(record, expires),
        Ok(()) => L2Validity::Outdated,
    }
}
