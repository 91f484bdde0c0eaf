//! Drops the members whose registration has lapsed.
//!
//! A registration lapses `registration_life` (30 s) after its last write. After `gone_after` (35 s), its member may be
//! dropped from the view. The same can happen to this node, which then waits until every member has confirmed that its
//! own view has this node.
//!
//! Two partitioned groups of nodes may drop each other: the first while it reaches Redis, and the second when it gets
//! Redis back. Both would then be coherent, because gossip alone renews the first group's leases for up to
//! `redis_limit` (1 h). To rule that out, a node that returns to Redis would have to wait that long before it drops a
//! member, even one that has crashed. Instead, only the larger group continues:
//!
//! - A group that has dropped at least as many members as it keeps loses its gossip lease soon after it loses Redis.
//! - A node that returns to Redis counts its group: itself and the members that have confirmed it again. If that group
//!   is the larger one, the node waits only until the registrations of the other group lapse. The same holds if the
//!   other group is a single member, because a lone node has no lease while Redis is unreachable.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::gone::MAX_GONE;
use super::io::GossipConfig;
use super::view::{Member, View};
use crate::ident::Origin;
use crate::time::Moment;

impl View {
    /// Drops unregistered members once their leases must have ended. A member that knows this node cannot renew a lease
    /// by gossip without this node's responses, so waiting `gone_after` is enough. A member that does not know this
    /// node can renew its lease for up to `redis_limit`.
    pub(super) fn drop_lapsed(&mut self, now: Moment, registered: &BTreeSet<Origin>, config: &GossipConfig) {
        let short_wait = config.gone_after;
        let long_wait = config.redis_limit.max(config.gone_after);
        let outnumbers = self.outnumbers_silent(now, config);
        let is_overdue = |member: &Member, limit: Duration, since: Moment| {
            !member.is_up && now.since(since.max(member.last_active)) > limit.saturating_add(config.lease)
        };
        // A member whose registration is still in Redis assumes that no node has dropped it, so it must not be dropped.
        let unlisted = self.members.iter().filter(|(origin, _)| !registered.contains(origin));
        let lapsed = unlisted.filter(|(_, member)| {
            let returned_at = self.reregistered_at.unwrap_or_default();
            let limit = if self.joined && member.knows_me {
                short_wait
            } else {
                long_wait
            };
            // Counts `limit` from the member's last activity alone.
            is_overdue(member, limit, Moment::ORIGIN) || outnumbers && is_overdue(member, short_wait, returned_at)
        });
        let lapsed: Vec<Origin> = lapsed.map(|(origin, _)| *origin).collect();
        for origin in lapsed {
            self.drop_member(now, origin);
            // The member may have registered again just before its registration was removed, and so hold a lease.
            self.removed.record_lapsed_lease(now.after_lease(config.lease));
        }
    }

    /// Removes a member from the view, but not permanently: it may return.
    pub(super) fn drop_member(&mut self, now: Moment, origin: Origin) {
        self.remove_from_view(origin);
        // Bounds the map. The evicted entry is arbitrary, since origins are random.
        if self.dropped.len() >= MAX_GONE {
            self.dropped.pop_first();
        }
        self.dropped.insert(origin, now);
    }

    /// Whether this node's group is the larger one, so that the silent members lose their leases once their own
    /// registrations lapse. A member is silent if it has not confirmed this node since this node's registration lapsed.
    fn outnumbers_silent(&self, now: Moment, config: &GossipConfig) -> bool {
        // The other group counts its drops only for `redis_limit`. After that, it may not know that it is smaller.
        let is_recent = self.known_at.is_some_and(|at| now.since(at) <= config.redis_limit);
        let silent_count = self.members.values().filter(|member| !member.knows_me).count();
        let confirming = self.members.values().filter(|member| member.knows_me && member.joined);
        // `confirming` excludes this node, so `<=` means that this node's group is strictly larger.
        self.joined && is_recent && (silent_count == 1 || silent_count <= confirming.count())
    }

    /// For how long after its last Redis proof this node may renew its lease by gossip alone.
    pub(super) fn gossip_only_limit(&self, proof_at: Moment, config: &GossipConfig) -> Duration {
        let recent_drops = self
            .dropped
            .values()
            .filter(|at| proof_at.since(**at) <= config.redis_limit);
        // `members` excludes this node, so `>` means that the group has dropped at least as many as it keeps.
        match recent_drops.count() > self.members.len() {
            // This node's lease must end before the larger group drops it, which is `gone_after` plus a lease after it
            // last wrote its registration. `proof_at` can be up to `registration_life` after that write.
            true => config
                .gone_after
                .saturating_add(config.lease)
                .saturating_sub(config.registration_life),
            false => config.redis_limit,
        }
    }

    /// Records that this node's registration was written by a Redis call that was sent at `sent_at`.
    pub(super) fn on_registered(&mut self, now: Moment, sent_at: Moment) {
        // Members drop a node only after its registration is gone, so a mere renewal needs no confirmations.
        if self.registered_at.is_none() {
            // Any member may have dropped this node, so each of them must confirm again that it knows it.
            self.reregistered_at = Some(now);
            self.is_known_to_all = false;
            for member in self.members.values_mut() {
                // A member without a gossip address cannot confirm, so it is not awaited.
                member.knows_me = member.address.is_empty();
            }
        }
        self.registered_at = self.registered_at.max(Some(sent_at));
        self.update_known_at();
    }

    /// Records that this node's registration was missing. Members may consider this node gone, so each member must
    /// confirm again that it knows the node.
    pub(super) fn on_unregistered(&mut self) {
        self.registered_at = None;
        self.is_known_to_all = false;
    }

    /// Advances `known_at` to the last write of this node's registration, if all members have confirmed this node.
    pub(super) fn update_known_at(&mut self) {
        if self.is_known_to_all {
            self.known_at = self.known_at.max(self.registered_at);
        }
    }
}
