//! Storage for the token table.
//!
//! A row has *ended* when its token was consumed or revoked, and is *live* until it ends or expires. Its *owner* is the
//! user to whom the token belongs.

pub mod conformance;
mod memory;
#[cfg(feature = "sql")]
mod migrations;
#[cfg(feature = "sql")]
mod outage;
#[cfg(feature = "sql")]
mod pool;
#[cfg(feature = "sql")]
mod pooler;
#[cfg(feature = "sql")]
mod postgres;
#[cfg(feature = "sql")]
mod privileges;
#[cfg(feature = "sql")]
mod probe;
#[cfg(feature = "sql")]
mod server;
#[cfg(feature = "sql")]
mod sql;
#[cfg(feature = "sql")]
mod statements;
mod url;

use std::fmt;

use authmesh_core::ports::BoxFuture;
use authmesh_proto::time::Unix;

use crate::cache::MAX_ROWS;
use crate::value::TokenId;

pub use memory::MemoryStore;
#[cfg(feature = "sql")]
pub(crate) use sql::to_store_error;
#[cfg(feature = "sql")]
pub use sql::{Connection, SqlStore};
pub use url::PostgresUrl;

/// The expiry of a row that never expires.
pub const NEVER: Unix = i64::MAX as Unix;
pub(crate) const MAX_OWNER_BYTES: usize = 256;
/// How many times to try a compare-and-swap that races with other writers.
pub(crate) const MAX_SWAP_ATTEMPTS: usize = 16;

/// A row of the table. `Debug` shows neither its secret nor its data.
#[derive(Clone, PartialEq, Eq)]
pub struct Row {
    /// The primary key.
    pub id: TokenId,
    /// The user's ID, or the issuer for a signing key.
    pub owner: String,
    /// `api-key`, `session`, `signing-key`, or the purpose (such as `reset`) of a single-use link or one-time code.
    pub kind: String,
    /// Incremented by every change except [`Store::touch`], for the compare-and-swap of [`Store::swap`].
    pub version: u32,
    /// The creation time, in seconds since 1970.
    pub created_at: Unix,
    /// When the token expires, or [`NEVER`].
    pub expires_at: Unix,
    /// When the token was last used, accurate to an hour. 0 if it was never used.
    pub used_at: Unix,
    /// When the token was consumed or revoked.
    pub ended_at: Option<Unix>,
    /// A digest, a MAC, the state of a session, or an encrypted private key. It cannot be used as a token.
    pub secret: Vec<u8>,
    /// JSON: scopes, label, and the caller's own data.
    pub data: String,
}

impl Row {
    /// Whether the token is neither revoked, consumed nor expired at `now`.
    #[must_use]
    pub const fn is_live(&self, now: Unix) -> bool {
        self.ended_at.is_none() && now < self.expires_at
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Row")
            .field("id", &self.id)
            .field("kind", &self.kind)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}

/// What [`Store::sweep`] deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sweep<'a> {
    /// Rows that have expired, or that were consumed or revoked long ago.
    Old {
        /// Deletes the rows whose lifetime ended before this time. A row's ID starts with the end of its lifetime, the
        /// time from which the row may be deleted.
        life_before: Unix,
        /// Deletes the rows whose [`Row::ended_at`] is before this time.
        ended_before: Unix,
    },
    /// All rows of an owner.
    Owner(&'a str),
}

/// Storage for the table. [`conformance::suite`] tests an implementation.
///
/// Every method is atomic, except [`Store::sweep`] and those whose names end in `_each`. If a method's future is
/// dropped, or it returns [`StoreError::Unavailable`], its change may still take effect.
pub trait Store: fmt::Debug + Send + Sync {
    /// Inserts a row. Returns `false`, and changes nothing, if a row with this ID exists.
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>>;

    /// Inserts each of these rows unless a row with its ID exists, and returns the IDs of the inserted rows. Gets at
    /// most 1,000 rows. No ID is given twice.
    ///
    /// The default calls [`Store::insert`] for each row. With one query instead, an import is much faster.
    fn insert_each<'a>(&'a self, rows: &'a [Row]) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        Box::pin(async move {
            let mut new_ids = Vec::new();
            for row in rows {
                match self.insert(row).await {
                    Ok(is_new) => new_ids.extend(is_new.then_some(row.id)),
                    // `Refused` would say that nothing has changed.
                    Err(StoreError::Refused(why)) if !new_ids.is_empty() => return Err(StoreError::Unavailable(why)),
                    Err(error) => return Err(error),
                }
            }
            Ok(new_ids)
        })
    }

    /// Reads a row.
    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>>;

    /// Reads the rows that have these IDs, in any order. No ID is given twice.
    ///
    /// The default calls [`Store::get`] for each ID. With one query instead, a bulk sign-out is much faster.
    fn get_each<'a>(&'a self, ids: &'a [TokenId]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        Box::pin(async move {
            let mut rows = Vec::new();
            for id in ids {
                rows.extend(self.get(*id).await?);
            }
            Ok(rows)
        })
    }

    /// Reads at most `limit` rows of an owner, newest first, including ended rows. `kind` filters by kind.
    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>>;

    /// Reads all rows of these owners, in any order, including ended rows. No owner is given twice.
    ///
    /// The default calls [`Store::list`] for each owner. With one query instead, a bulk sign-out is much faster.
    fn list_each<'a>(&'a self, owners: &'a [&'a str]) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        Box::pin(async move {
            let mut rows = Vec::new();
            for owner in owners {
                rows.extend(list_all(self, owner, None).await?);
            }
            Ok(rows)
        })
    }

    /// Reads at most `limit` rows of all owners whose IDs follow `after`, in ID order.
    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>>;

    /// Compare-and-swap: replaces the stored row if its version is one less than that of `row`. The owner, kind and
    /// creation time are kept. Returns `false`, and changes nothing, if the row has another version or is gone.
    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>>;

    /// Sets `ended_at` on an owner's live rows of these kinds, and returns their IDs. With concurrent calls, each ID is
    /// returned to exactly one caller.
    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: Unix,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>>;

    /// Sets `ended_at` on each of these rows that has not ended, even if it has changed since it was read. Returns
    /// their IDs. With concurrent calls, each ID is returned to exactly one caller. Gets at most 1,000 rows.
    ///
    /// The default calls [`Store::swap`] for each row. With one query instead, a sign-out can end many more rows.
    fn end_each<'a>(&'a self, rows: &'a [Row], now: Unix) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        Box::pin(async move {
            let mut ended_ids = Vec::new();
            for row in rows {
                match end_by_swap(self, row.clone(), now).await {
                    Ok(has_ended) => ended_ids.extend(has_ended.then_some(row.id)),
                    // `Refused` would say that nothing has changed.
                    Err(StoreError::Refused(why)) if !ended_ids.is_empty() => return Err(StoreError::Unavailable(why)),
                    Err(error) => return Err(error),
                }
            }
            Ok(ended_ids)
        })
    }

    /// Sets [`Row::used_at`], without changing the version.
    fn touch(&self, id: TokenId, used_at: Unix) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Like [`Store::touch`] for each ID, but may skip a row that is locked. Gets at most 1,000 IDs, and none twice.
    ///
    /// The default calls [`Store::touch`] for each ID. With one query instead, warming a cache costs the database less.
    fn touch_each<'a>(&'a self, ids: &'a [TokenId], used_at: Unix) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            for id in ids {
                self.touch(*id, used_at).await?;
            }
            Ok(())
        })
    }

    /// Deletes at most `limit` rows, and returns how many. Several nodes may do so at once.
    fn sweep<'a>(&'a self, filter: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>>;

    /// The database's time, in seconds since 1970. The default, `None`, means that the database has no clock of its
    /// own.
    fn now(&self) -> BoxFuture<'_, Result<Option<Unix>, StoreError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Checks that tokens can be created, read and revoked, without changing anything. The default only reads a row.
    fn probe(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.get(TokenId::lower_bound(0)).await.map(drop) })
    }
}

/// Reads every row of an owner, newest first. [`Store::list`] has no cursor, so the limit grows until it suffices.
pub(crate) async fn list_all(
    store: &(impl Store + ?Sized),
    owner: &str,
    kind: Option<&str>,
) -> Result<Vec<Row>, StoreError> {
    let mut limit = MAX_ROWS as u32;
    loop {
        let rows = store.list(owner, kind, limit).await?;
        if rows.len() < limit as usize {
            return Ok(rows);
        }
        limit = limit.saturating_mul(4);
    }
}

/// Returns `false` if the row had already ended, or is gone.
async fn end_by_swap(store: &(impl Store + ?Sized), mut row: Row, now: Unix) -> Result<bool, StoreError> {
    for _ in 0..MAX_SWAP_ATTEMPTS {
        if row.ended_at.is_some() {
            return Ok(false);
        }
        row.version += 1;
        row.ended_at = Some(now);
        if store.swap(&row).await? {
            return Ok(true);
        }

        // Another call, such as a refresh of the session, has changed the row.
        let Some(current_row) = store.get(row.id).await? else {
            return Ok(false);
        };
        row = current_row;
    }
    Err(StoreError::Unavailable("too many concurrent changes to the row".into()))
}

/// Why a [`Store`] call failed. Never contains a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The database did not respond in time. A write may have taken effect, or may still do so.
    #[error("the database is unavailable: {0}")]
    Unavailable(String),
    /// The database rejected the request. Nothing has changed, and a retry fails until the cause is fixed.
    #[error("the database rejected the request: {0}")]
    Refused(String),
    /// The table is missing, or belongs to another version of authmesh.
    #[error("{0}")]
    Table(String),
}

impl StoreError {
    /// Whether the write that failed may have taken effect.
    pub(crate) const fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}
