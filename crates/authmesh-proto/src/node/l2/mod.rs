//! Decides which L2 values are valid.

mod misses;

use alloc::collections::BTreeMap;
use core::hash::{Hash, Hasher};

use super::rules::{SafetyRule, SafetyRules};
use super::shared::SharedState;
use crate::commit::{InvalidationTarget, Unpositioned};
use crate::ident::{ChannelId, EntryName, Epoch, ScopeId};
use crate::log::Head;
use crate::log_reader::LogReader;
use crate::record::{Content, Record, Stored, TagPosition};
use crate::time::{Moment, Now, Unix};
use crate::wire::WireError;

use misses::Misses;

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
    /// This node cannot prove that the record is newer than the invalidations of its tags. Other nodes may remember
    /// more of the log, so only a new value may replace it.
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

/// What this node has done about dropped invalidations in a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushState {
    None,
    Pending,
    Done,
}

/// Knows the invalidations that L2 may not reflect yet.
#[derive(Debug, Clone, Default)]
pub(super) struct L2Guard {
    /// Invalidations whose statements have no position yet, so an L2 read cannot tell whether a value predates them.
    unpositioned: Unpositioned,
    /// When this node last began to repeat a key invalidation that a channel's log may have lost.
    repeated_at: BTreeMap<ChannelId, Moment>,
    misses: Misses,
}

// What the node learns about invalidations.
impl L2Guard {
    /// L2 reads of the target miss until the statement has a position in the log.
    pub(super) fn on_unpositioned(&mut self, target: InvalidationTarget) {
        self.unpositioned.add(target);
    }

    pub(super) fn end_position_wait(&mut self, target: &InvalidationTarget) {
        self.unpositioned.remove(target);
    }

    /// Call this when this node commits an invalidation again, because the log may have lost it.
    pub(super) fn on_repeat(&mut self, now: Now, target: InvalidationTarget) {
        self.unpositioned.add(target);
        if let InvalidationTarget::Entry(name) = target {
            self.repeated_at.insert(name.slot().channel, now.boot);
        }
    }

    /// Call this when gossip has replaced statements by an invalidation of the whole channel.
    pub(super) fn on_miss(&mut self, channel: ChannelId, now: Moment) {
        self.misses.record(channel, now);
    }

    pub(super) fn unpositioned_count(&self) -> usize {
        self.unpositioned.len()
    }

    /// `reads` are the L2 reads in flight.
    pub(super) fn hash_state(&self, reads: &[L2Read], hasher: &mut impl Hasher) {
        let Self {
            unpositioned,
            // Only matters to the reads in flight.
            repeated_at: _,
            misses: _,
        } = self;
        unpositioned.hash(hasher);
        for read in reads {
            self.precedes_repeat(read).hash(hasher);
        }
    }
}

// The checks of a read, in their order.
impl L2Guard {
    pub(super) fn begin_read(&self, now: Now, name: EntryName, rules: &impl SafetyRules) -> Option<L2Read> {
        let is_blocked =
            self.awaits_position(InvalidationTarget::Entry(name), rules) && rules.on(SafetyRule::PositionBeforeRequest);
        let sent_at = now.boot;
        (!is_blocked).then_some(L2Read { name, sent_at })
    }

    pub(super) fn awaits_position(&self, target: InvalidationTarget, rules: &impl SafetyRules) -> bool {
        self.unpositioned.contains(&target) && rules.on(SafetyRule::PositionBeforeRead)
    }

    /// Checks that a value that was read with `head` has outlived no invalidation of its entry.
    pub(super) fn check_head(
        &self,
        read: &L2Read,
        head: &Head,
        flush: FlushState,
        log_reader: &LogReader,
        rules: &impl SafetyRules,
    ) -> Result<(), L2Validity> {
        let channel = read.name.slot().channel;
        let watermark = log_reader.watermark(channel);

        let precedes_flush = match flush {
            FlushState::None => false,
            FlushState::Pending => true,
            FlushState::Done => watermark.is_some_and(|watermark| watermark.generation > head.generation),
        };
        if precedes_flush && rules.on(SafetyRule::FlagsBlockL2) {
            return Err(L2Validity::Miss);
        }

        // The node must have applied everything up to the head, and the log must not have lost writes. The channel must
        // also be settled, because the head does not show a pending invalidation of the whole channel.
        let is_proven = log_reader.settled(channel).is_some() && log_reader.proves(channel, head, read.sent_at);
        let is_behind = !is_proven && rules.on(SafetyRule::HeadBesideValue);
        if is_behind || self.awaits_position(InvalidationTarget::Entry(read.name), rules) {
            return Err(L2Validity::Behind(channel));
        }

        // Other log entries may overtake a read, because their writes ran at the same time as the read. A repeat stands
        // for a write that had ended before.
        if self.precedes_repeat(read) && watermark != Some(*head) {
            return Err(L2Validity::Miss);
        }
        Ok(())
    }

    /// Whether this node has begun to repeat a key invalidation in a read's channel since it sent the read.
    fn precedes_repeat(&self, read: &L2Read) -> bool {
        let repeated_at = self.repeated_at.get(&read.name.slot().channel);
        repeated_at.is_some_and(|at| read.sent_at <= *at)
    }

    /// Checks that no tag of a record was invalidated since its writer loaded the value.
    ///
    /// For each tag, the record has the log position that its writer had `applied`. If the tag was ever invalidated,
    /// this node must have applied that very entry too. After a failover, the position may belong to a log that was
    /// lost, and comparing it with the surviving log would be meaningless. The tag's channel must also be settled:
    /// otherwise this node may have the new primary's invalidations, but still the old primary's positions.
    pub(super) fn check_tags(
        &self,
        tags: &[TagPosition],
        awaits_history: impl Fn(ChannelId) -> bool,
        log_reader: &LogReader,
        rules: &impl SafetyRules,
        shared: &impl SharedState,
    ) -> Result<(), L2Validity> {
        if let Some(tag) = tags
            .iter()
            .find(|tag| self.awaits_position(InvalidationTarget::Tag(tag.tag), rules))
        {
            return Err(L2Validity::Behind(tag.tag.slot().channel));
        }

        let mut all_valid = true;
        let mut behind_writer = None;
        for TagPosition { tag, applied } in tags {
            let channel = tag.slot().channel;
            let (was_invalidated, is_value_newer) =
                shared.read(|table| (table.has_tag_invalidation(*tag), table.tag_allows(*tag, *applied)));
            let is_unsettled = log_reader.settled(channel).is_none() && rules.on(SafetyRule::SettledTags);
            let may_lack_statements =
                self.misses.needs_proof(channel, log_reader.proven_at(channel)) && rules.on(SafetyRule::ProofAfterMiss);
            if (was_invalidated && (is_unsettled || may_lack_statements))
                || (!is_value_newer && awaits_history(channel))
            {
                return Err(L2Validity::Behind(channel));
            }

            if was_invalidated && rules.on(SafetyRule::KnownTags) {
                match (applied, log_reader.watermark(channel)) {
                    (Some((_, writers)), Some(own)) if writers.id > own.position.id => behind_writer = Some(channel),
                    _ => all_valid &= applied.is_some_and(|(_, position)| log_reader.knows(channel, &position)),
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
}

/// Decodes and decrypts a value, and judges it by [`L2Guard::check_head`] and [`L2Guard::check_tags`].
pub(super) fn validate(
    now: Now,
    (head, value): (&Head, &[u8]),
    namespace_tag: ScopeId,
    check_head: impl FnOnce() -> Result<(), L2Validity>,
    open: impl FnOnce((Epoch, u64), Unix, &[u8]) -> Result<Record, L2Validity>,
    check_tags: impl FnOnce(&[TagPosition]) -> Result<(), L2Validity>,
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

    let record = match check_head().and_then(|()| open(head.place(), expires, &sealed)) {
        Ok(record) => record,
        Err(validity) => return validity,
    };

    let is_in_namespace = record.tags.iter().any(|tag| tag.tag == namespace_tag);
    match check_tags(&record.tags) {
        Err(validity) => validity,
        Ok(()) if is_in_namespace && expires > now.wall => L2Validity::Valid(record, expires),
        Ok(()) if is_in_namespace => L2Validity::Expired(record, expires),
        Ok(()) => L2Validity::Outdated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::fixtures::*;

    const KEY: InvalidationTarget = InvalidationTarget::Entry(ENTRY);
    const WATERMARK: Head = head(NOON);
    const READ: L2Read = L2Read {
        name: ENTRY,
        sent_at: at(1).boot,
    };

    fn check_head(guard: &L2Guard, head: Head, flush: FlushState) -> Result<(), L2Validity> {
        guard.check_head(&READ, &head, flush, &loaded_logs(WATERMARK, at(0)), &Rules)
    }

    /// Checks a value whose tag was invalidated at the watermark.
    fn check_tag(guard: &L2Guard, filled_at: Head, awaits_history: bool) -> Result<(), L2Validity> {
        let shared = TestState::new();
        shared.apply(at(0), tag_invalidation(TAG), Some(WATERMARK));
        let applied = Some((EPOCH, filled_at.position));
        let logs = loaded_logs(WATERMARK, at(0));
        guard.check_tags(
            &[TagPosition { tag: TAG, applied }],
            |_| awaits_history,
            &logs,
            &Rules,
            &shared,
        )
    }

    #[test]
    fn an_entry_is_not_read_until_its_invalidation_has_a_position() {
        let mut guard = L2Guard::default();
        guard.on_unpositioned(KEY);
        assert_eq!(guard.begin_read(at(1), ENTRY, &Rules), None);
        assert_eq!(
            check_head(&guard, WATERMARK, FlushState::None),
            Err(L2Validity::Behind(CHANNEL))
        );

        guard.end_position_wait(&KEY);
        assert_eq!(guard.begin_read(at(1), ENTRY, &Rules), Some(READ));
        assert_eq!(check_head(&guard, WATERMARK, FlushState::None), Ok(()));
    }

    #[test]
    fn the_node_must_have_applied_the_head_that_came_with_a_value() {
        let result = check_head(&L2Guard::default(), head(NOON + 1), FlushState::None);
        assert_eq!(result, Err(L2Validity::Behind(CHANNEL)));
    }

    #[test]
    fn a_flagged_channel_has_only_misses() {
        assert_eq!(
            check_head(&L2Guard::default(), WATERMARK, FlushState::Pending),
            Err(L2Validity::Miss)
        );
    }

    #[test]
    fn a_read_that_a_flush_has_overtaken_is_a_miss() {
        let logs = loaded_logs(
            Head {
                generation: 1,
                ..WATERMARK
            },
            at(0),
        );
        let result = L2Guard::default().check_head(&READ, &WATERMARK, FlushState::Done, &logs, &Rules);
        assert_eq!(result, Err(L2Validity::Miss));
    }

    #[test]
    fn only_a_repeat_may_not_overtake_a_read() {
        let mut logs = loaded_logs(WATERMARK, at(0));
        let entry = crate::log_reader::OpenedEntry {
            channel: CHANNEL,
            head: Head {
                previous: Some(WATERMARK.position),
                ..head(NOON + 2)
            },
            payload: crate::log_reader::OpenedPayload::NewEpoch,
        };
        logs.handle(at(2).boot, crate::log_reader::Input::Notification(entry));
        let mut guard = L2Guard::default();
        assert_eq!(
            guard.check_head(&READ, &WATERMARK, FlushState::None, &logs, &Rules),
            Ok(())
        );

        guard.on_repeat(at(2), KEY);
        guard.end_position_wait(&KEY);
        assert_eq!(
            guard.check_head(&READ, &WATERMARK, FlushState::None, &logs, &Rules),
            Err(L2Validity::Miss)
        );
    }

    #[test]
    fn a_value_must_have_been_filled_after_the_invalidation_of_its_tag() {
        let guard = L2Guard::default();
        assert_eq!(check_tag(&guard, head(NOON - 1), false), Err(L2Validity::Unproven));
        assert_eq!(check_tag(&guard, WATERMARK, false), Ok(()));
        assert_eq!(
            check_tag(&guard, head(NOON + 1), false),
            Err(L2Validity::BehindWriter(CHANNEL))
        );
    }

    #[test]
    fn a_pending_history_may_still_make_an_older_value_valid() {
        assert_eq!(
            check_tag(&L2Guard::default(), head(NOON - 1), true),
            Err(L2Validity::Behind(CHANNEL))
        );
    }

    #[test]
    fn after_a_miss_an_invalidated_tag_needs_a_new_read_of_the_log() {
        let mut guard = L2Guard::default();
        guard.on_miss(CHANNEL, at(1).boot);
        assert_eq!(check_tag(&guard, WATERMARK, false), Err(L2Validity::Behind(CHANNEL)));
    }
}
