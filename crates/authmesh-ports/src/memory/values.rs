//! The L2 data of one channel in memory (values, counters and locks), with its expiry and eviction.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use authmesh_proto::ident::{EntryName, ScopeId};
use authmesh_proto::record::Stored;
use authmesh_proto::time::Moment;

use crate::ports::{CounterAccess, CounterKey};

/// The approximate cost of an entry in the map and in the eviction order.
const ENTRY_OVERHEAD_BYTES: u64 = 192;

/// An encoded cached value or lock, and when it expires.
type ExpiringBytes = (Vec<u8>, Moment);

/// The kinds of entries. The first kind is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// A cached value, which can be loaded again.
    Cached,
    Counter,
    /// A fill's lock or a writer's hold. Evicting one could let a stale value be stored.
    Lock,
}

fn kind((value, _): &ExpiringBytes) -> Kind {
    if Stored::is_lock_or_hold(value) {
        Kind::Lock
    } else {
        Kind::Cached
    }
}

fn cached_size(value: &ExpiringBytes) -> u64 {
    match kind(value) {
        Kind::Cached => value.0.len() as u64 + ENTRY_OVERHEAD_BYTES,
        Kind::Counter | Kind::Lock => 0,
    }
}

#[derive(Clone, Copy)]
struct Counter {
    count: i64,
    expires_at: Moment,
    group: Option<ScopeId>,
}

#[derive(Default)]
pub(super) struct Values {
    values: HashMap<EntryName, ExpiringBytes>,
    counters: HashMap<EntryName, Counter>,
    eviction_order: BTreeSet<(Kind, Moment, EntryName)>,
    /// The approximate size of all [`Kind::Cached`] entries.
    cached_bytes: u64,
}

impl Values {
    pub(super) fn get(&self, name: &EntryName) -> Option<&ExpiringBytes> {
        self.values.get(name)
    }

    pub(super) fn insert(&mut self, name: EntryName, value: ExpiringBytes) {
        self.remove(&name);
        self.cached_bytes += cached_size(&value);
        self.eviction_order.insert((kind(&value), value.1, name));
        self.values.insert(name, value);
    }

    pub(super) fn remove(&mut self, name: &EntryName) -> Option<ExpiringBytes> {
        let removed = self.values.remove(name)?;
        self.cached_bytes -= cached_size(&removed);
        self.eviction_order.remove(&(kind(&removed), removed.1, *name));
        Some(removed)
    }

    pub(super) fn set_expiry(&mut self, name: &EntryName, expires_at: Moment) {
        if let Some((value, _)) = self.remove(name) {
            self.insert(*name, (value, expires_at));
        }
    }

    /// Adds to a counter, which starts at 0 and expires after `ttl`.
    pub(super) fn increment(&mut self, key: CounterKey, by: i64, now: Moment, ttl: Duration) -> i64 {
        let CounterKey { name, group } = key;
        let count = self
            .counter(name, CounterAccess::Read, now)
            .unwrap_or(0)
            .saturating_add(by);
        let counter = self.counters.entry(name).or_insert_with(|| {
            let expires_at = now.plus(ttl);
            self.eviction_order.insert((Kind::Counter, expires_at, name));
            Counter {
                count,
                expires_at,
                group,
            }
        });
        counter.count = count;
        count
    }

    pub(super) fn counter(&mut self, name: EntryName, access: CounterAccess, now: Moment) -> Option<i64> {
        let Counter { count, expires_at, .. } = *self.counters.get(&name)?;
        if access == CounterAccess::Take || expires_at <= now {
            self.remove_entry((Kind::Counter, expires_at, name));
        }
        (now < expires_at).then_some(count)
    }

    pub(super) fn clear_counters(&mut self, group: ScopeId) {
        for (name, counter) in self.counters.extract_if(|_, counter| counter.group == Some(group)) {
            self.eviction_order.remove(&(Kind::Counter, counter.expires_at, name));
        }
    }

    pub(super) fn expire(&mut self, now: Moment) {
        for kind in [Kind::Cached, Kind::Counter, Kind::Lock] {
            while let Some(first) = self.first(kind).filter(|(_, expires_at, _)| *expires_at <= now) {
                self.remove_entry(first);
            }
        }
    }

    /// Evicts the cached value that expires first. Returns `false` if there is none.
    pub(super) fn evict_cached(&mut self) -> bool {
        self.first(Kind::Cached).map(|first| self.remove_entry(first)).is_some()
    }

    /// Evicts the first entry in eviction order. Returns `false` if there is none.
    pub(super) fn evict(&mut self) -> bool {
        let first = self.eviction_order.first().copied();
        first.map(|first| self.remove_entry(first)).is_some()
    }

    /// Removes and returns all cached values, so that the caller can drop them after it has released its mutex.
    pub(super) fn take_cached(&mut self) -> HashMap<EntryName, ExpiringBytes> {
        let values = std::mem::take(&mut self.values);
        let (cached, locks) = values.into_iter().partition(|(_, value)| kind(value) == Kind::Cached);
        self.values = locks;
        self.eviction_order.retain(|(kind, ..)| *kind != Kind::Cached);
        self.cached_bytes = 0;
        cached
    }

    /// The entry of this kind that expires first.
    fn first(&self, kind: Kind) -> Option<(Kind, Moment, EntryName)> {
        let from = (kind, Moment::from_nanos(0), EntryName([0; 32]));
        let first = self.eviction_order.range(from..).next().copied();
        first.filter(|(first_kind, ..)| *first_kind == kind)
    }

    fn remove_entry(&mut self, (kind, expires_at, name): (Kind, Moment, EntryName)) {
        if kind == Kind::Counter {
            self.counters.remove(&name);
            self.eviction_order.remove(&(kind, expires_at, name));
        } else {
            self.remove(&name);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.values.len() + self.counters.len()
    }

    pub(super) const fn cached_bytes(&self) -> u64 {
        self.cached_bytes
    }
}
