//! Finds the namespace that has had the most refused writes lately.

use std::collections::BTreeMap;
use std::time::Duration;

use authmesh_proto::time::Moment;
use parking_lot::Mutex;

use super::NamespaceStats;

/// A burst of refusals has ended after this long without one. That outlasts the usual interval between two scrapes.
const MEMORY: Duration = Duration::from_secs(60);

/// Has an entry for each counted namespace.
#[derive(Debug, Default)]
pub(crate) struct RecentRefusals(Mutex<BTreeMap<String, Burst>>);

#[derive(Debug, Default)]
struct Burst {
    total_before: u64,
    total: u64,
    last_at: Moment,
}

impl RecentRefusals {
    /// An overload refuses the writes of every namespace, and most often those of the one that causes it.
    pub(crate) fn most_refused<'a>(&self, now: Moment, namespaces: &'a [NamespaceStats]) -> Option<&'a str> {
        let mut bursts = self.0.lock();
        let recent = namespaces.iter().filter(|stats| stats.refusals > 0).map(|stats| {
            let burst = bursts.entry(stats.name.clone()).or_default();
            (burst.update(now, stats.refusals), stats.name.as_str())
        });
        recent.filter(|(count, _)| *count > 0).max().map(|(_, name)| name)
    }
}

impl Burst {
    /// Returns the number of refusals in the current burst.
    fn update(&mut self, now: Moment, total: u64) -> u64 {
        if now.since(self.last_at) >= MEMORY {
            self.total_before = self.total;
        }
        if total > self.total {
            (self.total, self.last_at) = (total, now);
        }
        self.total - self.total_before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn most_refused(recent: &RecentRefusals, seconds: u64, [imports, profiles]: [u64; 2]) -> Option<String> {
        let namespaces = [("imports", imports), ("profiles", profiles)].map(|(name, refusals)| NamespaceStats {
            name: name.to_owned(),
            refusals,
            ..NamespaceStats::default()
        });
        let now = Moment::ORIGIN.plus(Duration::from_secs(seconds));
        recent.most_refused(now, &namespaces).map(str::to_owned)
    }

    #[test]
    fn the_namespace_with_the_most_refusals_is_named() {
        let recent = RecentRefusals::default();
        most_refused(&recent, 1, [900, 1]);
        assert_eq!(most_refused(&recent, 2, [900, 2]).unwrap(), "imports");
    }

    #[test]
    fn refusals_are_forgotten_after_a_minute() {
        let recent = RecentRefusals::default();
        most_refused(&recent, 1, [900, 1]);
        assert!(most_refused(&recent, 60, [900, 1]).is_some());
        assert_eq!(most_refused(&recent, 61, [900, 1]), None);
    }

    #[test]
    fn an_earlier_overload_does_not_count_toward_the_next() {
        let recent = RecentRefusals::default();
        most_refused(&recent, 1, [900, 1]);
        assert_eq!(most_refused(&recent, 100, [901, 20]).unwrap(), "profiles");
    }
}
