//! Decides whether a node that has just started has the revocations of its cluster, or may serve without them.
//!
//! A node serves without the revocations only if no Redis server and no member has replied, and nothing suggests that
//! revocations exist. Otherwise it waits for a complete load, from Redis or from a coherent member.
//!
//! Logs in Redis and coherent members show only that some cluster exists. A node without any history may have started
//! that cluster a moment ago. A node that is known to lack revocations therefore also checks what it has received:
//!
//! | the node knows | it needs |
//! | --- | --- |
//! | samples of the revocations | every sample that has not expired |
//! | only that revocations exist | a revocation, lifetime guarantee or log entry from before its own start |

mod writer_check;

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::clock::{Elapsed, MIN_PLAUSIBLE_TIME, written_at};
use super::config::NodeConfig;
use super::io::Writer;
use super::outbox::Outbox;
use super::rules::{SafetyRule, SafetyRules};
use super::shared::SharedState;
use crate::announced::LONGEST_HOURS;
use crate::ident::{ChannelId, Origin};
use crate::lifetimes;
use crate::log_reader::LogReader;
use crate::outage::Outage;
use crate::revocations::Sample;
use crate::statement::Revocation;
use crate::time::{Moment, Now, Unix};

pub use writer_check::WRITER_TIMEOUT;
use writer_check::WriterCheck;

/// What a node remembers of its cluster's revocations for its next start, if it keeps no snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RevocationSummary {
    /// When the last revocation expires. 0 if there is none.
    pub until: Unix,
    /// Some of the revocations. May be empty although revocations exist.
    pub samples: Vec<Sample>,
}

impl RevocationSummary {
    /// `samples` must include the revocation that expires last.
    #[must_use]
    pub fn new(samples: Vec<Sample>) -> Self {
        let until = samples.iter().map(|sample| sample.expires).max().unwrap_or(0);
        Self { until, samples }
    }
}

/// What a node found in its snapshot.
#[derive(Debug)]
pub enum SnapshotState {
    /// There is no file, or nothing in it matters.
    Absent,
    /// The whole file was read.
    Complete {
        /// Whether it has no revocations.
        is_empty: bool,
    },
    /// The file is partly or wholly unreadable. The string gives the cause and the remedy.
    Unreadable(String),
    /// The file has revocations that were hashed with another key or cluster name, so no node of this cluster has them.
    Foreign(String),
}

impl SnapshotState {
    /// Whether the node has read everything in the file that matters, and may therefore overwrite it.
    #[must_use]
    pub const fn is_readable(&self) -> bool {
        matches!(self, Self::Absent | Self::Complete { .. })
    }
}

/// Whether gossip has supplied the cluster's revocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GossipLoad {
    /// The node has no gossip.
    Off,
    Pending,
    Done,
}

/// How the end of a wait changes what the node may create.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitEnd {
    /// The awaited revocations have expired, so the node may start a new cluster.
    Expired,
    /// A member has supplied them, so the node may write them into an empty Redis.
    SuppliedByMember,
}

/// Whether Redis and the members have responded, even if with an error.
#[derive(Debug, Clone, Copy)]
pub(super) struct Responses {
    /// To the last read of the heads.
    pub(super) of_redis: bool,
    pub(super) of_members: bool,
    /// DNS lists nodes that have not responded, and are not known to have stopped.
    pub(super) has_unreached_nodes: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Startup {
    origin: Origin,
    started: Moment,
    shares_log: bool,
    max_token_hours: u16,
    /// The node is known to lack revocations. Unlike the summary, that does not expire.
    needs_cluster: bool,
    summary: Option<RevocationSummary>,
    /// When the oldest revocation or lifetime guarantee that this node has received was made.
    oldest_received: Option<Unix>,
    is_satisfied: bool,
    /// No load ends the wait, because the snapshot is [`SnapshotState::Foreign`].
    is_permanent: bool,
    /// The node has applied revocations from its snapshot.
    has_applied_snapshot: bool,
    /// The node has read a whole snapshot with revocations, so it may serve while Redis is being refilled.
    has_read_whole_snapshot: bool,
    has_redis_replied: bool,
    /// The channels whose whole tables the node has read from a server that rejects writes.
    unproven_tables: BTreeSet<ChannelId>,
    outage: Outage,
    writer_check: WriterCheck,
    is_loaded: bool,
    is_cut_off: bool,
}

// What the node knows before its first tick.
impl Startup {
    pub(super) fn new(config: &NodeConfig, origin: Origin, now: Moment) -> Self {
        Self {
            origin,
            started: now,
            shares_log: config.shares_log,
            max_token_hours: config.max_token_lifetime.map_or(LONGEST_HOURS, lifetimes::to_hours),
            needs_cluster: false,
            summary: None,
            oldest_received: None,
            is_satisfied: false,
            is_permanent: false,
            has_applied_snapshot: false,
            has_read_whole_snapshot: false,
            has_redis_replied: false,
            unproven_tables: BTreeSet::new(),
            outage: Outage::new(now),
            writer_check: WriterCheck::default(),
            is_loaded: false,
            is_cut_off: false,
        }
    }

    /// Returns why the node would wait even during an outage.
    pub(super) fn decide(
        &mut self,
        snapshot: SnapshotState,
        evidence: Option<String>,
        is_alone: bool,
    ) -> Option<String> {
        self.is_permanent = matches!(snapshot, SnapshotState::Foreign(_));
        self.has_read_whole_snapshot = matches!(snapshot, SnapshotState::Complete { is_empty: false });
        let cause = match snapshot {
            SnapshotState::Unreadable(cause) | SnapshotState::Foreign(cause) => cause,
            // No other node can have revoked anything.
            SnapshotState::Complete { .. } if is_alone => return None,
            SnapshotState::Complete { .. } | SnapshotState::Absent => evidence?,
        };

        // The node may bootstrap an empty Redis with the revocations of its snapshot. It waits for an unreachable
        // Redis, which may have newer revocations.
        self.expect_revocations();
        self.await_cluster(!self.has_read_whole_snapshot);
        Some(cause)
    }

    pub(super) const fn await_cluster(&mut self, should_wait: bool) {
        self.needs_cluster = should_wait;
    }

    pub(super) fn await_revocations(&mut self, summary: RevocationSummary) {
        self.summary = Some(summary);
    }

    pub(super) const fn expect_revocations(&mut self) {
        self.outage.expect_revocations();
    }

    pub(super) const fn note_snapshot(&mut self) {
        self.has_applied_snapshot = true;
    }

    pub(super) const fn has_applied_snapshot(&self) -> bool {
        self.has_applied_snapshot
    }

    pub(super) const fn started(&self) -> Moment {
        self.started
    }
}

// The wait for revocations that the node is known to lack.
impl Startup {
    /// Whether the node must get the revocations from Redis or a member, and may not bootstrap without them.
    pub(super) const fn must_join(&self) -> bool {
        self.needs_cluster || self.summary.is_some()
    }

    /// Whether nothing that the node has received so far shows that it has reached the cluster that it must join.
    const fn lacks_revocations(&self) -> bool {
        self.must_join() && !self.is_satisfied
    }

    pub(super) const fn awaits_cluster(&self) -> bool {
        self.must_join() && !self.is_loaded
    }

    pub(super) const fn awaits_revocations(&self) -> bool {
        self.summary.is_some() && !self.is_loaded
    }

    pub(super) fn has_incomplete_cluster(&self, log_reader: &LogReader, gossip: GossipLoad) -> bool {
        self.lacks_revocations() && !self.is_permanent && self.has_read_cluster(log_reader, gossip)
    }

    /// Call before applying revocations from Redis or a member. Those that the node already has do not count: they may
    /// be its own, or come from the readable part of its snapshot.
    pub(super) fn note_received<'a>(
        &mut self,
        revocations: impl IntoIterator<Item = &'a Revocation>,
        shared: &impl SharedState,
    ) {
        if !self.lacks_revocations() {
            return;
        }

        // Tag invalidations and JWKS announcements do not count either, since a waiting node makes those too.
        let history = revocations.into_iter().filter(|revocation| {
            revocation.kind.is_about_tokens() || lifetimes::is_guarantee(revocation.kind, &revocation.key.condition)
        });
        for revocation in history {
            let is_oldest = self.oldest_received.is_none_or(|at| revocation.note.at < at);
            if is_oldest && !shared.read(|table| table.covers(revocation)) {
                self.oldest_received = Some(revocation.note.at);
            }
        }
    }

    /// Ends the wait if the revocations have arrived or expired. `other_time` is the wall-clock time of Redis or of the
    /// members.
    pub(super) fn update_wait(
        &mut self,
        now: Now,
        other_time: Option<Unix>,
        has_tried_to_register: bool,
        log_reader: &LogReader,
        gossip: GossipLoad,
        shared: &impl SharedState,
    ) -> Option<WaitEnd> {
        if !self.awaits_cluster() || self.is_permanent {
            return None;
        }

        // The first registration reads the clock of Redis, which keeps a fast clock from ending the wait.
        let expired_by = match other_time {
            Some(other_time) => other_time.min(now.wall),
            None if self.shares_log && !has_tried_to_register => 0,
            None => now.wall,
        };
        let expired_summary = self.summary.take_if(|summary| summary.until <= expired_by);
        if expired_summary.is_some() && !self.must_join() {
            return Some(WaitEnd::Expired);
        }

        let samples = self.summary.as_ref().map_or(&[][..], |summary| &summary.samples);
        self.is_satisfied |= match samples {
            [] => self.has_older_cluster(now, now.wall.max(other_time.unwrap_or(0)), log_reader),
            _ => shared.read(|table| {
                samples
                    .iter()
                    .filter(|sample| sample.expires > expired_by)
                    .all(|sample| table.has_sample(sample))
            }),
        };
        (self.is_satisfied && gossip == GossipLoad::Done).then_some(WaitEnd::SuppliedByMember)
    }

    /// Whether the cluster that this node has reached existed before the node started, or that no longer matters.
    fn has_older_cluster(&self, now: Now, latest_time: Unix, log_reader: &LogReader) -> bool {
        let uptime = now.boot.since(self.started);
        let started_at = latest_time.saturating_sub(uptime.as_secs());
        // The logs still show the age of a cluster that was stopped until its guarantees had expired.
        let log_times = log_reader
            .ids()
            .filter_map(|id| log_reader.watermark(id))
            .map(|head| written_at(&head))
            .filter(|at| self.shares_log && *at >= MIN_PLAUSIBLE_TIME);
        let have_earlier_tokens_expired = uptime > Duration::from_secs(lifetimes::expires(0, self.max_token_hours));

        // What is left of a damaged snapshot may be all that the cluster has, and then nothing old is received.
        self.has_applied_snapshot
            || have_earlier_tokens_expired
            || log_times.chain(self.oldest_received).any(|at| at <= started_at)
    }
}

// The wait for nodes that write revocations back to Redis.
impl Startup {
    pub(super) const fn has_passed_writers(&self) -> bool {
        self.writer_check.has_passed()
    }

    pub(super) fn awaited_writers(&self) -> impl Iterator<Item = &Writer> {
        self.writer_check.writers()
    }

    pub(super) const fn poll_timeout(&self) -> Elapsed {
        self.writer_check.poll_timeout()
    }

    /// Advances the check for writers. Returns whether it has passed just now.
    pub(super) fn check_writers(
        &mut self,
        now: Now,
        at: Elapsed,
        log_reader: &LogReader,
        gossip: GossipLoad,
        rules: &impl SafetyRules,
        outbox: &mut Outbox,
    ) -> bool {
        if self.writer_check.has_passed() {
            return false;
        }

        // Gossip gets no Redis proof before the check has passed, so it has loaded from a coherent member.
        let is_needless = gossip == GossipLoad::Done || !self.shares_log || !rules.on(SafetyRule::AwaitWriters);
        if is_needless || self.writer_check.has_caught_up(log_reader.proven()) {
            self.writer_check.pass();
            return true;
        }

        if log_reader.loaded() && !self.lacks_revocations() {
            self.writer_check.begin(at);
        }
        self.writer_check.read_if_due(now, at, outbox);
        false
    }

    /// `writers` is `None` if the read failed.
    pub(super) fn on_writers(
        &mut self,
        now: Now,
        at: Elapsed,
        sent_at: Moment,
        mut writers: Option<Vec<Writer>>,
        outbox: &mut Outbox,
    ) {
        if let Some(writers) = &mut writers {
            writers.retain(|writer| writer.origin != self.origin);
        }
        self.writer_check.on_read(now, at, sent_at, writers, outbox);
    }

    /// Call this after each read of the heads.
    pub(super) fn catch_up_after_writers(&self, sent_at: Moment, outbox: &mut Outbox) {
        self.writer_check.catch_up(sent_at, outbox);
    }
}

// Whether the node may serve: with the revocations, or without them in an outage.
impl Startup {
    /// Returns whether the node has, or has ever had, the revocations of its cluster.
    pub(super) fn update_loaded(&mut self, log_reader: &LogReader, gossip: GossipLoad) -> bool {
        self.is_loaded = self.is_loaded || (self.is_complete() && self.has_read_cluster(log_reader, gossip));
        self.is_loaded
    }

    /// Whether the node waits for no further revocations. Members write them back to an emptied Redis one by one.
    const fn is_complete(&self) -> bool {
        (self.writer_check.has_passed() || self.has_read_whole_snapshot) && !self.lacks_revocations()
    }

    /// Whether the node knows the lifetime guarantees of its cluster. A snapshot is not enough for that.
    pub(super) fn has_guarantees(&self, log_reader: &LogReader, gossip: GossipLoad) -> bool {
        let by_log = (self.shares_log || gossip == GossipLoad::Off) && log_reader.loaded();
        self.is_complete() && (by_log || gossip == GossipLoad::Done)
    }

    /// Whether the node must stay blind, whatever the logs and the members prove.
    pub(super) fn withholds_lease(&self, gossip: GossipLoad) -> bool {
        let has_no_source = !self.shares_log && gossip == GossipLoad::Off;
        self.lacks_revocations() || !self.writer_check.has_passed() || (has_no_source && self.must_join())
    }

    /// Whether the node has everything that Redis or a coherent member has. A log in this node's own memory counts only
    /// if the node is alone, and is not known to lack revocations.
    fn has_read_cluster(&self, log_reader: &LogReader, gossip: GossipLoad) -> bool {
        let is_log_authoritative = self.shares_log || (gossip == GossipLoad::Off && !self.must_join());
        // `loaded` needs a log in every channel. With a snapshot, it is enough to have tried each (`has_read_all`).
        let has_read_log = log_reader.loaded() || (self.has_applied_snapshot && log_reader.has_read_all());
        (is_log_authoritative && has_read_log) || gossip == GossipLoad::Done
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(super) const fn is_cut_off(&self) -> bool {
        self.is_cut_off
    }

    pub(super) const fn note_redis_reply(&mut self) {
        self.has_redis_replied = true;
    }

    /// The node has read a whole table from a server that rejects writes.
    pub(super) fn note_unproven_table(&mut self, channel: ChannelId) {
        self.unproven_tables.insert(channel);
    }

    /// Call this after each read of the heads, until the node [is loaded](Startup::is_loaded).
    pub(super) fn detect_outage(
        &mut self,
        now: Now,
        responses: Responses,
        log_reader: &LogReader,
        rules: &impl SafetyRules,
    ) {
        let awaits_load =
            self.has_redis_replied && rules.on(SafetyRule::ReplyRulesOutOutage) && !self.has_unproven_copy(log_reader);
        // A log in this node's own memory shows nothing about other nodes.
        let has_response = (self.shares_log && (responses.of_redis || awaits_load)) || responses.of_members;
        // Silence counts only once the node no longer knows of revocations that it lacks.
        let lacks_revocations = self.must_join() || (responses.has_unreached_nodes && !self.has_read_whole_snapshot);
        self.is_cut_off = self.outage.record_call(now.boot, has_response || lacks_revocations);
    }

    /// Whether the node has read every table, but cannot follow the logs because Redis rejects writes. That is an
    /// outage.
    fn has_unproven_copy(&self, log_reader: &LogReader) -> bool {
        let mut unfollowed = log_reader.ids().filter(|id| log_reader.watermark(*id).is_none());
        !log_reader.loaded() && unfollowed.all(|id| self.unproven_tables.contains(&id))
    }
}

#[cfg(test)]
mod tests;
