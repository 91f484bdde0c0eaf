//! Checks the tokens that nodes reject because their lifetime is too long.
//!
//! A node may reject a token within its maximum token lifetime only if the token could outlive a revocation, because
//! revocations were kept for a shorter time when the token was issued. Nodes learn that from lifetime guarantees. This
//! module keeps its own history of the guarantees.

use authmesh_proto::lifetimes;
use authmesh_proto::statement::Revocation;
use authmesh_proto::time::Unix;

use super::World;
use crate::checker::Excuse;
use crate::clock::{Nanos, SECOND};
use crate::names;
use crate::trace::Topic;

/// How long a coherent node may take to publish its guarantee. The node checks every 5 s whether one is due, and may
/// then wait up to 10 s twice.
const PUBLISHED_WITHIN: Nanos = 30 * SECOND;
/// A guarantee stays valid for at least this many seconds after the last time that a node with its limit was running.
const MIN_GUARANTEE_SECS: u64 = 7 * 24 * 3600;
/// A node publishes no guarantee that begins more than this many seconds in the future.
const MAX_GUARANTEE_AHEAD_SECS: i64 = 330;

/// From when and until when the cluster accepts tokens of one lifetime, by the simulation's exact clock.
#[derive(Debug, Default)]
pub(super) struct LifetimeHistory {
    /// Until when a guarantee covers this lifetime.
    guaranteed_until: Unix,
    /// Tokens that were issued up to this time may still be rejected under the former, lower limit.
    raised_at: Unix,
    /// Like `raised_at`, but caused by a shorter-lived revocation from a node whose clock was ahead.
    cutoff_ahead: Unix,
}

impl World {
    /// Records which lifetimes are guaranteed, at most once a second.
    pub(super) fn track_guarantees(&mut self) {
        let wall = self.wall_time();
        if std::mem::replace(&mut self.guarantees_tracked_at, wall) == wall {
            return;
        }
        for host in &mut self.hosts {
            let is_coherent = host
                .node
                .as_ref()
                .is_some_and(|node| node.is_coherent(host.clock.at(self.now)));
            host.coherent_since = is_coherent.then(|| host.coherent_since.unwrap_or(self.now));
        }
        let ahead_secs = self.hosts.iter().map(|host| host.clock_error.ahead_secs);
        let max_ahead_secs = ahead_secs
            .filter(|secs| (0..=MAX_GUARANTEE_AHEAD_SECS).contains(secs))
            .max()
            .unwrap_or(0);
        for hours in self.scenario.lifetimes.clone() {
            let until = self.published_until(hours).max(self.due_until(hours));
            let history = self.lifetimes.entry(hours).or_default();
            if history.guaranteed_until <= wall {
                history.raised_at = history.raised_at.max(wall.saturating_add_signed(max_ahead_secs));
            }
            history.guaranteed_until = history.guaranteed_until.max(until);
        }
    }

    /// Until when every running node has a guarantee of at least `hours`. 0 if a node has none.
    fn published_until(&self, hours: u16) -> Unix {
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        let ends = nodes.map(|node| {
            let guarantees = lifetimes::known(&node.revocations(), names::lifetimes_scope());
            let sufficient = guarantees.into_iter().filter(|guarantee| guarantee.hours >= hours);
            sufficient.map(|guarantee| guarantee.until).max().unwrap_or(0)
        });
        ends.min().unwrap_or(0)
    }

    /// Until when a guarantee of `hours` must exist, because a node has had the time to publish it. 0 if no node has.
    fn due_until(&self, hours: u16) -> Unix {
        let is_due = self.hosts.iter().enumerate().any(|(node, host)| {
            let had_time = host
                .coherent_since
                .is_some_and(|since| since + PUBLISHED_WITHIN < self.now);
            had_time && host.max_token_hours >= hours && !self.has_misleading_clock(node)
        });
        if is_due {
            self.wall_time() + MIN_GUARANTEE_SECS
        } else {
            0
        }
    }

    /// Records a new revocation. Earlier tokens that outlive it may be rejected as too long, if no guarantee covered
    /// their lifetime yet.
    pub(super) fn track_revocation(&mut self, node: usize, revocation: &Revocation) {
        let wall = self.wall_time();
        let host = &self.hosts[node];
        // The revocation lives for `hours`, and covers the tokens that were issued up to `cutoff`.
        let (hours, cutoff) = lifetimes::hours_of(revocation);
        for (_, history) in self.lifetimes.range_mut(hours + 1..) {
            if history.guaranteed_until <= wall {
                let excused_until = match host.clock_error.ahead_secs > 0 {
                    true => &mut history.cutoff_ahead,
                    false => &mut history.raised_at,
                };
                *excused_until = cutoff.max(*excused_until);
            }
        }
    }

    /// Whether this lifetime guarantee of `node` begins in the future, because a clock that was ahead has made a
    /// shorter revocation whose cutoff has not passed.
    pub(super) fn is_delayed_by_clock_ahead(&self, node: usize, guarantee: &Revocation) -> bool {
        let history = self.lifetimes.get(&self.hosts[node].max_token_hours);
        let cutoff = history.map_or(0, |history| history.cutoff_ahead);
        (guarantee.note.at + 1..=cutoff + 1).contains(&guarantee.guaranteed_since())
    }

    /// Checks the token with this index, which a node rejected because its lifetime is too long.
    pub(super) fn check_too_long(&mut self, node: usize, index: usize) {
        self.tally.too_long += 1;
        let limit = self.hosts[node].max_token_hours;
        let token = &self.tokens[index].0;
        if token.hours > limit {
            return;
        }
        let history = self.lifetimes.entry(token.hours).or_default();
        if token.iat <= history.raised_at {
            self.excuse(Excuse::RaisedLimit);
        } else if token.iat <= history.cutoff_ahead {
            self.excuse(Excuse::LimitAfterClockAhead);
        } else {
            let message = format!(
                "node {node} accepts tokens of {limit} h, and refused one of {} h (iat {}): {history:?}",
                token.hours, token.iat
            );
            let topics = vec![Topic::Channel(names::lifetimes_scope().slot().channel)];
            self.fail(
                "availability: only raised limits concern tokens of before",
                topics,
                message,
            );
        }
    }
}
