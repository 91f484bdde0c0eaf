//! Sets `ended_at` in rows of the table, with few queries and few writes to the cache.

use std::collections::HashSet;
use std::sync::Arc;

use authmesh_core::WriteOptions;

use super::Tokens;
use crate::cache::{MAX_OWNERS_PER_WRITE, MAX_ROWS};
use crate::error::Error;
use crate::store::{Row, StoreError};

/// Whether rows are known to have ended.
#[derive(Clone, Copy)]
pub(super) enum Certainty {
    Confirmed,
    /// The database's response was lost. If the rows have ended, no later call reports them.
    Unknown,
}

impl Tokens {
    /// Returns `false` if the row had already ended, or is gone.
    pub(super) async fn set_ended_at(&self, row: Row) -> Result<bool, Error> {
        Ok(self.end_rows(WriteOptions::default(), vec![row], |_, _| {}).await? > 0)
    }

    /// Returns how many rows this call has ended. `report` gets them after each query, even if the caller has given up.
    pub(super) async fn end_rows(
        &self,
        rules: WriteOptions,
        mut rows: Vec<Row>,
        report: impl Fn(&[&Row], Certainty) + Clone + Send + 'static,
    ) -> Result<u64, Error> {
        rows.sort_by(|a, b| a.owner.cmp(&b.owner));
        let rows_by_owner: Vec<_> = rows.chunk_by(|a, b| a.owner == b.owner).collect();

        let mut count = 0;
        for group in rows_by_owner.chunks(MAX_OWNERS_PER_WRITE) {
            // An owner's entry is invalidated even if another call has ended the rows, because that call may have died.
            let owners: Vec<_> = group.iter().map(|rows| &*rows[0].owner).collect();
            let mut rows = group.concat();
            rows.retain(|row| row.ended_at.is_none());

            let (store, now, report) = (Arc::clone(self.store()), self.now(), report.clone());
            let end_group = async move {
                let mut count = 0;
                for chunk in rows.chunks(MAX_ROWS) {
                    let result = store.end_each(chunk, now).await;
                    if result.as_ref().is_err_and(StoreError::is_outcome_unknown) {
                        report(&Vec::from_iter(chunk), Certainty::Unknown);
                    }
                    let ended_ids: HashSet<_> = result?.into_iter().collect();
                    let ended_rows = Vec::from_iter(chunk.iter().filter(|row| ended_ids.contains(&row.id)));
                    report(&ended_rows, Certainty::Confirmed);
                    count += ended_ids.len() as u64;
                }
                Ok(count)
            };
            count += self
                .0
                .cache
                .write_and_invalidate_with(rules, &owners, end_group)
                .await?;
        }
        Ok(count)
    }
}
