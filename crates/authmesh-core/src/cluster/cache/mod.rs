//! The generic cache: any data in declared namespaces. Invalidations reach all nodes in the same way as revocations.
//!
//! A read tries L1, L2, then the loader. If an entry is invalidated during its load, neither level caches it, and only
//! callers that arrived before the invalidation get it. If L2 fails, the loader runs.

mod batch;
mod caches;
mod collector;
mod counters;
mod entry;
mod fill;
mod flight;
mod held_write;
mod insert;
mod insert_if_absent;
mod invalidate;
mod loader;
mod lock_guard;
mod namespace;
mod read;
mod records;
pub mod remote;
mod statistics;
mod summary;
#[cfg(test)]
mod tests;
mod warm;
mod write;

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::fill::Lifespan;
use authmesh_proto::freshness::{Dependency, Version};
use authmesh_proto::ident::{EntryName, Epoch, Position, ScopeId};
use authmesh_proto::statement::{Note, Revocation, RevocationKey, StatementBody, to_full_hour};
use authmesh_proto::time::{Moment, Unix};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::base::error::BuildError;
use crate::base::limits;
use crate::base::telemetry::NamespaceCounters;
use crate::cluster::l1::{KeyDigester, RowState};
use crate::cluster::node::{Coherence, History, Node, WhenBlind};

pub(crate) use caches::Caches;
use caches::MAX_TRACKED_NAMESPACES;
use entry::Aging;
pub(crate) use entry::Entry;
pub use insert::insert_with_outcome;
use invalidate::Pacing;
pub use invalidate::invalidate_tags;
pub(crate) use loader::{Loader, ValueFilter};
pub use namespace::Namespace;
pub use read::CacheRead;
pub(crate) use statistics::{cluster_namespaces, keep_publishing_namespaces};
pub(crate) use summary::summarize_l2;
pub use write::{ChangeResult, WriteOptions, WriteOutcome};

/// A value for the cache, with its lifetime and tags.
#[derive(Debug, Clone)]
pub struct CacheValue<V> {
    value: V,
    lifetime: Option<Duration>,
    /// Applies only with `lifetime`.
    stale_for: Duration,
    tags: Vec<String>,
}

impl<V> CacheValue<V> {
    /// A value with the namespace's lifetime and no tags.
    #[must_use]
    pub fn new(value: V) -> Self {
        Self {
            value,
            lifetime: None,
            stale_for: Duration::ZERO,
            tags: Vec::new(),
        }
    }

    /// A shorter lifetime than that of the namespace. It is a hard end: the value is never served stale.
    #[must_use]
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = Some(lifetime);
        self
    }

    /// Keeps a provider's response for this long after its own lifetime.
    pub(crate) fn stale_for(mut self, stale_for: Duration) -> Self {
        self.stale_for = stale_for;
        self
    }

    /// Adds a tag, for [`Cache::invalidate_tag`]. A value with more than 16 different tags is not cached.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    fn into_present(self) -> CacheValue<Option<V>> {
        CacheValue {
            value: Some(self.value),
            lifetime: self.lifetime,
            stale_for: self.stale_for,
            tags: self.tags,
        }
    }
}

impl<V> From<V> for CacheValue<V> {
    fn from(value: V) -> Self {
        Self::new(value)
    }
}

/// A namespace of the cache, for values of one type. Cheap to clone.
///
/// Redis stores values as JSON, so that two versions of a program can share them.
///
/// Any number of writes may run at once. They wait for their turn while the node or Redis is busy, so that sign-outs
/// never queue behind them.
///
/// A write or an invalidation then waits up to 2 s for its commit. While Redis is unavailable, it waits only for the
/// other nodes with gossip, and is reported as not committed without gossip. An invalidation that reaches Redis later
/// also removes a value that was stored in the meantime. Cache invalidations do not count toward the revocation limit.
///
/// A call to L2 times out after 250 ms. Reads then skip L2 in that channel until a later call succeeds, so one shard
/// that hangs does not block the others. A node that is behind the log waits up to 250 ms to catch up before it uses
/// L2.
///
/// L2 stores the end of a lifetime in whole seconds, so other nodes can load a value again up to 2 s early. A value
/// expires late only if the nodes' clocks differ.
///
/// Read through the cache, and change the source inside [`Cache::write`]:
///
/// ```
/// # use authmesh_core as authmesh;
/// use std::time::Duration;
///
/// use authmesh::{AuthMesh, Cache, Namespace};
///
/// # async fn select_name(_id: u64) -> Result<String, String> { Ok("Alice".to_owned()) }
/// # async fn update_name(_id: u64, _name: &str) -> Result<(), String> { Ok(()) }
/// # async fn doc(mesh: AuthMesh) -> Result<(), Box<dyn std::error::Error>> {
/// let names: Cache<String> = mesh.cache(Namespace::new("names").lifetime(Duration::from_secs(600)))?;
/// let id = 7;
///
/// // On a miss, one node runs the query, and all nodes get its result.
/// let name = names.get_or_load(id.to_string(), move || select_name(id)).await?;
/// println!("{name}");
///
/// // Every node drops the old name.
/// let written = names.write([id.to_string()], move || update_name(id, "Alice L.")).await?;
/// written.into_result()?;
/// # Ok(()) }
/// ```
pub struct Cache<V> {
    shared: Arc<CacheState>,
    pacing: Pacing,
    _values: PhantomData<fn() -> V>,
}

/// The part of a [`Cache`] that does not depend on the type of its values.
#[derive(Debug)]
pub(crate) struct CacheState {
    node: Arc<Node>,
    /// The L1 cache that all namespaces of the node share, and their declarations.
    caches: Arc<Caches>,
    namespace: Namespace,
    /// The invalidation tag that all entries of the namespace have.
    namespace_tag: ScopeId,
    /// Hashes a key for L1, several times as fast as computing its entry name.
    digester: KeyDigester,
    counters: Arc<NamespaceCounters>,
}

impl<V> Clone for Cache<V> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            pacing: self.pacing,
            _values: PhantomData,
        }
    }
}

impl<V> fmt::Debug for Cache<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache")
            .field("namespace", &self.shared.namespace.name)
            .finish()
    }
}

/// A value of any namespace. L1 holds values of many types.
type AnyValue = Arc<dyn Any + Send + Sync>;

/// A value that is ready to be stored in L1 and L2.
struct PreparedValue {
    value: AnyValue,
    /// The value as JSON.
    encoded: Vec<u8>,
    /// The namespace's tag, followed by the value's own.
    tags: Vec<ScopeId>,
    lifespan: Lifespan,
    /// When the value was loaded or inserted, by the wall clock.
    filled_at: Unix,
}

impl PreparedValue {
    const fn is_fresh(&self) -> bool {
        !self.lifespan.fresh_for.is_zero()
    }

    /// Lifetimes of records are whole seconds.
    const fn fits_l2(&self) -> bool {
        self.is_cacheable() && self.encoded.len() <= limits::ENTRY_VALUE && self.lifespan.fresh_for.as_secs() >= 1
    }

    /// A value must not be cached without some of its tags, because it would survive their invalidation.
    const fn is_cacheable(&self) -> bool {
        self.tags.len() <= 1 + limits::ENTRY_TAGS
    }
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    pub(crate) fn new(node: &Arc<Node>, caches: &Arc<Caches>, namespace: Namespace) -> Result<Self, BuildError> {
        namespace.check()?;

        let mut declared = caches.declared.lock();
        let declaration = (namespace.clone(), TypeId::of::<V>());
        if declared
            .get(&namespace.name)
            .is_some_and(|earlier| *earlier != declaration)
        {
            let problem = format!(
                "{} is already declared with other settings or another type",
                namespace.name
            );
            return Err(BuildError::new("namespace", problem));
        }
        if declared.len() < MAX_TRACKED_NAMESPACES {
            declared.insert(namespace.name.clone(), declaration);
        }
        let namespace_tag = node.codec.namer.scope(ScopeKind::Tag, &namespace.name, b"");
        Ok(Self::internal(node, caches, namespace, namespace_tag))
    }

    /// Skips the checks of [`Cache::new`], for authmesh's own namespaces. All entries get the invalidation tag `tag`.
    pub(crate) fn internal(node: &Arc<Node>, caches: &Arc<Caches>, namespace: Namespace, tag: ScopeId) -> Self {
        Self {
            pacing: namespace.reserved().map_or(Pacing::Paced, |_| Pacing::Immediate),
            shared: Arc::new(CacheState::new(node, caches, namespace, tag)),
            _values: PhantomData,
        }
    }

    pub(crate) fn name(&self, key: &[u8]) -> EntryName {
        self.shared.name(key)
    }

    /// The value in L1, if it may be served now.
    pub(crate) fn cached(&self, name: &EntryName) -> Option<Arc<V>> {
        let shared = &self.shared;
        let now = shared.node.monotonic_now();
        shared
            .caches
            .entries
            .hit(&name.into(), |entry| shared.serve(entry, now, |entry, _| entry.value()))
    }

    /// The value in L1, even if it is stale.
    pub(crate) fn cached_or_stale(&self, name: &EntryName) -> Option<Arc<V>> {
        self.shared.usable_entry(name)?.value()
    }

    /// Whether L2 has a record, even one that is stale or that only other nodes can validate.
    pub(crate) async fn is_in_l2(&self, name: &EntryName) -> bool {
        self.shared.has_record(name).await
    }

    /// Whether L1 has an entry of this name, valid or not.
    pub(crate) fn holds(&self, name: &EntryName) -> bool {
        self.shared.caches.entries.get(&name.into()).is_some()
    }

    /// Removes an entry from this node's L1.
    pub(crate) fn forget(&self, name: &EntryName) {
        self.shared.caches.entries.invalidate(&name.into());
    }

    /// Gets a value from L1 or L2. Returns `None` if neither has it, or if it may not be served now.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Option<Arc<V>> {
        match self.shared.lookup_l1(key.as_ref(), |entry, _| entry.value()) {
            Ok(value) => Some(value),
            // Boxed, so that the future stays small for hits.
            Err(name) => Box::pin(self.shared.find_in_l2(&name)).await.ok(),
        }
    }

    /// Gets a value from L1 only, without waiting. Returns `None` if it is absent or may not be served now.
    pub fn try_hit(&self, key: impl AsRef<[u8]>) -> Option<Arc<V>> {
        self.shared.lookup_l1(key.as_ref(), |entry, _| entry.value()).ok()
    }

    /// As [`Cache::get`], by the entry's name.
    pub(crate) async fn find(&self, name: &EntryName) -> Option<Arc<V>> {
        match self.cached(name) {
            Some(value) => Some(value),
            None => self.shared.find_in_l2(name).await.ok(),
        }
    }

    /// Whether there is a value under a key, in L1 or L2.
    pub async fn exists(&self, key: impl AsRef<[u8]>) -> bool {
        self.get(key).await.is_some()
    }
}

impl CacheState {
    fn new(node: &Arc<Node>, caches: &Arc<Caches>, namespace: Namespace, namespace_tag: ScopeId) -> Self {
        let namespaces = &node.counters.namespaces;
        Self {
            counters: match namespace.reserved() {
                Some(_) => Arc::clone(&namespaces.internal),
                None => namespaces.counters_for(&namespace.label()),
            },
            digester: caches.digester.for_namespace(namespace.name.as_bytes()),
            node: Arc::clone(node),
            caches: Arc::clone(caches),
            namespace,
            namespace_tag,
        }
    }

    fn name(&self, key: &[u8]) -> EntryName {
        self.node.codec.namer.entry(&self.namespace.name, key)
    }

    fn tag(&self, tag: &str) -> ScopeId {
        // The `=` keeps an empty tag apart from the tag of the whole namespace, whose value is empty.
        let value = [b"=", tag.as_bytes()].concat();
        self.node
            .codec
            .namer
            .scope(ScopeKind::Tag, &self.namespace.name, &value)
    }

    fn count_write(&self) {
        self.counters.writes.add();
        self.node.pace.record_write();
    }

    fn history(&self) -> &History {
        self.node
            .validity
            .invalidations
            .history_for(self.namespace.holds_provider_responses)
    }

    fn capture(&self) -> FillCapture {
        FillCapture {
            version: self.history().version(),
            applied: self.node.applied_positions(),
        }
    }

    /// Whether the node is coherent, or blind for no longer than the namespace allows.
    #[inline]
    fn may_serve(&self, now: Moment) -> bool {
        match (self.node.coherence_at(now), self.namespace.when_blind) {
            (Coherence::Coherent, _) => true,
            (Coherence::Blind(blind_for), WhenBlind::Serve { at_most }) => blind_for <= at_most,
            _ => false,
        }
    }

    /// Returns what `take` makes of the fresh entry in L1, or else the entry name to look up in L2.
    #[inline]
    fn lookup_l1<T>(&self, key: &[u8], take: impl Fn(&Arc<Entry>, Moment) -> Option<T> + Copy) -> Result<T, EntryName> {
        let now = self.node.monotonic_now();
        let entries = &self.caches.entries;
        let digest = self.digester.digest(key);
        if let Some(hit) = entries.hit(&digest, |entry| self.serve(entry, now, take)) {
            return Ok(hit);
        }

        // An entry gets the fast hash of its key as an alias at its first hit.
        let name = self.name(key);
        let hit = entries.hit(&(&name).into(), |entry| {
            let hit = self.serve(entry, now, take)?;
            entries.add_alias(entry, digest);
            Some(hit)
        });
        hit.ok_or(name)
    }

    /// Counts a hit, unless the entry is expired or invalidated, the node is blind too long, or `take` declines.
    #[inline(always)]
    fn serve<T>(&self, entry: &Arc<Entry>, now: Moment, take: impl Fn(&Arc<Entry>, Moment) -> Option<T>) -> Option<T> {
        if now >= entry.until || !entry.is_current(&self.node.validity) {
            self.evict_unless_stale(entry, now);
            return None;
        }
        if !self.may_serve(now) {
            return None;
        }

        let hit = take(entry, now)?;
        self.counters.hits.add();
        entry.count_hit();
        Some(hit)
    }

    #[cold]
    fn evict_unless_stale(&self, entry: &Entry, now: Moment) {
        if !entry.is_usable(now) || !entry.is_current(&self.node.validity) {
            self.node.counters.l1_invalidated.add();
            self.caches.entries.invalidate(entry.state.key());
        }
    }

    /// The entry in L1, fresh or stale, unless it was invalidated.
    fn usable_entry(&self, name: &EntryName) -> Option<Arc<Entry>> {
        let entry = self.caches.entries.get(&name.into())?;
        (entry.is_usable(self.node.monotonic_now()) && entry.is_current(&self.node.validity)).then_some(entry)
    }

    /// `version` is from before the source was read. A value that was invalidated since then replaces no newer one.
    fn keep_in_l1(&self, name: &EntryName, version: Version, prepared: &PreparedValue) -> Arc<Entry> {
        let entry = self.entry(name, version, prepared);
        if prepared.is_cacheable() && entry.is_current(&self.node.validity) {
            self.caches.entries.insert(Arc::clone(&entry));
        }
        entry
    }

    fn entry(&self, name: &EntryName, version: Version, prepared: &PreparedValue) -> Arc<Entry> {
        let now = self.node.monotonic_now();
        let own_tags = prepared.tags.iter().filter(|tag| **tag != self.namespace_tag);
        Arc::new(Entry {
            state: RowState::new(name.into()),
            name: *name,
            alias: OnceLock::new(),
            value: Arc::clone(&prepared.value),
            stamp: version.into(),
            tags: own_tags.map(Dependency::from).collect(),
            until: now.plus(prepared.lifespan.fresh_for),
            aging: self
                .namespace
                .stale_for
                .map(|_| Box::new(Aging::new(now, prepared.lifespan))),
            bytes: prepared.encoded.len(),
            // What the consistency check between nodes compares.
            summary: self.summarize(name, prepared),
            hits: AtomicU32::new(0),
        })
    }

    fn prepare<V: Serialize + Send + Sync + 'static>(&self, load: CacheValue<V>) -> Result<PreparedValue, String> {
        let encoded = serde_json::to_vec(&load.value).map_err(|error| error.to_string())?;
        let stale_for = self.namespace.stale_for.unwrap_or_default();
        let lifespan = match load.lifetime {
            Some(lifetime) => Lifespan::new(lifetime.min(self.namespace.lifetime), load.stale_for.min(stale_for)),
            None => Lifespan::new(self.namespace.lifetime, stale_for),
        };
        let tags: BTreeSet<ScopeId> = load.tags.iter().map(|tag| self.tag(tag)).collect();
        if tags.len() > limits::ENTRY_TAGS || (self.namespace.l2 && encoded.len() > limits::ENTRY_VALUE) {
            self.counters.uncacheable.add();
        }

        Ok(PreparedValue {
            tags: std::iter::once(self.namespace_tag).chain(tags).collect(),
            value: Arc::new(load.value),
            encoded,
            lifespan,
            filled_at: self.node.now().wall,
        })
    }
}

/// The invalidation state from before a value was loaded.
#[derive(Debug, Default)]
struct FillCapture {
    version: Version,
    /// The last applied position in each channel of the revocation log.
    applied: Vec<Option<(Epoch, Position)>>,
}

impl FillCapture {
    fn epoch_of(&self, name: &EntryName) -> Option<Epoch> {
        self.applied[name.slot().channel.index()].map(|(epoch, _)| epoch)
    }

    fn position_of(&self, tag: ScopeId) -> Option<(Epoch, Position)> {
        self.applied[tag.slot().channel.index()]
    }
}

/// Builds the message that makes all nodes invalidate the entries with a tag.
pub(crate) fn tag_revocation(node: &Node, tag: ScopeId) -> StatementBody {
    let now = node.now();
    let clock_lag = Duration::from_secs(node.machine().tag_lifetime_start(now, node) - now.wall);
    scope_revocation(node, ScopeKind::Tag, tag, 0, clock_lag + limits::ENTRY_LIFETIME)
}

/// A revocation of a whole scope, such as a tag or an issuer. It covers tokens issued up to the Unix time `not_before`,
/// and expires after `lifetime`, when everything that it invalidates has expired.
pub(crate) fn scope_revocation(
    node: &Node,
    kind: ScopeKind,
    scope: ScopeId,
    not_before: u64,
    lifetime: Duration,
) -> StatementBody {
    let now = node.now().wall;
    StatementBody::Revocation(Revocation {
        key: RevocationKey::from(scope),
        kind,
        not_before,
        expires: to_full_hour(now.saturating_add(lifetime.as_secs() + node.max_skew.as_secs())),
        note: Note {
            at: now,
            ..Note::default()
        },
        extension: None,
    })
}
