//! Recovery after the table was restored from a backup. A restore revives the tokens that were revoked since then.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use authmesh_core::{RevocationRequest, SigningKey, WholeIssuer, WriteOptions};
use authmesh_proto::time::Unix;
use tokio::time::Instant;

use super::Tokens;
use super::candidates::Selection;
use super::revoke::audit_key_revocation;
use super::unused::SCAN_TIME_LIMIT;
use crate::cache::{MAX_OWNERS_PER_WRITE, MAX_ROWS};
use crate::error::Error;
use crate::new::{DAY, check_owner};
use crate::record::{API_KEY, SESSION, SIGNING_KEY};
use crate::store::Row;
use crate::value::TokenId;

/// What [`Tokens::secure_after_restore`] did.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct RestoreOutcome {
    /// The number of single-use links and one-time codes that were revoked.
    pub links: u64,
    /// The cursor for the next call, or `None` when the recovery is complete.
    pub next: Option<TokenId>,
}

/// API keys that were revoked after the backup was made.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum EarlierRevocation {
    /// The key with this ID.
    Key(TokenId),
    /// All keys of an owner that were created up to `at`.
    Owner {
        /// The user's ID.
        owner: String,
        /// When the keys were revoked, in seconds since 1970.
        at: Unix,
    },
}

impl EarlierRevocation {
    /// `None` for an invalid owner, who has no keys. An error would stop the other revocations.
    fn to_selection(&self) -> Option<Selection<'_>> {
        match self {
            Self::Key(id) => Some(Selection::Id(Some(*id))),
            Self::Owner { owner, .. } => check_owner(owner).is_ok().then_some(Selection::Owner(owner)),
        }
    }

    fn covers(&self, row: &Row) -> bool {
        match self {
            Self::Key(id) => row.id == *id,
            Self::Owner { owner, at } => row.owner == *owner && row.created_at <= *at,
        }
    }
}

/// [`Tokens::revoke_again`] for each revocation, with a few queries for each 64 of them.
///
/// # Errors
/// As [`Tokens::revoke`].
pub async fn revoke_keys_again(tokens: &Tokens, revocations: &[EarlierRevocation]) -> Result<u64, Error> {
    let mut count = 0;
    for chunk in revocations.chunks(MAX_OWNERS_PER_WRITE) {
        let chunk = chunk.to_vec();
        let steps = |tokens: Tokens| async move { tokens.revoke_restored_keys(&chunk).await };
        count += tokens
            .run_to_end("repeated revocation of API keys", None, steps)
            .await?;
    }
    Ok(count)
}

impl Tokens {
    /// Secures a table that was restored from a backup. All signing keys are replaced, because one may have been
    /// compromised since. All sessions are revoked, and refreshing one raises no alert about a reused refresh
    /// token. Single-use links and codes are revoked too, because they may have been consumed.
    ///
    /// Call this with `None` first, then with [`RestoreOutcome::next`] until that is `None`. Only then are all rows
    /// updated.
    ///
    /// API keys stay valid: see [`Tokens::revoke_again`].
    ///
    /// # Errors
    /// When this process has no key ring, the database is unavailable, or this node's clock is a minute behind. After
    /// an error, start again with `None`.
    pub async fn secure_after_restore(&self, after: Option<TokenId>) -> Result<RestoreOutcome, Error> {
        self.run_to_end("one step of securing a restored table", None, |tokens| async move {
            tokens.secure_rows(after).await
        })
        .await
    }

    async fn secure_rows(&self, after: Option<TokenId>) -> Result<RestoreOutcome, Error> {
        let after = match after {
            Some(after) => after,
            None => {
                self.replace_signing_keys().await?;
                // An ID starts with its row's deletion time, so this skips the rows that are due for deletion.
                TokenId::lower_bound(self.now())
            }
        };
        self.revoke_sessions_and_links(after).await
    }

    async fn replace_signing_keys(&self) -> Result<(), Error> {
        self.check_clock()?;
        let issuer = self.0.signing.issuer();
        let old_kids = self.0.signing.replace_all().await?;

        // The `kid` of each signing key is its thumbprint.
        let keys = old_kids.iter().map(|kid| {
            RevocationRequest::new(SigningKey::thumbprint(issuer, kid)).not_before(self.revocation_cutoff())
        });
        // Revoking the whole issuer makes nodes reject the sessions at once, while updating all rows takes a while.
        let whole_issuer = RevocationRequest::new(WholeIssuer::new(issuer)).not_before(self.now() + 1);
        let revocation = self.0.mesh.revoke_all(keys.chain([whole_issuer]));
        revocation
            .why("the table was restored from a backup")
            .await
            .map_err(|error| Error::unavailable(error.to_string()).with_revocation_in_effect())?;

        self.announce_key_change().await;
        Ok(())
    }

    /// Revokes the sessions, links and codes whose IDs follow `after`, for at most [`SCAN_TIME_LIMIT`].
    async fn revoke_sessions_and_links(&self, mut after: TokenId) -> Result<RestoreOutcome, Error> {
        let started_at = Instant::now();
        let now = self.now();
        let mut links = 0;
        loop {
            let mut rows = self.store().page(after, MAX_ROWS as u32).await?;
            let next = rows.last().filter(|_| rows.len() >= MAX_ROWS).map(|row| row.id);
            rows.retain(|row| row.is_live(now) && ![API_KEY, SIGNING_KEY].contains(&&*row.kind));
            // Each chunk is one write, so a slow Redis exceeds the time limit by one write at most.
            for chunk in rows.chunks(MAX_OWNERS_PER_WRITE) {
                links += self.end_and_count_links(chunk).await?;
                if started_at.elapsed() >= SCAN_TIME_LIMIT {
                    let next = chunk.last().map(|row| row.id);
                    return Ok(RestoreOutcome { links, next });
                }
            }
            match next {
                Some(id) if started_at.elapsed() < SCAN_TIME_LIMIT => after = id,
                _ => return Ok(RestoreOutcome { links, next }),
            }
        }
    }

    /// Returns how many links and codes this call has ended.
    async fn end_and_count_links(&self, rows: &[Row]) -> Result<u64, Error> {
        let links = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&links);
        let count_links = move |ended: &[&Row], _| {
            let count = ended.iter().filter(|row| row.kind != SESSION).count();
            counter.fetch_add(count as u64, Ordering::SeqCst);
        };
        self.end_rows(WriteOptions::default(), rows.to_vec(), count_links)
            .await?;
        Ok(links.load(Ordering::SeqCst))
    }

    /// Repeats a revocation of API keys that the restore has undone. Returns how many of the keys were live.
    /// [`Tokens::secure_after_restore`] handles sessions and links.
    ///
    /// # Errors
    /// As [`Tokens::revoke`].
    pub async fn revoke_again(&self, ended: &EarlierRevocation) -> Result<u64, Error> {
        revoke_keys_again(self, std::slice::from_ref(ended)).await
    }

    async fn revoke_restored_keys(&self, revocations: &[EarlierRevocation]) -> Result<u64, Error> {
        let now = self.now();
        let selections = Vec::from_iter(revocations.iter().filter_map(EarlierRevocation::to_selection));
        let mut keys = self.read_candidates(&selections, None).await?.rows;
        keys.retain(|row| {
            // A cached verdict can outlive the end of its record by a day.
            let has_just_ended = row.ended_at.is_some_and(|at| now < at.saturating_add(DAY.as_secs()));
            let is_covered = revocations.iter().any(|revocation| revocation.covers(row));
            row.kind == API_KEY && is_covered && (row.is_live(now) || has_just_ended)
        });

        let ids = Vec::from_iter(keys.iter().map(|key| (key.id, Some(API_KEY))));
        self.revoke_in_mesh(ids).await?;
        // Before the write, whose response may be lost.
        let mut count = 0;
        for key in keys.iter().filter(|key| key.is_live(now)) {
            audit_key_revocation(key.id, "its ID was revoked");
            count += 1;
        }
        let ended = self.end_rows(WriteOptions::default(), keys, |_, _| {}).await;
        ended.map_err(Error::with_revocation_in_effect)?;
        Ok(count)
    }
}
