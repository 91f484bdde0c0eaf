//! The L1 [`Row`] for a value that the application caches.

use std::any::Any;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authmesh_proto::fill::{Lifespan, RefreshSchedule};
use authmesh_proto::freshness::{Dependency, Stamp};
use authmesh_proto::ident::{Digest, EntryName, ScopeId};
use authmesh_proto::time::{Moment, Unix};
use parking_lot::{Mutex, MutexGuard};

use crate::base::thread;
use crate::cluster::l1::{ARC_BYTES, Row, RowKey, RowState, allocated};
use crate::cluster::node::Validity;

/// An entry counts this many hits exactly, and estimates the later ones.
const EXACT_HITS: u32 = 16;

/// A hit reads the fields from `state` to `summary.holds_provider_responses`. `repr(C)` keeps them together on
/// few CPU cache lines.
#[repr(C)]
pub(crate) struct Entry {
    /// The bookkeeping of L1's store.
    pub(crate) state: RowState,
    /// A hash of the entry's key that is faster to compute than `name`. Set at the first lookup by key.
    pub(crate) alias: OnceLock<RowKey>,
    pub(crate) value: Arc<dyn Any + Send + Sync>,
    pub(crate) stamp: Stamp,
    /// When the entry expires.
    pub(crate) until: Moment,
    /// Only in a namespace with `stale_for`.
    pub(super) aging: Option<Box<Aging>>,
    /// The approximate number of hits. Joining nodes ask for the hottest entries.
    pub(crate) hits: AtomicU32,
    pub(crate) summary: EntrySummary,
    /// The keyed hash of the namespace and key, which is the same on all nodes.
    pub(crate) name: EntryName,
    /// The value's own tags, without that of its namespace.
    pub(crate) tags: Box<[Dependency]>,
    /// The size of the value in JSON.
    pub(crate) bytes: usize,
}

pub(super) struct Aging {
    refresh_at: Moment,
    schedule: Mutex<RefreshSchedule>,
}

impl Aging {
    pub(super) fn new(now: Moment, lifespan: Lifespan) -> Self {
        Self {
            refresh_at: now.plus(lifespan.refresh_in),
            schedule: Mutex::new(RefreshSchedule::new(now, lifespan)),
        }
    }
}

impl Row for Entry {
    fn state(&self) -> &RowState {
        &self.state
    }

    fn bytes(&self) -> usize {
        let aging = self.aging.as_deref().map_or(0, size_of_val);
        let blocks = [
            ARC_BYTES + size_of::<Self>(),
            size_of_val(&*self.tags),
            aging,
            self.bytes,
        ];
        blocks.into_iter().map(allocated).sum()
    }

    #[inline]
    fn alias(&self) -> Option<&RowKey> {
        self.alias.get()
    }

    fn set_alias(&self, alias: RowKey) -> bool {
        *self.alias.get_or_init(|| alias) == alias
    }
}

impl Entry {
    #[inline]
    pub(super) fn value<V: Send + Sync + 'static>(&self) -> Option<Arc<V>> {
        Arc::clone(&self.value).downcast().ok()
    }

    /// Whether the entry is due for a refresh.
    #[inline]
    pub(super) fn is_aging(&self, now: Moment) -> bool {
        self.aging.as_ref().is_some_and(|aging| now >= aging.refresh_at)
    }

    /// Whether the entry is young enough to be served, fresh or stale.
    pub(crate) fn is_usable(&self, now: Moment) -> bool {
        now < self.until || self.schedule().is_some_and(|schedule| schedule.is_usable(now))
    }

    pub(super) fn schedule(&self) -> Option<MutexGuard<'_, RefreshSchedule>> {
        Some(self.aging.as_ref()?.schedule.lock())
    }

    /// How long a reader waits for a refresh before it gets this entry.
    pub(super) fn refresh_wait(&self, now: Moment) -> Duration {
        self.schedule()
            .map_or(Duration::ZERO, |mut schedule| schedule.wait(now))
    }

    /// Whether the entry, its namespace and its tags have not been invalidated since the fill.
    #[inline]
    pub(crate) fn is_current(&self, validity: &Validity) -> bool {
        let history = validity
            .invalidations
            .history_for(self.summary.holds_provider_responses);
        history.is_current(&self.stamp, || {
            let key_and_namespace = [
                Dependency::from(&self.name),
                Dependency::from(&self.summary.namespace_tag),
            ];
            key_and_namespace.into_iter().chain(self.tags.iter().copied())
        })
    }

    /// Counts a hit. To avoid contention, a hot entry adds `step` for one in `step` hits on average (R. Morris,
    /// "Counting large numbers of events in small registers", 1978).
    #[inline]
    pub(crate) fn count_hit(&self) {
        let hits = self.hits.load(Ordering::Relaxed);
        let step = (hits / EXACT_HITS + 1).next_power_of_two();
        if thread::random() & (step as usize - 1) == 0 {
            // Two hits at the same time may count as one.
            self.hits.store(hits.saturating_add(step), Ordering::Relaxed);
        }
    }
}

impl std::fmt::Debug for Entry {
    // The value may be secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Entry")
            .field("until", &self.until)
            .finish_non_exhaustive()
    }
}

/// What a background consistency check compares with the entries of the same name on other nodes and in L2.
#[derive(Debug, Clone, Copy)]
#[repr(C)]
pub(crate) struct EntrySummary {
    /// Whether the value is refreshed before it expires, so that nodes may hold different valid values. Only the
    /// provider's responses are. They have their own invalidation history, which this flag also selects.
    pub(crate) holds_provider_responses: bool,
    /// The keyed digest of the encoded value.
    pub(crate) digest: Digest,
    /// When the source was read, by the wall clock of the filling node.
    pub(crate) filled_at: Unix,
    /// The invalidation tag that all entries of the namespace have.
    pub(crate) namespace_tag: ScopeId,
}
