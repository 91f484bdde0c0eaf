//! Loads, audits and repairs the revocation tables in Redis.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;

use super::calls::CallPurpose;
use super::io::{Call, CallResult, Table};
use super::shared::{self, SharedState};
use super::{NodeMachine, SafetyRules, Work};
use crate::crypto::ScopeKind;
use crate::gossip;
use crate::ident::{CHANNELS, ChannelId, Digest, Epoch, Position, StatementId};
use crate::log::Head;
use crate::log_reader;
use crate::revocations::{BUCKETS, Buckets, Digests, StoredRevocation, bucket_of};
use crate::statement::{Revocation, Statement, StatementBody};
use crate::time::{Moment, Now, Unix};

/// If a channel has more revocations than this, an audit skips the buckets whose digests match. It still reads one
/// bucket in full, a different one in each round.
const MAX_FULL_AUDIT_REVOCATIONS: usize = 2000;

#[derive(Debug, Clone, Default)]
pub(super) struct Tables {
    /// What each table in Redis lacked when it was last loaded.
    repairs: BTreeMap<ChannelId, Repair>,
    /// Channels whose tables do not match the digest in the head, so that their bucket digests cannot be trusted.
    damaged: BTreeSet<ChannelId>,
    /// Channels whose tables may lack a revocation that nothing but an audit will commit, as after a failed repair.
    unrepaired: BTreeSet<ChannelId>,
    /// Channels whose tags may soon get an earlier position than that of the loaded head.
    pub(super) awaited_histories: BTreeSet<ChannelId>,
    /// The tables that were read and are not fully applied yet, oldest first.
    merges: VecDeque<Merge>,
    /// The number of audits so far, plus a start offset. It selects the next channel.
    audit_count: usize,
}

impl Tables {
    /// `audit_count` selects the channel at which audits begin.
    pub(super) fn new(audit_count: usize) -> Self {
        Self {
            audit_count,
            ..Self::default()
        }
    }

    pub(super) fn audit_soon(&mut self, channel: ChannelId) {
        self.unrepaired.insert(channel);
    }

    pub(super) fn is_merging(&self) -> bool {
        !self.merges.is_empty()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ReadPurpose {
    /// The log reader needs the table in order to start or to repair the channel.
    Load,
    /// A periodic comparison with this node's revocations.
    Audit,
}

/// What a table lacks, and what it should not have.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Repair {
    /// Table entries that were not written by a node with the key ring.
    forged: Vec<StoredRevocation>,
    /// The revocations to commit, each with `true` if the log already has it. The flag keeps the commit from appending
    /// the revocation again while a Redis Cluster slot migrates. Those that the log lacks come first, and tags last.
    missing: VecDeque<(Revocation, bool)>,
    /// Whether every call so far has succeeded.
    succeeded: bool,
    /// Whether the log reader waits for the result.
    is_awaited: bool,
}

impl Repair {
    fn new(missing: Vec<Revocation>, table: &Table) -> Self {
        let mut missing: Vec<_> = missing
            .into_iter()
            .map(|revocation| {
                let is_in_log = table.has_log_only(&revocation);
                (revocation, is_in_log)
            })
            .collect();
        missing.sort_by_key(|(revocation, is_in_log)| (revocation.kind == ScopeKind::Tag, *is_in_log));
        Self {
            forged: table.forged.clone(),
            missing: missing.into(),
            succeeded: true,
            is_awaited: false,
        }
    }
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

impl<S: SafetyRules> NodeMachine<S> {
    /// Reads a table, skipping the buckets whose digests match this node's.
    pub(super) fn read_table(&mut self, channel: ChannelId, read_purpose: ReadPurpose, shared: &impl SharedState) {
        let digests = match read_purpose {
            ReadPurpose::Load if self.tables.damaged.contains(&channel) => None,
            ReadPurpose::Load => Some(shared.read(|local_table| local_table.digests(channel))),
            ReadPurpose::Audit => {
                let round = self.tables.audit_count / CHANNELS;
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
        let skips_buckets = digests.is_some();
        self.queue_call(
            Call::Table(channel, digests.map(Box::new)),
            CallPurpose::Table {
                channel,
                read_purpose,
                skips_buckets,
            },
        );
    }

    /// Compares the next channel's table with the revocations of this node.
    pub(super) fn audit(&mut self, shared: &impl SharedState) {
        let channel = ChannelId::all().nth(self.tables.audit_count % CHANNELS);
        // A channel under repair loads its table anyway.
        if let Some(channel) = channel.filter(|channel| self.log_reader.settled(*channel).is_some()) {
            self.read_table(channel, ReadPurpose::Audit, shared);
        }
        let unrepaired = self.tables.unrepaired.first().copied();
        if let Some(channel) = unrepaired.filter(|channel| self.log_reader.settled(*channel).is_some()) {
            self.read_table(channel, ReadPurpose::Audit, shared);
        }
        self.tables.audit_count = self.tables.audit_count.wrapping_add(1);
    }

    /// Handles the result of a read. `table` is `None` if the read failed.
    pub(super) fn on_table(
        &mut self,
        now: Now,
        sent_at: Moment,
        (channel, read_purpose, skips_buckets): (ChannelId, ReadPurpose, bool),
        table: Option<Table>,
        shared: &impl SharedState,
    ) {
        let Some(table) = table else {
            if read_purpose == ReadPurpose::Load {
                self.notify_log_reader(log_reader::Input::Loaded(channel, sent_at, None));
            }
            return;
        };
        if !table.is_complete && skips_buckets {
            // The table does not match the head's digest, so its bucket digests may be wrong too. Read all of it.
            let purpose = CallPurpose::Table {
                channel,
                read_purpose,
                skips_buckets: false,
            };
            return self.call(now, Call::Table(channel, None), purpose);
        }

        // Until another machine's clock confirms the time, the node may apply expired revocations, and must check them
        // later.
        self.note_unchecked_revocations();
        let expiry_cutoff = self.expiry_cutoff(now);
        let new_buckets = match read_purpose {
            ReadPurpose::Load => self.apply_log_only(now, &table, expiry_cutoff, shared),
            // The log reader has applied them already.
            ReadPurpose::Audit => Buckets::NONE,
        };

        let redis_revocations = table.revocations.iter().map(|(revocation, _)| revocation);
        self.note_received(redis_revocations.clone(), shared);
        // The revocations that this node has and Redis lacks, except those that have certainly expired.
        let expired_by = self.expired_by(now);
        let missing = shared
            .read(|local_table| local_table.missing_from(channel, redis_revocations, table.same, now, expired_by));
        let repair = Repair::new(missing, &table);

        let mut revocations = table.revocations;
        revocations.retain(|(revocation, _)| revocation.expires >= expiry_cutoff);
        if read_purpose == ReadPurpose::Audit {
            // Skip known revocations, so that a known tag invalidation keeps its log position.
            shared.read(|local_table| revocations.retain(|(revocation, _)| !local_table.covers(revocation)));
        }
        self.tables.merges.push_back(Merge {
            channel,
            read_purpose,
            sent_at,
            revocations: revocations.into_iter(),
            head: table.head,
            equal_buckets: table.same,
            repair,
            is_complete: table.is_complete,
            is_fresh: table.proves,
            new_buckets,
        });
        self.merge_more(now, shared);
    }

    /// Applies the revocations that may be only in the log. Returns the buckets that gained one.
    fn apply_log_only(&mut self, now: Now, table: &Table, expiry_cutoff: Unix, shared: &impl SharedState) -> Buckets {
        let mut new_buckets = Buckets::NONE;
        for (revocation, epoch, position) in &table.log_only {
            if revocation.expires < expiry_cutoff {
                continue;
            }
            if !shared.read(|local_table| local_table.covers(revocation)) {
                new_buckets.add(bucket_of(revocation.expires));
            }

            let log_position = table.proves.then_some((*epoch, *position));
            // If the revocation is already known, its tag is invalidated only if this node has missed a statement.
            let body = StatementBody::Revocation(revocation.clone());
            let is_restated = true;
            if let Some(invalidation) = shared::apply(now, &body, log_position, is_restated, shared) {
                self.invalidate_if_missed(now, invalidation, shared);
            }
        }
        new_buckets
    }

    /// Applies the next batch of revocations from the oldest queued table.
    pub(super) fn merge_more(&mut self, now: Now, shared: &impl SharedState) {
        let Some(mut merge) = self.tables.merges.pop_front() else {
            return;
        };
        let position = merge.position();
        let new_buckets = &mut merge.new_buckets;
        let invalidations = shared::merge(now, &mut merge.revocations, position, shared, |_, bucket| {
            new_buckets.add(bucket)
        });
        invalidations
            .into_iter()
            .for_each(|invalidation| self.invalidate_if_missed(now, invalidation, shared));
        if merge.revocations.as_slice().is_empty() {
            self.on_merged(merge, shared);
        } else {
            self.tables.merges.push_front(merge);
        }
    }

    fn on_merged(&mut self, merge: Merge, shared: &impl SharedState) {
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
            self.read_history(channel, position, shared);
        }

        // Gossip passes the changed buckets on to other nodes.
        let buckets = (0..BUCKETS).filter(|bucket| merge.new_buckets.contains(*bucket));
        self.work
            .extend(buckets.map(|bucket| Work::Gossip(gossip::Input::Merged(channel, bucket))));

        if merge.is_fresh {
            self.tables.unrepaired.remove(&channel);
        }
        match read_purpose {
            ReadPurpose::Load if !merge.is_fresh => {
                self.wait.unproven_tables.extend(is_complete.then_some(channel));
                self.notify_log_reader(log_reader::Input::Loaded(channel, sent_at, None))
            }
            ReadPurpose::Load => {
                self.tables.repairs.insert(channel, merge.repair);
                if is_complete {
                    self.tables.damaged.remove(&channel);
                    self.notify_log_reader(log_reader::Input::Loaded(channel, sent_at, Some(head)));
                } else {
                    self.tables.damaged.insert(channel);
                    self.notify_log_reader(log_reader::Input::Damaged(channel, head));
                }
            }
            ReadPurpose::Audit if !merge.is_fresh => {}
            ReadPurpose::Audit if is_complete => self.repair(channel, merge.repair),
            ReadPurpose::Audit => {
                // This node's revocations may be complete, but a joining node could not load the damaged table.
                // Invalidating the channel's cached entries also makes the log reader reload and repair the table.
                self.tables.damaged.insert(channel);
                self.invalidate_channel(channel, shared);
            }
        }
    }

    /// Applies a revocation that no caller waits for, and commits it as a restatement.
    pub(super) fn restate(&mut self, now: Now, revocation: Revocation, shared: &impl SharedState) {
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
        self.work
            .push_back(Work::Gossip(gossip::Input::Merged(channel, bucket)));
        let is_in_log = false;
        let repair = Repair {
            missing: VecDeque::from([(revocation, is_in_log)]),
            ..Repair::default()
        };
        self.repair(channel, repair);
    }

    /// Commits the revocations that the table lacked in the last load.
    pub(super) fn recommit(&mut self, channel: ChannelId) {
        let repair = self.tables.repairs.remove(&channel).unwrap_or_default();
        let repair = Repair {
            succeeded: true,
            is_awaited: true,
            ..repair
        };
        self.repair(channel, repair);
    }

    /// Runs the next step of a repair: first removes the forged entries, then commits the missing revocations one at a
    /// time.
    fn repair(&mut self, channel: ChannelId, mut repair: Repair) {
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
                self.notify_log_reader(log_reader::Input::Recommitted(channel, repair.succeeded));
            }
            return;
        };
        self.queue_call(call, CallPurpose::Repair(channel, repair));
    }

    pub(super) fn on_repaired(&mut self, channel: ChannelId, mut repair: Repair, result: Option<&CallResult>) {
        let has_succeeded = matches!(result, Some(CallResult::Done | CallResult::Committed { .. }));
        repair.succeeded &= has_succeeded;
        if !has_succeeded && !repair.is_awaited {
            self.tables.audit_soon(channel);
        }
        self.repair(channel, repair);
    }
}
