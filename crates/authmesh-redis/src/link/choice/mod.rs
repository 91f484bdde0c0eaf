//! Chooses the Redis that most servers at the configured addresses name. Nodes and the survey share this rule, for
//! Sentinels and for a Redis Cluster. It does no I/O, and ignores the order of the replies.
//!
//! The highest epoch cannot decide, because the epochs of unrelated Sentinels are not comparable. A rejection is no
//! sign of a move either, or a full server or an outdated password would make all nodes blind.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::map::SlotMap;
use super::query::MapReport;

/// The Redis that a running node uses.
#[derive(Clone, Copy)]
pub(crate) struct CurrentRedis<'a> {
    pub(super) map: &'a SlotMap,
    /// See [`MapReport::epoch`].
    pub(super) epoch: u64,
    pub(super) is_working: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Choice<'a> {
    /// The current Redis has won. This is the best report of it.
    Stay(&'a MapReport),
    /// Another Redis has won, or the first one of a starting node.
    Move(&'a MapReport),
    /// There is no winner. A running node keeps its Redis, and a starting node has none.
    Wait,
}

/// One Redis, and the servers that name it.
pub(crate) struct Candidate<'a> {
    pub(crate) best: &'a MapReport,
    /// One report for each server.
    pub(crate) votes: Vec<&'a MapReport>,
    pub(super) is_current: bool,
}

impl Candidate<'_> {
    fn rank(&self) -> (usize, u64) {
        (self.votes.len(), self.best.epoch)
    }

    /// Without IDs, a whole group of Sentinels behind one address has one vote. A stray Sentinel knows no others.
    fn is_alone(&self) -> bool {
        self.votes.len() == 1 && (self.best.server_id.is_some() || self.best.known_sentinels <= 1)
    }
}

/// `silent` is the number of configured addresses at which a server did not reply, or rejected the node.
pub(crate) fn choose<'a>(reports: &'a [MapReport], silent: usize, current: Option<CurrentRedis<'_>>) -> Choice<'a> {
    let candidates = tally(reports, current.map(|current| current.map));
    let winner = match &candidates[..] {
        [only] => only,
        [first, second, ..] if first.rank() > second.rank() => first,
        _ => return Choice::Wait,
    };
    if winner.is_current {
        return Choice::Stay(winner.best);
    }

    // A higher epoch shows a failover, which the silent servers cannot undo.
    let Some(current) = current.filter(|current| current.is_working && winner.best.epoch <= current.epoch) else {
        return Choice::Move(winner.best);
    };
    let incumbent = candidates.iter().find(|candidate| candidate.is_current);
    let votes_to_stay = silent + incumbent.map_or(0, |candidate| candidate.votes.len());
    let lowers_epoch_alone = winner.is_alone() && winner.best.epoch < current.epoch;
    if winner.votes.len() > votes_to_stay && winner.best.is_healthy && !lowers_epoch_alone {
        Choice::Move(winner.best)
    } else {
        Choice::Wait
    }
}

/// Groups the servers by the Redis that they name. The strongest candidate comes first.
pub(crate) fn tally<'a>(reports: &'a [MapReport], current: Option<&SlotMap>) -> Vec<Candidate<'a>> {
    let mut candidates: Vec<Candidate<'a>> = Vec::new();
    for report in best_of_each_server(reports) {
        let is_current = current.is_some_and(|current| report.map.continues(current));
        let candidate = candidates.iter_mut().find(|candidate| {
            let map = &candidate.best.map;
            candidate.is_current == is_current
                && (is_current || report.map.continues(map) || map.continues(&report.map))
        });
        match candidate {
            Some(candidate) => candidate.votes.push(report),
            None => candidates.push(Candidate {
                best: report,
                votes: vec![report],
                is_current,
            }),
        }
    }
    candidates.sort_by_key(|candidate| Reverse(candidate.rank()));
    candidates
}

/// The best report comes first. Without an ID, equal replies from one address count as one server.
fn best_of_each_server(reports: &[MapReport]) -> Vec<&MapReport> {
    let mut reports = Vec::from_iter(reports);
    reports.sort_by_key(|&report| Reverse((report.epoch, report.is_healthy, report.map.covered_slots, report)));

    let mut identified = BTreeSet::new();
    let mut anonymous = BTreeSet::new();
    reports.retain(|&report| match report.server_id {
        Some(id) => identified.insert(id),
        None => anonymous.insert((&report.source.target, &report.map)),
    });
    reports
}
