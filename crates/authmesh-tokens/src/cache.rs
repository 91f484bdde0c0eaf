//! Caches token records. All records of an owner are one cache entry, so a write invalidates exactly one entry. L2 also
//! holds the locks for cluster-wide jobs, and tells nodes without database access that another node has the table for
//! an issuer.
//!
//! The owner of a row never changes, so the entry that maps an ID to its owner needs no invalidation.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::jose::base64url;
use authmesh_core::{AuthMesh, BuildError, Cache, CacheError, CacheValue, ChangeResult, Namespace, WriteOptions};
use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::error::Error;
use crate::new::{DAY, HOUR, reject_nul};
use crate::record::{API_KEY, CODE, LINK, Record, SESSION, SIGNING_KEY, Secret};
use crate::store::{Row, Store, StoreError};
use crate::value::{TokenId, constant_time_eq};

/// Limit on the rows that one query returns: an owner's list, or a page of the table.
pub(crate) const MAX_ROWS: usize = 1000;
/// Token records are not paced, so this bounds the invalidations that one write submits at once.
pub(crate) const MAX_OWNERS_PER_WRITE: usize = 64;
/// How long an owner's records stay out of the caches while the application's own transaction may change them.
#[cfg(feature = "sql")]
const TRANSACTION_CACHE_PAUSE: Duration = Duration::from_secs(10);

/// The owner of an API key is cached anew in each period, and for two periods. It therefore outlasts the key's verdict.
const KEY_OWNER_PERIOD: Duration = Duration::from_secs(2 * HOUR.as_secs());

/// A record as it is cached. For an API key or a single-use link, `digest` is the SHA-256 of the secret value, in
/// base64url.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CachedRecord {
    #[serde(flatten)]
    pub(crate) record: Record,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    digest: Option<String>,
}

impl CachedRecord {
    /// A link or code has both its purpose and the kind with which it was created.
    pub(crate) fn has_kind(&self, kind: &str) -> bool {
        let is_single_use = ![API_KEY, SESSION, SIGNING_KEY].contains(&&*self.record.kind);
        let created_as = if self.digest.is_some() { LINK } else { CODE };
        self.record.kind == kind || (is_single_use && created_as == kind)
    }

    pub(crate) fn has_digest(&self, digest: &[u8; 32]) -> bool {
        let hash = self.digest.as_ref().and_then(|hash| base64url::decode(hash.as_bytes()));
        hash.is_some_and(|hash| constant_time_eq(&hash, digest))
    }
}

impl From<Row> for CachedRecord {
    fn from(row: Row) -> Self {
        let digest = match Secret::from_row(&row) {
            Some(Secret::Digest(digest)) => Some(base64url::encode(&digest)),
            _ => None,
        };
        Self {
            record: row.into(),
            digest,
        }
    }
}

#[derive(Debug, Clone, thiserror::Error)]
enum LoadError {
    #[error("there is no such record")]
    Missing,
    #[error(transparent)]
    Failed(#[from] StoreError),
}

#[derive(Debug)]
pub(crate) struct RecordCache {
    store: Arc<dyn Store>,
    records_by_owner: Cache<Vec<CachedRecord>>,
    owner_by_id: Cache<String>,
    /// Cluster-wide locks for periodic jobs that only one node needs to run. An announcement is stored as such a lock.
    job_locks: Cache<()>,
}

fn key_owner_entry(id: TokenId, now: Unix) -> String {
    format!("{id} in {}", now / KEY_OWNER_PERIOD.as_secs())
}

fn job_locks(mesh: &AuthMesh) -> Result<Cache<()>, BuildError> {
    mesh.own_cache(Namespace::new("authmesh-tokens/turns").lifetime(DAY))
}

/// The L2 key whose presence tells other nodes that the issuer has a table. The key changes every 12 hours and lives
/// for a day, so announcements overlap.
fn announcement_key(issuer: &str, now: Unix) -> String {
    format!("table of {issuer} in {}", now / (DAY.as_secs() / 2))
}

/// Whether any node of this cluster has a table for the issuer. Returns `false` while L2 is unavailable.
pub(crate) async fn is_announced(mesh: &AuthMesh, issuer: &str, now: Unix) -> bool {
    let Ok(locks) = job_locks(mesh) else {
        return false;
    };
    let exists = |at| locks.exists(announcement_key(issuer, at));
    let (current, previous) = tokio::join!(exists(now), exists(now.saturating_sub(DAY.as_secs() / 2)));
    current || previous
}

impl RecordCache {
    pub(crate) fn new(mesh: &AuthMesh, store: Arc<dyn Store>) -> Result<Self, BuildError> {
        Ok(Self {
            store,
            records_by_owner: mesh.own_cache(Namespace::new("authmesh-tokens/owners").lifetime(HOUR))?,
            owner_by_id: mesh.own_cache(Namespace::new("authmesh-tokens/ids").lifetime(DAY))?,
            job_locks: job_locks(mesh)?,
        })
    }

    /// The newest records of an owner, at most `MAX_ROWS`. Omits signing keys, which are stored in the same table.
    pub(crate) async fn by_owner(&self, owner: &str) -> Result<Arc<Vec<CachedRecord>>, Error> {
        reject_nul("an owner", owner)?;
        let store = Arc::clone(&self.store);
        let owner_id = owner.to_owned();

        self.records_by_owner
            .get_or_load(owner, move || async move {
                let rows = store.list(&owner_id, None, MAX_ROWS as u32).await?;
                let token_rows = rows.into_iter().filter(|row| row.kind != SIGNING_KEY);
                Ok::<_, StoreError>(token_rows.map(CachedRecord::from).collect::<Vec<_>>())
            })
            .await
            .map_err(|error| match error {
                CacheError::Load(error) => Arc::unwrap_or_clone(error).into(),
                other => Error::unavailable(other.to_string()),
            })
    }

    pub(crate) async fn by_id(&self, id: TokenId) -> Result<Option<CachedRecord>, Error> {
        let store = Arc::clone(&self.store);
        let load = move || async move {
            let row = store.get(id).await?;
            row.map(|row| row.owner).ok_or(LoadError::Missing)
        };
        let owner = match self.owner_by_id.get_or_load(id.as_bytes(), load).await {
            Ok(owner) => owner,
            Err(CacheError::Load(error)) => {
                return match Arc::unwrap_or_clone(error) {
                    LoadError::Missing => Ok(None),
                    LoadError::Failed(error) => Err(error.into()),
                };
            }
            Err(other) => return Err(Error::unavailable(other.to_string())),
        };
        let cached_records = self.by_owner(&owner).await?;
        if let Some(cached) = cached_records.iter().find(|cached| cached.record.id == id) {
            return Ok(Some(cached.clone()));
        }
        // The record may be missing because the list was cut off at `MAX_ROWS`.
        let is_complete = cached_records.len() < MAX_ROWS;
        let row = if is_complete { None } else { self.store.get(id).await? };
        Ok(row.filter(|row| row.kind != SIGNING_KEY).map(CachedRecord::from))
    }

    pub(crate) async fn remember_key_owner(&self, id: TokenId, owner: String, now: Unix) {
        let owner = CacheValue::new(owner).lifetime(2 * KEY_OWNER_PERIOD);
        // Without the entry, the owner is read from the table.
        let _ = self
            .owner_by_id
            .get_or_load(
                key_owner_entry(id, now),
                move || async move { Ok::<_, LoadError>(owner) },
            )
            .await;
    }

    /// Looks an owner up in L1 and L2 only.
    pub(crate) async fn cached_owner(&self, id: TokenId, now: Unix) -> Option<String> {
        let owners = &self.owner_by_id;
        let period_ago = now.saturating_sub(KEY_OWNER_PERIOD.as_secs());
        let (read, current, previous) = tokio::join!(
            owners.get(id.as_bytes()),
            owners.get(key_owner_entry(id, now)),
            owners.get(key_owner_entry(id, period_ago)),
        );
        read.or(current).or(previous).map(Arc::unwrap_or_clone)
    }

    /// Looks a record up in L1 only.
    pub(crate) fn cached_by_id(&self, id: TokenId) -> Option<CachedRecord> {
        let owner = self.owner_by_id.try_hit(id.as_bytes())?;
        let cached_records = self.records_by_owner.try_hit(&*owner)?;
        cached_records.iter().find(|cached| cached.record.id == id).cloned()
    }

    /// Whether L1 has a valid entry for the owner.
    pub(crate) fn is_cached(&self, owner: &str) -> bool {
        self.records_by_owner.try_hit(owner).is_some()
    }

    /// Invalidates the owner's entry on every node. If that fails, the entry stays until it expires.
    pub(crate) async fn invalidate_owner(&self, owner: &str) {
        if let Err(error) = self.records_by_owner.remove(owner).await {
            tracing::warn!(target: "authmesh::tokens", %error, "could not invalidate cached token records; other nodes see the change when their cache entries expire");
        }
    }

    /// Runs a write to the table, and invalidates the owner's entry on every node.
    ///
    /// Returns as soon as the database has responded. The invalidation continues in the background. Until it completes,
    /// the owner's records are not cached, and reads go to the table.
    pub(crate) async fn write_and_invalidate<T, F>(&self, owner: &str, change: F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        self.write_and_invalidate_with(WriteOptions::default(), &[owner], change)
            .await
    }

    /// [`RecordCache::write_and_invalidate`] with these rules, for at most [`MAX_OWNERS_PER_WRITE`] owners.
    pub(crate) async fn write_and_invalidate_with<T, F>(
        &self,
        rules: WriteOptions,
        owners: &[&str],
        change: F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        Ok(self.run_change(rules, owners, change).await??)
    }

    /// Like [`RecordCache::write_and_invalidate_with`], but keeps the database's error apart from those of the cache.
    pub(crate) async fn run_change<T, F>(
        &self,
        rules: WriteOptions,
        owners: &[&str],
        change: F,
    ) -> Result<Result<T, StoreError>, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let (sender, mut result) = oneshot::channel();
        // `Cache::write` runs the closure, then waits for the invalidation. The channel delivers the result earlier.
        let write = self.records_by_owner.write_with(rules, owners, || async move {
            let result = change.await;
            let end = result.as_ref().map(drop).map_err(StoreError::clone);
            // The caller may have been cancelled.
            let _ = sender.send(result);
            ChangeResult::new(end).definite_if(|error| !error.is_outcome_unknown())
        });

        tokio::select! {
            biased;
            Ok(result) = &mut result => Ok(result),
            write_result = write => {
                let _outcome = write_result?;
                result.try_recv().map_err(|_| Error::unavailable("the change was aborted without a result"))
            }
        }
    }

    /// Keeps the owner's records out of all caches for 10 s, while the application's own transaction runs.
    #[cfg(feature = "sql")]
    pub(crate) async fn suspend_caching(&self, owner: &str) -> Result<(), Error> {
        // An empty write invalidates the entry, and `linger` keeps it uncached afterwards.
        let rules = WriteOptions::default().linger(TRANSACTION_CACHE_PAUSE);
        let nothing = || async { Ok::<_, StoreError>(()) };
        let _outcome = self.records_by_owner.write_with(rules, [owner], nothing).await?;
        Ok(())
    }

    /// Tells nodes without database access that this node has the issuer's table.
    pub(crate) async fn announce(&self, issuer: &str, now: Unix) {
        let key = announcement_key(issuer, now);
        // Ignore other errors: while L2 is unavailable, no node could read the announcement either.
        if self.job_locks.insert_if_absent(&key, ()).await == Err(CacheError::Undecided) {
            // Readers miss a value that they cannot validate.
            let _ = self.job_locks.insert(&key, ()).await;
        }
    }

    /// Takes the cluster-wide lock for `job`, which lasts for `period`. Returns whether this node got the lock.
    pub(crate) async fn claim_job(&self, job: &str, period: Duration) -> bool {
        // While L2 is unavailable the work can wait.
        self.try_lock_job(job, period).await.unwrap_or(false)
    }

    /// Like [`RecordCache::claim_job`], for a job that cannot wait: while L2 is unavailable, every node runs it.
    pub(crate) async fn claim_urgent_job(&self, job: &str, period: Duration) -> bool {
        self.try_lock_job(job, period).await.unwrap_or(true)
    }

    async fn try_lock_job(&self, job: &str, period: Duration) -> Result<bool, CacheError> {
        let lock = CacheValue::new(()).lifetime(period);
        match self.job_locks.insert_if_absent(job, lock).await {
            // Another node has taken the lock within its period.
            Err(CacheError::Undecided) => Ok(false),
            result => result,
        }
    }
}
