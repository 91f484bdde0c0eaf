//! Recognizes gossip hole 1: a node has taken running members for crashed, and their whole group reaches neither Redis
//! nor that node.

use std::collections::{BTreeMap, BTreeSet};

use authmesh_proto::gossip::Event;
use authmesh_proto::ident::Origin;

use super::World;
use super::members::{is_confirmed_by, is_member, knows};
use crate::checker::{Excuse, LEASE};
use crate::clock::Nanos;
use crate::node::Node;

#[derive(Debug, Default)]
pub(super) struct CutOffs {
    /// For each run: the members that it has stopped awaiting, although they had not confirmed it.
    given_up: BTreeMap<Origin, Vec<Origin>>,
    /// For two hosts: when the second last reached neither Redis nor the first.
    last_seen: BTreeMap<(usize, usize), Nanos>,
}

impl World {
    /// Records the members of which the node on `host` warns its operator. The hole is excused only after a warning.
    pub(super) fn record_given_up(&mut self, host: usize, event: &Event) {
        let Some(node) = &self.hosts[host].node else { return };
        let Some(gossip) = node.machine.gossip() else { return };
        let members = match event {
            Event::Skipped(members) => members.iter().map(|member| member.origin).collect(),
            Event::Left(origin) if gossip.dropped_unconfirmed(origin).is_some() => vec![*origin],
            _ => return,
        };
        self.cut_offs
            .given_up
            .entry(node.machine.origin())
            .or_default()
            .extend(members);
    }

    /// A group can become cut off after it was skipped, when its last member with Redis leaves.
    pub(super) fn track_cut_off_groups(&mut self) {
        if self.scenario.gossip.is_none() || self.now >= self.scenario.faults_end.saturating_add(LEASE) {
            return;
        }

        self.record_cut_offs();
        for host in 0..self.hosts.len() {
            if let Some(mut side) = self.new_cut_off_group(host) {
                // The group may have the only copies of its former members' statements.
                side.extend(self.departures.ended_runs());
                self.begin_split(Excuse::CutOffGroup, side);
            }
        }
    }

    fn record_cut_offs(&mut self) {
        let hosts = 0..self.hosts.len();
        let cut_offs: Vec<_> = hosts
            .clone()
            .filter(|member| !self.can_register(*member))
            .flat_map(|member| hosts.clone().map(move |host| (host, member)))
            .filter(|(host, member)| !self.gets_response(*host, *member))
            .map(|pair| (pair, self.now))
            .collect();
        self.cut_offs.last_seen.extend(cut_offs);
    }

    /// A member that has only just reconnected has not answered yet, so it can still be skipped.
    fn was_just_cut_off(&self, host: usize, member: usize) -> bool {
        let last_seen = self.cut_offs.last_seen.get(&(host, member));
        last_seen.is_some_and(|at| self.now < at + LEASE)
    }

    /// The group that is cut off from the node on `host`, unless a split already separates them.
    fn new_cut_off_group(&self, host: usize) -> Option<BTreeSet<Origin>> {
        let node = self.hosts[host].node.as_ref()?;
        let origin = node.machine.origin();
        let given_up = self.cut_offs.given_up.get(&origin)?;
        if !node.machine.gossip()?.vouched(self.local_time(host).boot) {
            return None;
        }

        let (group, others): (Vec<_>, Vec<_>) = (0..self.hosts.len())
            .filter(|other| *other != host)
            .filter_map(|other| Some((other, self.hosts[other].node.as_ref().filter(|node| is_member(node))?)))
            .partition(|(other, member)| self.was_just_cut_off(host, *other) && !is_confirmed_by(node, member));
        let is_bridge = |other: &Node| {
            let mut members = group.iter();
            members.any(|(_, member)| is_confirmed_by(other, member))
        };
        let has_stranger = group.iter().any(|(_, member)| is_stranger(node, member));
        if !has_stranger || others.iter().any(|(_, other)| is_bridge(other)) {
            return None;
        }

        let group: BTreeSet<Origin> = group.iter().map(|(_, member)| member.machine.origin()).collect();
        let was_given_up = self
            .joined_members()
            .map(|member| member.machine.origin())
            .any(|member| group.contains(&member) && given_up.contains(&member));
        let is_new = group
            .iter()
            .any(|member| !self.splits.separates(origin, *member, self.now));
        (was_given_up && is_new).then_some(group)
    }

    /// Whether the node on a host could answer a roll call.
    fn can_register(&self, host: usize) -> bool {
        let host = &self.hosts[host];
        let link = &host.links[self.shard_of[0]];
        link.fault.is_none() && host.suspended_until.max(host.unregistered_until) <= self.now
    }
}

/// Whether `member` does not know `node`, or `node` has never caught up with it. Otherwise the member has confirmed
/// nothing without the node, and cannot renew its lease.
fn is_stranger(node: &Node, member: &Node) -> bool {
    let mut view = node.machine.gossip().into_iter().flat_map(|gossip| gossip.members());
    !knows(member, node) || view.any(|(info, _, evidence)| info.origin == member.machine.origin() && evidence.is_none())
}
