//! Fast-forwarding by hours and days, and the checks of what must have expired afterwards.

use authmesh_proto::ident::{ChannelId, ScopeId, StatementId};
use authmesh_proto::statement::StatementBody;
use authmesh_proto::time::Unix;

use super::{Event, World};
use crate::checker::{Excuse, Token};
use crate::clock::{Nanos, SECOND, START_TIME};
use crate::node::Node;
use crate::redis::{Entry, Payload, Shard};
use crate::trace::Topic;

/// How long a node may keep an expired revocation: one hour for clock skew, and one hour for a node that just started.
const MAX_RETENTION_SECS: Unix = 2 * 3600;

impl World {
    /// The exact Unix time, from which the nodes' clocks may differ.
    pub(super) const fn wall_time(&self) -> Unix {
        START_TIME + self.skipped_secs + self.now / SECOND
    }

    /// The time since the start, including fast-forwarded time, which `now` leaves out.
    pub(super) const fn elapsed(&self) -> Nanos {
        self.now + self.skipped_secs * SECOND
    }

    /// Whether a token has expired by the true time or by the node's clock.
    pub(super) fn has_expired(&self, node: usize, token: &Token) -> bool {
        let now = self.wall_time().max(self.local_time(node).wall);
        let lifetime_secs = u64::from(token.hours) * 3600;
        // Without a fast-forward no token expires, whatever the clock of its node says.
        self.skipped_secs > 0 && token.iat + lifetime_secs <= now
    }

    /// Advances all clocks together.
    pub(super) fn fast_forward(&mut self, seconds: u64) {
        self.skipped_secs += seconds;
        if seconds >= 3600 {
            // Each Redis replica catches up with its primary.
            self.shards.iter_mut().for_each(Shard::catch_up);
            // No message stays in flight for that long, but its timeout still fires.
            self.queue
                .retain(|_, event| !matches!(&**event, Event::Gossip(_, step) if step.is_message()));
        }
        for node in 0..self.hosts.len() {
            let host = &mut self.hosts[node];
            host.clock.fast_forward(seconds);
            host.wake_at = None;
            let run = (node, host.run);
            self.after(1, Event::Wake(run));
        }
    }

    /// Checks that a node has not restated an expired revocation.
    pub(super) fn check_not_revived(&mut self, node: usize, entry: &Entry) {
        let Payload::Statement { statement, .. } = &entry.payload else {
            return;
        };
        let StatementBody::Revocation(revocation) = &statement.body else {
            return;
        };
        let expired_secs = self.wall_time().saturating_sub(revocation.expires);
        if statement.id.counter != StatementId::RESTATED || expired_secs == 0 {
            return;
        }
        if expired_secs <= self.expiry_lag(node) + self.rounding_lag(node) {
            self.excuse(Excuse::ExpiryWithWrongClock);
        } else if !self.hosts[node].node.as_ref().is_some_and(Node::was_coherent) {
            // The node is starting, and has not yet compared its clock with that of Redis or another node.
            self.excuse(Excuse::NoSecondClock);
        } else {
            let message = format!(
                "node {node} wrote the revocation of {:?} again, {expired_secs} s after it had expired",
                revocation.key.scope
            );
            let topics = vec![Topic::Node(node), Topic::Channel(entry.channel)];
            self.fail("5: what has expired is missing nowhere", topics, message);
        }
    }

    /// Whether a slow clock keeps a node from removing a revocation that has expired. A clock that is days behind even
    /// creates such revocations.
    pub(super) fn delays_expiry(&self, node: usize) -> bool {
        let has_expired = |(expires, _)| expires <= self.wall_time();
        self.expiry_lag(node) > 0 && self.first_to_expire(node).is_some_and(has_expired)
    }

    fn first_to_expire(&self, node: usize) -> Option<(Unix, ScopeId)> {
        let table = self.hosts[node].node.as_ref()?.revocations();
        let revocations = ChannelId::all().flat_map(|channel| table.of_channel(channel));
        revocations
            .map(|revocation| (revocation.expires, revocation.key.scope))
            .min()
    }

    /// Checks that every node has removed the revocations that expired hours ago.
    pub(super) fn check_expired(&mut self) {
        for n in 0..self.hosts.len() {
            let Some((expires, scope)) = self.first_to_expire(n) else {
                continue;
            };
            let expired_secs = self.wall_time().saturating_sub(expires);
            if expired_secs > MAX_RETENTION_SECS + self.expiry_lag(n) {
                let message = format!("node {n} holds the revocation of {scope:?}, which expired {expired_secs} s ago");
                let topics = vec![Topic::Node(n), Topic::Channel(scope.slot().channel)];
                self.fail("5: expired revocations are forgotten", topics, message);
            } else if expired_secs > MAX_RETENTION_SECS {
                self.excuse(Excuse::ExpiryWithWrongClock);
            }
        }
    }
}
