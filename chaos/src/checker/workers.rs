//! What a history says about the workers that use a package.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::history::{Event, EventKind};

struct Worker<'a> {
    name: &'a str,
    /// The end and the start of each status request to which the worker responded that it was coherent.
    coherent_checks: BTreeMap<u64, u64>,
}

/// The workers, by their numbers.
pub(super) struct Workers<'a>(BTreeMap<usize, Worker<'a>>);

impl<'a> Workers<'a> {
    pub(super) fn from_history(history: &'a [Event]) -> Self {
        let mut workers = BTreeMap::new();
        for event in history {
            match (&event.what, event.node) {
                (EventKind::Worker { name }, Some(number)) => {
                    let coherent_checks = BTreeMap::new();
                    workers.insert(number, Worker { name, coherent_checks });
                }
                (EventKind::HealthCheck { coherent: Some(true) }, Some(number)) => {
                    if let Some(worker) = workers.get_mut(&number) {
                        worker.coherent_checks.insert(event.to, event.from);
                    }
                }
                _ => {}
            }
        }
        Self(workers)
    }

    pub(super) fn contains(&self, number: usize) -> bool {
        self.0.contains_key(&number)
    }

    /// Names a worker or a node in a message.
    pub(super) fn describe(&self, number: usize) -> String {
        match self.0.get(&number) {
            Some(worker) => format!("worker {number} ({})", worker.name),
            None => format!("node {number}"),
        }
    }

    /// The latest time before `before` at which this worker has reported that it was coherent.
    pub(super) fn last_coherent(&self, number: usize, before: u64) -> Option<u64> {
        let (_, from) = self.0.get(&number)?.coherent_checks.range(..before).next_back()?;
        Some(*from)
    }
}

/// The longest time from the start of a fault until one of these failures began. A failure belongs to the last fault
/// before its end, or else counts from the start of the history.
pub fn failover_time(history: &[Event], failures: &[RangeInclusive<u64>]) -> u64 {
    let is_fault = |event: &&Event| matches!(event.what, EventKind::Fault { .. } | EventKind::Down { .. });
    let starts: Vec<u64> = history.iter().filter(is_fault).map(|event| event.from).collect();
    let delays = failures.iter().map(|failure| {
        let fault = starts.iter().filter(|start| *start <= failure.end()).max();
        failure.start().saturating_sub(*fault.unwrap_or(&0))
    });
    delays.max().unwrap_or(0)
}
