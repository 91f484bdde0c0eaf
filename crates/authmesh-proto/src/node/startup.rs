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

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::expiry::MIN_PLAUSIBLE_TIME;
use super::{NodeMachine, SafetyRule, SafetyRules, SharedState};
use crate::announced::LONGEST_HOURS;
use crate::gossip::Gossip;
use crate::ident::ChannelId;
use crate::lifetimes;
use crate::revocations::Sample;
use crate::statement::Revocation;
use crate::time::{Now, Unix};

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

/// What a starting node waits for.
#[derive(Debug, Clone, Default)]
pub(super) struct Wait {
    /// Set by [`NodeMachine::await_cluster`]. Unlike the summary, it does not expire.
    needs_cluster: bool,
    summary: Option<RevocationSummary>,
    /// When the oldest revocation or lifetime guarantee that this node has received was made.
    oldest_received: Option<Unix>,
    is_satisfied: bool,
    /// No load ends the wait, because the snapshot is [`SnapshotState::Foreign`].
    is_permanent: bool,
    /// The node has read a whole snapshot with revocations, so it may serve while Redis is being refilled.
    has_whole_snapshot: bool,
    pub(super) has_redis_replied: bool,
    /// The channels whose whole tables the node has read from a server that rejects writes.
    pub(super) unproven_tables: BTreeSet<ChannelId>,
}

impl Wait {
    /// Whether the node must get the revocations from Redis or a member, and may not bootstrap without them.
    pub(super) const fn is_set(&self) -> bool {
        self.needs_cluster || self.summary.is_some()
    }

    /// Whether nothing that the node has received so far shows that it has reached the cluster that it waits for.
    pub(super) const fn is_pending(&self) -> bool {
        self.is_set() && !self.is_satisfied
    }
}

impl<S: SafetyRules> NodeMachine<S> {
    /// Decides what the node needs before it serves. `evidence` is a reason, apart from the snapshot, to believe that
    /// the cluster has revocations. `is_alone`: it has neither Redis nor gossip. Call it before the first `tick`.
    ///
    /// Returns why the node would wait even during an outage.
    pub fn decide_start(
        &mut self,
        snapshot: SnapshotState,
        evidence: Option<String>,
        is_alone: bool,
    ) -> Option<String> {
        self.wait.is_permanent = matches!(snapshot, SnapshotState::Foreign(_));
        self.wait.has_whole_snapshot = matches!(snapshot, SnapshotState::Complete { is_empty: false });
        let cause = match snapshot {
            SnapshotState::Unreadable(cause) | SnapshotState::Foreign(cause) => cause,
            // No other node can have revoked anything.
            SnapshotState::Complete { .. } if is_alone => return None,
            SnapshotState::Complete { .. } | SnapshotState::Absent => evidence?,
        };
        // The node may bootstrap an empty Redis with the revocations of its snapshot. It waits for an unreachable
        // Redis, which may have newer revocations.
        self.expect_revocations();
        self.await_cluster(!self.wait.has_whole_snapshot);
        Some(cause)
    }

    /// Sets whether this node is known to lack revocations. If so, it creates no log in Redis, bootstraps no cluster
    /// and serves no request until the log or a coherent member supplies them. Call it before the first `tick`.
    pub const fn await_cluster(&mut self, should_wait: bool) {
        self.wait.needs_cluster = should_wait;
        self.forward_wait();
    }

    /// Like [`NodeMachine::await_cluster`], for a node that knows which revocations it lacks. This wait also ends when
    /// they have expired.
    pub fn await_revocations(&mut self, summary: RevocationSummary) {
        self.wait.summary = Some(summary);
        self.forward_wait();
    }

    /// Tells the log reader and gossip whether they may start a new cluster.
    pub(super) const fn forward_wait(&mut self) {
        let should_wait = self.wait.is_set();
        self.log_reader.await_logs(should_wait && self.config.shares_log);
        if let Some(gossip) = &mut self.gossip {
            gossip.await_cluster(should_wait && !self.config.shares_log);
        }
    }

    /// Whether the node is still waiting because of [`NodeMachine::await_cluster`] or
    /// [`NodeMachine::await_revocations`].
    #[must_use]
    pub const fn awaits_cluster(&self) -> bool {
        self.wait.is_set() && !self.serving_state.loaded
    }

    /// Whether the node is still waiting because of [`NodeMachine::await_revocations`].
    #[must_use]
    pub const fn awaits_revocations(&self) -> bool {
        self.wait.summary.is_some() && !self.serving_state.loaded
    }

    /// Whether the node has loaded a cluster's revocations, but those that it waits for are not among them.
    #[must_use]
    pub fn has_incomplete_cluster(&self) -> bool {
        self.wait.is_pending() && !self.wait.is_permanent && self.has_read_cluster()
    }

    /// Records evidence that revocations exist. The node then does not start to serve without them during an outage.
    pub const fn expect_revocations(&mut self) {
        self.outage.expect_revocations();
    }

    /// Records that the node has applied the revocations of its snapshot. It may then serve even if Redis turns out to
    /// be empty. Members fetch these revocations from it by gossip.
    pub fn restored(&mut self) {
        self.has_snapshot = true;
        if let Some(gossip) = &mut self.gossip {
            gossip.restored();
        }
    }

    /// Call before applying revocations from Redis or a member. Those that the node already has do not count: they may
    /// be its own, or come from the readable part of its snapshot.
    pub(super) fn note_received<'a>(
        &mut self,
        revocations: impl IntoIterator<Item = &'a Revocation>,
        shared: &impl SharedState,
    ) {
        if !self.wait.is_pending() {
            return;
        }

        // Tag invalidations and JWKS announcements do not count either, since a waiting node makes those too.
        let history = revocations.into_iter().filter(|revocation| {
            revocation.kind.is_about_tokens() || lifetimes::is_guarantee(revocation.kind, &revocation.key.condition)
        });
        for revocation in history {
            let is_oldest = self.wait.oldest_received.is_none_or(|at| revocation.note.at < at);
            if is_oldest && !shared.read(|table| table.covers(revocation)) {
                self.wait.oldest_received = Some(revocation.note.at);
            }
        }
    }

    /// Ends the wait if the revocations have arrived or expired.
    pub(super) fn update_wait(&mut self, now: Now, shared: &impl SharedState) {
        if !self.awaits_cluster() || self.wait.is_permanent {
            return;
        }

        let other_time = self.other_wall_time(now, shared);
        // The first registration reads the clock of Redis, which keeps a fast clock from ending the wait.
        let expired_by = match other_time {
            Some(other_time) => other_time.min(now.wall),
            None if self.config.shares_log && !self.registration.has_tried => 0,
            None => now.wall,
        };
        let expired_summary = self.wait.summary.take_if(|summary| summary.until <= expired_by);
        if expired_summary.is_some() && !self.wait.is_set() {
            return self.forward_wait();
        }

        let samples = self.wait.summary.as_ref().map_or(&[][..], |summary| &summary.samples);
        let is_satisfied = match samples {
            [] => self.has_older_cluster(now, now.wall.max(other_time.unwrap_or(0))),
            _ => shared.read(|table| {
                samples
                    .iter()
                    .filter(|sample| sample.expires > expired_by)
                    .all(|sample| table.has_sample(sample))
            }),
        };
        self.wait.is_satisfied |= is_satisfied;

        if self.wait.is_satisfied && self.gossip.as_ref().is_some_and(Gossip::loaded) {
            // A member has supplied the revocations, so this node may write them into an empty Redis.
            self.log_reader.await_logs(false);
        }
    }

    /// Whether the cluster that this node has reached existed before the node started, or that no longer matters.
    fn has_older_cluster(&self, now: Now, latest_time: Unix) -> bool {
        let uptime = now.boot.since(self.started);
        let started_at = latest_time.saturating_sub(uptime.as_secs());
        // The logs still show the age of a cluster that was stopped until its guarantees had expired.
        let log_times = self
            .log_reader
            .ids()
            .filter_map(|id| self.log_reader.watermark(id))
            .map(|head| head.position.id.millis / 1000)
            .filter(|at| self.config.shares_log && *at >= MIN_PLAUSIBLE_TIME);

        let hours = self
            .config
            .max_token_lifetime
            .map_or(LONGEST_HOURS, lifetimes::to_hours);
        let have_earlier_tokens_expired = uptime > Duration::from_secs(lifetimes::expires(0, hours));

        // What is left of a damaged snapshot may be all that the cluster has, and then nothing old is received.
        self.has_snapshot
            || have_earlier_tokens_expired
            || log_times.chain(self.wait.oldest_received).any(|at| at <= started_at)
    }

    /// Whether the node has the revocations of its cluster.
    pub(super) fn has_revocations(&self) -> bool {
        let is_complete = self.writer_check.has_passed() || self.wait.has_whole_snapshot;
        is_complete && !self.wait.is_pending() && self.has_read_cluster()
    }

    /// Whether the node has everything that Redis or a coherent member has. A log in this node's own memory counts only
    /// if the node is alone, and is not known to lack revocations.
    fn has_read_cluster(&self) -> bool {
        let is_log_authoritative = self.config.shares_log || (self.gossip.is_none() && !self.wait.is_set());
        // `loaded` needs a log in every channel. With a snapshot, it is enough to have tried each (`has_read_all`).
        let has_read_log = self.log_reader.loaded() || (self.has_snapshot && self.log_reader.has_read_all());
        (is_log_authoritative && has_read_log) || self.gossip.as_ref().is_some_and(Gossip::loaded)
    }

    /// Whether the node has read every table, but cannot follow the logs because Redis rejects writes. That is an outage.
    fn has_unproven_copy(&self) -> bool {
        let mut unfollowed = self
            .log_reader
            .ids()
            .filter(|id| self.log_reader.watermark(*id).is_none());
        !self.log_reader.loaded() && unfollowed.all(|id| self.wait.unproven_tables.contains(&id))
    }

    /// Detects an outage at startup, after each read of the heads. An error from Redis counts as a response.
    pub(super) fn on_heads_call_ended(&mut self, now: Now, has_responded: bool, shared: &impl SharedState) {
        if !self.serving_state.loaded {
            // The read fails as a whole if one shard is down, although the others may hold revocations.
            self.wait.has_redis_replied |= shared.has_redis_replied();
            let awaits_load = self.wait.has_redis_replied
                && self.rules.on(SafetyRule::ReplyRulesOutOutage)
                && !self.has_unproven_copy();

            // A log in this node's own memory shows nothing about other nodes.
            let redis_responded = self.config.shares_log && (has_responded || awaits_load);
            // A reachable member that has not confirmed knowing this node also rules out an outage. It may withhold the
            // confirmation to block the bootstrap, because it knows that revocations are missing.
            let has_response = redis_responded
                || self
                    .gossip
                    .as_ref()
                    .is_some_and(|gossip| gossip.has_coherent_member() || gossip.has_unaware_member());

            // Silence counts only once the node no longer knows of revocations that it lacks.
            self.serving_state.cut_off = self.outage.record_call(now.boot, has_response || self.wait.is_set());
        }
    }
}
