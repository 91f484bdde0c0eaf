//! Finds the problems with the node's coherence, Redis, gossip, revocation table and clock.

use std::time::Duration;

use authmesh_proto::ident::{CHANNELS, ChannelId};
use authmesh_proto::time::Moment;

use super::gossip::describe_silence;
use super::{Coherence, Node};
use crate::base::limits::WAITING_REVOCATIONS_WARNING;
use crate::base::problems::{Review, kinds};
use crate::cluster::l2::L2_TIMEOUT;

/// A starting node is not logged as blind during this time.
const STARTUP_GRACE: Duration = Duration::from_secs(3);

impl Node {
    /// Returns the coherence on which the problems are based.
    pub(crate) fn find_problems(&self, review: &mut Review<'_>) -> Coherence {
        let now = review.now.boot;
        let coherence = self.coherence_at(now);
        let is_starting = !self.was_coherent() && now.since(self.validity.started_at) < STARTUP_GRACE;
        if !coherence.is_coherent() {
            review.raise_at_startup(kinds::BLIND, None, &self.blind_cause(now), is_starting);
        }

        if let Some(error) = self.redis_error(now) {
            review.raise_at_startup(kinds::REDIS_UNAVAILABLE, None, &error, is_starting);
        } else {
            if let Some(error) = self.ports.bus.current_error() {
                review.raise(kinds::PUBSUB_FAILING, None, &error);
            }
            if self.redis_round_trip().is_some_and(|time| time > L2_TIMEOUT) {
                let cause = format!("a call to Redis takes longer than {} ms", L2_TIMEOUT.as_millis());
                review.raise(kinds::REDIS_SLOW, None, &cause);
            }
        }

        if let Some(warning) = self.ports.log.renewal_warning() {
            review.raise(kinds::REDIS_CONNECTIONS_FAILING, None, &warning);
        }
        if let Some(warning) = self.ports.log.address_warning() {
            review.raise(kinds::REDIS_UNCONFIRMED, None, &warning);
        }
        if let Some(warning) = self.ports.log.isolation_warning() {
            review.raise(kinds::REDIS_PRIMARY_ISOLATED, None, &warning);
        }
        if let Some(warning) = self.ports.log.replication_warning() {
            review.raise(kinds::REPLICATION_UNSAFE, None, &warning);
        }

        if self.log_error().is_some() {
            // An outage does not show that commits work again.
            review.keep(kinds::COMMITS_FAILING);
        } else if let Some(failure) = self.commit_failure() {
            review.raise(kinds::COMMITS_FAILING, None, &failure.error);
        }

        self.find_unreachable_members(review);
        if let Some(gossip) = self.machine().gossip() {
            self.sync_watch.find_problems(gossip, review);
        }
        self.find_outdated_members(review);
        self.find_full_table(review);
        self.find_waiting_revocations(review);
        self.find_tag_limit(review);
        self.ports.clock.find_problems(review);
        coherence
    }

    fn find_full_table(&self, review: &mut Review<'_>) {
        let revocations = self.revocations();
        let count = revocations.revocation_count();
        let limit = revocations.cap();
        if count >= limit - limit / 10 {
            // The cause omits the count, because each new cause is logged.
            let cause = format!("at least 90 % of the limit of {limit} revocations is in use");
            review.raise(kinds::REVOCATIONS_NEAR_LIMIT, None, &cause);
        }
    }

    fn find_waiting_revocations(&self, review: &mut Review<'_>) {
        if self.machine().waiting() >= WAITING_REVOCATIONS_WARNING {
            let limit = self.machine().config().outbox;
            let cause = format!("at least {WAITING_REVOCATIONS_WARNING} are waiting, and the limit is {limit}");
            review.raise(kinds::REVOCATIONS_WAITING, None, &cause);
        }
    }

    fn find_tag_limit(&self, review: &mut Review<'_>) {
        let revocations = self.revocations();
        if revocations.is_at_tag_limit() {
            let cause = format!("the limit of {} invalidated tags is reached", revocations.cap());
            review.raise(kinds::TAGS_AT_LIMIT, None, &cause);
        }
    }

    fn find_outdated_members(&self, review: &mut Review<'_>) {
        for name in self.machine().outdated_members(review.now) {
            review.raise(
                kinds::MEMBER_OUTDATED,
                Some(name),
                "the member does not announce the current protocol",
            );
        }
    }

    /// Why Redis does not renew the lease. Even if reading the log works, Redis may reject another command.
    fn redis_error(&self, now: Moment) -> Option<String> {
        self.log_error()
            .or_else(|| self.reports.call_error(now).filter(|_| !self.has_redis_lease(now)))
    }

    fn has_redis_lease(&self, now: Moment) -> bool {
        match self.gossip_health() {
            Some(gossip) => gossip.coherent_by_redis,
            None => self.coherence_at(now).is_coherent(),
        }
    }

    /// How long the node stays coherent if Redis stays unavailable. `None` if Redis works, or the node is blind.
    pub(crate) fn time_until_blind(&self) -> Option<Duration> {
        let now = self.monotonic_now();
        let lease_end = self.validity.coherent_until();
        self.redis_error(now).filter(|_| now < lease_end)?;
        let gossip_end = self.machine().gossip().and_then(|gossip| gossip.end_without_redis(now));
        Some(gossip_end.map_or(lease_end, |end| end.max(lease_end)).since(now))
    }

    fn find_unreachable_members(&self, review: &mut Review<'_>) {
        let machine = self.machine();
        let members = machine.gossip().into_iter().flat_map(|gossip| gossip.members());
        for (member, ..) in members.filter(|(_, is_up, _)| !is_up) {
            let cause = match member.address.as_str() {
                "" => "the member does not use gossip".to_owned(),
                address => format!("{address} does not respond to UDP"),
            };
            review.raise(kinds::GOSSIP_UNREACHABLE, Some(&member.name), &cause);
        }
    }

    fn blind_cause(&self, now: Moment) -> String {
        let mut causes: Vec<String> = self.loading_error(self.redis_error(now)).into_iter().collect();
        if let Some(gossip) = self.gossip_health() {
            let silent = self.silent_addresses();
            if gossip.forgotten {
                return "the other nodes have removed this node from the cluster: restart it".to_owned();
            } else if let (None, Some(error)) = (self.log_error(), self.reports.registration_error(now)) {
                return format!("this node cannot register in Redis: {error}");
            } else if !silent.is_empty() {
                causes.push(describe_silence(&silent));
            } else if !gossip.waits_for.is_empty() {
                causes.push(format!(
                    "waiting for {} to add this node to the member list",
                    gossip.waits_for.join(", ")
                ));
            } else if gossip.members > 0 && !gossip.coherent_by_gossip {
                let needs_only_redis = self
                    .machine()
                    .gossip()
                    .is_some_and(|gossip| gossip.needs_redis() && gossip.members().all(|(_, is_up, _)| is_up));
                let cause = match needs_only_redis {
                    true => "fewer than two nodes have joined the cluster, so gossip cannot replace Redis",
                    false => "some members do not respond to gossip",
                };
                causes.push(cause.to_owned());
            }
        }
        if !causes.is_empty() {
            return causes.join("; ");
        }
        if !self.ports.has_log {
            return "the node has not found the other members of its cluster yet".to_owned();
        }
        let machine = self.machine();
        let unsettled = ChannelId::all().filter(|channel| machine.log_reader().settled(*channel).is_none());
        match unsettled.count() {
            0 => {
                "the lease was not renewed in time: check whether this machine or the network is overloaded".to_owned()
            }
            count => format!("{count} of {CHANNELS} channels of the revocation log are still being read or repaired"),
        }
    }
}
