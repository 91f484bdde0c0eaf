//! Decides when a node has joined, and whether it should take traffic before that.
//!
//! A joining node awaits every member that may hold a lease without knowing it, even if that member is silent. It does
//! not await a *latecomer*: a member that appeared when the node lacked nothing but the confirmations of other members.
//! The node could as well have learned of that member just after joining. Otherwise a crash loop would block every
//! join, because it adds silent members faster than they lapse.

use core::time::Duration;

use super::Gossip;
use super::io::GossipConfig;
use super::view::{Member, View};
use crate::ident::Origin;
use crate::time::Moment;

/// For how long after its start a node leaves the traffic to coherent members. A crashed member lapses sooner.
const MAX_READINESS_DELAY: Duration = Duration::from_secs(60);

impl Member {
    const fn is_awaited(&self) -> bool {
        !self.knows_me && !self.is_latecomer
    }
}

impl Gossip {
    /// Whether a node that has never been coherent should report that it is not ready, because a coherent member can
    /// take the traffic. Without such a member, a blind node is better than none.
    #[must_use]
    pub fn delays_readiness(&self, now: Moment) -> bool {
        if !self.config.has_log || now.since(self.view.started) >= MAX_READINESS_DELAY {
            return false;
        }

        // The members that the node finds in Redis need some time to respond.
        let searching_since = self.view.reregistered_at.unwrap_or(self.view.started);
        now.since(searching_since) < self.config.lease || self.has_coherent_member()
    }
}

impl View {
    /// Acts once all awaited members have this node in their views. A new node tries to join. A joined node whose
    /// registration had lapsed regains `is_known_to_all`, so that its Redis proofs give it a lease again.
    ///
    /// Returns whether this call made the node join.
    pub(super) fn join_or_reconfirm(&mut self, now: Moment, config: &GossipConfig) -> bool {
        let is_settled = self.joined && (self.is_known_to_all || !config.has_log);
        if self.forgotten || is_settled {
            return false;
        }
        if self.members.values().any(Member::is_awaited) {
            return false;
        }

        // If two nodes join at once, the one that reads the registrations last sees the other.
        let knows_all_members = self.is_registered(now, config) && self.has_read_registrations();
        self.is_known_to_all |= knows_all_members;
        self.update_known_at();

        if self.joined {
            return false;
        }
        self.try_join(now, config, knows_all_members)
    }

    /// Joins the cluster, or bootstraps one, for a node that awaits no member. Returns whether the node has joined.
    fn try_join(&mut self, now: Moment, config: &GossipConfig, knows_all_members: bool) -> bool {
        let has_joined_member = self.members.values().any(|member| member.joined);
        self.joined = if config.has_log {
            (knows_all_members || has_joined_member) && self.loaded
        } else {
            // The node joins an existing cluster, or bootstraps one if enough nodes have met.
            (has_joined_member && self.loaded) || self.may_bootstrap(now, config)
        };

        self.loaded |= self.joined;
        if self.joined {
            self.awaits_cluster = false;
            self.known_at = Some(now);
        }
        self.joined
    }

    /// Whether this node has registered, and has read all registrations after that.
    fn has_read_registrations(&self) -> bool {
        self.registered_at.is_some() && self.registrations_read_at >= self.reregistered_at
    }

    /// Whether a member that appears now is a latecomer. After the loss of this node's registration, it may instead
    /// have joined members that had dropped this node.
    pub(super) fn are_new_members_late(&self) -> bool {
        let is_first_join = !self.is_known_to_all && !self.has_lost_registration;
        is_first_join && self.has_read_registrations() && self.own_proof.is_some()
    }

    /// Call this when `member` shows its view or confirms this node. Until an awaited member knew this node, others
    /// could join through it without learning of this node, so none of the members so far counts as a latecomer.
    pub(super) fn await_members_known_to(&mut self, member: &Origin) {
        if !self.is_known_to_all && self.members.get(member).is_some_and(Member::is_awaited) {
            for member in self.members.values_mut() {
                member.is_latecomer = false;
            }
        }
    }
}
