//! Decides whether a node may rely on Redis, although nodes that it does not hear may be running.
//!
//! Two or more nodes that reach neither Redis nor this node can keep each other coherent for `redis_limit`. Silence
//! cannot tell them from crashed nodes. So this node needs a *witness*, or evidence that their addresses are *vacant*.
//!
//! A node that reaches no Redis needs the same evidence before it serves without the revocations.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use super::io::GossipConfig;
use super::rules::{GossipRule, GossipRules};
use super::state_hash::{age, zero_if_unlimited};
use super::view::Member;
use crate::ident::Origin;
use crate::time::Moment;

#[cfg(test)]
mod tests;

const CENSUS_PERIOD: Duration = Duration::from_secs(1);

/// What the transport has just found out about the addresses at which nodes may run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Hash)]
pub struct Census {
    /// The addresses of each seed name that resolves to this node too. Such a name lists the running nodes. The
    /// transport may omit the members that it reaches, but not this node.
    pub listed: BTreeSet<String>,
    /// The addresses of the other seeds, which may have been unused for long.
    pub seeds: BTreeSet<String>,
    /// The addresses that have refused a connection, or that a listing name lacks.
    pub vacant: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// No group can hold a gossip lease without this node.
    Admit,
    /// The same, but a run that never left may have taken the only copy of an invalidation with it.
    AdmitAndFlush,
    /// The witness or the evidence is not there yet.
    Wait,
    /// A group may live on at these addresses.
    WaitFor(BTreeSet<String>),
}

/// What a decision depends on, apart from the state of the admission.
#[derive(Clone, Copy)]
pub(super) struct Surroundings<'a> {
    pub(super) members: &'a BTreeMap<Origin, Member>,
    pub(super) config: &'a GossipConfig,
    pub(super) rules: GossipRules,
}

impl Surroundings<'_> {
    /// Such a member may be too new to be a witness.
    fn has_coherent_member(self) -> bool {
        self.members.values().any(Member::is_up_and_coherent)
    }
}

/// What this node has seen of a member.
#[derive(Debug, Clone, Copy, Default)]
struct Standing {
    /// When a response of the member first confirmed this node.
    confirmed_at: Option<Moment>,
    was_registered: bool,
    is_registered: bool,
}

/// What this node has seen since it wrote a registration that Redis lacked.
#[derive(Debug, Clone, Default)]
struct Attempt {
    began_at: Moment,
    /// Whether this node was admitted and registered so shortly before that no member can have dropped it.
    follows_admission: bool,
    standings: BTreeMap<Origin, Standing>,
    /// When a member last left, if no later read of the registrations has shown whether it could remove its own.
    unchecked_leave: Option<Moment>,
    /// The addresses of the runs that are gone, and have not removed their registration.
    stopped: BTreeSet<String>,
    /// The addresses of the members that were removed by an operator, or by a new run with their name.
    forgotten: BTreeSet<String>,
    /// The last census, and when it arrived.
    census: Option<(Moment, Census)>,
    /// The addresses of the last [`Decision::WaitFor`].
    awaited: BTreeSet<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Admission {
    own_address: String,
    /// `None`: the node is admitted, or has not registered yet.
    attempt: Option<Attempt>,
    /// When the node last wrote its registration while it was admitted.
    admitted_write_at: Option<Moment>,
    /// [`Moment::NEVER`] while a census is in progress.
    next_census: Moment,
    /// The listed addresses that were not vacant, in the last census that listed any. DNS may fail in a partition too.
    occupied: BTreeSet<String>,
}

// What the node sees.
impl Admission {
    pub(super) const fn new(own_address: String) -> Self {
        Self {
            own_address,
            attempt: None,
            admitted_write_at: None,
            next_census: Moment::ORIGIN,
            occupied: BTreeSet::new(),
        }
    }

    /// Call this when the node has written a registration that Redis lacked.
    pub(super) fn begin(&mut self, now: Moment, config: &GossipConfig) {
        let is_recent = |at: Moment| now.since(at) < config.registration_life;
        self.attempt = Some(Attempt {
            began_at: now,
            follows_admission: self.admitted_write_at.is_some_and(is_recent),
            ..Attempt::default()
        });
    }

    pub(super) fn end(&mut self) {
        self.attempt = None;
    }

    /// The registration of an admitted node is missing. `written_at` is the time of its last write.
    pub(super) const fn on_lapse(&mut self, written_at: Option<Moment>) {
        self.admitted_write_at = written_at;
    }

    pub(super) fn on_confirmed(&mut self, now: Moment, member: Origin) {
        if let Some(attempt) = &mut self.attempt {
            let standing = attempt.standings.entry(member).or_default();
            standing.confirmed_at.get_or_insert(now);
        }
    }

    /// A read that was sent at `sent_at` has found these `members` of the view, and `gone` runs at these addresses.
    pub(super) fn on_registrations(
        &mut self,
        sent_at: Moment,
        members: impl Iterator<Item = Origin>,
        gone: impl Iterator<Item = String>,
    ) {
        let is_older = |attempt: &Attempt| sent_at < attempt.began_at.max(attempt.unchecked_leave.unwrap_or_default());
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| !is_older(attempt)) else {
            return;
        };
        attempt.unchecked_leave = None;
        attempt.stopped.extend(gone);
        for standing in attempt.standings.values_mut() {
            standing.is_registered = false;
        }
        for member in members {
            let standing = attempt.standings.entry(member).or_default();
            (standing.was_registered, standing.is_registered) = (true, true);
        }
    }

    /// A member has left, or a later run has replaced it.
    pub(super) const fn on_left(&mut self, now: Moment) {
        if let Some(attempt) = &mut self.attempt {
            attempt.unchecked_leave = Some(now);
        }
    }

    pub(super) fn on_forgotten(&mut self, address: &str) {
        if let Some(attempt) = &mut self.attempt {
            attempt.forgotten.insert(address.into());
        }
    }

    /// Call this whenever a member leaves the view.
    pub(super) fn on_removed(&mut self, member: &Origin) {
        if let Some(attempt) = &mut self.attempt {
            attempt.standings.remove(member);
        }
    }

    /// Begins a census if one is due, and returns the addresses to probe.
    pub(super) fn begin_census(&mut self, now: Moment, around: Surroundings<'_>) -> Option<Vec<String>> {
        let attempt = self.attempt.as_ref().filter(|_| now >= self.next_census)?;
        if attempt.is_witnessed(now, around) {
            return None;
        }
        self.next_census = Moment::NEVER;
        let unconfirmed = around.members.values().filter(|member| !member.knows_me);
        Some(unconfirmed.map(|member| member.address.clone()).collect())
    }

    /// Begins a census for [`Admission::unreached_addresses`] if one is due.
    pub(super) fn begin_census_of_seeds(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_census;
        if is_due {
            self.next_census = Moment::NEVER;
        }
        is_due
    }

    /// `None`: the census has failed.
    pub(super) fn on_census(&mut self, now: Moment, census: Option<Census>) {
        self.next_census = now.plus(CENSUS_PERIOD);
        if let Some(census) = census.as_ref().filter(|census| !census.listed.is_empty()) {
            self.occupied = &census.listed - &census.vacant;
            self.occupied.remove(&self.own_address);
        }
        if let Some(attempt) = &mut self.attempt {
            attempt.census = census.map(|census| (now, census));
        }
    }
}

// The decision.
impl Admission {
    /// Call this once every member has confirmed the node or is silent.
    pub(super) fn decide(&self, now: Moment, around: Surroundings<'_>) -> Decision {
        let Surroundings { config, rules, .. } = around;
        let Some(attempt) = self.attempt.as_ref().filter(|it| !it.is_witnessed(now, around)) else {
            return Decision::Admit;
        };
        let waited = now.since(attempt.began_at);
        let has_outlasted_leases = waited > config.redis_limit.saturating_add(config.gone_after);
        let census = attempt.census.as_ref().filter(|(at, _)| now.since(*at) < config.lease);
        let Some((_, census)) = census.filter(|_| attempt.unchecked_leave.is_none()) else {
            return match has_outlasted_leases {
                true => attempt.admit(around),
                false => Decision::Wait,
            };
        };

        let (silent, vacant) = self.split_unexplained(attempt, census, census.listed.iter(), around);
        let has_stopped_runs = vacant > 0
            || !attempt.forgotten.is_empty()
            || attempt.stopped.iter().any(|address| *address != self.own_address);
        // A cluster of one node has no gossip lease, and confirms nothing without Redis.
        let may_be_cluster = silent.len() + usize::from(has_stopped_runs && rules.on(GossipRule::CountStoppedRuns)) > 1;
        if may_be_cluster && !has_outlasted_leases {
            return match around.has_coherent_member() {
                true => Decision::Wait,
                false => Decision::WaitFor(silent.into_iter().cloned().collect()),
            };
        }

        let seeds = census.listed.union(&census.seeds);
        if waited < config.lease && !self.split_unexplained(attempt, census, seeds, around).0.is_empty() {
            return Decision::Wait;
        }
        attempt.admit(around)
    }

    /// Of the members' addresses and these `seeds`, takes those at which no node has confirmed this one. Returns the
    /// silent ones, and the number of vacant ones.
    fn split_unexplained<'a>(
        &self,
        attempt: &Attempt,
        census: &Census,
        seeds: impl Iterator<Item = &'a String>,
        around: Surroundings<'a>,
    ) -> (BTreeSet<&'a String>, usize) {
        let is_vacant = |address: &String| *address == self.own_address || census.vacant.contains(address);
        let counts_seeds = around.rules.on(GossipRule::CountListedAddresses);
        let seeds =
            seeds.filter(|address| counts_seeds && !is_vacant(address) && !attempt.forgotten.contains(*address));

        let mut addresses: BTreeSet<_> = around.members.values().map(|it| &it.address).chain(seeds).collect();
        for (origin, member) in around.members {
            // Only an admitted node removes the registration of another node.
            let standing = attempt.standing(origin);
            if member.knows_me || (standing.was_registered && !standing.is_registered) {
                addresses.remove(&member.address);
            }
        }
        let count = addresses.len();
        addresses.retain(|address| !is_vacant(address));
        let vacant = count - addresses.len();
        (addresses, vacant)
    }

    /// The listed addresses at which a node may run that SWIM does not reach.
    pub(super) fn unreached_addresses<'a>(
        &'a self,
        members: &'a BTreeMap<Origin, Member>,
    ) -> impl Iterator<Item = &'a str> {
        let is_reached = |address: &str| members.values().any(|it| it.is_up && it.address == address);
        self.occupied
            .iter()
            .map(String::as_str)
            .filter(move |address| !is_reached(address))
    }

    /// Returns whether these addresses differ from those of the previous call.
    pub(super) fn await_addresses(&mut self, addresses: BTreeSet<String>) -> bool {
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.awaited != addresses) else {
            return false;
        };
        attempt.awaited = addresses;
        true
    }

    pub(super) fn awaited_addresses(&self) -> impl Iterator<Item = &String> {
        self.attempt.iter().flat_map(|attempt| &attempt.awaited)
    }

    /// For the model checker, which supplies a census before each input.
    pub(super) fn hash_state(&self, now: Moment, config: &GossipConfig, hasher: &mut impl Hasher) {
        age(now, self.admitted_write_at, zero_if_unlimited(config.registration_life)).hash(hasher);
        let Some(attempt) = &self.attempt else { return };
        let longest_wait = zero_if_unlimited(config.redis_limit.saturating_add(config.gone_after));
        age(now, Some(attempt.began_at), longest_wait).hash(hasher);
        (attempt.follows_admission, attempt.unchecked_leave.is_some()).hash(hasher);
        (&attempt.stopped, &attempt.forgotten).hash(hasher);
        for (origin, it) in &attempt.standings {
            let confirmed = (it.confirmed_at.is_some(), age(now, it.confirmed_at, config.lease * 2));
            (origin, confirmed, it.was_registered, it.is_registered).hash(hasher);
        }
    }
}

impl Attempt {
    fn standing(&self, member: &Origin) -> Standing {
        self.standings.get(member).copied().unwrap_or_default()
    }

    fn is_witnessed(&self, now: Moment, around: Surroundings<'_>) -> bool {
        !around.rules.on(GossipRule::RequireWitness) || self.has_witness(now, around) || self.is_own_witness(around)
    }

    /// A gossip lease needs evidence of every member. So a group with a lease learns of this node from a coherent one.
    fn has_witness(&self, now: Moment, around: Surroundings<'_>) -> bool {
        let lease = around.config.lease;
        // Skipped members accept the witness's leave with evidence that is a lease old, which must list this node.
        let skips_members = around.members.values().any(|member| !member.knows_me);
        let min_span = match skips_members && around.rules.on(GossipRule::RequireEvidenceForLeave) {
            true => lease,
            false => Duration::ZERO,
        };
        around.members.iter().any(|(origin, member)| {
            let (Some(first), Some(last)) = (self.standing(origin).confirmed_at, member.completed_at) else {
                return false;
            };
            member.joined && member.coherent && now.since(last) < lease && last.since(first) >= min_span
        })
    }

    /// Whether Redis has lost all registrations before any member could drop this node.
    fn is_own_witness(&self, around: Surroundings<'_>) -> bool {
        let mut unconfirmed = around.members.iter().filter(|(_, member)| !member.knows_me);
        self.follows_admission && unconfirmed.all(|(origin, _)| !self.standing(origin).was_registered)
    }

    /// Admits a node that has no witness.
    fn admit(&self, around: Surroundings<'_>) -> Decision {
        let skips_members = around.members.values().any(|member| !member.knows_me);
        let has_lost_run = skips_members || !self.stopped.is_empty() || !self.forgotten.is_empty();
        // A coherent member has every invalidation, or has flushed L2 itself.
        match has_lost_run && !around.has_coherent_member() && around.rules.on(GossipRule::FlushWithoutWitness) {
            true => Decision::AdmitAndFlush,
            false => Decision::Admit,
        }
    }
}
