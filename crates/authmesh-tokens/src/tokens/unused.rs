//! Finds the unused tokens of all owners.

use std::time::Duration;

use tokio::time::Instant;

use super::Tokens;
use crate::cache::MAX_ROWS;
use crate::error::Error;
use crate::record::{Record, SIGNING_KEY};
use crate::value::TokenId;

/// A scan of the table returns a partial result after this time.
pub(super) const SCAN_TIME_LIMIT: Duration = Duration::from_secs(1);

/// One page of unused tokens.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
#[non_exhaustive]
pub struct UnusedPage {
    /// Up to 1,000 tokens. A page may be empty even if more pages follow.
    pub tokens: Vec<Record>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<TokenId>,
}

impl Tokens {
    /// Lists the live tokens of all owners that were neither created nor used within `time`, in ID order. `after` is
    /// the `next` of the previous page.
    ///
    /// There is no index for this, so listing all pages scans the whole table, 1,000 rows at a time.
    ///
    /// # Errors
    /// When the database is unavailable.
    pub async fn unused(&self, time: Duration, after: Option<TokenId>) -> Result<UnusedPage, Error> {
        let started_at = Instant::now();
        let now = self.now();
        let cutoff = now.saturating_sub(time.as_secs());

        // An ID starts with the time when its row may be deleted. Skip the rows for which that time has passed.
        let mut after = after.unwrap_or_else(|| TokenId::lower_bound(now));
        loop {
            let rows = self.store().page(after, MAX_ROWS as u32).await?;
            let next = rows.last().filter(|_| rows.len() >= MAX_ROWS).map(|row| row.id);
            let tokens: Vec<Record> = rows
                .into_iter()
                .filter(|row| row.kind != SIGNING_KEY && row.is_live(now) && row.used_at.max(row.created_at) < cutoff)
                .map(Record::from)
                .collect();
            match next {
                Some(id) if tokens.is_empty() && started_at.elapsed() < SCAN_TIME_LIMIT => after = id,
                _ => return Ok(UnusedPage { tokens, next }),
            }
        }
    }
}
