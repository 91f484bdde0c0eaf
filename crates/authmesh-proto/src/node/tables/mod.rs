//! Loads, audits and repairs the revocation tables in Redis.

mod tag_history;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;

use core::time::Duration;

use super::config::NodeConfig;
use super::io::{Call, CallResult, Table};
use super::outbox::Outbox;
use super::purpose::{CallPurpose, ReadPurpose, Repair, TableRead};
use super::rules::SafetyRules;
use super::shared::{self, Invalidation, SharedState};
use crate::crypto::ScopeKind;
use crate::gossip;
use crate::ident::{CHANNELS, ChannelId, Digest, Epoch, Origin, Position, StatementId};
use crate::log::Head;
use crate::log_reader::{self, LogReader, OpenedEntry};
use crate::revocations::{BUCKETS, Buckets, Digests, bucket_of};
use crate::statement::{Revocation, Statement, StatementBody};
use crate::time::{Moment, Now, Unix};

pub use tag_history::HISTORY_ENTRIES;
pub(super) use tag_history::{known_position, witness};

/// If a channel has more revocations than this, an audit skips the buckets whose digests match. It still reads one
/// bucket in full, a different one in each round.
const MAX_FULL_AUDIT_REVOCATIONS: usize = 2000;

#[derive(Debug, Clone)]
pub(super) struct Tables {
    origin: Origin,
    shares_log: bool,
    audit_period: Duration,
    /// What each table in Redis lacked when it was last loaded.
    repairs: BTreeMap<ChannelId, Repair>,
    /// Channels whose tables do not match the digest in the head, so that their bucket digests cannot be trusted.
    damaged: BTreeSet<ChannelId>,
    /// Channels whose tables may lack a revocation that nothing but an audit will commit, as after a failed repair.
    unrepaired: BTreeSet<ChannelId>,
    /// Channels whose tags may soon get an earlier position than that of the loaded head.
    awaited_histories: BTreeSet<ChannelId>,
    /// The tables that were read and are not fully applied yet, oldest first.
    merges: VecDeque<Merge>,
    /// The number of audits so far, plus a start offset. It selects the next channel.
    audit_count: usize,
    next_audit: Moment,
}

/// The result of a read, before this node applies it.
#[derive(Debug)]
pub(super) struct TableResponse {
    pub(super) read: TableRead,
    pub(super) sent_at: Moment,
    pub(super) table: Table,
}

/// What a merged table means for the rest of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finding {
    /// The node has a whole copy of the table, but from a server that rejects writes.
    Unproven(ChannelId),
    /// This node's revocations may be complete, but a joining node could not load the table. Invalidating the channel
    /// makes the log reader reload and repair it.
    Damaged(ChannelId),
}

/// A table whose revocations are being applied.
#[derive(Debug, Clone)]
struct Merge {
    channel: ChannelId,
    read_purpose: ReadPurpose,
    /// When the read of the table was sent.
    sent_at: Moment,
    /// The revocations that are still to be applied.
    revocations: vec::IntoIter<(Revocation, Digest)>,
    head: Option<Head>,
    /// The buckets that Redis omitted, because their digests equal this node's.
    equal_buckets: Buckets,
    repair: Repair,
    /// Whether the table matches the digest in the head. If not, the table is damaged.
    is_complete: bool,
    /// Whether the table was read from a writable primary. If not, it may lack the newest revocations.
    is_fresh: bool,
    /// The buckets in which this node lacked a revocation.
    new_buckets: Buckets,
}

impl Merge {
    /// The log position to record for the table's tag invalidations, which outdate the L2 values from before it. The
    /// table stores no positions, so this is the head's, which is at least as new.
    fn position(&self) -> Option<(Epoch, Position)> {
        let head = self.head.filter(|_| self.is_fresh)?;
        Some((head.epoch(), head.position))
    }
}

// Reads and audits.
impl Tables {
    pub(super) fn new(config: &NodeConfig, origin: Origin, now: Moment) -> Self {
        Self {
            origin,
            shares_log: config.shares_log,
            audit_period: config.log_reader.audit_period,
            repairs: BTreeMap::new(),
            damaged: BTreeSet::new(),
            unrepaired: BTreeSet::new(),
            awaited_histories: BTreeSet::new(),
            merges: VecDeque::new(),
            // Each node starts its audits at a different channel.
            audit_count: usize::from(origin.as_bytes()[0]),
            next_audit: now.plus(config.log_reader.audit_period),
        }
    }

    /// When to call [`Tables::audit_if_due`].
    pub(super) const fn poll_timeout(&self) -> Moment {
        self.next_audit
    }

    /// Reads a table, skipping the buckets whose digests match this node's.
    pub(super) fn read(
        &self,
        channel: ChannelId,
        purpose: ReadPurpose,
        shared: &impl SharedState,
        outbox: &mut Outbox,
    ) {
        let digests = match purpose {
            ReadPurpose::Load if self.damaged.contains(&channel) => None,
            ReadPurpose::Load => Some(shared.read(|local_table| local_table.digests(channel))),
            ReadPurpose::Audit => {
                let round = self.audit_count / CHANNELS;
                shared.read(|local_table| {
                    (local_table.count_of(channel) > MAX_FULL_AUDIT_REVOCATIONS).then(|| {
                        let mut digests: Digests = local_table.digests(channel);
                        // A wrong digest, so that this bucket is read in full.
                        let bucket = &mut digests[round % BUCKETS];
                        *bucket = bucket.toggled(Digest([0xff; 16]));
                        digests
                    })
                })
            }
        };

        let read = TableRead {
            channel,
            purpose,
            skips_buckets: digests.is_some(),
        };
        outbox.queue_call(Call::Table(channel, digests.map(Box::new)), CallPurpose::Table(read));
    }

    pub(super) fn audit_soon(&mut self, channel: ChannelId) {
        self.unrepaired.insert(channel);
    }

    /// Compares the next channel's table with the revocations of this node.
    pub(super) fn audit_if_due(
        &mut self,
        now: Now,
        log_reader: &LogReader,
        shared: &impl SharedState,
        outbox: &mut Outbox,
    ) {
        if now.boot < self.next_audit {
            return;
        }
        self.next_audit = now.boot.plus(self.audit_period);

        let in_turn = ChannelId::all().nth(self.audit_count % CHANNELS);
        let channels = in_turn.into_iter().chain(self.unrepaired.first().copied());
        // A channel under repair loads its table anyway.
        for channel in channels.filter(|channel| log_reader.settled(*channel).is_some()) {
            self.read(channel, ReadPurpose::Audit, shared, outbox);
        }
        self.audit_count = self.audit_count.wrapping_add(1);
    }
}

// Merges a table into this node's revocations.
impl Tables {
    /// Compares a table with this node's revocations, and queues it for [`Tables::merge_batch`]. `new_buckets` comes
    /// from [`TableResponse::apply_log_only`]. Revocations are not applied if they expired before `expiry_cutoff`, and are
    /// not written back if they expired before `expired_by`.
    pub(super) fn queue_merge(
        &mut self,
        now: Now,
        TableResponse { read, sent_at, table }: TableResponse,
        new_buckets: Buckets,
        expiry_cutoff: Unix,
        expired_by: Unix,
        shared: &impl SharedState,
    ) {
        let in_redis = table.revocations.iter().map(|(revocation, _)| revocation);
        let missing = shared
            .read(|local_table| local_table.missing_from(read.channel, in_redis, table.equal_buckets, now, expired_by));
        let repair = plan_repair(missing, &table);

        let mut revocations = table.revocations;
        revocations.retain(|(revocation, _)| revocation.expires >= expiry_cutoff);
        if read.purpose == ReadPurpose::Audit {
            // Skip known revocations, so that a known tag invalidation keeps its log position.
            shared.read(|local_table| revocations.retain(|(revocation, _)| !local_table.covers(revocation)));
        }

        self.merges.push_back(Merge {
            channel: read.channel,
            read_purpose: read.purpose,
            sent_at,
            revocations: revocations.into_iter(),
            head: table.head,
            equal_buckets: table.equal_buckets,
            repair,
            is_complete: table.is_complete,
            is_fresh: table.proves,
            new_buckets,
        });
    }

    pub(super) fn is_merging(&self) -> bool {
        !self.merges.is_empty()
    }

    /// Applies the next batch of revocations from the oldest queued table. Returns the invalidations that are needed
    /// only if this node has missed a statement.
    pub(super) fn merge_batch(&mut self, now: Now, shared: &impl SharedState) -> Vec<Invalidation> {
        let Some(merge) = self.merges.front_mut() else {
            return Vec::new();
        };
        let position = merge.position();
        shared::merge(now, &mut merge.revocations, position, shared, |_, bucket| {
            merge.new_buckets.add(bucket)
        })
    }

    /// Reports the oldest queued table to gossip and the log reader, if all of it is applied.
    pub(super) fn end_merge(
        &mut self,
        log_reader: &LogReader,
        shared: &impl SharedState,
        outbox: &mut Outbox,
    ) -> Option<Finding> {
        if !self.merges.front()?.revocations.as_slice().is_empty() {
            return None;
        }
        let merge = self.merges.pop_front()?;
        let Merge {
            channel,
            read_purpose,
            sent_at,
            head,
            is_complete,
            ..
        } = merge;

        if let Some(position) = merge
            .position()
            .filter(|_| is_complete && read_purpose == ReadPurpose::Load)
        {
            // The tag invalidations in the omitted buckets get the head's position too.
            shared.change(|local_table| local_table.position_tags(channel, position, merge.equal_buckets));
            self.read_history(channel, position, log_reader, shared, outbox);
        }

        // Gossip passes the changed buckets on to other nodes.
        for bucket in (0..BUCKETS).filter(|bucket| merge.new_buckets.contains(*bucket)) {
            outbox.tell_gossip(gossip::Input::Merged(channel, bucket));
        }

        if merge.is_fresh {
            self.unrepaired.remove(&channel);
        }
        match read_purpose {
            ReadPurpose::Load if !merge.is_fresh => {
                outbox.tell_log_reader(log_reader::Input::Loaded(channel, sent_at, None));
                return is_complete.then_some(Finding::Unproven(channel));
            }
            ReadPurpose::Load => {
                self.repairs.insert(channel, merge.repair);
                if is_complete {
                    self.damaged.remove(&channel);
                    outbox.tell_log_reader(log_reader::Input::Loaded(channel, sent_at, Some(head)));
                } else {
                    self.damaged.insert(channel);
                    outbox.tell_log_reader(log_reader::Input::Damaged(channel, head));
                }
            }
            ReadPurpose::Audit if !merge.is_fresh => {}
            ReadPurpose::Audit if is_complete => self.repair(channel, merge.repair, outbox),
            ReadPurpose::Audit => {
                self.damaged.insert(channel);
                return Some(Finding::Damaged(channel));
            }
        }
        None
    }

    /// Reads the entries up to the `head` of a loaded table, unless no record could become valid by them.
    fn read_history(
        &mut self,
        channel: ChannelId,
        head: (Epoch, Position),
        log_reader: &LogReader,
        shared: &impl SharedState,
        outbox: &mut Outbox,
    ) {
        let (epoch, position) = head;
        let has_tags = shared.read(|table| table.tags_of(channel).next().is_some());
        let is_new_epoch = log_reader
            .watermark(channel)
            .is_some_and(|followed| followed.epoch() != epoch);
        if self.shares_log && has_tags && !is_new_epoch {
            self.awaited_histories.insert(channel);
            outbox.queue_call(Call::History(channel, position), CallPurpose::History(channel, head));
        }
    }

    /// Whether the channel's tags may soon get an earlier position than that of the loaded head.
    pub(super) fn awaits_history(&self, channel: ChannelId) -> bool {
        self.awaited_histories.contains(&channel)
    }

    /// `entries` is empty if the read has failed. The tags then keep the position of the `head`.
    /// `remember` gives the usable entries to the log reader, and returns whether they still lead to its loaded head.
    pub(super) fn on_history(
        &mut self,
        channel: ChannelId,
        head: (Epoch, Position),
        entries: &[OpenedEntry],
        remember: impl FnOnce(&[OpenedEntry]) -> bool,
        rules: &impl SafetyRules,
        shared: &impl SharedState,
    ) {
        self.awaited_histories.remove(&channel);
        let stretch = tag_history::usable_stretch(entries, head, rules);
        if !stretch.is_empty() && remember(stretch) {
            tag_history::backdate_tags(channel, head, stretch, shared);
        }
    }
}

// Writes to a table what it lacks.
impl Tables {
    /// Applies a revocation that no caller waits for, and commits it as a restatement.
    pub(super) fn restate(&self, now: Now, revocation: Revocation, shared: &impl SharedState, outbox: &mut Outbox) {
        let channel = revocation.key.scope.slot().channel;
        let bucket = bucket_of(revocation.expires);
        // Only the commit is a restatement. This node applies the revocation as a new one.
        let log_position = None;
        let is_restated = false;
        let _ = shared::apply(
            now,
            &StatementBody::Revocation(revocation.clone()),
            log_position,
            is_restated,
            shared,
        );
        outbox.tell_gossip(gossip::Input::Merged(channel, bucket));

        let is_in_log = false;
        let repair = Repair {
            missing: VecDeque::from([(revocation, is_in_log)]),
            ..Repair::default()
        };
        self.repair(channel, repair, outbox);
    }

    /// Commits the revocations that the table lacked in the last load.
    pub(super) fn recommit(&mut self, channel: ChannelId, outbox: &mut Outbox) {
        let repair = self.repairs.remove(&channel).unwrap_or_default();
        let repair = Repair {
            succeeded: true,
            is_awaited: true,
            ..repair
        };
        self.repair(channel, repair, outbox);
    }

    /// Runs the next step of a repair: first removes the forged entries, then commits the missing revocations one at a
    /// time.
    fn repair(&self, channel: ChannelId, mut repair: Repair, outbox: &mut Outbox) {
        let call = if !repair.forged.is_empty() {
            Call::Purge(channel, core::mem::take(&mut repair.forged))
        } else if let Some((revocation, is_in_log)) = repair.missing.pop_front() {
            let id = StatementId::restatement(self.origin, channel);
            let body = StatementBody::Revocation(revocation);
            Call::Commit {
                statement: Statement { id, body },
                has_log_only_entry: is_in_log,
            }
        } else {
            if repair.is_awaited {
                outbox.tell_log_reader(log_reader::Input::Recommitted(channel, repair.succeeded));
            }
            return;
        };
        outbox.queue_call(call, CallPurpose::Repair(channel, repair));
    }

    pub(super) fn on_repaired(
        &mut self,
        channel: ChannelId,
        mut repair: Repair,
        result: Option<&CallResult>,
        outbox: &mut Outbox,
    ) {
        let has_succeeded = matches!(result, Some(CallResult::Done | CallResult::Committed { .. }));
        repair.succeeded &= has_succeeded;
        if !has_succeeded && !repair.is_awaited {
            self.audit_soon(channel);
        }
        self.repair(channel, repair, outbox);
    }
}

impl TableResponse {
    /// `None`: the read has failed, or must be repeated. `table` is `None` if it has failed.
    pub(super) fn accept(
        now: Now,
        read: TableRead,
        sent_at: Moment,
        table: Option<Table>,
        outbox: &mut Outbox,
    ) -> Option<Self> {
        let Some(table) = table else {
            if read.purpose == ReadPurpose::Load {
                outbox.tell_log_reader(log_reader::Input::Loaded(read.channel, sent_at, None));
            }
            return None;
        };

        if !table.is_complete && read.skips_buckets {
            // The table does not match the head's digest, so its bucket digests may be wrong too. Read all of it.
            let full_read = TableRead {
                skips_buckets: false,
                ..read
            };
            outbox.call(now, Call::Table(read.channel, None), CallPurpose::Table(full_read));
            return None;
        }
        Some(Self { read, sent_at, table })
    }

    /// Applies the revocations that may be only in the log. Returns the buckets that gained one.
    pub(super) fn apply_log_only(
        &self,
        now: Now,
        expiry_cutoff: Unix,
        shared: &impl SharedState,
        mut invalidate_if_missed: impl FnMut(Invalidation),
    ) -> Buckets {
        let mut new_buckets = Buckets::NONE;
        if self.read.purpose == ReadPurpose::Audit {
            // The log reader has applied them already.
            return new_buckets;
        }

        for (revocation, epoch, position) in &self.table.log_only {
            if revocation.expires < expiry_cutoff {
                continue;
            }
            if !shared.read(|local_table| local_table.covers(revocation)) {
                new_buckets.add(bucket_of(revocation.expires));
            }

            let log_position = self.table.proves.then_some((*epoch, *position));
            // If the revocation is already known, its tag is invalidated only if this node has missed a statement.
            let body = StatementBody::Revocation(revocation.clone());
            let is_restated = true;
            if let Some(invalidation) = shared::apply(now, &body, log_position, is_restated, shared) {
                invalidate_if_missed(invalidation);
            }
        }
        new_buckets
    }
}

fn plan_repair(missing: Vec<Revocation>, table: &Table) -> Repair {
    let mut missing: Vec<_> = missing
        .into_iter()
        .map(|revocation| {
            let is_in_log = table.has_log_only(&revocation);
            (revocation, is_in_log)
        })
        .collect();
    missing.sort_by_key(|(revocation, is_in_log)| (revocation.kind == ScopeKind::Tag, *is_in_log));
    Repair {
        forged: table.forged.clone(),
        missing: missing.into(),
        succeeded: true,
        is_awaited: false,
    }
}

#[cfg(test)]
mod tests;
