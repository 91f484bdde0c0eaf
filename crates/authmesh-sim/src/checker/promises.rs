//! The versions that writes have promised. Unlike an invalidation, a promise needs no statement, so it also exposes a
//! write that submits none, or submits it too early.

use authmesh_proto::ident::{Origin, StatementId};

use super::{Checker, Excuse, LEASE};
use crate::clock::Nanos;

pub const STORED_REPLACES: &str = "3: a stored insert replaces older values";
pub const HELD_LEAVES_NOTHING: &str = "3: a held write leaves no old value";

/// From a lease after `at`, no coherent node has an older version of the key in its caches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Promise {
    pub invariant: &'static str,
    pub key: usize,
    pub version: u64,
    pub at: Nanos,
    /// The write's invalidation. The promise holds while that is binding, and so has the same excuses.
    pub relies_on: Option<StatementId>,
    /// Whether the write's hold had a gap, which excuses an older version.
    pub is_void: bool,
}

impl Checker {
    pub fn on_promise(&mut self, promise: Promise) {
        self.promises.push(promise);
    }

    /// An insert has stored its value after these changes of the source, so that value is the newer one.
    pub fn withdraw_held_promises(&mut self, key: usize, since: Nanos) {
        self.promises
            .retain(|promise| promise.key != key || promise.at < since || promise.invariant != HELD_LEAVES_NOTHING);
    }

    pub(super) fn newest_promise(
        &self,
        key: usize,
        now: Nanos,
        is_void: bool,
        split: impl Fn(Origin) -> Option<Excuse> + Copy,
    ) -> Option<Promise> {
        let is_binding = |id| {
            let copies = self.invalidations.get(&id).map(|record| &record.copies);
            copies.is_some_and(|copies| copies.is_binding(self.needs_receipt, now) && copies.excuse(split).is_none())
        };
        let promises = self.promises.iter().filter(|promise| {
            (promise.key, promise.is_void) == (key, is_void)
                && promise.at + LEASE <= now
                && promise.relies_on.is_none_or(is_binding)
        });
        promises.max_by_key(|promise| promise.version).copied()
    }
}
