//! The negative cache for inactive tokens. It is separate from L1, so that invalid tokens cannot evict verdicts.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use authmesh_proto::freshness::Version;
use authmesh_proto::ident::EntryName;
use authmesh_proto::time::Moment;
use parking_lot::RwLock;

use super::rules::UpstreamRules;
use crate::cluster::l1::FirstWordHasher;
use crate::cluster::node::History;

/// A report outlasts `lifetime`, because it also keeps its token from being served stale. For the same reason, a full
/// cache drops its oldest report, and never refuses a new one, as mini-moka would.
pub(crate) struct InactiveTokens {
    lifetime: Duration,
    capacity: usize,
    reports: RwLock<Reports>,
}

#[derive(Default)]
struct Reports {
    /// By the token's keyed hash: when the provider was called, and the invalidation version at that time. A later
    /// invalidation of the token ends the entry.
    by_token: HashMap<EntryName, (Moment, Version), FirstWordHasher>,
    by_time: BTreeSet<(Moment, EntryName)>,
}

impl Reports {
    fn remove(&mut self, name: &EntryName) {
        if let Some((called_at, _)) = self.by_token.remove(name) {
            self.by_time.remove(&(called_at, *name));
        }
    }
}

impl InactiveTokens {
    pub(crate) fn new(rules: &UpstreamRules) -> Self {
        Self {
            lifetime: rules.inactive_lifetime,
            capacity: usize::try_from(rules.inactive_cap).unwrap_or(usize::MAX),
            reports: RwLock::default(),
        }
    }

    fn get(&self, name: &EntryName) -> Option<(Moment, Version)> {
        self.reports.read().by_token.get(name).copied()
    }

    /// Whether the provider reported the token as inactive within `max_age`.
    pub(crate) fn contains(&self, name: &EntryName, now: Moment, max_age: Duration, history: &History) -> bool {
        let max_age = self.lifetime.min(max_age);
        self.get(name).is_some_and(|(called_at, version)| {
            now.since(called_at) < max_age && !history.has_changed(name.into(), version)
        })
    }

    /// When the provider last reported the token as inactive, if this cache still has that response.
    pub(crate) fn called_at(&self, name: &EntryName) -> Option<Moment> {
        self.get(name).map(|(called_at, _)| called_at)
    }

    /// The tokens that were reported as inactive at this time or later, oldest first.
    pub(super) fn reported_since(&self, since: Moment) -> Vec<(Moment, EntryName)> {
        let reports = self.reports.read();
        reports.by_time.range((since, EntryName([0; 32]))..).copied().collect()
    }

    pub(crate) fn add(&self, name: EntryName, called_at: Moment, version: Version) {
        if self.capacity == 0 {
            return;
        }
        let mut reports = self.reports.write();
        reports.remove(&name);
        if reports.by_token.len() >= self.capacity
            && let Some((_, oldest)) = reports.by_time.first().copied()
        {
            reports.remove(&oldest);
        }
        reports.by_token.insert(name, (called_at, version));
        reports.by_time.insert((called_at, name));
    }

    /// Removes a token that is active now.
    pub(crate) fn remove(&self, name: &EntryName) {
        self.reports.write().remove(name);
    }
}

impl std::fmt::Debug for InactiveTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inactive")
            .field("tokens", &self.reports.read().by_token.len())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Moment {
        Moment::ORIGIN.plus(Duration::from_secs(second))
    }

    #[test]
    fn a_full_cache_drops_its_oldest_report() {
        let mut rules = UpstreamRules::for_audiences(["api"]);
        rules.inactive_cap = 3;
        let inactive = InactiveTokens::new(&rules);
        let name = |number: u8| EntryName([number; 32]);
        for (second, number) in (0..).zip([9, 8, 7, 9, 6]) {
            inactive.add(name(number), at(second), History::default().version());
        }

        let kept = [(at(2), name(7)), (at(3), name(9)), (at(4), name(6))];
        assert_eq!(inactive.reported_since(at(0)), kept);
        assert_eq!(inactive.reported_since(at(3)), kept[1..]);
        assert_eq!(inactive.called_at(&name(8)), None);

        inactive.remove(&name(6));
        assert_eq!(inactive.reported_since(at(0)), kept[..2]);
        assert_eq!(inactive.called_at(&name(6)), None);
    }
}
