//! Imports API keys from other systems. A revoked key leaves a tombstone: a permanent row that blocks a new import.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use authmesh_core::WriteOptions;
use authmesh_core::internal::text;
use authmesh_proto::time::Unix;
use hex::FromHex as _;
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};

use super::Tokens;
use crate::cache::{MAX_OWNERS_PER_WRITE, MAX_ROWS};
use crate::error::Error;
use crate::new::{DAY, NewToken};
use crate::record::{API_KEY, Record, Secret, with_json_field};
use crate::source::imported_id;
use crate::store::{NEVER, Row};
use crate::value::TokenId;

/// The end of the year 9999. Any time since 1979 that is mistakenly given in milliseconds exceeds it.
const MAX_TIMESTAMP: Unix = 253_402_300_799;

/// The start of the year 2000. This limit catches 0 for "never", durations, and dates written as 20991231.
const MIN_TIMESTAMP: Unix = 946_684_800;

/// What [`Tokens::import_key`] found or did.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImportOutcome {
    /// The key was added.
    New {
        /// Whether its `expires_at` has passed, so that nodes reject it.
        is_expired: bool,
    },
    /// The table already has the key, either with the same values or revoked.
    Present,
    /// The table has the key with other values, which stay in effect. Otherwise importing an old file again would
    /// restore a scope that was removed.
    Conflict {
        /// The ID of the key's record.
        id: TokenId,
        /// The names of the fields that differ.
        fields: Vec<&'static str>,
    },
}

/// An API key from another system, for [`Tokens::import`].
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(inline))]
pub struct ImportedKey {
    /// The SHA-256 hash of the key, in hexadecimal.
    pub sha256: String,
    /// The user's ID, without surrounding white space or quotation marks.
    pub owner: String,
    /// The scopes that the key grants.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// A human-readable name for the key.
    #[serde(default)]
    pub label: Option<String>,
    /// When the key was created, in seconds (not milliseconds) since 1970. Default: now.
    #[serde(default)]
    pub created_at: Option<Unix>,
    /// When the key expires, in seconds (not milliseconds) since 1970. Default: never.
    #[serde(default)]
    pub expires_at: Option<Unix>,
    /// Application data to store with the key.
    #[serde(default)]
    pub data: serde_json::Value,
}

/// Imports keys in order, and returns one result for each. An invalid key stops no other. After any other error, which
/// is then the last result, a repeated call needs only one query for each 1,000 keys that are already present.
pub async fn import_keys(tokens: &Tokens, keys: Vec<Result<ImportedKey, Error>>) -> Vec<Result<ImportOutcome, Error>> {
    let now = tokens.now();
    let rows = Vec::from_iter(keys.into_iter().map(|key| key?.into_row(now)));
    let mut results = Vec::with_capacity(rows.len());
    for page in rows.chunks(MAX_ROWS) {
        if let Err(error) = tokens.import_page(page, now, &mut results).await {
            results.push(Err(error));
            break;
        }
    }
    results
}

impl Tokens {
    /// Imports an API key from another system, by its digest. Returns `false` if the key was imported earlier; it may
    /// have been revoked since. Nodes accept imported keys only with
    /// [`Table::with_imported`](crate::Table::with_imported).
    ///
    /// # Errors
    /// [`Error::Invalid`] names what is wrong. An import never changes a key, so this includes a key that was imported
    /// earlier with other values and has not been revoked.
    pub async fn import(&self, key: ImportedKey) -> Result<bool, Error> {
        match self.import_key(key).await? {
            ImportOutcome::New { .. } => Ok(true),
            ImportOutcome::Present => Ok(false),
            ImportOutcome::Conflict { id, fields } => Err(Error::Invalid(format!(
                "the key differs from its record {id} in {}. An import never changes a key: revoke the key if its \
                 record is wrong",
                fields.join(", ")
            ))),
        }
    }

    /// Like [`Tokens::import`], with more detail.
    ///
    /// # Errors
    /// [`Error::Invalid`] names what is wrong.
    #[doc(hidden)]
    pub async fn import_key(&self, key: ImportedKey) -> Result<ImportOutcome, Error> {
        let result = import_keys(self, vec![Ok(key)]).await.pop();
        result.unwrap_or_else(|| Err(Error::unavailable("the import was aborted without a result")))
    }

    /// Appends to `results`, so that those of the earlier chunks outlast an error.
    async fn import_page(
        &self,
        page: &[Result<Row, Error>],
        now: Unix,
        results: &mut Vec<Result<ImportOutcome, Error>>,
    ) -> Result<(), Error> {
        let ids = BTreeSet::from_iter(page.iter().flatten().map(|row| row.id));
        let mut stored = self.read_rows(&ids).await?;

        for chunk in page.chunks(MAX_OWNERS_PER_WRITE) {
            // Of two entries for one key, the first is imported.
            let mut missing = BTreeMap::new();
            for row in chunk.iter().flatten().filter(|row| !stored.contains_key(&row.id)) {
                missing.entry(row.id).or_insert(row);
            }
            let missing_ids = BTreeSet::from_iter(missing.keys().copied());
            let mut new_ids = self.insert_rows(Vec::from_iter(missing.into_values())).await?;
            // A concurrent import has inserted the others.
            stored.extend(self.read_rows(&(&missing_ids - &new_ids)).await?);

            for row in chunk {
                results.push(match row {
                    Err(error) => Err(error.clone()),
                    Ok(row) if new_ids.remove(&row.id) => {
                        stored.insert(row.id, row.clone());
                        let is_expired = !row.is_live(now);
                        Ok(ImportOutcome::New { is_expired })
                    }
                    Ok(row) => {
                        let deleted = || Error::unavailable("the key's record was just deleted; try again");
                        Ok(compare(row, stored.get(&row.id).ok_or_else(deleted)?))
                    }
                });
            }
        }
        Ok(())
    }

    async fn read_rows(&self, ids: &BTreeSet<TokenId>) -> Result<BTreeMap<TokenId, Row>, Error> {
        if ids.is_empty() {
            return Ok(BTreeMap::new());
        }
        let ids = Vec::from_iter(ids.iter().copied());
        let rows = self.store().get_each(&ids).await?;
        Ok(rows.into_iter().map(|row| (row.id, row)).collect())
    }

    /// Returns the IDs of the rows that were new.
    async fn insert_rows(&self, rows: Vec<&Row>) -> Result<BTreeSet<TokenId>, Error> {
        if rows.is_empty() {
            return Ok(BTreeSet::new());
        }
        let owners = Vec::from_iter(rows.iter().map(|row| &*row.owner));
        let new_rows = Vec::from_iter(rows.iter().copied().cloned());
        let store = Arc::clone(self.store());
        let insert = async move { store.insert_each(&new_rows).await };
        let new_ids = self
            .0
            .cache
            .write_and_invalidate_with(WriteOptions::default(), &owners, insert)
            .await?;
        Ok(BTreeSet::from_iter(new_ids))
    }

    /// Turns imported keys that were revoked over a day ago into tombstones, so that a new import does not revive them.
    ///
    /// A row is deleted for one of two reasons: its revocation (`ended_at`) was 35 days ago, or its ID encodes a
    /// deletion time that has passed. Neither applies to a tombstone: it is an expired row without `ended_at`, and the
    /// ID of an imported key encodes no deletion time.
    pub(super) async fn tombstone_ended_imports(&self) -> Result<(), Error> {
        let store = self.store();
        let now = self.now();
        let cutoff = now.saturating_sub(DAY.as_secs());
        // The IDs of imported keys have no deletion time, so they sort last.
        let mut after = TokenId::lower_bound(Unix::MAX);
        loop {
            let started_at = Instant::now();
            let rows = store.page(after, MAX_ROWS as u32).await?;
            let next = rows.last().filter(|_| rows.len() >= MAX_ROWS).map(|row| row.id);
            for row in rows {
                if row.ended_at.is_some_and(|at| at < cutoff) && is_imported(&row) {
                    // A compare-and-swap on the row's `version`. If it loses a race, the next daily run tries again.
                    store.swap(&tombstone(row, now)).await?;
                }
            }
            let Some(next) = next else { return Ok(()) };
            after = next;
            // Leave the database idle for as long as this page took.
            sleep(started_at.elapsed()).await;
        }
    }

    /// Builds tombstones for an owner's imported keys. They outlive the owner's deletion, and contain no user data.
    pub(super) async fn import_tombstones(&self, owner: &str) -> Result<Vec<Row>, Error> {
        let now = self.now();
        let rows = self.list_all(owner, Some(API_KEY)).await?;
        Ok(rows
            .into_iter()
            .filter(is_imported)
            .map(|row| Row {
                owner: String::new(),
                version: 1,
                data: "{}".into(),
                ..tombstone(row, now)
            })
            .collect())
    }
}

/// The outcome for a key that the table already has.
fn compare(new: &Row, old: &Row) -> ImportOutcome {
    let new = Record::from(new.clone());
    let old = Record::from(old.clone());

    // The tombstone of a deleted user's key has no owner.
    let is_revoked = old.ended_at.is_some() || old.owner.is_empty();
    let fields = differing_fields(&new, &old);
    if is_revoked || fields.is_empty() {
        ImportOutcome::Present
    } else {
        ImportOutcome::Conflict { id: old.id, fields }
    }
}

/// The names of the fields that differ. Ignores `created_at`, whose default is the time of the import.
fn differing_fields(new: &Record, old: &Record) -> Vec<&'static str> {
    let scopes_differ = BTreeSet::from_iter(&new.scopes) != BTreeSet::from_iter(&old.scopes);
    let fields = [
        ("owner", new.owner != old.owner),
        ("scopes", scopes_differ),
        ("label", new.label != old.label),
        ("expires_at", new.expires_at != old.expires_at),
        ("data", new.data != old.data),
    ];
    fields
        .into_iter()
        .filter(|(_, differs)| *differs)
        .map(|(name, _)| name)
        .collect()
}

fn is_imported(row: &Row) -> bool {
    row.kind == API_KEY
        && matches!(Secret::from_row(row), Some(Secret::Digest(digest)) if row.id == imported_id(&digest))
}

/// Converts the row of a revoked key to an expired row without `ended_at`, which is never deleted.
fn tombstone(row: Row, now: Unix) -> Row {
    let ended_at = row.ended_at.unwrap_or(now);
    Row {
        version: row.version + 1,
        expires_at: ended_at.min(row.expires_at),
        data: with_json_field(&row.data, "ended_at", ended_at),
        ended_at: None,
        ..row
    }
}

impl ImportedKey {
    /// Parses a key from JSON. Unlike serde's errors, these errors name the field and never include its value.
    ///
    /// # Errors
    /// [`Error::Invalid`] names what is wrong.
    pub fn from_json(json: Json) -> Result<Self, Error> {
        let invalid = |problem: String| Err(Error::Invalid(problem));
        let Json::Object(fields) = &json else {
            return invalid("a key must be a JSON object".into());
        };
        for (name, value) in fields {
            let expected = match &**name {
                "sha256" | "owner" if !value.is_string() => "a string",
                "label" if !(value.is_string() || value.is_null()) => "a string",
                "scopes" if !is_string_array(value) => "a list of strings, such as [\"read\"]",
                "created_at" | "expires_at" if !(value.is_u64() || value.is_null()) => {
                    "a whole number of seconds since 1970"
                }
                "sha256" | "owner" | "label" | "scopes" | "created_at" | "expires_at" | "data" => continue,
                _ => {
                    let name: String = name.chars().filter(|c| !c.is_control()).take(64).collect();
                    return invalid(format!(
                        "`{name}` is unknown: a key has sha256, owner, scopes, label, created_at, expires_at and data"
                    ));
                }
            };
            return invalid(format!("`{name}` must be {expected}"));
        }
        if let Some(name) = ["sha256", "owner"].iter().find(|name| !fields.contains_key(**name)) {
            return invalid(format!("`{name}` is missing"));
        }
        serde_json::from_value(json).map_err(|_| Error::Invalid("the key has an invalid member".into()))
    }

    fn into_row(self, now: Unix) -> Result<Row, Error> {
        // Many systems export 0 for an unknown creation time. That does no harm, so it skips the range check.
        let created_at = self.created_at.filter(|at| *at != 0);
        for (name, at, when_to_omit) in [
            ("created_at", created_at, "if the time is unknown"),
            ("expires_at", self.expires_at, "for a key that never expires"),
        ] {
            if at.is_some_and(|at| at < MIN_TIMESTAMP) {
                return Err(Error::Invalid(format!(
                    "`{name}` is before the year 2000: it must be in seconds since 1970. Omit the field {when_to_omit}"
                )));
            }
            if at.is_some_and(|at| at > MAX_TIMESTAMP && at != NEVER) {
                let problem = format!(
                    "`{name}` is later than the year 9999: it must be in seconds since 1970, so divide milliseconds by 1,000"
                );
                return Err(Error::Invalid(problem));
            }
        }
        if text::unquote(&self.owner) != self.owner || self.owner.contains(text::is_invisible) {
            let problem = "`owner` has surrounding white space, quotation marks or an invisible character, so revoking \
                           the user would miss this key: trim the ID in the export";
            return Err(Error::Invalid(problem.into()));
        }
        let problem = "sha256 must have 64 hexadecimal digits: the SHA-256 of the whole key";
        let digest = <[u8; 32]>::from_hex(self.sha256.trim()).map_err(|_| Error::Invalid(problem.into()))?;
        let mut new = NewToken::api_key(self.owner).scopes(self.scopes).data(self.data);
        new.row_data.label = self.label;
        Ok(Row {
            id: imported_id(&digest),
            created_at: self.created_at.unwrap_or(now).min(now),
            expires_at: self.expires_at.unwrap_or(NEVER).min(NEVER),
            secret: Secret::Digest(digest).to_bytes(),
            // The zeros stand in for the random part of an ID, which `id` replaces.
            ..new.to_row(now, [0; 10])?
        })
    }
}

fn is_string_array(value: &Json) -> bool {
    value.as_array().is_some_and(|texts| texts.iter().all(Json::is_string))
}
