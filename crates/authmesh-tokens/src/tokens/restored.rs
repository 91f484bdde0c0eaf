//! Recovery after the table was restored from a backup. A restore revives the tokens that were revoked since then.

use authmesh_core::{RevocationRequest, SigningKey, WholeIssuer};
use authmesh_proto::time::Unix;
use tokio::time::Instant;

use super::Tokens;
use super::unused::SCAN_TIME_LIMIT;
use crate::cache::MAX_ROWS;
use crate::error::Error;
use crate::new::check_owner;
use crate::record::{API_KEY, SESSION, SIGNING_KEY};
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
            let rows = self.store().page(after, MAX_ROWS as u32).await?;
            let is_last_page = rows.len() < MAX_ROWS;
            for row in rows {
                after = row.id;
                if row.is_live(now) && ![API_KEY, SIGNING_KEY].contains(&&*row.kind) {
                    let is_link_or_code = row.kind != SESSION;
                    links += u64::from(self.set_ended_at(row).await? && is_link_or_code);
                }
                if started_at.elapsed() >= SCAN_TIME_LIMIT {
                    let next = Some(after);
                    return Ok(RestoreOutcome { links, next });
                }
            }
            if is_last_page {
                return Ok(RestoreOutcome { links, next: None });
            }
        }
    }

    /// Repeats a revocation of API keys that the restore has undone. Returns how many of the keys were live.
    /// [`Tokens::secure_after_restore`] handles sessions and links.
    ///
    /// # Errors
    /// As [`Tokens::revoke`].
    pub async fn revoke_again(&self, ended: &EarlierRevocation) -> Result<u64, Error> {
        let ended = ended.clone();
        self.run_to_end("repeated revocation of API keys", None, |tokens| async move {
            tokens.revoke_restored_keys(&ended).await
        })
        .await
    }

    async fn revoke_restored_keys(&self, ended: &EarlierRevocation) -> Result<u64, Error> {
        let store = self.store();
        let now = self.now();
        let rows = match ended {
            EarlierRevocation::Key(id) => store.get(*id).await?.into_iter().collect(),
            // Such an owner has no keys, and an error would stop the revocations after this one.
            EarlierRevocation::Owner { owner, .. } if check_owner(owner).is_err() => Vec::new(),
            EarlierRevocation::Owner { owner, at } => {
                let rows = self.list_all(owner, Some(API_KEY)).await?;
                // If the owner has no newer key, one revocation covers all keys.
                if rows.iter().all(|row| row.created_at <= *at) {
                    return Ok(self.revoke_kind(owner, API_KEY).await?.rows);
                }
                rows.into_iter().filter(|row| row.created_at <= *at).collect::<Vec<_>>()
            }
        };
        let mut count = 0;
        for row in rows.into_iter().filter(|row| row.kind == API_KEY && row.is_live(now)) {
            count += self.revoke_by_id(row.id).await?.rows;
        }
        Ok(count)
    }
}
