//! Lapsed registrations. A member that stops renewing its registration in Redis is *dropped* from the *view* (the set
//! of known members), and the same can happen to this node. A member *confirms* a node by saying that its view has it.
//! `knows_me` records that for one member, and `is_known_to_all` for all of them. `known_at` is the last time that all
//! members had confirmed this node. A node has `joined` once they all have. `is_up` means that SWIM reaches a member.
//! A registration lapses `registration_life` (30 s) after its last write, and its member may be dropped after
//! `gone_after` (35 s).
//!
//! Two partitioned groups of nodes may drop each other: one group while it has Redis, and the other when it reaches
//! Redis later. Both would then be coherent, because gossip alone renews the first group's leases for up to
//! `redis_limit` (1 h). To rule that out, a node that returns to Redis would have to wait that long before it drops a
//! member, even one that has crashed. Instead, only the larger group continues:
//!
//! - A group that has dropped at least as many members as it keeps loses its gossip lease soon after it loses Redis.
//! - A node that returns to Redis counts its group: itself and the members that have confirmed it again. If that group
//!   is the larger one, the node waits only until the registrations of the other group lapse. The same holds if the
//!   other group is a single member, which has no lease without Redis anyway.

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
    /// by gossip without this node's responses, so a short wait is enough. Any other can renew until `redis_limit`.
    pub(super) fn drop_lapsed(&mut self, now: Moment, registered: &BTreeSet<Origin>, config: &GossipConfig) {
        let (grace, max_wait) = (config.gone_after, config.redis_limit.max(config.gone_after));
        let outnumbers = self.outnumbers_silent(now, config);
        let is_overdue = |member: &Member, limit: Duration, since: Moment| {
            !member.is_up && now.since(since.max(member.last_active)) > limit.saturating_add(config.lease)
        };
        // A member that finds its own registration in Redis assumes that no node has dropped it, so it must stay.
        let unlisted = self.members.iter().filter(|(origin, _)| !registered.contains(origin));
        let lapsed = unlisted.filter(|(_, member)| {
            let returned_at = self.reregistered_at.unwrap_or_default();
            let limit = if self.joined && member.knows_me {
                grace
            } else {
                max_wait
            };
            // `Moment::ORIGIN` is the clock's zero, so the first wait counts from the member's last activity alone.
            is_overdue(member, limit, Moment::ORIGIN) || outnumbers && is_overdue(member, grace, returned_at)
        });
        let lapsed: Vec<Origin> = lapsed.map(|(origin, _)| *origin).collect();
        for origin in lapsed {
            self.drop_member(now, origin);
            // The member may have registered again just before its registration was removed, and so hold a lease.
            self.removed.note_lapsed(now.after_lease(config.lease));
        }
    }

    /// Removes a member from the view, but not permanently: it may return.
    pub(super) fn drop_member(&mut self, now: Moment, origin: Origin) {
        self.remove_member(origin);
        if self.dropped.len() >= MAX_GONE {
            self.dropped.pop_first();
        }
        self.dropped.insert(origin, now);
    }

    /// Whether this node's group is the larger one, so that the silent members lose their leases once their own
    /// registrations lapse. A member is silent if it has not confirmed this node since this node's registration lapsed.
    fn outnumbers_silent(&self, now: Moment, config: &GossipConfig) -> bool {
        // Members that dropped this node longer ago may have forgotten how many they had dropped.
        let is_recent = self.known_at.is_some_and(|at| now.since(at) <= config.redis_limit);
        let silent_count = self.members.values().filter(|member| !member.knows_me).count();
        let confirming = self.members.values().filter(|member| member.knows_me && member.joined);
        self.joined && is_recent && (silent_count == 1 || silent_count <= confirming.count())
    }

    /// For how long after Redis last proved it up to date (`proof_at`) this node may renew its lease by gossip alone.
    pub(super) fn gossip_only_limit(&self, proof_at: Moment, config: &GossipConfig) -> Duration {
        let recent_drops = self
            .dropped
            .values()
            .filter(|at| proof_at.since(**at) <= config.redis_limit);
        // `members` excludes this node, so `>` means that the group has dropped at least as many as it keeps.
        match recent_drops.count() > self.members.len() {
            // The other group waits `gone_after` plus a lease from this node's last registration, and `proof_at` can be
            // up to `registration_life` after that registration.
            true => config
                .gone_after
                .saturating_add(config.lease)
                .saturating_sub(config.registration_life),
            false => config.redis_limit,
        }
    }

    /// Records that this node's registration was written by a call from `sent_at`.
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
        self.note_known();
    }

    /// Records that this node's registration was missing. Members may consider this node gone, so each member must
    /// confirm again that it knows the node.
    pub(super) fn on_unregistered(&mut self) {
        self.registered_at = None;
        self.is_known_to_all = false;
    }

    /// Records that all members knew this node when it last registered, if all have confirmed that.
    pub(super) fn note_known(&mut self) {
        if self.is_known_to_all {
            self.known_at = self.known_at.max(self.registered_at);
        }
    }
}
