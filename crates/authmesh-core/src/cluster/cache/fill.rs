//! Executes the actions of the [`Fill`] state machine, which decides when to read L2, lock, wait, load and store.

use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::fill::{self, Action, Fill, FillConfig, Input, LeaseOutcome, Place, refresh_lock_name};
use authmesh_proto::freshness::Version;
use authmesh_proto::ident::{EntryName, Nonce};
use authmesh_proto::time::Moment;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::flight::{FlightHandle, Progress};
use super::loader::passes_filter;
use super::lock_guard::LockGuard;
use super::records::L2Lookup;
use super::{Cache, CacheState, CacheValue, Entry, FillCapture, Loader, PreparedValue, ValueFilter};
use crate::base::error::CacheError;
use crate::ports::StoreRead;

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    pub(super) async fn fill<T: Loader<V, E>, E: Send + Sync>(
        &self,
        name: EntryName,
        config: FillConfig,
        loader: T,
        flight: &FlightHandle,
    ) -> Result<Arc<Entry>, CacheError<E>> {
        let old = self.shared.fallback(&name);
        let config = FillConfig {
            needs_fallback: old.is_none() && self.shared.namespace.stale_for.is_some(),
            ..config
        };
        let mut run = FillRun {
            shared: &self.shared,
            flight,
            name,
            machine: Fill::new(config, Nonce(self.shared.node.random())),
            began: Instant::now(),
            captured: FillCapture::default(),
            old,
            early_lock: None,
        };
        let result = run.execute(loader).await;

        if let Some(mut schedule) = run.old.as_ref().and_then(|old| old.schedule()) {
            match result {
                Ok(_) => schedule.forbid_stale(),
                Err(_) => schedule.on_failure(self.shared.node.monotonic_now()),
            }
        }
        result
    }
}

struct FillRun<'a> {
    shared: &'a Arc<CacheState>,
    flight: &'a FlightHandle,
    name: EntryName,
    machine: Fill,
    began: Instant,
    /// As of just before the last read of L2.
    captured: FillCapture,
    /// The entry that this fill refreshes.
    old: Option<Arc<Entry>>,
    /// The lock that the last read of L2 has taken. It is released unless the machine's next action requests it.
    early_lock: Option<(Place, LockGuard<'a>)>,
}

impl FillRun<'_> {
    fn now(&self) -> Moment {
        Moment::ORIGIN.plus(self.began.elapsed())
    }

    fn time_to_next_tick(&self) -> Duration {
        self.machine.poll_timeout().since(self.now())
    }

    async fn execute<V, T, E>(&mut self, mut loader: T) -> Result<Arc<Entry>, CacheError<E>>
    where
        V: Serialize + DeserializeOwned + Send + Sync + 'static,
        T: Loader<V, E>,
    {
        let mut permit = None;
        let mut l2_hit = None;
        while let Some(action) = self.machine.poll() {
            let lock_name = self.machine.lock_name(self.name);
            let is_own_lock = matches!(action, Action::AcquireLock(_)) && lock_name == self.name;
            if let Some(((epoch, generation), guard)) = self.early_lock.take().filter(|_| is_own_lock) {
                guard.dismiss();
                self.handle(Input::LockAttempted(Some(LeaseOutcome::Taken(epoch, generation))));
                continue;
            }

            match action {
                Action::ReadL2 => l2_hit = self.read_l2(&mut loader).await,
                Action::AcquireLock(outdated) => {
                    // Get the loader's concurrency permit first, so that the lock is not held during that wait.
                    if permit.is_none() {
                        permit = Some(self.admit(&mut loader).await?);
                    }
                    let outcome = self
                        .shared
                        .acquire_lock(&lock_name, self.machine.nonce(), outdated)
                        .await;
                    if outcome == Some(LeaseOutcome::Present) {
                        loader.on_record_in_l2();
                    }
                    self.handle(Input::LockAttempted(outcome));
                }
                Action::WaitForLock(holder) => {
                    loader.on_wait();
                    let lock_end = self.shared.node.l2.await_lock_end(lock_name, holder);
                    let _ = tokio::time::timeout(self.time_to_next_tick(), lock_end).await;
                    self.handle(Input::LockEnded);
                }
                Action::Pause => {
                    loader.on_wait();
                    tokio::time::sleep(self.time_to_next_tick()).await;
                    self.handle(Input::LockEnded);
                }
                Action::Load => {
                    let permit = match permit {
                        Some(permit) => permit,
                        None => self.admit(&mut loader).await?,
                    };
                    loader.await_start().await;
                    self.machine.restart_load_timeout(self.now());

                    let loaded = self.load(loader.load(permit)).await;
                    self.handle(match &loaded {
                        Ok(_) => Input::Loaded(true),
                        Err(CacheError::Load(error)) if T::is_rejection(error) => Input::Loaded(false),
                        Err(_) => Input::SourceUnavailable,
                    });
                    self.await_fallback::<V>().await;
                    return self.finish(loaded);
                }
                action => self.release(&action),
            }
        }
        l2_hit.ok_or(CacheError::NoAnswer)
    }

    /// Waits for the loader's permit. A refusal, as by a circuit breaker, counts as an unavailable source.
    async fn admit<V, T, E>(&mut self, loader: &mut T) -> Result<T::Permit, CacheError<E>>
    where
        V: DeserializeOwned + Send + Sync + 'static,
        T: Loader<V, E>,
    {
        let permit = loader.admit().await;
        if permit.is_err() {
            self.handle(Input::SourceUnavailable);
            self.await_fallback::<V>().await;
        }
        permit.map_err(|error| CacheError::Load(Arc::new(error)))
    }

    fn handle(&mut self, input: Input) {
        self.machine.handle(self.now(), input);
        if self.machine.is_on_hold()
            && let Some(mut schedule) = self.old.as_ref().and_then(|old| old.schedule())
        {
            schedule.forbid_stale();
        }
    }

    /// Tells the machine what L2 has. Returns the entry if that ends the fill.
    async fn read_l2<V, T, E>(&mut self, loader: &mut T) -> Option<Arc<Entry>>
    where
        V: DeserializeOwned + Send + Sync + 'static,
        T: Loader<V, E>,
    {
        let shared = self.shared;
        self.captured = shared.capture();
        let mut hit = None;
        let name = self.name;
        let lookup = shared.read_l2_by::<V>(&name, self.request_value::<V, T, E>()).await;
        let lookup = match lookup {
            L2Lookup::Valid(value, _) if self.is_sufficient(&value, loader.value_filter().as_ref()) => {
                shared.counters.l2.add();
                hit = Some(shared.keep_in_l1(&self.name, self.captured.version, &value));
                fill::L2Lookup::Hit
            }
            L2Lookup::Valid(..) if self.was_loading_logs(&self.captured) => fill::L2Lookup::Unknown,
            L2Lookup::Valid(value, bytes) => {
                self.offer_as_fallback(&value, self.captured.version);
                let is_served = shared.namespace.serves_stale();
                fill::L2Lookup::Aging { bytes, is_served }
            }
            L2Lookup::Unproven(bytes) => {
                loader.on_record_in_l2();
                fill::L2Lookup::Aging {
                    bytes,
                    is_served: false,
                }
            }
            L2Lookup::Void(bytes) | L2Lookup::Ending(_, bytes) => fill::L2Lookup::Outdated(bytes),
            L2Lookup::Nothing | L2Lookup::Unavailable => fill::L2Lookup::Miss,
            L2Lookup::Unknown => fill::L2Lookup::Unknown,
            L2Lookup::OnHold => fill::L2Lookup::OnHold,
        };

        self.handle(Input::L2Read {
            lookup,
            captured: self.captured.epoch_of(&self.name),
            coherent: shared.node.coherence().is_coherent(),
        });
        hit
    }

    /// Reads the key, and takes its lock in the same round trip if the machine would request it after a miss.
    async fn request_value<V, T: Loader<V, E>, E>(&mut self) -> Option<StoreRead> {
        let node = &self.shared.node;
        let head = node.machine().log_reader().watermark(self.name.slot().channel);
        let Some(head) = head.filter(|_| !T::LIMITS_LOADS && self.machine.locks_after_miss()) else {
            return node.l2.read(self.name).await;
        };

        let (place, nonce, ttl) = (head.place(), self.machine.nonce(), FillConfig::DEFAULT.lock_ttl);
        let (read, is_locked) = node.l2.read_and_lock(self.name, place, nonce, ttl).await?;
        self.early_lock = is_locked.then(|| (place, LockGuard::new(node, self.name, nonce)));
        Some(read)
    }

    fn is_sufficient<V: 'static>(&self, value: &PreparedValue, filter: Option<&ValueFilter<V>>) -> bool {
        if self.shared.namespace.serves_stale() {
            // The times of a record are whole seconds, so the copy of an aging entry can look younger than the entry.
            let is_same = self.old.as_ref().is_some_and(|old| {
                old.summary.filled_at == value.filled_at && old.is_aging(self.shared.node.monotonic_now())
            });
            return !is_same && !value.lifespan.refresh_in.is_zero();
        }
        passes_filter(filter, &*value.value) && value.is_fresh()
    }

    /// Gossip can make a new node coherent before it has read the logs. Reading each log invalidates its channel in L1,
    /// so a fallback from that time would not last.
    fn was_loading_logs(&self, captured: &FillCapture) -> bool {
        captured.applied.iter().any(Option::is_none) && self.shared.node.log_error().is_none()
    }

    /// Lets readers use an aging value from L2, unless L1 has one that is as new. `version` is from before its read.
    fn offer_as_fallback(&mut self, value: &PreparedValue, version: Version) {
        if self.shared.namespace.stale_for.is_none() {
            return;
        }
        let in_l1 = self.shared.usable_entry(&self.name);
        let entry = in_l1
            .filter(|entry| entry.summary.filled_at >= value.filled_at)
            .unwrap_or_else(|| self.shared.keep_in_l1(&self.name, version, value));
        self.flight.report(Progress::Refreshing(Arc::clone(&entry)));
        self.old = Some(entry);
    }

    async fn find_fallback<V: DeserializeOwned + Send + Sync + 'static>(&mut self) {
        let captured = self.shared.capture();
        let is_unknown = match self.shared.read_l2::<V>(&self.name).await {
            L2Lookup::Valid(value, _) if !self.was_loading_logs(&captured) => {
                self.offer_as_fallback(&value, captured.version);
                false
            }
            L2Lookup::Valid(..) | L2Lookup::Unknown => true,
            _ => false,
        };
        self.handle(Input::FallbackRead { is_unknown });
    }

    /// Runs the reads that the machine still has scheduled after the load.
    async fn await_fallback<V: DeserializeOwned + Send + Sync + 'static>(&mut self) {
        while self.machine.poll_timeout() != Moment::NEVER {
            tokio::time::sleep(self.time_to_next_tick()).await;
            self.machine.tick(self.now());
            if self.machine.poll() == Some(Action::FindFallback) {
                self.find_fallback::<V>().await;
            }
        }
    }

    /// Runs the loader, and renews the lock meanwhile.
    async fn load<V, E>(
        &mut self,
        loading: impl Future<Output = Result<CacheValue<V>, CacheError<E>>>,
    ) -> Result<PreparedValue, CacheError<E>>
    where
        V: Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let mut loading = std::pin::pin!(loading);
        loop {
            if let Ok(loaded) = tokio::time::timeout(self.time_to_next_tick(), &mut loading).await {
                return self.shared.prepare(loaded?).map_err(CacheError::Encode);
            }

            self.machine.tick(self.now());
            match self.machine.poll() {
                Some(Action::CancelLoad(timeout)) => return Err(CacheError::Timeout(timeout)),
                Some(Action::RenewLock) => {
                    // If the lock is lost, another node may load the key too.
                    let lock_name = self.machine.lock_name(self.name);
                    self.shared
                        .node
                        .l2
                        .renew_lock(lock_name, self.machine.nonce(), FillConfig::DEFAULT.lock_ttl)
                        .await;
                }
                Some(Action::FindFallback) => self.find_fallback::<V>().await,
                _ => {}
            }
        }
    }

    /// Stores the loader's result. Callers do not wait for L2.
    fn finish<E>(&mut self, loaded: Result<PreparedValue, CacheError<E>>) -> Result<Arc<Entry>, CacheError<E>> {
        let shared = self.shared;
        shared
            .counters
            .count_load(shared.node.monotonic_now(), loaded.as_ref().err());

        let mut is_kept = false;
        let mut l2_write = None;
        while let Some(action) = self.machine.poll() {
            match action {
                Action::StoreInL1 => is_kept = true,
                Action::StoreInL2(place) => l2_write = Some((place, None)),
                Action::ReplaceInL2(place, old_record) => l2_write = Some((place, Some(old_record))),
                action => self.release(&action),
            }
        }

        let value = loaded?;
        let entry = if is_kept {
            shared.keep_in_l1(&self.name, self.captured.version, &value)
        } else {
            shared.entry(&self.name, self.captured.version, &value)
        };
        if let Some((place, old_record)) = l2_write {
            let writer = Arc::clone(shared);
            let captured = std::mem::take(&mut self.captured);
            let name = self.name;
            let nonce = self.machine.nonce();
            shared.node.tasks.spawn(async move {
                let record = writer.seal_loaded(&name, place, &captured, &value);
                writer.store_loaded(name, nonce, old_record, record).await;
            });
        }
        Ok(entry)
    }

    /// Executes the action in the background if it releases a lock.
    fn release(&self, action: &Action) {
        let lock_name = match action {
            Action::ReleaseLock => self.name,
            Action::ReleaseRefreshLock => refresh_lock_name(self.name),
            _ => return,
        };
        let node = Arc::clone(&self.shared.node);
        let nonce = self.machine.nonce();
        self.shared
            .node
            .tasks
            .spawn(async move { node.l2.release_lock(lock_name, nonce).await });
    }
}
