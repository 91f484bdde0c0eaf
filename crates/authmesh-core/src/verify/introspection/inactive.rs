//! The negative cache for inactive tokens. It is separate from L1, so that invalid tokens cannot evict verdicts.

use std::time::Duration;

use authmesh_proto::freshness::Version;
use authmesh_proto::ident::EntryName;
use authmesh_proto::time::Moment;
use mini_moka::sync::Cache;

use super::rules::UpstreamRules;
use crate::cluster::l1::FirstWordHasher;
use crate::cluster::node::History;

pub(crate) struct InactiveTokens {
    lifetime: Duration,
    /// By the token's keyed hash: when the provider was called, and the invalidation version at that time. A later
    /// invalidation of the token ends the entry.
    tokens: Cache<EntryName, (Moment, Version), FirstWordHasher>,
}

impl InactiveTokens {
    pub(crate) fn new(rules: &UpstreamRules) -> Self {
        Self {
            lifetime: rules.inactive_lifetime,
            // No weigher: mini-moka 0.10.3 uses freed memory if a key is inserted again with another weight.
            tokens: Cache::builder()
                .max_capacity(rules.inactive_cap)
                .build_with_hasher(FirstWordHasher::default()),
        }
    }

    /// Whether the provider reported the token as inactive within `max_age`.
    pub(crate) fn contains(&self, name: &EntryName, now: Moment, max_age: Duration, history: &History) -> bool {
        let max_age = self.lifetime.min(max_age);
        self.tokens.get(name).is_some_and(|(called_at, version)| {
            now.since(called_at) < max_age && !history.has_changed(name.into(), version)
        })
    }

    /// When the provider last reported the token as inactive, if this cache still has that response.
    pub(crate) fn called_at(&self, name: &EntryName) -> Option<Moment> {
        self.tokens.get(name).map(|(called_at, _)| called_at)
    }

    /// The tokens that were reported as inactive at this time or later, oldest first.
    pub(super) fn reported_since(&self, since: Moment) -> Vec<(Moment, EntryName)> {
        let reports = self.tokens.iter().map(|entry| (entry.value().0, *entry.key()));
        let mut reports: Vec<_> = reports.filter(|(called_at, _)| *called_at >= since).collect();
        reports.sort_unstable();
        reports
    }

    pub(crate) fn add(&self, name: EntryName, called_at: Moment, version: Version) {
        if !self.lifetime.is_zero() {
            self.tokens.insert(name, (called_at, version));
        }
    }

    /// Removes a token that is active now.
    pub(crate) fn remove(&self, name: &EntryName) {
        self.tokens.invalidate(name);
    }
}

impl std::fmt::Debug for InactiveTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inactive")
            .field("tokens", &self.tokens.entry_count())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use mini_moka::sync::ConcurrentCacheExt as _;

    use super::*;

    /// This sequence crashes mini-moka 0.10.3 if the weights of a key differ.
    #[test]
    fn names_can_be_inserted_again_into_a_full_store() {
        const NAMES: [u8; 9] = [4, 7, 3, 4, 6, 4, 6, 1, 9];
        let history = History::default();
        let now = Moment::ORIGIN;
        let mut rules = UpstreamRules::for_audiences(["api"]);
        rules.inactive_cap = 3;
        let inactive = InactiveTokens::new(&rules);
        let contains = |n: u8| inactive.contains(&EntryName([n; 32]), now, Duration::MAX, &history);
        for n in NAMES.repeat(50) {
            let name = EntryName([n; 32]);
            inactive.add(name, now, history.version());
            assert!(!contains(n + 1) || NAMES.contains(&(n + 1)));
        }
        inactive.tokens.sync();
        let kept: Vec<u8> = (0..=10).filter(|n| contains(*n)).collect();
        assert!((1..=3).contains(&kept.len()), "{kept:?}");

        let name = EntryName([kept[0]; 32]);
        let later = now.plus(Duration::from_secs(1));
        inactive.add(name, later, history.version());
        assert_eq!(inactive.called_at(&name), Some(later));
    }
}
