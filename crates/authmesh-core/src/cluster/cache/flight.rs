//! Single-flight on one node: many callers wait for one fill, which runs in its own task.
//!
//! A caller does not join a flight whose key or namespace was invalidated since it began. So a caller that arrives
//! after an invalidation never gets a value that was loaded before the invalidation.

use std::any::Any;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::fill::HedgeSchedule;
use authmesh_proto::freshness::{Dependency, Version};
use authmesh_proto::ident::EntryName;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tracing::Instrument as _;

use super::{Cache, CacheState, Entry, Loader};
use crate::base::error::CacheError;
use crate::base::telemetry::key_span;

/// How long a load may continue after the node has begun to shut down.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The newest flight of each key.
pub(super) type Flights = Mutex<HashMap<EntryName, Flight>>;

#[derive(Debug)]
pub(super) struct Flight {
    began_at: Version,
    hedges: HedgeSchedule,
    progress: watch::Sender<Progress>,
}

/// A [`CacheError`]. The callers of one flight may have different types of errors.
type AnyError = Arc<dyn Any + Send + Sync>;

#[derive(Debug, Clone)]
pub(super) enum Progress {
    Started,
    /// The fill is replacing this value, which callers may use meanwhile.
    Refreshing(Arc<Entry>),
    Loaded(Arc<Entry>),
    Failed(AnyError),
    /// The loader panicked, or the node is shutting down.
    Aborted,
    /// The runtime of the caller that started the fill has ended. Callers on other runtimes can still load.
    Abandoned,
}

impl Progress {
    const fn has_ended(&self) -> bool {
        !matches!(self, Self::Started | Self::Refreshing(_))
    }
}

/// A caller's view of a flight.
pub(super) struct Waiter {
    progress: watch::Receiver<Progress>,
}

impl Waiter {
    /// Waits for the value that the flight refreshes. `None`: the flight has ended.
    pub(super) async fn refreshed_entry(&mut self) -> Option<Arc<Entry>> {
        let progress = self
            .progress
            .wait_for(|progress| !matches!(progress, Progress::Started))
            .await;
        match &*progress.ok()? {
            Progress::Refreshing(entry) => Some(Arc::clone(entry)),
            _ => None,
        }
    }

    pub(super) fn is_abandoned(&self) -> bool {
        matches!(*self.progress.borrow(), Progress::Abandoned)
    }

    pub(super) async fn result<E: 'static>(&mut self) -> Result<Arc<Entry>, CacheError<E>> {
        let end = self.progress.wait_for(Progress::has_ended).await;
        match end.map_or(Progress::Aborted, |end| end.clone()) {
            Progress::Loaded(entry) => Ok(entry),
            Progress::Failed(error) => Err(error.downcast_ref().cloned().unwrap_or(CacheError::NoAnswer)),
            _ => Err(CacheError::NoAnswer),
        }
    }
}

/// A fill's view of its flight. It ends the flight however the first fill's task ends.
pub(super) struct FlightHandle {
    shared: Arc<CacheState>,
    name: EntryName,
    progress: watch::Sender<Progress>,
    /// For the caller that has added this fill. Its error fails no other caller.
    hedge: Option<watch::Sender<Progress>>,
}

impl FlightHandle {
    /// Informs the callers, unless the flight has ended.
    pub(super) fn report(&self, next: Progress) {
        if self.progress.borrow().has_ended() {
            return;
        }
        if next.has_ended() {
            let mut flights = self.shared.caches.flights.lock();
            // After an invalidation, a newer flight may have replaced this one.
            if flights
                .get(&self.name)
                .is_some_and(|flight| flight.progress.same_channel(&self.progress))
            {
                flights.remove(&self.name);
            }
        }
        self.progress.send_replace(next);
    }

    /// Resolves when another fill of the flight has a value for this fill's caller.
    async fn overtaken(&self) -> Option<Arc<Entry>> {
        let mut waiter = Waiter {
            progress: self.progress.subscribe(),
        };
        let entry = waiter.result::<()>().await.ok()?;
        // The caller of a hedge may have arrived after an invalidation of the value's tags.
        (self.hedge.is_none() || entry.is_current(&self.shared.node.validity)).then_some(entry)
    }

    /// A load that hangs must not block the shutdown.
    async fn drained(&self) {
        self.shared.node.tasks.shutdown.cancelled().await;
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    }

    fn finish(self, end: Progress) {
        if self.hedge.is_none() || matches!(end, Progress::Loaded(_)) {
            self.report(end.clone());
        }
        if let Some(hedge) = &self.hedge {
            hedge.send_replace(end);
        }
    }
}

impl Drop for FlightHandle {
    fn drop(&mut self) {
        if self.hedge.is_none() {
            let has_panicked = std::thread::panicking();
            self.report(if has_panicked {
                Progress::Aborted
            } else {
                Progress::Abandoned
            });
        }
    }
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Resolves when the current flight of a key finds a stale value or ends. Never resolves if there is no flight.
    pub(crate) fn next_progress(&self, name: &EntryName) -> impl Future<Output = ()> + use<V> {
        let progress = self
            .shared
            .caches
            .flights
            .lock()
            .get(name)
            .map(|flight| flight.progress.subscribe());
        async move {
            let Some(mut progress) = progress else {
                return std::future::pending().await;
            };
            // An error also means that the flight has ended.
            let _ = progress.changed().await;
        }
    }

    /// Joins the flight of a key, or starts one. Returns the loader if it was not needed.
    pub(super) fn join_or_start<T: Loader<V, E>, E: Send + Sync + 'static>(
        &self,
        name: EntryName,
        mut loader: T,
    ) -> (Waiter, Option<T>) {
        let (progress, role) = self.shared.enter_flight(name);
        let hedge = (role == Role::Hedge).then(|| watch::Sender::new(Progress::Started));
        let waiter = Waiter {
            progress: hedge.as_ref().unwrap_or(&progress).subscribe(),
        };
        if role == Role::Wait {
            loader.on_wait();
            return (waiter, Some(loader));
        }

        let mut config = self.shared.namespace.fill_config(loader.wait_timeout());
        if role == Role::Hedge {
            // The lock probably belongs to the load that hangs.
            config.max_waits = 0;
        }

        let flight = FlightHandle {
            shared: Arc::clone(&self.shared),
            name,
            progress,
            hedge,
        };
        let cache = self.clone();
        let task = async move {
            let end = tokio::select! {
                result = cache.fill(name, config, loader, &flight) => match result {
                    Ok(entry) => Progress::Loaded(entry),
                    Err(error) => Progress::Failed(Arc::new(error)),
                },
                Some(entry) = flight.overtaken() => Progress::Loaded(entry),
                () = flight.drained() => Progress::Aborted,
            };
            flight.finish(end);
        };
        let span = key_span!("authmesh.fill", authmesh.namespace = %self.shared.namespace.name);
        // The loader's logs belong to the request, even if this span is disabled.
        self.shared.node.tasks.spawn(task.instrument(span.or_current()));
        (waiter, None)
    }
}

/// What a caller does in a flight.
#[derive(PartialEq)]
enum Role {
    Load,
    Wait,
    /// Adds a load, because the first one may hang.
    Hedge,
}

impl CacheState {
    fn enter_flight(&self, name: EntryName) -> (watch::Sender<Progress>, Role) {
        let now = self.node.monotonic_now();
        let dependencies = [Dependency::from(&name), Dependency::from(&self.namespace_tag)];
        let mut flights = self.caches.flights.lock();
        if let Some(flight) = flights.get_mut(&name)
            && self.history().is_current(&flight.began_at.into(), || dependencies)
        {
            let is_hedge = self.namespace.has_unbounded_loads() && flight.hedges.claim(now);
            return (flight.progress.clone(), if is_hedge { Role::Hedge } else { Role::Wait });
        }

        let progress = watch::Sender::new(Progress::Started);
        let flight = Flight {
            began_at: self.history().version(),
            hedges: HedgeSchedule::new(now),
            progress: progress.clone(),
        };
        flights.insert(name, flight);
        (progress, Role::Load)
    }
}
