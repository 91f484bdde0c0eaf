//! Bounds the revocations of tokens that their provider has not confirmed.
//!
//! While a provider is down, another node or policy may still serve a token stale, so the token must be revocable. But
//! any string looks like a token then, and strangers could fill the revocation table through a logout endpoint.

use std::collections::VecDeque;

use authmesh_proto::time::Unix;
use parking_lot::Mutex;

use crate::base::limits::UNVERIFIED_REVOCATIONS_PERCENT;

/// When each of this node's revocations of an unverified token expires, oldest first.
#[derive(Debug, Default)]
pub(super) struct UnverifiedRevocations(Mutex<VecDeque<Unix>>);

impl UnverifiedRevocations {
    pub(super) fn has_room(&self, now: Unix, table_cap: usize) -> bool {
        let mut expiries = self.0.lock();
        while expiries.front().is_some_and(|expires| *expires <= now) {
            expiries.pop_front();
        }
        expiries.len() * 100 < table_cap.saturating_mul(UNVERIFIED_REVOCATIONS_PERCENT)
    }

    pub(super) fn add(&self, expires: Unix) {
        self.0.lock().push_back(expires);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_revocation_frees_its_room() {
        let revocations = UnverifiedRevocations::default();
        revocations.add(50);
        assert!(!revocations.has_room(49, 100));
        assert!(revocations.has_room(50, 100));
    }
}
