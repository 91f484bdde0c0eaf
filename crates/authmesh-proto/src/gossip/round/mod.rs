//! Decides which members a node polls in each round, and which statements it pushes with each poll.

mod batch;
mod pace;
mod push;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::message::{MAX_CONFIRM, MAX_DATAGRAM_BYTES, Poll, Request};
use super::view::Member;
use super::{Action, Gossip};
use crate::ident::{Origin, StatementId};
use crate::time::Moment;

pub(super) use batch::{Batch, Urgency};
pub(super) use pace::Pace;
pub(super) use push::{DeferredBroadcast, PushBudget};

/// The size of a poll or a broadcast without its statements.
const FRAME_BYTES: usize = 32;
/// The room for statements in one poll.
const PUSH_SPACE: usize = MAX_DATAGRAM_BYTES - FRAME_BYTES;
/// The size of a statement's length prefix.
pub(super) const LENGTH_BYTES: usize = 3;
/// The maximum size of one statement ID in [`Poll::confirm`], the list of statements that a member should confirm.
const MAX_CONFIRMATION_BYTES: usize = 10;
/// The timeout of a poll, and the interval for polling a member that SWIM does not reach, in multiples of the time
/// between two rounds (`config.period`).
const RETRY_PERIODS: u32 = 5;
/// A node that polls slowly reaches every member within this many rounds, before the member discards the changes since
/// the last poll.
const MAX_SLOW_ROUNDS: usize = 256;
/// A node that lacks evidence polls every member within this many rounds, which is about half a lease.
const MAX_EVIDENCE_ROUNDS: usize = 8;

impl Gossip {
    /// Polls some members, and schedules the next round.
    pub(super) fn poll_round(&mut self, now: Moment) {
        self.update_pace(now);
        self.next_round = now.plus(self.config.period);

        let mut targets = self.missing_confirmers(now, |id| !self.is_on_its_way(now, id));
        match self.pace {
            Pace::Slow { next_poll } => {
                // Slow polling needs no timer: each renewal of the lease by Redis starts a round if a poll is due.
                if self.missing_confirmers(now, |_| true).is_empty() {
                    self.next_round = Moment::NEVER;
                }
                if now >= next_poll {
                    let next_poll = now.plus(self.slow_poll_interval());
                    self.pace = Pace::Slow { next_poll };
                    targets.extend(self.choose_in_turn());
                    targets.extend(self.choose_unreachable(now));
                }
            }
            Pace::FullSpeed { until, was_slow } => {
                self.pace = Pace::FullSpeed { until, was_slow: false };
                targets.extend(self.choose_fanout());
                targets.extend(self.choose_early_polls());
                targets.extend(self.choose_unreachable(now));
                // A node that polled slowly until this round makes up for the polls that it skipped.
                if was_slow || (self.view.joined && self.view.needs_evidence(now, &self.config)) {
                    targets.extend(self.choose_stale(now));
                }
            }
        }

        for origin in targets {
            self.poll_member(now, origin, &[]);
        }

        let timeout = self.config.period.saturating_mul(RETRY_PERIODS);
        self.polls.retain(|_, (_, sent_at, _)| now.since(*sent_at) < timeout);
    }

    /// The next reachable member in a rotation, or the next few in a very large cluster.
    fn choose_in_turn(&mut self) -> Vec<Origin> {
        let reachable = self.view.reachable();
        (0..reachable.len().div_ceil(MAX_SLOW_ROUNDS))
            .map(|_| {
                self.rounds = self.rounds.wrapping_add(1);
                reachable[(self.rounds % reachable.len() as u64) as usize]
            })
            .collect()
    }

    /// `fanout` reachable members. The first is 1, 2, 4, ... places after this node in the sorted list in successive
    /// rounds, so that evidence spreads in log2(N) rounds. The rest are random, so that no broken link goes unnoticed.
    fn choose_fanout(&mut self) -> BTreeSet<Origin> {
        self.rounds = self.rounds.wrapping_add(1);
        let reachable = self.view.reachable();
        if reachable.len() <= self.config.fanout {
            return reachable.into_iter().collect();
        }
        let own_index = reachable.partition_point(|origin| *origin < self.me.origin);
        let stride_count = usize::BITS - reachable.len().leading_zeros();
        let stride = 1usize << (self.rounds % u64::from(stride_count.max(1)));
        // This node is not in the list, so index `own_index` is its successor.
        let mut targets = BTreeSet::from([reachable[(own_index + stride - 1) % reachable.len()]]);
        while targets.len() < self.config.fanout {
            let index = self.next_random() % reachable.len() as u64;
            targets.insert(reachable[index as usize]);
        }
        targets
    }

    /// Whether a member may not know this node, has never responded, or may not know that another member was removed.
    fn needs_early_poll(&self, origin: &Origin, member: &Member) -> bool {
        let has_never_responded = if self.view.joined {
            // Every response lists the protocol versions that the member speaks.
            member.speaks.versions.is_empty()
        } else {
            member.completed_at.is_none()
        };
        !member.knows_me || has_never_responded || self.view.removed.is_unaware(origin)
    }

    /// These members are polled more often than others, so that a node joins even a large cluster within seconds.
    fn choose_early_polls(&mut self) -> Vec<Origin> {
        let early_polls = self
            .view
            .iter()
            .filter(|(origin, member)| member.is_up && self.needs_early_poll(origin, member))
            .map(|(origin, _)| *origin)
            .collect();
        // `push_to` (default: 16) bounds how many members a node contacts at once.
        self.choose_some(early_polls, self.config.push_to)
    }

    /// Members of which this node has no evidence from the last half lease. Members that poll slowly have little
    /// evidence to relay, so a node that loses Redis on its own polls each member directly.
    fn choose_stale(&mut self, now: Moment) -> Vec<Origin> {
        let stale = self
            .view
            .iter()
            .filter(|(_, member)| member.is_up)
            .filter(|(_, member)| member.evidence.is_none_or(|at| now.since(at) > self.config.lease / 2))
            .map(|(origin, _)| *origin)
            .collect();
        let count = self.view.member_count().div_ceil(MAX_EVIDENCE_ROUNDS);
        self.choose_some(stale, count.max(self.config.push_to))
    }

    /// The member that is most overdue for a poll among those that SWIM does not reach. It may still be running.
    fn choose_unreachable(&mut self, now: Moment) -> Option<Origin> {
        let (origin, member) = self
            .view
            .members
            .iter_mut()
            .filter(|(_, member)| !member.is_up && now >= member.next_poll && !member.address.is_empty())
            .min_by_key(|(_, member)| member.next_poll)?;
        member.next_poll = now.plus(self.config.period.saturating_mul(RETRY_PERIODS));
        Some(*origin)
    }

    /// At most `count` consecutive candidates, from a random start.
    fn choose_some(&mut self, mut candidates: Vec<Origin>, count: usize) -> Vec<Origin> {
        if candidates.len() > count {
            let start = self.next_random() % candidates.len() as u64;
            candidates.rotate_left(start as usize);
            candidates.truncate(count);
        }
        candidates
    }

    /// The members that have not confirmed some statement in `awaited`, which maps each statement that a caller waits
    /// for to the members that have confirmed it. Only the statements count that `filter` accepts.
    fn missing_confirmers(&self, now: Moment, filter: impl Fn(&StatementId) -> bool) -> BTreeSet<Origin> {
        let confirmers: Vec<_> = self.awaited.iter().filter(|(id, _)| filter(id)).collect();
        if confirmers.is_empty() {
            return BTreeSet::new();
        }

        self.view
            .iter()
            .filter(|(origin, _)| confirmers.iter().any(|(_, confirmed)| !confirmed.contains(origin)))
            .filter(|(_, member)| !member.address.is_empty() && (member.is_up || now >= member.next_poll))
            .map(|(origin, _)| *origin)
            .collect()
    }

    /// The first of these statements that fit one poll, each with its encoded form.
    fn pushable(&self, ids: &[StatementId]) -> Vec<(StatementId, &[u8])> {
        let mut space = PUSH_SPACE;
        let ids = ids.iter().take(MAX_CONFIRM);
        let statements = ids.filter_map(|id| Some((*id, self.recent.statement(id)?)));
        let fitting = statements.map_while(|(id, statement)| {
            space = space.checked_sub(pushed_size(statement.len()))?;
            Some((id, statement))
        });
        fitting.collect()
    }

    /// Polls one member. Pushes the new statements `unsent`, or if there are none, those that it has yet to confirm.
    /// Returns the exchange ID, or `None` if the member has no address.
    pub(super) fn poll_member(&mut self, now: Moment, origin: Origin, unsent: &[StatementId]) -> Option<u64> {
        let should_speed_up = false;
        self.send_poll(now, origin, unsent, should_speed_up)
    }

    /// `should_speed_up`: the member should return to full speed.
    fn send_poll(&mut self, now: Moment, origin: Origin, unsent: &[StatementId], should_speed_up: bool) -> Option<u64> {
        let to = self
            .view
            .member_info(&origin)
            .filter(|member| !member.address.is_empty())?;

        // `unsent` is empty in a regular round. Only those rounds carry awaited statements, because there may be many.
        let ids: Vec<StatementId> = if unsent.is_empty() {
            self.awaited
                .iter()
                .filter(|(_, confirmed)| !confirmed.contains(&origin))
                .map(|(id, _)| *id)
                .take(MAX_CONFIRM)
                .collect()
        } else {
            unsent.iter().copied().take(MAX_CONFIRM).collect()
        };
        let pushed = self.pushable(&ids);

        // The member learns three things only by its own polls: statements that did not fit, dirty channels, and
        // removed members. Setting `evidence` makes it poll sooner.
        let member_should_poll =
            pushed.len() < unsent.len() || !self.unlogged.dirty.is_empty() || self.view.removed.is_unaware(&origin);
        let to_confirm: Vec<StatementId> = pushed.iter().map(|(id, _)| *id).collect();
        let request = Request::Poll(Poll {
            since: self.view.get(&origin)?.synced_version,
            push: pushed.iter().map(|(_, statement)| statement.to_vec()).collect(),
            confirm: to_confirm.iter().map(|id| (id.channel.number(), id.counter)).collect(),
            evidence: should_speed_up || member_should_poll || self.view.needs_evidence(now, &self.config),
        });

        let exchange = self.allocate_exchange();
        let request = request.encode();
        self.polls.insert(exchange, (origin, now, to_confirm));
        self.actions.push_back(Action::RequestByUdp { exchange, to, request });
        Some(exchange)
    }
}

/// The room that a statement takes in a poll.
const fn pushed_size(encoded_len: usize) -> usize {
    encoded_len + LENGTH_BYTES + MAX_CONFIRMATION_BYTES
}
