//! Single-use links, and one-time codes of six digits. Each has a purpose, such as `reset`, which is stored as the
//! `kind` of its row. Consuming one can also revoke its owner's tokens of one other kind, as a password reset revokes
//! sessions.

use std::collections::BTreeSet;
use std::sync::Arc;

use authmesh_core::WriteOptions;
use authmesh_proto::crypto::SealKeyId;
use authmesh_proto::time::Unix;

use super::Tokens;
use super::revoke::audit_key_revocation;
use crate::error::{Error, Refusal};
use crate::new::{check_owner, reject_nul};
use crate::record::{API_KEY, CODE, LINK, Record, RowData, SESSION, Secret};
use crate::ring::Ring;
#[cfg(feature = "sql")]
use crate::store::{Connection, to_store_error};
use crate::store::{MAX_SWAP_ATTEMPTS, Row, StoreError};
use crate::value::{Brand, TokenId, Value, ValueKind, constant_time_eq, digest, random};

/// How many times a user may try to enter a code.
const MAX_GUESSES: u8 = 5;
/// The number of possible six-digit codes.
const CODE_COUNT: u32 = 1_000_000;
/// The domain separator of the MACs of codes. It is unrelated to the purpose of a code.
const MAC_DOMAIN: &str = "code";
/// The digit zero of each script that keyboards may produce (Unicode category Nd). The digits 1 to 9 follow each zero.
const ZERO_DIGITS: [u32; 20] = [
    0x0660, 0x06f0, 0x07c0, 0x0966, 0x09e6, 0x0a66, 0x0ae6, 0x0b66, 0x0be6, 0x0c66, 0x0ce6, 0x0d66, 0x0e50, 0x0ed0,
    0x0f20, 0x1040, 0x17e0, 0x1810, 0xabf0, 0xff10,
];

/// The record of a link or code that was consumed.
#[doc(hidden)]
#[derive(Debug, Clone, serde::Serialize)]
#[non_exhaustive]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Consumption {
    #[serde(flatten)]
    pub record: Record,
    /// False if the link or code has `ends`, and the cluster has not confirmed that revocation in time. The node keeps
    /// sending it to the other nodes.
    pub confirmed: bool,
}

impl Tokens {
    /// Generates a code. Also returns what the database stores: the code's MAC, and the ID of the MAC's key.
    pub(super) fn new_code(&self, id: TokenId) -> Result<(Value, Secret, SealKeyId), Error> {
        let ring = self.ring()?;
        // Rejection sampling: below this multiple of the number of codes, all codes are equally likely.
        let unbiased_limit = u32::MAX - u32::MAX % CODE_COUNT;
        let number = loop {
            let number = u32::from_be_bytes(random()?);
            if number < unbiased_limit {
                break number % CODE_COUNT;
            }
        };
        let code = Value::new(format!("{number:06}"));
        let (mac, key_id) = ring.mac(MAC_DOMAIN, &[id.as_bytes(), code.as_bytes()])?;
        Ok((code, Secret::Code { guesses: 0, mac }, key_id))
    }

    pub(super) fn ring(&self) -> Result<&Ring, Error> {
        let problem = "this process cannot create or verify codes and refresh tokens: open the table with its key ring";
        self.0
            .table
            .ring
            .as_deref()
            .ok_or_else(|| Error::Invalid(problem.into()))
    }

    /// Returns the ID in a link's value, and the value's digest.
    fn parse_link(&self, value: &str) -> Result<(TokenId, [u8; 32]), Error> {
        let value = value.trim();
        let id = Brand::from_value(value).and_then(|brand| brand.parse_id(ValueKind::Link, value));
        Ok((id.ok_or(Error::Refused(Refusal::Unknown))?, digest(value)))
    }

    /// Checks a link without consuming it, for its landing page. Mail scanners follow links, so only a button click on
    /// that page should [`consume`](Self::consume) the link.
    ///
    /// # Errors
    /// [`Error::Refused`] gives the reason.
    pub async fn peek(&self, purpose: &str, value: &str) -> Result<Record, Error> {
        let (id, digest) = self.parse_link(value)?;
        let record = self
            .0
            .cache
            .by_id(id)
            .await?
            .filter(|cached| cached.has_digest(&digest) && cached.record.kind == purpose)
            .ok_or(Error::Refused(Refusal::Unknown))?
            .record;

        if record.is_live(self.now()) {
            self.reject_revoked_link(&record.owner, record.created_at)?;
            Ok(record)
        } else if record.ended_at.is_some() {
            Err(Error::Refused(Refusal::Ended))
        } else {
            Err(Error::Refused(Refusal::Expired))
        }
    }

    /// A revocation is in effect before the row has ended.
    fn reject_revoked_link(&self, owner: &str, created_at: Unix) -> Result<(), Error> {
        match self.link_revocation(owner, created_at) {
            Some(_) => Err(Error::Refused(Refusal::Ended)),
            None => Ok(()),
        }
    }

    /// Consumes a link, and revokes all other links with its owner and purpose. Of several concurrent calls, one
    /// succeeds.
    ///
    /// If the action that the link authorizes writes to the same database, use `consume_in`.
    ///
    /// Cancel safety: the link may be consumed. If so, the tokens that it revokes are revoked too.
    ///
    /// # Errors
    /// [`Error::Refused`] gives the reason.
    pub async fn consume(&self, purpose: &str, value: &str) -> Result<Record, Error> {
        let record = self.consume_and_confirm(purpose, value).await?.record;
        self.wait_for_sign(&record.owner).await;
        Ok(record)
    }

    /// [`Tokens::consume`] for the server's token API.
    ///
    /// # Errors
    /// As [`Tokens::consume`].
    #[doc(hidden)]
    pub async fn consume_and_confirm(&self, purpose: &str, value: &str) -> Result<Consumption, Error> {
        let attempt = async {
            let (id, digest) = self.parse_link(value)?;
            let now = self.now();
            let row = validate_link(self.store().get(id).await?, purpose, &digest, now)?;
            self.reject_revoked_link(&row.owner, row.created_at)?;
            self.consume_row(row, now).await
        };
        self.count_call("consume", "link", attempt.await)
    }

    /// Consumes a link inside your transaction: `consume_in(&mut *tx, ..)`. After a rollback the link can be used
    /// again. Commit within 10 s: the owner's records are kept out of the caches only for that long. If the link
    /// [revokes](super::NewToken::also_revokes) other tokens, then call [`Tokens::revoke_all`] to revoke their cached
    /// verdicts too.
    ///
    /// # Errors
    /// [`Error::Refused`] gives the reason. Roll back after every error.
    #[cfg(feature = "sql")]
    pub async fn consume_in<C: Connection>(
        &self,
        connection: &mut C,
        purpose: &str,
        value: &str,
    ) -> Result<Record, Error> {
        let (id, digest) = self.parse_link(value)?;
        let now = self.now();
        let row = connection.row(id).await.map_err(|error| to_store_error(&error))?;
        let row = validate_link(row, purpose, &digest, now)?;
        self.reject_revoked_link(&row.owner, row.created_at)?;

        self.0.cache.suspend_caching(&row.owner).await?;
        let kinds = kinds_to_revoke(&row);
        let ended_ids = connection
            .end_rows(&row.owner, [&kinds[0], &kinds[1]], now)
            .await
            .map_err(|error| to_store_error(&error))?;
        confirm_consumed(row, &ended_ids, now)
    }

    /// Consumes a code that the user typed. Only the latest code for the owner and purpose is valid, for at most 5
    /// guesses. If the e-mail address has no user, call this with a made-up owner, to get the same response.
    ///
    /// # Errors
    /// [`Refusal::Unknown`] if the code is wrong, used or expired, or there were too many guesses.
    pub async fn consume_code(&self, purpose: &str, owner: &str, code: &str) -> Result<Record, Error> {
        let record = self.consume_code_and_confirm(purpose, owner, code).await?.record;
        self.wait_for_sign(&record.owner).await;
        Ok(record)
    }

    /// [`Tokens::consume_code`] for the server's token API.
    ///
    /// # Errors
    /// As [`Tokens::consume_code`].
    #[doc(hidden)]
    pub async fn consume_code_and_confirm(&self, purpose: &str, owner: &str, code: &str) -> Result<Consumption, Error> {
        self.count_call("consume", "code", self.guess_code(purpose, owner, code).await)
    }

    async fn guess_code(&self, purpose: &str, owner: &str, code: &str) -> Result<Consumption, Error> {
        check_owner(owner)?;
        reject_nul("a purpose", purpose)?;
        let ring = self.ring()?;
        let store = self.store();
        let code = normalize_code(code);

        for _ in 0..MAX_SWAP_ATTEMPTS {
            let now = self.now();
            let rows = store.list(owner, Some(purpose), 16).await?;
            let (row, guesses, mac) = rows
                .into_iter()
                .filter(|row| row.is_live(now) && self.covering_revocation(row).is_none())
                .find_map(|row| match Secret::from_row(&row) {
                    Some(Secret::Code { guesses, mac }) => Some((row, guesses, mac)),
                    _ => None,
                })
                .ok_or(Error::Refused(Refusal::Unknown))?;
            if guesses >= MAX_GUESSES {
                return Err(Error::Refused(Refusal::Unknown));
            }

            // Count the guess before comparing, so that neither a crash nor a race grants an extra guess.
            let guesses = guesses + 1;
            let updated_row = Row {
                version: row.version + 1,
                secret: Secret::Code { guesses, mac }.to_bytes(),
                ..row
            };
            // A compare-and-swap on `version`. It fails if a concurrent guess came first.
            if !store.swap(&updated_row).await? {
                continue;
            }

            ring.verify_mac(MAC_DOMAIN, &[updated_row.id.as_bytes(), code.as_bytes()], &mac)
                .ok_or(Error::Refused(Refusal::Unknown))?;
            return self.consume_row(updated_row, now).await;
        }

        // A real user does not make this many concurrent guesses.
        Err(Error::Refused(Refusal::Unknown))
    }

    async fn consume_row(&self, row: Row, now: Unix) -> Result<Consumption, Error> {
        let owner = row.owner.clone();
        self.run_to_end("use of a link or code", Some(&owner), |tokens| async move {
            tokens.end_row_and_dependents(row, now).await
        })
        .await
    }

    /// Sets `ended_at` on a link or code, on all others with its owner and purpose, and on the tokens that it revokes.
    async fn end_row_and_dependents(&self, row: Row, now: Unix) -> Result<Consumption, Error> {
        let store = Arc::clone(self.store());
        let owner = row.owner.clone();
        let mut kinds = kinds_to_revoke(&row);
        let goes_row_by_row = match RowData::from_row(&row).ends.as_deref() {
            Some(API_KEY) => self.count_service_keys(&owner).await? > 0,
            ends => matches!(ends, Some(LINK | CODE)),
        };
        let row_by_row_kind = goes_row_by_row.then(|| std::mem::replace(&mut kinds[1], row.kind.clone()));
        let revoked_kind = kinds[1].clone();

        // `store.end` returns the IDs of links and API keys together, and none if its response is lost.
        let earlier_rows = if revoked_kind == API_KEY {
            self.list_all(&owner, None).await?
        } else {
            Vec::new()
        };
        let end = async move { store.end(&owner, [&kinds[0], &kinds[1]], now).await };
        let result = self
            .0
            .cache
            .run_change(WriteOptions::default(), &[&row.owner], end)
            .await?;

        // Nodes may have cached verdicts for the ended tokens, so the cluster needs revocations too. If the outcome is
        // unknown, the link may be used up, and then no retry would make them.
        let is_unknown = result.as_ref().is_err_and(StoreError::is_outcome_unknown);
        let mut confirmed = true;
        if revoked_kind == API_KEY && (result.is_ok() || is_unknown) {
            let ended_ids = result.as_deref().unwrap_or_default();
            confirmed &= self.revoke_keys_of_link(&earlier_rows, ended_ids, now).await?;
        }
        if revoked_kind == SESSION && is_unknown {
            self.revoke_access_tokens(&row.owner).await?;
        }

        let ended_ids = result?;
        let record = confirm_consumed(row, &ended_ids, now)?;
        if revoked_kind == SESSION {
            confirmed &= self
                .revoke_in_mesh(ended_ids.iter().map(|id| (*id, Some(SESSION))))
                .await?;
            confirmed &= self.revoke_access_tokens(&record.owner).await?;
        }
        if let Some(kind) = row_by_row_kind {
            confirmed &= self.revoke_each(&record.owner, Some(&kind)).await?.confirmed;
        }
        Ok(Consumption { record, confirmed })
    }

    /// Audits and revokes the API keys that were live before a link's write, and those that only the write has found.
    /// Returns whether the cluster confirmed.
    async fn revoke_keys_of_link(&self, earlier_rows: &[Row], ended_ids: &[TokenId], now: Unix) -> Result<bool, Error> {
        let mut ids: BTreeSet<_> = ended_ids.iter().copied().collect();
        for row in earlier_rows {
            if row.kind != API_KEY {
                ids.remove(&row.id);
            } else if row.is_live(now) {
                ids.insert(row.id);
            }
        }
        for id in &ids {
            audit_key_revocation(*id, "its owner used a link or code");
        }
        self.revoke_in_mesh(ids.iter().map(|id| (*id, Some(API_KEY)))).await
    }
}

/// Normalizes a typed or pasted code. Removes spaces, dashes and invisible characters, and converts the digits of other
/// scripts to ASCII.
fn normalize_code(code: &str) -> String {
    // A seventh character is enough to make the code wrong.
    code.chars()
        .filter(|c| c.is_alphanumeric())
        .map(to_ascii_digit)
        .take(7)
        .collect()
}

/// Converts a digit of one of the scripts in [`ZERO_DIGITS`]. Other characters stay as they are.
fn to_ascii_digit(c: char) -> char {
    ZERO_DIGITS
        .iter()
        .find(|zero| (**zero..**zero + 10).contains(&u32::from(c)))
        .and_then(|zero| char::from_digit(u32::from(c) - zero, 10))
        .unwrap_or(c)
}

/// The link's own purpose, and the kind of tokens that it revokes. Without such a kind, the purpose is repeated.
fn kinds_to_revoke(row: &Row) -> [String; 2] {
    let ends = RowData::from_row(row).ends;
    [row.kind.clone(), ends.unwrap_or_else(|| row.kind.clone())]
}

fn validate_link(row: Option<Row>, purpose: &str, digest: &[u8; 32], now: Unix) -> Result<Row, Error> {
    let is_genuine =
        |row: &Row| matches!(Secret::from_row(row), Some(Secret::Digest(stored)) if constant_time_eq(&stored, digest));
    let row = row.filter(|row| row.kind == purpose && is_genuine(row));
    let row = row.ok_or(Error::Refused(Refusal::Unknown))?;
    match row.ended_at {
        Some(_) => Err(Error::Refused(Refusal::Ended)),
        None if now >= row.expires_at => Err(Error::Refused(Refusal::Expired)),
        None => Ok(row),
    }
}

/// Of concurrent calls, only the one whose SQL statement ended the row has consumed the token.
fn confirm_consumed(row: Row, ended_ids: &[TokenId], now: Unix) -> Result<Record, Error> {
    if !ended_ids.contains(&row.id) {
        return Err(Error::Refused(Refusal::Ended));
    }
    Ok(Record {
        ended_at: Some(now),
        ..row.into()
    })
}
