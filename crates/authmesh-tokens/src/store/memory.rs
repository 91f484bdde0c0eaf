//! The token table in memory, for tests and for development.

use std::collections::BTreeMap;
use std::ops::Bound;

use authmesh_core::ports::BoxFuture;
use authmesh_proto::time::Unix;
use parking_lot::Mutex;

use super::{Row, Store, StoreError, Sweep};
use crate::value::TokenId;

/// A table in the memory of this process.
#[derive(Debug, Default)]
pub struct MemoryStore(Mutex<BTreeMap<TokenId, Row>>);

// Users may pass the store to `catch_unwind`, and the mutex of `parking_lot` does not implement this trait.
impl std::panic::RefUnwindSafe for MemoryStore {}

fn ready<'a, T: Send + 'a>(value: T) -> BoxFuture<'a, Result<T, StoreError>> {
    Box::pin(std::future::ready(Ok(value)))
}

impl Store for MemoryStore {
    fn insert<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        let mut rows = self.0.lock();
        let is_new = !rows.contains_key(&row.id);
        if is_new {
            rows.insert(row.id, row.clone());
        }
        ready(is_new)
    }

    fn get(&self, id: TokenId) -> BoxFuture<'_, Result<Option<Row>, StoreError>> {
        ready(self.0.lock().get(&id).cloned())
    }

    fn list<'a>(
        &'a self,
        owner: &'a str,
        kind: Option<&'a str>,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<Row>, StoreError>> {
        let rows = self.0.lock();
        let mut owner_rows: Vec<Row> = rows
            .values()
            .filter(|row| row.owner == owner && kind.is_none_or(|kind| row.kind == kind))
            .cloned()
            .collect();
        owner_rows.sort_by_key(|row| (std::cmp::Reverse(row.created_at), row.id));
        owner_rows.truncate(limit as usize);
        ready(owner_rows)
    }

    fn page(&self, after: TokenId, limit: u32) -> BoxFuture<'_, Result<Vec<Row>, StoreError>> {
        let rows = self.0.lock();
        let next_rows = rows.range((Bound::Excluded(after), Bound::Unbounded));
        ready(next_rows.take(limit as usize).map(|(_, row)| row.clone()).collect())
    }

    fn swap<'a>(&'a self, row: &'a Row) -> BoxFuture<'a, Result<bool, StoreError>> {
        let mut rows = self.0.lock();
        let old = rows.get_mut(&row.id).filter(|old| old.version + 1 == row.version);
        let is_expected_version = old.is_some();
        if let Some(old) = old {
            // A compare-and-swap never changes these three columns.
            let previous = std::mem::replace(old, row.clone());
            (old.owner, old.kind, old.created_at) = (previous.owner, previous.kind, previous.created_at);
        }
        ready(is_expected_version)
    }

    fn end<'a>(
        &'a self,
        owner: &'a str,
        kinds: [&'a str; 2],
        now: Unix,
    ) -> BoxFuture<'a, Result<Vec<TokenId>, StoreError>> {
        let mut rows = self.0.lock();
        let matches = |row: &&mut Row| row.owner == owner && kinds.contains(&&*row.kind) && row.is_live(now);
        let ended_ids = rows.values_mut().filter(matches).map(|row| {
            row.ended_at = Some(now);
            row.version += 1;
            row.id
        });
        ready(ended_ids.collect())
    }

    fn touch(&self, id: TokenId, used_at: Unix) -> BoxFuture<'_, Result<(), StoreError>> {
        if let Some(row) = self.0.lock().get_mut(&id) {
            row.used_at = used_at;
        }
        ready(())
    }

    fn sweep<'a>(&'a self, filter: Sweep<'a>, limit: u32) -> BoxFuture<'a, Result<u64, StoreError>> {
        let mut rows = self.0.lock();
        // An ID starts with its row's deletion time, which `life_before` bounds. `ended_at` is when the token was
        // revoked or consumed.
        let due_ids: Vec<_> = rows
            .values()
            .filter(|row| match filter {
                Sweep::Old {
                    life_before,
                    ended_before,
                } => row.id < TokenId::lower_bound(life_before) || row.ended_at.is_some_and(|at| at < ended_before),
                Sweep::Owner(owner) => row.owner == owner,
            })
            .take(limit as usize)
            .map(|row| row.id)
            .collect();

        for id in &due_ids {
            rows.remove(id);
        }
        ready(due_ids.len() as u64)
    }
}
