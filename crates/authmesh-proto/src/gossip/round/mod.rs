//! Polls: which members are polled, and which statements are sent along.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::message::{Ask, Item, MAX_CONFIRM, MAX_DATAGRAM_BYTES, Request};
use super::{Action, Gossip};
use crate::ident::{Origin, StatementName};
use crate::time::Moment;

/// The size of a request or item without its statements.
const FRAME_BYTES: usize = 32;
const LENGTH_BYTES: usize = 3;
const MAX_CONFIRMATION_BYTES: usize = 10;

impl Gossip {
    /// Polls some members. One member is chosen at doubling distances, so that evidence of every member reaches all
    /// others within log2(N) rounds. The others are random, so that no pattern of broken links goes unnoticed.
    pub(super) fn poll_round(&mut self, now: Moment) {
        self.rounds = self.rounds.wrapping_add(1);
        let reachable = self.view.up();
        let mut targets = BTreeSet::new();
        if reachable.len() <= self.config.fanout {
            targets.extend(&reachable);
        } else {
            let own_index = reachable.partition_point(|origin| *origin < self.me.origin);
            let strides = usize::BITS - reachable.len().leading_zeros();
            let stride = 1usize << (self.rounds % u64::from(strides.max(1)));
            // This node is not in the list, so index `own_index` is its successor.
            targets.insert(reachable[(own_index + stride - 1) % reachable.len()]);
            while targets.len() < self.config.fanout {
                let index = self.next_random() % reachable.len() as u64;
                targets.insert(reachable[index as usize]);
            }
        }
        targets.extend(self.unaware_members(&reachable));
        // A caller waits for their confirmation.
        for origin in self.missing_confirmers(now) {
            targets.insert(origin);
        }
        // A member that SWIM does not reach may still be running.
        let retry_at = now.plus(self.config.period.saturating_mul(5));
        let unreachable = self
            .view
            .iter()
            .find(|(_, member)| !member.is_up && now >= member.next_poll && !member.address.is_empty());
        if let Some(origin) = unreachable.map(|(origin, _)| *origin) {
            targets.insert(origin);
            if let Some(member) = self.view.get_mut(&origin) {
                member.next_poll = retry_at;
            }
        }
        for origin in targets {
            self.poll_member(now, origin, &[]);
        }
        let timeout = self.config.period.saturating_mul(5);
        self.polls.retain(|_, (_, sent_at, _)| now.since(*sent_at) < timeout);
    }

    /// Members that have not confirmed this node yet, which keeps it from joining, or that may be unaware of a removal.
    /// They are polled in turn and more often than others, so that a node joins even a large cluster within seconds.
    fn unaware_members(&self, reachable: &[Origin]) -> Vec<Origin> {
        let has_not_confirmed = |origin: &Origin| {
            let member = self.view.get(origin);
            member.is_some_and(|member| !member.knows_me || !self.view.joined && member.completed_at.is_none())
                || self.view.removed.is_unaware(origin)
        };
        let unaware: Vec<Origin> = reachable.iter().copied().filter(has_not_confirmed).collect();
        let start = match unaware.len() {
            0 => 0,
            len => (self.rounds % len as u64) as usize,
        };
        let rotation = unaware.iter().cycle().skip(start).take(unaware.len());
        rotation.take(self.config.push_to).copied().collect()
    }

    fn missing_confirmers(&self, now: Moment) -> Vec<Origin> {
        if self.awaited.is_empty() {
            return Vec::new();
        }
        let is_missing = |origin: &Origin| self.awaited.values().any(|confirmed| !confirmed.contains(origin));
        let members = self.view.iter().filter(|(origin, member)| {
            is_missing(origin) && !member.address.is_empty() && (member.is_up || now >= member.next_poll)
        });
        members.map(|(origin, _)| *origin).collect()
    }

    /// Polls one member, and pushes the statements that it may lack: `unsent`, and those that a caller waits for.
    fn poll_member(&mut self, now: Moment, origin: Origin, unsent: &[StatementName]) {
        let (Some(to), Some(member)) = (self.view.peer(&origin), self.view.get(&origin)) else {
            return;
        };
        if to.address.is_empty() {
            return;
        }
        let mut ask = Ask {
            since: member.synced_version,
            evidence: self.view.needs_evidence(now, &self.config),
            ..Ask::default()
        };
        // New statements are sent alone. Awaited statements may be many, so they are sent in the regular rounds.
        let limit = if unsent.is_empty() { MAX_CONFIRM } else { 0 };
        let awaited_names = self
            .awaited
            .iter()
            .filter(|(_, confirmed)| !confirmed.contains(&origin))
            .map(|(name, _)| *name)
            .take(limit);
        let names: BTreeSet<StatementName> = unsent.iter().copied().chain(awaited_names).collect();
        let mut space = MAX_DATAGRAM_BYTES - FRAME_BYTES;
        let mut to_confirm = Vec::new();
        for name in names.into_iter().take(MAX_CONFIRM) {
            let Some(statement) = self.recent.statement(&name) else {
                continue;
            };
            let size = statement.len() + LENGTH_BYTES + MAX_CONFIRMATION_BYTES;
            if size > space {
                break;
            }
            space -= size;
            ask.push.push(statement.to_vec());
            ask.confirm.push((name.channel.number(), name.counter));
            to_confirm.push(name);
        }
        let exchange = self.allocate_exchange();
        self.polls.insert(exchange, (origin, now, to_confirm));
        let request = Request::Ask(ask).encode();
        self.actions.push_back(Action::Ask { exchange, to, request });
    }

    /// Sends this node's new statements: to all as a broadcast, and directly to some members, which confirm them.
    pub(super) fn flush(&mut self, now: Moment) {
        self.flush_at = Moment::NEVER;
        self.last_flush = now;
        let unsent = core::mem::take(&mut self.unsent);
        let mut item = Item { statements: Vec::new() };
        let mut space = MAX_DATAGRAM_BYTES - FRAME_BYTES;
        for name in &unsent {
            let Some(statement) = self.recent.statement(name) else {
                continue;
            };
            let size = statement.len() + LENGTH_BYTES;
            if size > space && !item.statements.is_empty() {
                let full_item = core::mem::replace(&mut item, Item { statements: Vec::new() });
                self.actions.push_back(Action::Broadcast(full_item.encode()));
                space = MAX_DATAGRAM_BYTES - FRAME_BYTES;
            }
            space = space.saturating_sub(size);
            item.statements.push(statement.to_vec());
        }
        if !item.statements.is_empty() {
            self.actions.push_back(Action::Broadcast(item.encode()));
        }
        let reachable = self.view.up();
        if reachable.is_empty() {
            return;
        }
        let first = (self.next_random() % reachable.len() as u64) as usize;
        for index in 0..reachable.len().min(self.config.push_to) {
            let origin = reachable[(first + index) % reachable.len()];
            // Statements that do not fit this datagram arrive by broadcast, or when the member polls.
            self.poll_member(now, origin, &unsent);
        }
    }
}
