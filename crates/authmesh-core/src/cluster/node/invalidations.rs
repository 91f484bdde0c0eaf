//! Records the invalidations that decide which L1 entries are current.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use authmesh_proto::freshness::{Dependency, InvalidationHistory, SlotHistory, SlotLock};
use authmesh_proto::ident::{EntryName, ScopeId};
use authmesh_proto::node::Invalidation;
use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub(crate) type History = InvalidationHistory<SlotMutex>;

#[derive(Debug, Default)]
pub(crate) struct SlotMutex(Mutex<SlotHistory>);

impl SlotLock for SlotMutex {
    fn with<T>(&self, access: impl FnOnce(&mut SlotHistory) -> T) -> T {
        access(&mut self.0.lock())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Invalidations {
    /// For verdicts and provider responses, which stay valid when Redis loses statements.
    pub(crate) tokens: History,
    /// For all other L1 entries.
    data: History,
    /// When the node last noticed that Redis had lost statements, in nanoseconds of the monotonic clock. 0: never.
    lost_at: AtomicU64,
    /// The tag that all verdicts have. `clears` counts its invalidations.
    all_verdicts: OnceLock<ScopeId>,
    clears: AtomicU64,
    /// Notified when the stamps of all entries should be renewed.
    pub(crate) renewal_due: Notify,
}

impl Invalidations {
    pub(crate) const fn history_for(&self, is_provider_response: bool) -> &History {
        if is_provider_response { &self.tokens } else { &self.data }
    }

    pub(super) fn apply(&self, invalidation: Invalidation, now: Moment) {
        match invalidation {
            Invalidation::Entry(name) => self.invalidate_entry(&name),
            Invalidation::Tag(tag) => {
                self.record(&[&self.tokens, &self.data], Dependency::from(&tag));
                if self.all_verdicts.get() == Some(&tag) {
                    self.clears.fetch_add(1, Ordering::AcqRel);
                }
            }
            Invalidation::Channel(channel) => {
                self.tokens.invalidate_channel(channel);
                self.data.invalidate_channel(channel);
            }
            Invalidation::LostTag(tag) => {
                // Provider responses have no other tag.
                if self.all_verdicts.get() == Some(&tag) {
                    self.lost_at.store(now.as_nanos(), Ordering::Release);
                }
                self.record(&[&self.data], Dependency::from(&tag));
            }
            Invalidation::LostChannel(channel) => {
                self.lost_at.store(now.as_nanos(), Ordering::Release);
                self.data.invalidate_channel(channel);
            }
        }
    }

    /// Invalidates a value, or a token's response and its verdicts under every policy, on this node.
    pub(crate) fn invalidate_entry(&self, name: &EntryName) {
        self.record(&[&self.tokens, &self.data], name.into());
    }

    fn record(&self, histories: &[&History], name: Dependency) {
        let mut is_renewal_due = false;
        for history in histories {
            is_renewal_due |= history.invalidate(name);
        }
        if is_renewal_due {
            self.renewal_due.notify_one();
        }
    }

    /// Sets the tag whose invalidations [`Self::clears`] counts.
    pub(crate) fn track_clears(&self, all_verdicts: ScopeId) {
        let _ = self.all_verdicts.set(all_verdicts);
    }

    /// How often all verdicts were cleared.
    pub(crate) fn clears(&self) -> u64 {
        self.clears.load(Ordering::Acquire)
    }

    /// How long ago the node last noticed that Redis had lost statements. Older provider responses may be invalid.
    pub(crate) fn since_loss(&self, now: Moment) -> Duration {
        match self.lost_at.load(Ordering::Acquire) {
            0 => Duration::MAX,
            at => now.since(Moment::from_nanos(at)),
        }
    }
}
