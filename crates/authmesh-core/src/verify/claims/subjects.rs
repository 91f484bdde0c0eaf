//! Remembers at which issuers this node has accepted tokens of a subject. When the subject is revoked at one issuer,
//! the node can then warn that it also has tokens from other issuers. Only keyed hashes are stored.
//!
//! The node does not revoke the subject at those issuers, because the same `sub` can belong to another person there.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use authmesh_proto::time::Unix;
use parking_lot::Mutex;

/// The node remembers at least this many of the most recent subjects, and at most twice as many (4.5 MB).
const MAX_SUBJECTS_PER_MAP: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct SeenSubjects {
    hasher: RandomState,
    /// The highest `iat` for each hash of an issuer and a subject, in two maps: the one that is being filled, then the
    /// previous one. Dropping a whole map is a cheap way to forget the oldest subjects.
    maps: Mutex<[HashMap<u64, Unix>; 2]>,
}

impl SeenSubjects {
    pub(super) fn record(&self, issuer: &str, subject: &str, issued_at: Unix) {
        let key = self.hasher.hash_one((issuer, subject));
        let mut maps = self.maps.lock();
        let [current, previous] = &mut *maps;
        if current.len() >= MAX_SUBJECTS_PER_MAP && !current.contains_key(&key) {
            std::mem::swap(current, previous);
            current.clear();
        }
        let highest = current.entry(key).or_default();
        *highest = issued_at.max(*highest);
    }

    /// The `iat` of the subject's newest token from this issuer.
    pub(crate) fn newest_token(&self, issuer: &str, subject: &str) -> Option<Unix> {
        let key = self.hasher.hash_one((issuer, subject));
        let maps = self.maps.lock();
        maps.iter().filter_map(|map| map.get(&key).copied()).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_subjects_are_forgotten() {
        let seen = SeenSubjects::default();
        let fill_map = |issuer| (0..MAX_SUBJECTS_PER_MAP).for_each(|n| seen.record(issuer, &n.to_string(), 1));
        seen.record("a", "ann", 7);
        seen.record("a", "ann", 5);
        assert_eq!(seen.newest_token("b", "ann"), None);
        fill_map("b");
        assert_eq!(seen.newest_token("a", "ann"), Some(7));
        fill_map("c");
        assert_eq!(seen.newest_token("a", "ann"), None);
        assert!(seen.maps.lock().iter().all(|map| map.len() <= MAX_SUBJECTS_PER_MAP));
    }
}
