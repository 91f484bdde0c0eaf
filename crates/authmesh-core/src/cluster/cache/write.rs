//! Writes to a cache's source, such as a database, in four steps: hold the keys, invalidate them, write, and invalidate
//! them again.
//!
//! `docs/design/decisions/0010-a-write-holds-its-keys.md` explains this order. An old value can stay cached until it
//! expires only if the writer dies and one of the following also happens:
//!
//! - The source executes the write only after the hold has expired ([`WriteOptions::hold`]).
//! - Redis lost the hold, and a node filled the key before the writer next renewed the hold.
//! - A node that filled the key during the write could not reach L2, and keeps the value in its L1.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::fill::HoldOutcome;
use authmesh_proto::ident::{EntryName, Nonce, ScopeId};
use authmesh_proto::statement::StatementBody;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::Instrument as _;

use super::{Cache, CacheState};
use crate::base::error::WriteError;
use crate::base::limits;
use crate::cluster::node::{COMMIT_WAIT, SubmittedStatement, WriteGuard};
use crate::ports::{BoxFuture, PortError, Store};

/// Attempts to hold and invalidate a write's keys. If Redis loses a hold each time, the write runs anyway.
const MAX_HOLD_ATTEMPTS: usize = 2;

/// How long a write keeps nodes from caching its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteOptions {
    hold: Duration,
    longest: Duration,
    linger: Duration,
    start_by: Option<Instant>,
}

impl Default for WriteOptions {
    fn default() -> Self {
        let [hold, longest] = limits::WRITE_TIMES;
        Self {
            hold,
            longest,
            linger: Duration::ZERO,
            start_by: None,
        }
    }
}

impl WriteOptions {
    /// How long the keys stay uncached if this node dies during the write. Set it above the longest time that the
    /// source may need for the write. A shutdown waits that long for a write whose result it does not know. At least
    /// 1 s. Default: 10 s.
    #[must_use]
    pub fn hold(mut self, hold: Duration) -> Self {
        self.hold = hold.max(Duration::from_secs(1));
        self
    }

    /// The longest time that a write keeps its keys out of the caches. A longer write continues, but nodes may cache
    /// the keys again. Default: 60 s.
    #[must_use]
    pub fn max_hold(mut self, longest: Duration) -> Self {
        self.longest = longest;
        self
    }

    /// How long the keys stay uncached after the write, for loaders that read from lagging replicas. At most 60 s.
    /// Default: zero.
    #[must_use]
    pub fn linger(mut self, linger: Duration) -> Self {
        self.linger = linger.min(Duration::from_secs(60));
        self
    }

    /// If the keys are not on hold by `deadline`, the write runs without waiting longer, as during a Redis outage.
    #[doc(hidden)]
    #[must_use]
    pub fn start_by(mut self, deadline: Instant) -> Self {
        self.start_by = Some(deadline);
        self
    }
}

/// The result of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "the write may have failed: check `into_result()`"]
pub struct WriteOutcome<T> {
    pub(crate) result: T,
    /// Whether the keys stayed uncached on all nodes during the write. If not, and this node dies just after the write,
    /// other nodes can keep old values until they expire. `false` if Redis is unavailable, if the write took longer
    /// than [`WriteOptions::max_hold`] or has no keys, or if this cache does not use Redis.
    pub held: bool,
    /// Whether every invalidation is committed, so that all nodes will apply it. If not, the invalidations are in
    /// effect on this node, and are committed as soon as possible.
    pub committed: bool,
}

impl<T> WriteOutcome<T> {
    /// The return value of the write. If the write failed, its error is here and is reported nowhere else.
    #[must_use]
    pub const fn result(&self) -> &T {
        &self.result
    }

    /// Like [`Self::result`], but returns the value itself.
    #[must_use]
    pub fn into_result(self) -> T {
        self.result
    }
}

impl<V: Serialize + DeserializeOwned + Send + Sync + 'static> Cache<V> {
    /// Writes to the source of entries: `write` changes the data that the loaders read. Afterwards no node's cache has
    /// the old values. At most 64 different keys.
    ///
    /// The keys are invalidated, `write` runs, and the keys are invalidated again, even after an error. Meanwhile every
    /// read loads them from the source, and no node caches them. So no old value stays even if this node dies, provided
    /// that [`WriteOptions::hold`] is longer than the source takes.
    ///
    /// If Redis is unavailable, the write runs all the same, see [`WriteOutcome::held`]. Writes of the same keys run
    /// concurrently; the source orders them.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # async fn doc(users: authmesh::Cache<String>) -> Result<(), authmesh::WriteError> {
    /// let written = users
    ///     .write(["user:7"], || async { /* UPDATE users SET .. WHERE id = 7 */ Ok::<_, std::io::Error>(1) })
    ///     .await?;
    /// if let Err(error) = written.result() {
    ///     println!("nothing has changed: {error}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// Cancel safety: the write runs in its own task, and is completed if the future is dropped. If the caller's
    /// runtime ends first, as that of an actix-web worker does, the source may still execute the write. The node then
    /// keeps the keys uncached for [`WriteOptions::hold`], and invalidates them again.
    ///
    /// # Errors
    /// [`WriteError`], which says whether `write` has run.
    pub async fn write<K, L, F, T>(
        &self,
        keys: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<WriteOutcome<T>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        self.write_with(WriteOptions::default(), keys, write).await
    }

    /// [`Cache::write`] with these rules.
    ///
    /// Cancel safety: as [`Cache::write`].
    ///
    /// # Errors
    /// As [`Cache::write`].
    pub async fn write_with<K, L, F, T>(
        &self,
        rules: WriteOptions,
        keys: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<WriteOutcome<T>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let task = self.start_write(rules, keys, [], write)?;
        task.await.unwrap_or(Err(WriteError::NoAnswer))
    }

    /// Like [`Cache::write`], and also invalidates these tags of the namespace after `write`, even after an error or a
    /// panic. At most 64 different tags. With a tag, `keys` may be empty.
    ///
    /// A tag is the string that [`CacheValue::tag`](super::CacheValue::tag) got. A tag of 16 bytes, such as a `Uuid`,
    /// also stands for its text as a UUID, in lower case and with hyphens. Any other tag must be UTF-8.
    ///
    /// Tags have no hold, so their entries are served until `write` has ended. If this node dies before that, they can
    /// stay until they expire.
    ///
    /// Cancel safety: as [`Cache::write`].
    ///
    /// # Errors
    /// As [`Cache::write`].
    pub async fn write_tagged<K, L, F, T>(
        &self,
        keys: impl IntoIterator<Item = K>,
        tags: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<WriteOutcome<T>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let task = self.start_write(WriteOptions::default(), keys, tags, write)?;
        task.await.unwrap_or(Err(WriteError::NoAnswer))
    }

    fn start_write<K, L, F, T>(
        &self,
        rules: WriteOptions,
        keys: impl IntoIterator<Item = K>,
        tags: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<JoinHandle<Result<WriteOutcome<T>, WriteError>>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let most = limits::MAX_TAGS_PER_WRITE;
        let tags =
            distinct(tags.into_iter().map(|tag| tag.as_ref().to_vec()), most).ok_or(WriteError::Tags { most })?;
        let spellings = tags.iter().map(|tag| spellings(tag)).collect::<Result<Vec<_>, _>>()?;
        let tags: BTreeSet<ScopeId> = spellings.iter().flatten().map(|tag| self.shared.tag(tag)).collect();

        let most = limits::MAX_KEYS_PER_WRITE;
        let names = distinct(keys.into_iter().map(|key| self.shared.name(key.as_ref())), most)
            .filter(|names| !names.is_empty() || !tags.is_empty())
            .ok_or(WriteError::Keys { most })?;

        let node = &self.shared.node;
        let writer = SourceWriter {
            shared: Arc::clone(&self.shared),
            names,
            tags,
            nonce: Nonce(node.random()),
            rules,
            guard: node.begin_writing().map_err(|_| WriteError::ShutDown)?,
        };
        self.shared.count_write();

        // `write` stays on the caller's runtime, which drives its connections.
        let run = writer.run(write, Handle::current());
        Ok(node.spawn_on_own_runtime(run.in_current_span()))
    }
}

/// The strings that a value may have for this tag. A `Uuid` gives its text to `CacheValue::tag`, but its bytes to a
/// write.
fn spellings(tag: &[u8]) -> Result<Vec<String>, WriteError> {
    let text = str::from_utf8(tag).ok().map(str::to_owned);
    let uuid = (tag.len() == 16).then(|| {
        let groups = [0..4, 4..6, 6..8, 8..10, 10..16];
        groups.map(|group| hex::encode(&tag[group])).join("-")
    });

    let spellings: Vec<String> = text.into_iter().chain(uuid).collect();
    if spellings.is_empty() {
        Err(WriteError::InvalidTag)
    } else {
        Ok(spellings)
    }
}

/// Returns `None` as soon as there are more than `limit` different items.
fn distinct<T: Ord>(items: impl Iterator<Item = T>, limit: usize) -> Option<BTreeSet<T>> {
    let mut set = BTreeSet::new();
    for item in items {
        set.insert(item);
        if set.len() > limit {
            return None;
        }
    }
    Some(set)
}

struct SourceWriter {
    shared: Arc<CacheState>,
    /// The hashed cache keys, under which L1 and L2 store the entries.
    names: BTreeSet<EntryName>,
    tags: BTreeSet<ScopeId>,
    /// Identifies this write's holds among those of concurrent writes.
    nonce: Nonce,
    rules: WriteOptions,
    /// Lets this write invalidate its keys even after the shutdown has begun.
    guard: WriteGuard,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HoldState {
    /// Every key was already on hold for this write.
    Renewed,
    /// Every key is on hold now, but at least one hold is new: it is the first, or the previous one was lost.
    Taken,
    /// At least one key has no hold.
    Missing,
}

impl SourceWriter {
    async fn run<L, F, T>(self, write: L, callers_runtime: Handle) -> Result<WriteOutcome<T>, WriteError>
    where
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        if self.shared.node.is_shutting_down() {
            return Err(WriteError::ShutDown);
        }
        let mut is_protected = self.protect_in_time().await;
        let began = Instant::now();
        // The write has its own task, so that the keys are invalidated even if it panics (`NoAnswer`).
        let task = callers_runtime.spawn(async move { write().await }.in_current_span());
        let mut end = pin!(self.await_end(task));
        let result = loop {
            tokio::select! {
                result = &mut end => break result,
                () = sleep(self.rules.hold / 3) => is_protected &= self.renew_holds(began).await,
            }
        };

        let mut statements = self.invalidate_keys_and_tags();
        let deadline = Instant::now() + COMMIT_WAIT;
        let committed = self.await_commits(&mut statements, deadline).await;
        // Leave the holds to expire if the write may still take effect, or other nodes may lack the invalidations.
        if committed && !matches!(result, Err(WriteError::StillRunning)) {
            for submitted in statements.iter_mut().flatten() {
                self.shared.node.await_log_entry(submitted, deadline).await;
            }
            self.release_holds().await;
        }
        result.map(|answer| WriteOutcome {
            result: answer,
            held: is_protected,
            committed,
        })
    }

    /// Waits until the write can no longer take effect, or the shutdown gives up on it.
    async fn await_end<T>(&self, task: JoinHandle<T>) -> Result<T, WriteError> {
        let shutdown_overdue = async {
            self.shared.node.tasks.shutdown.cancelled().await;
            sleep(self.rules.hold).await;
        };
        let result = tokio::select! {
            result = task => result,
            () = shutdown_overdue => return Err(WriteError::StillRunning),
        };

        // The caller's runtime has ended. The source may have executed the write, or may do so without its client.
        if result.as_ref().is_err_and(JoinError::is_cancelled) {
            self.invalidate_keys_and_tags();
            sleep(self.rules.hold).await;
        }
        result.map_err(|_| WriteError::NoAnswer)
    }

    /// [`Self::protect`], until [`WriteOptions::start_by`].
    async fn protect_in_time(&self) -> bool {
        let Some(deadline) = self.rules.start_by else {
            return self.protect().await;
        };
        timeout_at(deadline, self.protect()).await.unwrap_or_else(|_| {
            // The time may have run out before the first invalidation.
            self.invalidate_keys();
            false
        })
    }

    /// Puts the keys on hold, then invalidates them. From then on no cache keeps an old value: a fill that read L2
    /// before the hold sees the invalidation, and a later fill caches nothing. Returns whether both succeeded.
    async fn protect(&self) -> bool {
        for _ in 0..MAX_HOLD_ATTEMPTS {
            let state = self.hold(self.rules.hold).await;
            let mut statements = self.invalidate_keys();
            // Without Redis (`has_log` is false), invalidations take effect at once, and the in-process L2 cannot lose
            // a hold.
            if !self.shared.node.ports.has_log {
                return state != HoldState::Missing;
            }
            // Do not retry if Redis is unavailable: an outage must not delay the write.
            if state == HoldState::Missing || !self.await_commits(&mut statements, Instant::now() + COMMIT_WAIT).await {
                return false;
            }
            // Check that the holds still exist. A failover can lose them, and during a Redis Cluster slot migration,
            // the invalidation discards all L2 entries of the channel, holds included.
            if self.hold(self.rules.hold).await == HoldState::Renewed {
                return true;
            }
        }
        false
    }

    /// Renews the holds while the write runs. Returns whether the keys were protected all the time.
    async fn renew_holds(&self, began: Instant) -> bool {
        if began.elapsed() >= self.rules.longest {
            return false;
        }
        match self.hold(self.rules.hold).await {
            HoldState::Renewed => true,
            HoldState::Missing => false,
            // The hold had been lost: invalidate the values that were cached meanwhile.
            HoldState::Taken => self.protect().await,
        }
    }

    /// Takes or renews the hold of each key.
    async fn hold(&self, ttl: Duration) -> HoldState {
        if !self.shared.namespace.l2 || self.names.is_empty() {
            return HoldState::Missing;
        }
        let mut state = HoldState::Renewed;
        let outcomes = self.call_for_each_key("hold", move |store, name, nonce| store.hold(name, nonce, ttl));
        for outcome in outcomes.await {
            match outcome {
                Some(HoldOutcome::Taken) if state != HoldState::Missing => state = HoldState::Taken,
                Some(HoldOutcome::Renewed | HoldOutcome::Taken) => {}
                // The key's channel has no log in Redis yet, the key has too many holds, or the call failed.
                Some(HoldOutcome::NoLog | HoldOutcome::TooManyWriters) | None => state = HoldState::Missing,
            }
        }
        state
    }

    /// Returns the statement for each key, to wait for its commit. `None` if the invalidation was rejected.
    fn invalidate_keys(&self) -> Vec<Option<SubmittedStatement>> {
        self.names
            .iter()
            .map(|name| self.guard.invalidate(StatementBody::KeyInvalidation(*name)))
            .collect()
    }

    fn invalidate_keys_and_tags(&self) -> Vec<Option<SubmittedStatement>> {
        let mut statements = self.invalidate_keys();
        for tag in &self.tags {
            statements.push(self.guard.invalidate(self.shared.tag_invalidation(*tag)));
        }
        statements
    }

    /// Returns whether all of the invalidations were committed in time.
    async fn await_commits(&self, statements: &mut [Option<SubmittedStatement>], deadline: Instant) -> bool {
        let mut is_committed = true;
        for submitted in statements {
            is_committed &= match submitted {
                Some(submitted) => self.shared.node.await_commit(submitted, deadline).await,
                None => false,
            };
        }
        is_committed
    }

    async fn release_holds(&self) {
        if !self.rules.linger.is_zero() {
            // Instead of releasing the holds, lets them expire after `linger`.
            self.hold(self.rules.linger).await;
            return;
        }
        // Holds that cannot be released expire.
        self.call_for_each_key("unhold", |store, name, nonce| store.unhold(name, nonce))
            .await;
    }

    /// Calls L2 for all keys concurrently. A failed call yields `None`.
    async fn call_for_each_key<T, C>(&self, operation: &'static str, call: C) -> Vec<Option<T>>
    where
        T: Send + 'static,
        C: for<'a> Fn(&'a dyn Store, EntryName, Nonce) -> BoxFuture<'a, Result<T, PortError>> + Copy + Send + 'static,
    {
        let mut calls = JoinSet::new();
        for name in &self.names {
            let shared = Arc::clone(&self.shared);
            let name = *name;
            let nonce = self.nonce;
            calls.spawn(async move {
                let call = call(&*shared.node.ports.store, name, nonce);
                shared.node.call_l2_unless_down(operation, name, call).await
            });
        }
        let mut results = Vec::with_capacity(self.names.len());
        while let Some(result) = calls.join_next().await {
            results.push(result.ok().flatten());
        }
        results
    }
}
