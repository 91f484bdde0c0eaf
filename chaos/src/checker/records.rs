//! Checks the records of the mock database that nodes cache: a read after a change must return the new version.

use std::collections::BTreeMap;

use super::{Bounds, Downtimes, Findings, ViolationLog, seconds};
use crate::history::{Event, EventKind, RecordId, micros};

/// A completed change of a record at a node.
struct Change {
    from: u64,
    to: u64,
    node: usize,
    version: u64,
    /// Whether the node confirmed that all other nodes will learn of the change.
    committed: bool,
}

pub(super) struct RecordChecker<'a> {
    pub(super) bounds: &'a Bounds,
    /// When the cluster was healthy again after the last fault, in microseconds.
    pub(super) recovered_at: Option<u64>,
    /// The periods in which a fault kept a node from responding.
    pub(super) downtimes: &'a Downtimes,
}

impl RecordChecker<'_> {
    pub(super) fn check(&self, history: &[Event], findings: &mut Findings, violations: &mut ViolationLog) {
        let changes = changes(history);
        findings.changes = changes.values().map(Vec::len).sum();
        for event in history {
            let (EventKind::Read { record, version }, Some(node)) = (&event.what, event.node) else {
                continue;
            };
            let Some(version) = *version else {
                // The read failed. That counts as an error unless the node was down.
                findings.errors += usize::from(!self.downtimes.overlaps(node, event.from, event.to));
                continue;
            };
            let candidates = changes.get(record).into_iter().flatten();
            let missed =
                candidates.filter(|change| change.version > version && self.must_see(change, node, event.from));
            if let Some(change) = missed.min_by_key(|change| change.to) {
                violations.add("stale-record", || {
                    format!(
                        "node {node} returned version {version} of record {record} at {}, {} after node {} wrote version {}",
                        seconds(event.from),
                        seconds(event.from - change.to),
                        change.node,
                        change.version
                    )
                });
            }
        }
    }

    /// Whether a read at `node` that began at `read_at` must see the change.
    fn must_see(&self, change: &Change, node: usize, read_at: u64) -> bool {
        if read_at <= change.to {
            return false;
        }
        let was_killed = self.downtimes.was_killed(change.node, change.from, read_at);
        let is_own_change = change.node == node && !was_killed;
        let is_overdue = change.committed && read_at - change.to > micros(self.bounds.max_staleness);
        // An uncommitted change is lost if its node is killed.
        let is_after_recovery = self.recovered_at.is_some_and(|at| read_at > at) && (change.committed || !was_killed);
        is_own_change || is_overdue || is_after_recovery
    }
}

fn changes(history: &[Event]) -> BTreeMap<RecordId, Vec<Change>> {
    let mut changes: BTreeMap<RecordId, Vec<Change>> = BTreeMap::new();
    for event in history {
        if let EventKind::Changed {
            record,
            version: Some(version),
            committed,
        } = event.what
            && let Some(node) = event.node
        {
            changes.entry(record).or_default().push(Change {
                from: event.from,
                to: event.to,
                node,
                version,
                committed,
            });
        }
    }
    changes
}
