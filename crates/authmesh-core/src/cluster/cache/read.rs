//! Reads that L1 cannot simply serve: they wait for a fill, or get an aging value while it is refreshed.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::ident::EntryName;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::flight::Waiter;
use super::loader::{ClosureLoader, passes_filter};
use super::{Cache, CacheState, CacheValue, Entry, Loader};
use crate::base::error::CacheError;

/// The result of [`Cache::get_or_load_with_age`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CacheRead<V> {
    /// The value.
    pub value: Arc<V>,
    /// The time since a node loaded or inserted the value, in whole seconds by the wall clocks.
    pub age: Duration,
    /// Whether the value has expired, and is served because its source fails or is slow.
    pub is_stale: bool,
}

struct ReadOutcome {
    entry: Arc<Entry>,
    kind: ValueKind,
}

/// `Aging` and `Stale` are the old value of a refresh, which was checked after the caller had arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueKind {
    Fresh,
    Aging,
    Stale,
}

impl ReadOutcome {
    const fn fresh(entry: Arc<Entry>) -> Self {
        Self {
            entry,
            kind: ValueKind::Fresh,
        }
    }

    fn value<V: Send + Sync + 'static, E>(&self) -> Result<Arc<V>, CacheError<E>> {
        self.entry.value().ok_or(CacheError::NoAnswer)
    }
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Gets a value, and runs `load` on a miss. `load` runs once for all callers in the process and, with Redis, on
    /// only one node of the cluster (single-flight).
    ///
    /// With [`Namespace::stale_for`](super::Namespace::stale_for), the value may be stale, and `load` may run after
    /// this call has returned.
    ///
    /// Cancel safety: the load runs in its own task and continues for other callers.
    ///
    /// # Errors
    /// Every waiting caller gets the loader's error, or [`CacheError::Timeout`]. A Redis failure is not an error.
    pub async fn get_or_load<L, F, E, R>(&self, key: impl AsRef<[u8]>, load: L) -> Result<Arc<V>, CacheError<E>>
    where
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = Result<R, E>> + Send,
        R: Into<CacheValue<V>> + Send,
        E: Send + Sync + 'static,
    {
        match self.young_value(key.as_ref()) {
            Ok(value) => Ok(value),
            // Boxed, so that the future stays small for hits.
            Err(name) => Box::pin(self.load_with(name, ClosureLoader(load))).await,
        }
    }

    /// Returns the value in L1 unless it is due for a refresh, or else the entry name to read.
    #[inline]
    pub(super) fn young_value(&self, key: &[u8]) -> Result<Arc<V>, EntryName> {
        self.shared
            .lookup_l1(key, |entry, now| entry.value().filter(|_| !entry.is_aging(now)))
    }

    /// Like [`Cache::get_or_load`], and also returns the value's age and whether it is stale.
    ///
    /// # Errors
    /// As [`Cache::get_or_load`].
    pub async fn get_or_load_with_age<L, F, E, R>(
        &self,
        key: impl AsRef<[u8]>,
        load: L,
    ) -> Result<CacheRead<V>, CacheError<E>>
    where
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = Result<R, E>> + Send,
        R: Into<CacheValue<V>> + Send,
        E: Send + Sync + 'static,
    {
        let hit = self.shared.lookup_l1(key.as_ref(), |entry, now| {
            (!entry.is_aging(now)).then(|| Arc::clone(entry))
        });
        let outcome = match hit {
            Ok(entry) => ReadOutcome::fresh(entry),
            Err(name) => Box::pin(self.read(name, ClosureLoader(load))).await?,
        };

        let age = self
            .shared
            .node
            .now()
            .wall
            .saturating_sub(outcome.entry.summary.filled_at);
        Ok(CacheRead {
            value: outcome.value()?,
            age: Duration::from_secs(age),
            is_stale: outcome.kind == ValueKind::Stale,
        })
    }

    /// Loads a value after an L1 miss. The loader decides which cached values are acceptable, and when it may run.
    pub(crate) async fn load_with<T: Loader<V, E>, E: Send + Sync + 'static>(
        &self,
        name: EntryName,
        loader: T,
    ) -> Result<Arc<V>, CacheError<E>> {
        self.read(name, loader).await?.value()
    }

    async fn read<T: Loader<V, E>, E: Send + Sync + 'static>(
        &self,
        name: EntryName,
        loader: T,
    ) -> Result<ReadOutcome, CacheError<E>> {
        let shared = &self.shared;
        let now = shared.node.monotonic_now();
        if let Some(entry) = shared.fallback(&name)
            && entry.refresh_wait(now).is_zero()
        {
            if entry.schedule().is_some_and(|mut schedule| schedule.claim_refresh(now)) {
                self.join_or_start(name, loader);
            }
            return Ok(shared.serve_fallback(entry));
        }

        let filter = loader.value_filter();
        let (outcome, unused_loader) = self.await_value(name, loader).await?;

        // A caller that joined a flight tries again if its filter rejects the value, or if a tag of the value was
        // invalidated, perhaps before this caller arrived.
        let Some(loader) = unused_loader else {
            return Ok(outcome);
        };
        if outcome.kind != ValueKind::Fresh
            || (outcome.entry.is_current(&shared.node.validity)
                && passes_filter(filter.as_ref(), &*outcome.entry.value))
        {
            return Ok(outcome);
        }
        let (outcome, unused_loader) = self.await_value(name, loader).await?;
        if unused_loader.is_some() && !passes_filter(filter.as_ref(), &*outcome.entry.value) {
            return Err(CacheError::NoAnswer);
        }
        Ok(outcome)
    }

    /// Waits for a flight of the key, and for the next one if it is abandoned. Returns the loader if it was not needed.
    async fn await_value<T: Loader<V, E>, E: Send + Sync + 'static>(
        &self,
        name: EntryName,
        mut loader: T,
    ) -> Result<(ReadOutcome, Option<T>), CacheError<E>> {
        loop {
            let (mut waiter, unused_loader) = self.join_or_start(name, loader);
            match (self.shared.await_flight(&name, &mut waiter).await, unused_loader) {
                (Err(_), Some(unused_loader)) if waiter.is_abandoned() => loader = unused_loader,
                (outcome, unused_loader) => return Ok((outcome?, unused_loader)),
            }
        }
    }
}

impl CacheState {
    /// Waits for the flight's value. If the flight fails or is slow, returns the value that it refreshes.
    async fn await_flight<E: 'static>(
        &self,
        name: &EntryName,
        waiter: &mut Waiter,
    ) -> Result<ReadOutcome, CacheError<E>> {
        let mut old = self.fallback(name);
        if old.is_none() && self.namespace.serves_stale() {
            old = waiter.refreshed_entry().await;
        }

        if let Some(old) = &old {
            let wait = old.refresh_wait(self.node.monotonic_now());
            if let Ok(Ok(entry)) = tokio::time::timeout(wait, waiter.result::<E>()).await {
                return Ok(ReadOutcome::fresh(entry));
            }
            // Checked after the wait, during which the value may have been invalidated.
            if self.may_fall_back_on(old) {
                return Ok(self.serve_fallback(Arc::clone(old)));
            }
        }

        match waiter.result().await {
            Ok(entry) => Ok(ReadOutcome::fresh(entry)),
            // The flight may have found a stale value and failed before this caller noticed.
            Err(error) => self.fallback(name).map(|old| self.serve_fallback(old)).ok_or(error),
        }
    }

    /// The entry in L1 that readers may get while it is refreshed.
    pub(super) fn fallback(&self, name: &EntryName) -> Option<Arc<Entry>> {
        if !self.namespace.serves_stale() {
            return None;
        }
        self.caches.entries.hit(&name.into(), |entry| {
            self.may_fall_back_on(entry).then(|| Arc::clone(entry))
        })
    }

    /// A stale value passes every check that a fresh one does, except for its age. A blind node serves none.
    fn may_fall_back_on(&self, entry: &Entry) -> bool {
        let now = self.node.monotonic_now();
        let may_serve = if now < entry.until {
            self.may_serve(now)
        } else {
            entry.is_usable(now) && self.node.coherence_at(now).is_coherent()
        };
        may_serve && entry.is_current(&self.node.validity)
    }

    fn serve_fallback(&self, entry: Arc<Entry>) -> ReadOutcome {
        let kind = if self.node.monotonic_now() >= entry.until {
            self.counters.stale.add();
            ValueKind::Stale
        } else {
            self.counters.hits.add();
            ValueKind::Aging
        };
        entry.count_hit();
        ReadOutcome { entry, kind }
    }
}
