//! Reads the rows that revocations can cover, with one query for many users or IDs.

use std::collections::BTreeSet;

use super::{RevocationTarget, Tokens};
use crate::cache::MAX_ROWS;
use crate::record::API_KEY;
use crate::source::imported_id;
use crate::store::{Row, StoreError};
use crate::value::{TokenId, api_key_id, digest};

/// The rows of a [`RevocationTarget`].
pub(super) enum Selection<'a> {
    /// The API key that has one of these IDs.
    Key(Vec<TokenId>),
    /// `None` if the string is no ID of a record.
    Id(Option<TokenId>),
    Owner(&'a str),
    All,
}

impl<'a> From<RevocationTarget<'a>> for Selection<'a> {
    fn from(target: RevocationTarget<'a>) -> Self {
        match target {
            RevocationTarget::Value(value) => {
                let value = value.trim();
                // An API key that was imported from another system contains no ID, so its ID is derived from its hash.
                Self::Key(
                    api_key_id(value)
                        .into_iter()
                        .chain([imported_id(&digest(value))])
                        .collect(),
                )
            }
            RevocationTarget::Id(id) => Self::Id(id.parse().ok()),
            RevocationTarget::Owner(owner) => Self::Owner(owner),
            RevocationTarget::All => Self::All,
        }
    }
}

impl Selection<'_> {
    pub(super) fn contains(&self, row: &Row) -> bool {
        match self {
            Self::Key(ids) => row.kind == API_KEY && ids.contains(&row.id),
            Self::Id(id) => *id == Some(row.id),
            Self::Owner(owner) => row.owner == *owner,
            Self::All => true,
        }
    }
}

/// One page of the rows that revocations can cover.
pub(super) struct Candidates {
    pub(super) rows: Vec<Row>,
    /// `None` on the last page.
    pub(super) next: Option<TokenId>,
}

impl Tokens {
    /// Reads the rows of the selections, even if they have ended. `after` is the previous page's [`Candidates::next`].
    pub(super) async fn read_candidates(
        &self,
        selections: &[Selection<'_>],
        after: Option<TokenId>,
    ) -> Result<Candidates, StoreError> {
        let (mut ids, mut owners) = (BTreeSet::new(), BTreeSet::new());
        for selection in selections {
            match selection {
                Selection::Key(key_ids) => ids.extend(key_ids.iter().copied()),
                Selection::Id(id) => ids.extend(*id),
                // No owner has a NUL, and PostgreSQL would reject the query of all the others.
                Selection::Owner(owner) => owners.extend((!owner.contains('\0')).then_some(*owner)),
                // A revocation has only a keyed hash of its target, which cannot be looked up.
                Selection::All => return self.read_page(after).await,
            }
        }

        let mut rows = Vec::new();
        if !ids.is_empty() {
            rows = self.store().get_each(&Vec::from_iter(ids)).await?;
            rows.retain(|row| !owners.contains(&*row.owner));
        }
        if !owners.is_empty() {
            rows.extend(self.store().list_each(&Vec::from_iter(owners)).await?);
        }
        Ok(Candidates { rows, next: None })
    }

    async fn read_page(&self, after: Option<TokenId>) -> Result<Candidates, StoreError> {
        // An ID starts with its row's deletion time, so this skips the rows that are due for deletion.
        let after = after.unwrap_or_else(|| TokenId::lower_bound(self.now()));
        let rows = self.store().page(after, MAX_ROWS as u32).await?;
        let next = rows.last().filter(|_| rows.len() >= MAX_ROWS).map(|row| row.id);
        Ok(Candidates { rows, next })
    }
}
