//! Finds out which keys of the token table's key ring are still needed, so that an operator can remove the others.
//! These keys create the MACs of tokens, and encrypt the keys with which authmesh signs JWTs.
//!
//! The MAC of a refresh token or a one-time code does not show which key created it, so each row lists the key IDs.

use std::collections::BTreeMap;

use authmesh_proto::crypto::{Kind, SealKeyId, key_of};
use authmesh_proto::time::Unix;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::cache::MAX_ROWS;
use crate::error::Error;
use crate::record::{SESSION, SIGNING_KEY, Secret};
use crate::signing::PublicKeyInfo;
use crate::store::{Row, Store};
use crate::value::TokenId;

/// The JSON field of [`MacKeys`] in the `data` column.
pub(crate) const MAC_KEYS_FIELD: &str = "made_by";

/// The ring keys that created the MACs of a row's tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MacKeys {
    /// The row's version when this list was written. If the versions differ, an older release has refreshed the
    /// session, and the list is out of date.
    version: u32,
    /// The key IDs in hexadecimal.
    keys: Vec<String>,
}

impl MacKeys {
    pub(crate) fn new(version: u32, keys: &[SealKeyId]) -> Self {
        let mut keys: Vec<String> = keys.iter().map(ToString::to_string).collect();
        keys.dedup();
        Self { version, keys }
    }

    fn from_row(row: &Row) -> Self {
        let data: Json = serde_json::from_str(&row.data).unwrap_or_default();
        serde_json::from_value(data[MAC_KEYS_FIELD].clone()).unwrap_or_default()
    }

    /// Whether the row's list is up to date and contains this key.
    pub(crate) fn contains(row: &Row, key: SealKeyId) -> bool {
        let mac_keys = Self::from_row(row);
        mac_keys.version == row.version && mac_keys.keys.contains(&key.to_string())
    }
}

/// Counts the records that still depend on one key of the table's ring.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUse {
    /// Signing keys that the key encrypts, and that sign now or later.
    pub signing_keys: u64,
    /// Live sessions with a refresh token that was created with the key.
    pub sessions: u64,
    /// One-time codes that can still be used.
    pub codes: u64,
}

impl KeyUse {
    /// Whether removing the key from the ring would invalidate anything.
    #[must_use]
    pub const fn is_needed(&self) -> bool {
        self.signing_keys + self.sessions + self.codes > 0
    }
}

/// The records that still depend on each key of the table's key ring.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUses {
    /// The uses of each key, by the key's ID.
    pub keys: BTreeMap<SealKeyId, KeyUse>,
    pub(crate) sessions_with_unknown_key: u64,
}

impl KeyUses {
    /// Live sessions whose key is unknown, because an older release created or refreshed them. They may need any key.
    #[must_use]
    pub const fn sessions_with_unknown_key(&self) -> u64 {
        self.sessions_with_unknown_key
    }

    fn add_session_or_code(&mut self, row: &Row, now: Unix) {
        let secret = Secret::from_row(row).filter(|_| row.is_live(now));
        let mac_keys = match secret {
            Some(Secret::Session(_)) if row.kind == SESSION => MacKeys::from_row(row),
            // Each attempt to enter the code increments the row's version, but the list stays correct.
            Some(Secret::Code { .. }) => MacKeys {
                version: row.version,
                ..MacKeys::from_row(row)
            },
            _ => return,
        };
        if mac_keys.version != row.version {
            self.sessions_with_unknown_key += 1;
            return;
        }

        for key in &mac_keys.keys {
            let Ok(id) = u64::from_str_radix(key, 16) else { continue };
            let key_use = self.keys.entry(SealKeyId(id.to_be_bytes())).or_default();
            if row.kind == SESSION {
                key_use.sessions += 1;
            } else {
                key_use.codes += 1;
            }
        }
    }

    /// Counts each signing key for the ring key that encrypts it. Skips a signing key whose successor already signs,
    /// because its private part is no longer needed.
    fn add_signing_keys(&mut self, rows: &[Row], now: Unix) {
        let signing_keys = rows.iter().filter_map(|row| {
            let Some(Secret::Key(sealed)) = Secret::from_row(row) else {
                return None;
            };
            let public: PublicKeyInfo = serde_json::from_str(&row.data).ok()?;
            // The owner of a signing key is its issuer. `key_of` reads the ring key's ID from the ciphertext.
            Some((&row.owner, public.signs_at, key_of(Kind::KeySet, &sealed).ok()?))
        });
        let signing_keys: Vec<_> = signing_keys.collect();
        for (issuer, signs_at, ring_key) in &signing_keys {
            let mut issuer_keys = signing_keys.iter().filter(|(other, ..)| other == issuer);
            if !issuer_keys.any(|(_, other_signs_at, _)| signs_at < other_signs_at && *other_signs_at <= now) {
                self.keys.entry(*ring_key).or_default().signing_keys += 1;
            }
        }
    }

    pub(crate) async fn read(store: &dyn Store, now: Unix) -> Result<Self, Error> {
        let mut uses = Self::default();
        let mut signing_keys = Vec::new();
        // An ID starts with its row's deletion time, so this skips the rows that are due for deletion.
        let mut after = TokenId::lower_bound(now);
        loop {
            let rows = store.page(after, MAX_ROWS as u32).await?;
            let next = rows.last().filter(|_| rows.len() >= MAX_ROWS).map(|row| row.id);
            for row in rows {
                uses.add_session_or_code(&row, now);
                if row.kind == SIGNING_KEY && row.ended_at.is_none() {
                    signing_keys.push(row);
                }
            }
            let Some(next) = next else { break };
            after = next;
        }
        uses.add_signing_keys(&signing_keys, now);
        Ok(uses)
    }
}
