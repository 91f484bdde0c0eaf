//! One round of consistency checks: compares this node's L1 and revocations with each other, with Redis and with other
//! nodes. A difference may be an update in flight, so it counts only if it lasts for `ObserveOptions::settle`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::report::{ComparisonCounts, ConsistencyReport, Inconsistency, LastingDifference, by_kind, millis};
use super::{ObserveOptions, Observer, l2, members, revocations, sample, table};
use crate::cluster::node::Node;
use crate::verify::verifier::VerifierState;

/// The longest delay between applying a revocation and incrementing the counter that makes L1 hits notice it.
const MAX_COUNTER_DELAY: Duration = Duration::from_secs(1);
/// How long a revocation may be known only by gossip: if the node that made it has died, other nodes wait up to 6 s
/// before they commit it.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(8);
/// How many times a difference is checked again during the settle time.
const CHECKS_PER_SETTLE_TIME: u32 = 4;

/// The differences that have not disappeared yet.
#[derive(Default)]
struct Mismatches {
    /// Verdicts that L1 still serves although they are revoked.
    in_l1: Vec<revocations::MissedRevocation>,
    /// Between the values in L1 and those in L2.
    in_l2: Vec<l2::L2Mismatch>,
    /// Between this node's revocation table and that in Redis.
    in_table: Vec<table::TableMismatch>,
    at_members: Vec<members::MemberMismatch>,
}

impl Mismatches {
    fn len(&self) -> usize {
        self.in_l1.len() + self.in_l2.len() + self.in_table.len() + self.at_members.len()
    }

    /// Moves the differences that have lasted long enough to `findings`.
    fn collect_lasting(
        &mut self,
        node: &Node,
        elapsed: Duration,
        settle: Duration,
        findings: &mut Vec<LastingDifference>,
    ) {
        let seconds = elapsed.as_secs();
        if elapsed >= MAX_COUNTER_DELAY {
            findings.extend(self.in_l1.drain(..).map(|mismatch| mismatch.explain(node, seconds)));
        }
        if elapsed >= settle {
            findings.extend(self.in_l2.drain(..).map(|mismatch| mismatch.explain(node, seconds)));
            findings.extend(
                self.at_members
                    .drain(..)
                    .map(|mismatch| mismatch.explain(node, seconds)),
            );
        }
        if elapsed >= settle.max(MAX_COMMIT_DELAY) {
            findings.extend(self.in_table.drain(..).map(|mismatch| mismatch.explain(node, seconds)));
        }
    }

    async fn confirm_mismatches(&mut self, shared: &Arc<VerifierState>) {
        let node = &shared.node;
        self.in_l1.retain(|mismatch| mismatch.is_still_served(shared));
        if !node.coherence().is_coherent() {
            // A blind node may differ from Redis and from other nodes, so only the differences within this node count.
            *self = Self {
                in_l1: std::mem::take(&mut self.in_l1),
                ..Self::default()
            };
            return;
        }
        l2::confirm_mismatches(shared, &mut self.in_l2).await;
        table::confirm_mismatches(node, &mut self.in_table).await;
        members::confirm_mismatches(shared, &mut self.at_members).await;
    }
}

impl Observer {
    /// Runs one round. `observation` says how much to sample, and sets the settle time.
    pub(super) async fn round(&self, observation: ObserveOptions) -> ConsistencyReport {
        let shared = &self.shared;
        let node = &self.shared.node;
        let started_at = node.now();
        let stopwatch = Instant::now();
        let coherent = node.coherence_at(started_at.boot).is_coherent();
        let sample = sample::take(shared, observation.sample).await;

        let mut checked = ComparisonCounts::default();
        let mut failure_count = 0;
        let mut mismatches = Mismatches {
            in_l1: revocations::compare(shared, &sample.verdicts, &mut checked),
            ..Mismatches::default()
        };
        if coherent {
            mismatches.in_l2 = l2::compare(shared, &sample.entries, &mut checked).await;
            mismatches.in_table = table::compare(node, observation.channels, &mut checked, &mut failure_count).await;
            let entries = &sample.entries;
            let members = observation.peers;
            mismatches.at_members = members::compare(shared, entries, members, &mut checked, &mut failure_count).await;
        }

        // A mismatch may be a change that is still on its way, so only those that last are reported.
        let initial_count = mismatches.len();
        let compared_at = Instant::now();
        let mut findings = Vec::new();
        while mismatches.len() > 0 {
            tokio::time::sleep((observation.settle / CHECKS_PER_SETTLE_TIME).max(MAX_COUNTER_DELAY)).await;
            mismatches.confirm_mismatches(shared).await;
            mismatches.collect_lasting(node, compared_at.elapsed(), observation.settle, &mut findings);
        }

        self.log(&findings);
        let groups = by_kind(&findings);
        let oldest_seconds = groups.iter().map(|group| group.oldest_seconds).max();
        self.oldest.store(oldest_seconds.unwrap_or_default(), Ordering::Relaxed);
        let in_flight = (initial_count - findings.len()) as u64;
        node.counters.observations.add();
        (0..in_flight).for_each(|_| node.counters.observed_in_flight.add());

        ConsistencyReport {
            node: node.name.clone(),
            at: started_at.wall,
            took_ms: millis(stopwatch.elapsed()),
            settle_ms: millis(observation.settle),
            coherent,
            checked,
            in_flight,
            failed_comparisons: failure_count,
            inconsistent: findings.len() as u64,
            oldest_seconds,
            found: groups,
        }
    }

    /// Counts the findings, and logs the first of each kind since the node's start.
    fn log(&self, findings: &[LastingDifference]) {
        let counters = &self.shared.node.counters;
        for LastingDifference { kind, explained } in findings {
            let counter = match *kind {
                Inconsistency::RevokedVerdict => &counters.inconsistent_verdicts,
                Inconsistency::Level2 => &counters.inconsistent_level2,
                Inconsistency::Table => &counters.inconsistent_table,
                Inconsistency::PeerRevocations => &counters.inconsistent_peer_revocations,
                Inconsistency::PeerValue => &counters.inconsistent_peer_values,
            };
            counter.add();
            if self.logged.is_first(*kind) {
                tracing::error!(
                    target: "authmesh::audit",
                    kind = kind.as_str(),
                    name = %explained.name,
                    channel = explained.channel,
                    peer = explained.peer.as_deref(),
                    age_seconds = explained.age_seconds,
                    "inconsistent: {}; further inconsistencies of this kind are counted, but not logged", explained.what
                );
            }
        }
    }
}
