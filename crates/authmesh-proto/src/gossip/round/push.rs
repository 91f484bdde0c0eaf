//! Sends this node's new statements to the members.
//!
//! Pushing them inside polls costs two datagrams per member. A SWIM broadcast costs about sixteen per member, because
//! every member relays it, but it also gets around lost datagrams and broken links. A node that polls slowly pushes
//! first, and broadcasts only if a member does not respond. Invalidations are too frequent for broadcasts, so they
//! always take that way.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::{FRAME_BYTES, LENGTH_BYTES};
use crate::gossip::message::{Item, MAX_DATAGRAM_BYTES};
use crate::gossip::{Action, Gossip};
use crate::ident::{Origin, StatementId};
use crate::time::Moment;

/// How long a broadcast waits for the responses to a push. It waits longer if Redis has the statements by then.
const BROADCAST_DELAY: Duration = Duration::from_millis(50);
/// The setting `push_to` is how many members always get a push. In a larger cluster, all members get one until the
/// budget is spent: `push_to` times this factor (1,024 pushes by default) in each round.
const PUSH_BUDGET_FACTOR: usize = 64;

/// How many pushes a member gets from one batch. The rest of a larger burst is broadcast, because the transport limits
/// the requests in flight.
const MAX_PUSHES_AT_ONCE: usize = 16;

/// Counts the datagrams of pushes to all members, so that a stream of statements cannot overload their sender.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::gossip) struct PushBudget {
    spent: usize,
    resets_at: Moment,
}

/// A broadcast that is cancelled if every member responds to the push of its statements.
#[derive(Debug, Clone)]
pub(in crate::gossip) struct DeferredBroadcast {
    ids: Vec<StatementId>,
    /// The exchange IDs of the pushes without a response.
    unanswered: BTreeSet<u64>,
    /// When to broadcast, unless the statements are positioned, so that the log delivers them.
    due: Moment,
    /// When to broadcast positioned revocations.
    deadline: Moment,
}

impl Gossip {
    pub(in crate::gossip) const fn batch_due_at(&self) -> Moment {
        self.batch.due_at(self.is_polling_slowly())
    }

    /// Pushes the unsent statements. Invalidations that fill a datagram get a push of their own, so that they neither
    /// cause a broadcast nor keep a later revocation out of its push.
    pub(in crate::gossip) fn flush(&mut self, now: Moment) {
        let mut ids = self.batch.take(now);
        for _ in 1..MAX_PUSHES_AT_ONCE {
            let fitting = self.pushable(&ids).len();
            if fitting == 0 || fitting == ids.len() || !self.are_invalidations(&ids[..fitting]) {
                break;
            }
            let rest = ids.split_off(fitting);
            self.push(now, core::mem::replace(&mut ids, rest));
        }
        self.push(now, ids);
    }

    /// The broadcast of the statements is deferred only if every member gets a push with all of them.
    fn push(&mut self, now: Moment, ids: Vec<StatementId>) {
        // A node that polls slowly also pushes to members that it knows only from Redis, since SWIM may take a while to
        // find them.
        let mut targets: Vec<Origin> = self
            .view
            .iter()
            .filter(|(_, member)| member.is_up || self.is_polling_slowly())
            .map(|(origin, _)| *origin)
            .collect();
        let reaches_all = self.spend_push_budget(now, targets.len());
        if !reaches_all {
            targets = self.choose_some(self.view.reachable(), self.config.push_to);
        }

        let may_wait = self.is_polling_slowly() || self.are_invalidations(&ids);
        let defers = reaches_all && may_wait && !self.has_left && self.fits_one_datagram(&ids);
        if !defers {
            self.broadcast(&ids);
        }

        let mut unanswered = BTreeSet::new();
        for origin in targets {
            let exchange = self.poll_member(now, origin, &ids);
            // Wait only for members that SWIM reaches, because a broadcast reaches no others either.
            unanswered.extend(exchange.filter(|_| self.is_up(&origin)));
        }
        if defers && !unanswered.is_empty() {
            self.deferred_broadcasts.push(DeferredBroadcast {
                ids,
                unanswered,
                due: now.plus(BROADCAST_DELAY),
                deadline: now.plus(self.config.period),
            });
        }

        // The next round repeats the pushes that were not confirmed.
        self.next_round = self.next_round.min(now.plus(self.config.period));
    }

    /// Whether an invalidation waits for its batch or has just been pushed, so that a round need not repeat it.
    pub(super) fn is_on_its_way(&self, now: Moment, id: &StatementId) -> bool {
        let is_recent_push = |deferred: &DeferredBroadcast| now < deferred.due && deferred.ids.contains(id);
        self.is_polling_slowly()
            && self.recent.store.is_invalidation(id)
            && (self.batch.contains(id) || self.deferred_broadcasts.iter().any(is_recent_push))
    }

    fn are_invalidations(&self, ids: &[StatementId]) -> bool {
        ids.iter().all(|id| self.recent.store.is_invalidation(id))
    }

    fn fits_one_datagram(&self, ids: &[StatementId]) -> bool {
        self.pushable(ids).len() == ids.len()
    }

    /// Takes `count` pushes from the budget. `false`: the budget is exceeded, so not all members may get a push.
    fn spend_push_budget(&mut self, now: Moment, count: usize) -> bool {
        let budget = &mut self.push_budget;
        let push_to = self.config.push_to;
        if count <= push_to {
            return true;
        }

        if now >= budget.resets_at {
            budget.spent = 0;
            budget.resets_at = now.plus(self.config.period);
        }
        budget.spent += count;
        budget.spent <= push_to.saturating_mul(PUSH_BUDGET_FACTOR)
    }

    /// Records a member's response to a poll, which may be a push.
    pub(in crate::gossip) fn record_push_response(&mut self, exchange: u64) {
        self.deferred_broadcasts.retain_mut(|deferred| {
            deferred.unanswered.remove(&exchange);
            !deferred.unanswered.is_empty()
        });
    }

    pub(in crate::gossip) fn next_broadcast(&self) -> Moment {
        self.deferred_broadcasts
            .iter()
            .map(|deferred| deferred.due)
            .min()
            .unwrap_or(Moment::NEVER)
    }

    pub(in crate::gossip) fn send_due_broadcasts(&mut self, now: Moment) {
        for mut deferred in core::mem::take(&mut self.deferred_broadcasts) {
            if now >= deferred.due && deferred.ids.iter().all(|id| self.recent.is_positioned(id)) {
                // A member without Redis polls for them. One that is only slow would become slower.
                if self.are_invalidations(&deferred.ids) {
                    continue;
                }
                deferred.due = deferred.deadline;
            }
            if now >= deferred.due {
                self.broadcast(&deferred.ids)
            } else {
                self.deferred_broadcasts.push(deferred)
            }
        }
    }

    /// Broadcasts statements, in as few items as possible.
    fn broadcast(&mut self, ids: &[StatementId]) {
        let mut item = Item { statements: Vec::new() };
        let mut space = MAX_DATAGRAM_BYTES - FRAME_BYTES;
        for statement in ids.iter().filter_map(|id| self.recent.statement(id)) {
            let size = statement.len() + LENGTH_BYTES;
            if size > space && !item.statements.is_empty() {
                self.actions.push_back(Action::Broadcast(item.encode()));
                item.statements.clear();
                space = MAX_DATAGRAM_BYTES - FRAME_BYTES;
            }
            space = space.saturating_sub(size);
            item.statements.push(statement.to_vec());
        }
        if !item.statements.is_empty() {
            self.actions.push_back(Action::Broadcast(item.encode()));
        }
    }
}
