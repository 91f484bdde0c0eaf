//! Members that were removed although they may still be running.
//!
//! A member that leaves gives up its lease first, but a member that others removed may not know of its removal. It
//! stays coherent while it can compare revocations with a member that is also unaware, and for one lease after that.
//! Until then, no revocation counts as confirmed by all nodes. A node's *view* is the set of members that it knows, by
//! their *origins*: the IDs of their runs, from start to exit. A run is *gone* once it has left or was removed.
//! A node has *joined* once every member in its view knows it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use super::message::Peer;
use super::view::View;
use crate::ident::Origin;
use crate::time::Moment;

#[derive(Debug, Clone, Default, Hash)]
pub(super) struct RemovedMembers {
    origins: BTreeSet<Origin>,
    /// Members that may not know that the members in `origins` were removed.
    unaware: BTreeSet<Origin>,
    /// When the removed members' leases end; `None`: some member is still unaware.
    leases_end: Option<Moment>,
    /// When the leases end of members that were dropped because their membership record in Redis lapsed (was not
    /// renewed). `None`: these leases have ended.
    lapsed_leases_end: Option<Moment>,
}

impl RemovedMembers {
    fn add(&mut self, origin: Origin, members: impl Iterator<Item = Origin>) {
        self.origins.insert(origin);
        self.unaware = members.collect();
        self.leases_end = None;
    }

    /// Records that a member with a lapsed record was dropped. Its last lease ends by `until`.
    pub(super) fn note_lapsed(&mut self, until: Moment) {
        self.lapsed_leases_end = self.lapsed_leases_end.max(Some(until));
    }

    /// Records that a member knows of all removals, or has left the view.
    pub(super) fn note_aware(&mut self, member: &Origin) {
        self.unaware.remove(member);
    }

    pub(super) fn is_unaware(&self, member: &Origin) -> bool {
        self.unaware.contains(member)
    }

    /// Records that a removed member has announced that it left, so it has no lease.
    pub(super) fn note_left(&mut self, origin: &Origin) {
        self.origins.remove(origin);
    }

    /// Whether no removed member can still be coherent.
    pub(super) fn have_leases_ended(&self) -> bool {
        self.origins.is_empty() && self.lapsed_leases_end.is_none()
    }

    /// What the model checker hashes: the state, with the remaining time of the leases.
    pub(super) fn canonical(&self, now: Moment) -> (&BTreeSet<Origin>, &BTreeSet<Origin>, [Option<Duration>; 2]) {
        let ends = [self.leases_end, self.lapsed_leases_end].map(|end| end.map(|at| at.since(now)));
        (&self.origins, &self.unaware, ends)
    }

    /// Forgets the members whose leases have ended.
    pub(super) fn tick(&mut self, now: Moment, lease: Duration) {
        self.lapsed_leases_end = self.lapsed_leases_end.filter(|end| now < *end);
        if self.origins.is_empty() {
            self.unaware.clear();
        } else if self.unaware.is_empty() && now >= *self.leases_end.get_or_insert(now.after_lease(lease)) {
            self.origins.clear();
            self.leases_end = None;
        }
    }
}

impl View {
    /// Permanently removes a member that may still be running.
    pub(super) fn forget(&mut self, origin: Origin) {
        // A node that is still joining cannot have renewed the lease of a member that it did not know.
        let may_be_live = origin != self.me && !self.gone.contains(&origin) && (self.joined || self.contains(&origin));
        self.remove(origin);
        if may_be_live {
            self.removed.add(origin, self.members.keys().copied());
        }
    }

    /// Records a member as aware if its view (`members`) and its list of `gone` runs show all removals.
    pub(super) fn on_member_view(&mut self, member: &Origin, members: &[Peer], gone: &[Origin]) {
        // Once its `gone` list is full, a member no longer adds runs that it never had in its view. It is then enough
        // that the removed run is not in that member's view.
        let is_full = gone.len() >= self.gone.cap;
        let is_known = |origin: &Origin| {
            gone.contains(origin) || is_full && !members.iter().any(|member| member.origin == *origin)
        };
        if self.removed.origins.iter().all(is_known) {
            self.removed.note_aware(member);
        }
    }
}

impl Gossip {
    /// Whether SWIM reaches a member.
    #[must_use]
    pub fn hears(&self, origin: &Origin) -> bool {
        self.view.get(origin).is_some_and(|member| member.is_up)
    }

    /// Whether a member was removed permanently.
    #[must_use]
    pub fn has_removed(&self, origin: &Origin) -> bool {
        self.view.gone.contains(origin)
    }

    /// Earlier runs of the node with this name, at any address. These are members that existed before this node joined,
    /// that SWIM does not reach, and that have been silent for `silent_for`.
    #[must_use]
    pub fn silent_starts(&self, now: Moment, name: &str, silent_for: Duration) -> Vec<Origin> {
        let silent_runs = self.view.iter().filter(|(_, member)| {
            // `evidence` is the latest instant for which this node has all of the member's revocations.
            let heard_at = member.evidence.unwrap_or_default().max(member.heard_at);
            let is_earlier_run = member.predates_join && member.name == name && !member.address.is_empty();
            is_earlier_run && !member.is_up && now.since(heard_at) >= silent_for
        });
        silent_runs.map(|(origin, _)| *origin).collect()
    }
}
