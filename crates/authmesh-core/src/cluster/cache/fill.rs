//! Single-flight fills: many callers wait for one load, which runs in its own task.
//!
//! A caller does not join a flight whose key or namespace was invalidated since it began. So a caller that arrives
//! after an invalidation never gets a value that was loaded before the invalidation.

use std::any::Any;
use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::fill::{self, Action, Fill, FillConfig, Input};
use authmesh_proto::freshness::{Dependency, Version};
use authmesh_proto::ident::{EntryName, Nonce};
use authmesh_proto::time::Moment;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::l2::L2Lookup;
use super::{Cache, Caches, Entry, Loader, ValueFilter};
use crate::base::error::CacheError;
use crate::base::telemetry::span;

/// The lifetime of the loading node's lock on an L2 entry, and how long to wait for another node's lock.
pub(super) const FILL_CONFIG: FillConfig = FillConfig::DEFAULT;

/// How long a load may continue after the node has begun to shut down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The value, or the type-erased error of the caller that started the flight. `None`: the flight has no result (yet).
type FlightResult = Option<Result<Arc<Entry>, Arc<dyn Any + Send + Sync>>>;

/// The newest flight of each key.
pub(super) type Flights = Mutex<HashMap<EntryName, Flight>>;

#[derive(Debug)]
pub(super) struct Flight {
    began_at: Version,
    result: watch::Receiver<FlightResult>,
}

/// Removes the flight from the table of flights, however its task ends.
struct FlightGuard {
    caches: Arc<Caches>,
    name: EntryName,
    began_at: Version,
}

impl Drop for FlightGuard {
    fn drop(&mut self) {
        let mut flights = self.caches.flights.lock();
        // After an invalidation, a newer flight may have replaced this one.
        if flights
            .get(&self.name)
            .is_some_and(|flight| flight.began_at == self.began_at)
        {
            flights.remove(&self.name);
        }
    }
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Loads a value after an L1 miss. The loader decides which cached values are acceptable, and when it may run.
    pub(crate) async fn load_with<T: Loader<V, E>, E: Clone + Send + Sync + 'static>(
        &self,
        name: EntryName,
        loader: T,
    ) -> Result<Arc<V>, CacheError<E>> {
        let filter = loader.value_filter();
        let is_acceptable = |entry: &Entry| passes_filter(&filter, entry.value.downcast_ref());
        let mut loader = Some(loader);
        let result = match self.join_or_start(name, &mut loader).await {
            // This caller joined another flight. It retries if its filter rejects the value, or if a tag of
            // the value was invalidated, perhaps before this caller arrived.
            (Some(Ok(entry)), true) if !entry.is_current(&self.shared.node.validity) || !is_acceptable(&entry) => {
                self.join_or_start(name, &mut loader).await.0
            }
            (result, _) => result,
        };
        match result {
            // The loader is unused, so both attempts joined other callers' flights. Give up if the value is rejected.
            Some(Ok(entry)) if loader.is_some() && !is_acceptable(&entry) => Err(CacheError::NoAnswer),
            Some(Ok(entry)) => Arc::clone(&entry.value).downcast().map_err(|_| CacheError::NoAnswer),
            Some(Err(error)) => Err(error
                .downcast_ref::<CacheError<E>>()
                .cloned()
                .unwrap_or(CacheError::NoAnswer)),
            None => Err(CacheError::NoAnswer),
        }
    }

    /// Joins the flight of a key unless it was invalidated, or starts a flight with `loader`. Returns the
    /// result, and whether an existing flight was joined. Joining leaves `loader` unused.
    async fn join_or_start<T: Loader<V, E>, E: Clone + Send + Sync + 'static>(
        &self,
        name: EntryName,
        loader: &mut Option<T>,
    ) -> (FlightResult, bool) {
        let shared = &self.shared;
        let history = shared.history();
        let dependencies = [Dependency::from(&name), Dependency::from(&shared.namespace_tag)];
        let (mut receiver, has_joined) = {
            let mut flights = shared.caches.flights.lock();
            match flights.get(&name) {
                Some(flight) if history.is_current(&flight.began_at.into(), || dependencies) => {
                    (flight.result.clone(), true)
                }
                _ => {
                    let Some(loader) = loader.take() else {
                        return (None, false);
                    };
                    let (sender, receiver) = watch::channel(None);
                    let began_at = history.version();
                    flights.insert(
                        name,
                        Flight {
                            began_at,
                            result: receiver.clone(),
                        },
                    );
                    // A runtime that is shutting down drops the task inside `spawn`, and `FlightGuard` takes this lock.
                    drop(flights);
                    let guard = FlightGuard {
                        caches: Arc::clone(&shared.caches),
                        name,
                        began_at,
                    };
                    let cache = self.clone();
                    let shutdown = shared.node.tasks.shutdown.clone();
                    let span = span!("authmesh.fill", authmesh.namespace = %shared.namespace.name);
                    let flight = async move {
                        let result = tokio::select! {
                            result = cache.fill(name, loader) => Some(result),
                            // A load that hangs must not block the shutdown.
                            () = async { shutdown.cancelled().await; tokio::time::sleep(DRAIN_TIMEOUT).await } => None,
                        };
                        drop(guard);
                        if result.is_some() {
                            // Every caller may have gone.
                            let _ = sender.send(result);
                        }
                    };
                    shared.node.tasks.spawn(flight.instrument(span));
                    (receiver, false)
                }
            }
        };
        // `Err`: the loader panicked, or the runtime is shutting down.
        let result = receiver.wait_for(Option::is_some).await;
        (result.ok().and_then(|result| result.clone()), has_joined)
    }

    /// Executes the actions of the [`Fill`] state machine, which decides when to read L2, lock, wait, load and store.
    async fn fill<T: Loader<V, E>, E: Clone + Send + Sync + 'static>(
        &self,
        name: EntryName,
        loader: T,
    ) -> Result<Arc<Entry>, Arc<dyn Any + Send + Sync>> {
        let shared = &self.shared;
        let wait_timeout = loader.wait_timeout();
        let config = FillConfig {
            wait: wait_timeout,
            ..FILL_CONFIG
        };
        let mut fill = Fill::new(config, Nonce(shared.node.random()));
        let nonce = fill.nonce();
        let began = Instant::now();
        let now = || Moment::ORIGIN.plus(began.elapsed());
        // The invalidation version and the applied log positions, as of just before the last read of L2.
        let mut captured = shared.capture();
        let filter = loader.value_filter();
        let mut loader = Some(loader);
        let mut permit = None;
        // A valid L2 value that this caller's filter rejects, and its expiry. The lock overwrites the value, so it is
        // put back if nothing is stored.
        let mut displaced = None;
        let mut loaded = None;
        let mut result = None;
        // Set if the value goes to L2.
        let mut store_place = None;
        while let Some(action) = fill.poll() {
            let input = match action {
                Action::ReadL2 => {
                    captured = shared.capture();
                    displaced = None;
                    let is_acceptable = |value: &V| passes_filter(&filter, Some(value));
                    let lookup = match self.read_l2(&name, captured.version, is_acceptable).await {
                        L2Lookup::Valid(entry) => return Ok(entry),
                        L2Lookup::Void(bytes) => fill::L2Lookup::Outdated(bytes),
                        L2Lookup::Insufficient(bytes, ttl) => {
                            displaced = Some((bytes.clone(), Instant::now() + ttl));
                            fill::L2Lookup::Outdated(bytes)
                        }
                        L2Lookup::Nothing => fill::L2Lookup::Miss,
                        L2Lookup::OnHold => fill::L2Lookup::OnHold,
                    };
                    let applied = captured.applied[name.slot().channel.index()];
                    Input::L2Read {
                        lookup,
                        captured: applied.map(|(epoch, _)| epoch),
                        coherent: shared.node.coherence().is_coherent(),
                    }
                }
                Action::AcquireLock(stale) => {
                    // Get the loader's concurrency permit first, so that the lock is not held during that wait.
                    if let (None, Some(loader)) = (&permit, &mut loader) {
                        permit = Some(loader.admit().await.map_err(admission_error::<E>)?);
                    }
                    Input::LockAttempted(shared.acquire_lock(&name, nonce, stale).await)
                }
                Action::WaitForLock(holder) => {
                    let lock_end = shared.node.ports.store.gone(name, holder);
                    let _ = tokio::time::timeout(wait_timeout, lock_end).await;
                    Input::LockEnded
                }
                Action::Load => {
                    let Some(mut loader) = loader.take() else { break };
                    let permit = match permit.take() {
                        Some(permit) => permit,
                        None => loader.admit().await.map_err(admission_error::<E>)?,
                    };
                    let outcome = load_and_renew(&mut fill, now, loader.load(permit), || {
                        // If the lock is lost, the value will not be stored.
                        shared.node.renew_lock(name, nonce, FILL_CONFIG.lock_ttl)
                    })
                    .await;
                    let prepared = outcome.map_err(CacheError::Load);
                    let prepared = prepared.and_then(|load| shared.prepare(load).map_err(CacheError::<E>::Encode));
                    let input = Input::Loaded(prepared.as_ref().is_ok_and(|prepared| prepared.is_cacheable()));
                    match prepared {
                        Ok(prepared) if !prepared.is_cacheable() => {
                            shared.node.counters.cache_loads.add();
                            shared.node.counters.cache_uncacheable.add();
                            result = Some(Ok(shared.entry(&name, captured.version, &prepared)));
                        }
                        Ok(prepared) => {
                            shared.node.counters.cache_loads.add();
                            loaded = Some(prepared);
                        }
                        Err(error) => {
                            shared.node.counters.cache_load_failures.add();
                            result = Some(Err(Arc::new(error) as Arc<dyn Any + Send + Sync>));
                        }
                    }
                    input
                }
                Action::StoreInL1 => {
                    result = loaded
                        .as_ref()
                        .map(|prepared| Ok(shared.keep_in_l1(&name, captured.version, prepared)));
                    continue;
                }
                // A write to the data source is in progress, so the callers get the value, but it is not cached.
                Action::ReturnUncached => {
                    result = loaded
                        .as_ref()
                        .map(|prepared| Ok(shared.entry(&name, captured.version, prepared)));
                    continue;
                }
                Action::StoreInL2(place) => {
                    store_place = Some(place);
                    continue;
                }
                Action::ReleaseLock => {
                    let writer = Arc::clone(shared);
                    let old_value = displaced
                        .take()
                        .map(|(bytes, until): (_, Instant)| (bytes, until.saturating_duration_since(Instant::now())));
                    shared.node.tasks.spawn(async move {
                        match old_value.filter(|(_, ttl)| *ttl >= Duration::from_secs(1)) {
                            // The displaced value is still valid, as long as the lock is ours.
                            Some((bytes, ttl)) => writer.replace_lock(&name, nonce, bytes, ttl).await,
                            None => writer.node.release_lock(name, nonce).await,
                        }
                    });
                    continue;
                }
                // `load_and_renew` handles the renewals.
                Action::RenewLock => continue,
            };
            fill.handle(now(), input);
        }
        if let (Some(place), Some(prepared)) = (store_place, loaded) {
            // Callers do not wait for the write.
            let writer = Arc::clone(shared);
            shared.node.tasks.spawn(async move {
                writer.store(&name, nonce, place, &captured, &prepared).await;
            });
        }
        result.unwrap_or_else(|| Err(Arc::new(CacheError::<E>::NoAnswer)))
    }
}

fn passes_filter<V>(filter: &Option<ValueFilter<V>>, value: Option<&V>) -> bool {
    filter
        .as_ref()
        .is_none_or(|filter| value.is_some_and(|value| filter(value)))
}

fn admission_error<E: Send + Sync + 'static>(error: E) -> Arc<dyn Any + Send + Sync> {
    Arc::new(CacheError::Load(error))
}

/// Runs `loader`, and calls `renew` whenever the fill wants to extend its lock.
async fn load_and_renew<T, F: Future>(
    fill: &mut Fill,
    now: impl Fn() -> Moment,
    loader: impl Future<Output = T>,
    renew: impl Fn() -> F,
) -> T {
    let mut loader = std::pin::pin!(loader);
    loop {
        let delay = fill.poll_timeout().since(now()).min(FILL_CONFIG.lock_ttl);
        tokio::select! {
            loaded = &mut loader => return loaded,
            () = tokio::time::sleep(delay) => {
                fill.tick(now());
                while let Some(Action::RenewLock) = fill.poll() {
                    renew().await;
                }
            }
        }
    }
}
