//! Compares a sample of the application's L1 entries with L2, for the consistency check. A mismatch may be temporary,
//! so it only counts once a later comparison confirms it.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::EntryName;
use authmesh_proto::observe::ValueSummary;
use tokio::task::JoinSet;

use super::report::{ComparisonCounts, Inconsistency, InconsistencyDetail, LastingDifference, MAX_TRACKED};
use crate::cluster::cache::{self, Entry};
use crate::cluster::node::Node;
use crate::verify::verifier::VerifierState;

const MAX_CONCURRENT_READS: usize = 8;

pub(super) struct L2Mismatch {
    name: EntryName,
    entry: Arc<Entry>,
    /// The digest and fill time of the value in L2.
    l2_value: ValueSummary,
}

enum Comparison {
    /// The entry is not served any more.
    Gone,
    /// L2 has no valid value.
    NotInL2,
    Same,
    Different(ValueSummary),
}

/// Whether an entry has neither expired nor been invalidated. The last tenth of its lifetime does not count,
/// because a node with `stale_for` may have refreshed the value by then, whatever the settings of this node.
pub(super) fn is_served(node: &Node, entry: &Entry) -> bool {
    let now = node.now();
    let age = Duration::from_secs(now.wall.saturating_sub(entry.summary.filled_at));
    entry.until.since(now.boot) > age / 9 && entry.is_current(&node.validity)
}

/// Whether L1 still has this very entry, and would serve it.
pub(super) fn is_still_served(shared: &VerifierState, name: &EntryName, entry: &Arc<Entry>) -> bool {
    let current = shared.caches.entries.get(&name.into());
    current.is_some_and(|current| Arc::ptr_eq(&current, entry)) && is_served(&shared.node, entry)
}

/// A lower bound for how long the values have differed.
pub(super) fn seconds_different(node: &Node, entry: &Entry, other_value: &ValueSummary) -> u64 {
    node.now()
        .wall
        .saturating_sub(entry.summary.filled_at.max(other_value.filled_at))
}

/// Returns the entries that differ from L2, and counts the comparisons in `checked`.
pub(super) async fn compare(
    shared: &Arc<VerifierState>,
    sample: &[(EntryName, Arc<Entry>)],
    checked: &mut ComparisonCounts,
) -> Vec<L2Mismatch> {
    let served = sample.iter().filter(|(_, entry)| is_served(&shared.node, entry));
    let comparisons = compare_entries(shared, served.map(|(name, entry)| (*name, Arc::clone(entry))).collect()).await;
    let mut mismatches = Vec::new();
    for (name, entry, comparison) in comparisons {
        checked.entries += 1;
        match comparison {
            Comparison::Gone | Comparison::NotInL2 => {}
            Comparison::Same => checked.in_l2 += 1,
            Comparison::Different(l2_value) => {
                checked.in_l2 += 1;
                if mismatches.len() < MAX_TRACKED {
                    mismatches.push(L2Mismatch { name, entry, l2_value });
                }
            }
        }
    }
    mismatches
}

/// Compares the mismatches again, and keeps only those that still differ.
pub(super) async fn confirm_mismatches(shared: &Arc<VerifierState>, mismatches: &mut Vec<L2Mismatch>) {
    let previous = std::mem::take(mismatches);
    let entries = previous.into_iter().map(|mismatch| (mismatch.name, mismatch.entry));
    for (name, entry, comparison) in compare_entries(shared, entries.collect()).await {
        if let Comparison::Different(l2_value) = comparison {
            mismatches.push(L2Mismatch { name, entry, l2_value });
        }
    }
}

async fn compare_entries(
    shared: &Arc<VerifierState>,
    entries: Vec<(EntryName, Arc<Entry>)>,
) -> Vec<(EntryName, Arc<Entry>, Comparison)> {
    let mut tasks = JoinSet::new();
    let mut comparisons = Vec::with_capacity(entries.len());
    for (name, entry) in entries {
        if tasks.len() >= MAX_CONCURRENT_READS {
            comparisons.extend(tasks.join_next().await.and_then(Result::ok));
        }
        let shared = Arc::clone(shared);
        tasks.spawn(async move {
            let comparison = compare_entry(&shared, &name, &entry).await;
            (name, entry, comparison)
        });
    }
    while let Some(result) = tasks.join_next().await {
        comparisons.extend(result.ok());
    }
    comparisons
}

async fn compare_entry(shared: &VerifierState, name: &EntryName, entry: &Arc<Entry>) -> Comparison {
    let l2_value = cache::summarize_l2(&shared.node, &shared.caches, name, entry.summary.namespace_tag).await;
    // If the entry was invalidated meanwhile, L2 may already have a newer value.
    if !is_still_served(shared, name, entry) {
        return Comparison::Gone;
    }
    match l2_value {
        None => Comparison::NotInL2,
        Some(l2_value) if l2_value.digest == entry.summary.digest => Comparison::Same,
        Some(l2_value) => Comparison::Different(l2_value),
    }
}

impl L2Mismatch {
    /// Describes the mismatch for the report.
    pub(super) fn explain(self, node: &Node, seconds_tracked: u64) -> LastingDifference {
        let wall = node.now().wall;
        let ago = |filled_at| wall.saturating_sub(filled_at);
        LastingDifference {
            kind: Inconsistency::Level2,
            explained: InconsistencyDetail {
                what: format!(
                    "L1 serves a value loaded {} s ago, but L2 has a different valid value loaded {} s ago",
                    ago(self.entry.summary.filled_at),
                    ago(self.l2_value.filled_at)
                ),
                name: hex::encode(self.name.as_bytes()),
                channel: self.name.slot().channel.number(),
                peer: None,
                age_seconds: seconds_tracked.max(seconds_different(node, &self.entry, &self.l2_value)),
            },
        }
    }
}
