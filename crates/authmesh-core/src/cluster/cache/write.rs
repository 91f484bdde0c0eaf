//! The API for changing a cache's source, such as a database.

use std::collections::BTreeSet;
use std::time::Duration;

use authmesh_proto::ident::Nonce;
use authmesh_proto::write::held::ChangeEnd;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Cache;
use super::held_write::SourceWriter;
use crate::base::error::WriteError;
use crate::base::limits;

/// How long a write keeps nodes from caching its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteOptions {
    pub(super) hold: Duration,
    pub(super) longest: Duration,
    pub(super) linger: Duration,
    pub(super) start_by: Option<Instant>,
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
    /// How long the keys stay uncached if the change fails, or if this node dies during it. Set it above the longest
    /// time that the source may need for the change. A shutdown waits that long for a change that may still take
    /// effect. At least 1 s. Default: 10 s.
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

/// The result of a change, for a change that knows which of its errors are definite. A plain `Result` converts to it.
///
/// ```
/// # use authmesh_core as authmesh;
/// # use std::io::{Error, ErrorKind};
/// # async fn insert_user() -> Result<(), Error> { Ok(()) }
/// # async fn doc(users: authmesh::Cache<String>) -> Result<(), Box<dyn std::error::Error>> {
/// use authmesh::ChangeResult;
///
/// let is_rejection = |error: &Error| error.kind() == ErrorKind::AlreadyExists;
/// let change = move || async move { ChangeResult::new(insert_user().await).definite_if(is_rejection) };
/// users.write(["user:7"], change).await?.into_result()?;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct ChangeResult<T, E> {
    result: Result<T, E>,
    end: ChangeEnd,
}

impl<T, E> ChangeResult<T, E> {
    /// A result whose error leaves open whether the source executes the change.
    pub fn new(result: Result<T, E>) -> Self {
        let end = match result {
            Ok(_) => ChangeEnd::Definite,
            Err(_) => ChangeEnd::Uncertain,
        };
        Self { result, end }
    }

    /// Marks an error after which the source changes nothing any more, such as a violated constraint. The keys can
    /// then be cached again at once.
    pub fn definite_if(mut self, is_definite: impl FnOnce(&E) -> bool) -> Self {
        if self.result.as_ref().is_err_and(is_definite) {
            self.end = ChangeEnd::Definite;
        }
        self
    }
}

impl<T, E> From<Result<T, E>> for ChangeResult<T, E> {
    fn from(result: Result<T, E>) -> Self {
        Self::new(result)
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
    /// the old values. At most 10,000 different keys.
    ///
    /// The keys are invalidated, `write` runs, and the keys are invalidated again, even after an error. Meanwhile every
    /// read loads them from the source, and no node caches them. So no old value stays even if this node dies, provided
    /// that [`WriteOptions::hold`] is longer than the source takes.
    ///
    /// A change that fails may still take effect, as when its connection dies. So the call returns its error, but the
    /// keys stay uncached for `hold`, and are then invalidated once more. [`ChangeResult`] can rule that out.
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
    ///     println!("the update has failed: {error}");
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// Cancel safety: the write runs in its own task, and is completed if the future is dropped. If the caller's
    /// runtime ends first, as that of an actix-web worker does, that counts as a failed change.
    ///
    /// # Errors
    /// [`WriteError`], which says whether `write` has run.
    pub async fn write<K, L, F, T, E>(
        &self,
        keys: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<WriteOutcome<Result<T, E>>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output: Into<ChangeResult<T, E>>> + Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        self.write_with(WriteOptions::default(), keys, write).await
    }

    /// [`Cache::write`] with these rules.
    ///
    /// Cancel safety: as [`Cache::write`].
    ///
    /// # Errors
    /// As [`Cache::write`].
    pub async fn write_with<K, L, F, T, E>(
        &self,
        rules: WriteOptions,
        keys: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<WriteOutcome<Result<T, E>>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output: Into<ChangeResult<T, E>>> + Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        self.writer(rules, keys, [])?.execute(write).await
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
    pub async fn write_tagged<K, L, F, T, E>(
        &self,
        keys: impl IntoIterator<Item = K>,
        tags: impl IntoIterator<Item = K>,
        write: L,
    ) -> Result<WriteOutcome<Result<T, E>>, WriteError>
    where
        K: AsRef<[u8]>,
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output: Into<ChangeResult<T, E>>> + Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        self.writer(WriteOptions::default(), keys, tags)?.execute(write).await
    }

    fn writer<K: AsRef<[u8]>>(
        &self,
        options: WriteOptions,
        keys: impl IntoIterator<Item = K>,
        tags: impl IntoIterator<Item = K>,
    ) -> Result<SourceWriter, WriteError> {
        let most = limits::MAX_TAGS_PER_WRITE;
        let tags =
            distinct(tags.into_iter().map(|tag| tag.as_ref().to_vec()), most).ok_or(WriteError::Tags { most })?;
        let spellings = tags.iter().map(|tag| spellings(tag)).collect::<Result<Vec<_>, _>>()?;
        let tags: BTreeSet<_> = spellings.iter().flatten().map(|tag| self.shared.tag(tag)).collect();

        let most = limits::MAX_KEYS_PER_WRITE;
        let names = distinct(keys.into_iter().map(|key| self.shared.name(key.as_ref())), most)
            .filter(|names| !names.is_empty() || !tags.is_empty())
            .ok_or(WriteError::Keys { most })?;

        Ok(SourceWriter {
            invalidator: self.invalidator().ok_or(WriteError::ShutDown)?,
            names: Vec::from_iter(names),
            tags: Vec::from_iter(tags),
            options,
            nonce: Nonce(self.shared.node.random()),
        })
    }
}

impl SourceWriter {
    async fn execute<L, F, T, E>(self, change: L) -> Result<WriteOutcome<Result<T, E>>, WriteError>
    where
        L: FnOnce() -> F + Send + 'static,
        F: Future<Output: Into<ChangeResult<T, E>>> + Send + 'static,
        T: Send + 'static,
        E: Send + 'static,
    {
        let (sender, mut result) = oneshot::channel();
        let response = self.spawn(Box::pin(async move {
            let ChangeResult { result, end } = change().await.into();
            // The caller may have been dropped.
            let _ = sender.send(result);
            end
        }));

        let WriteOutcome { held, committed, .. } = response.await.map_err(|_| WriteError::NoAnswer)??;
        Ok(WriteOutcome {
            result: result.try_recv().map_err(|_| WriteError::NoAnswer)?,
            held,
            committed,
        })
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
