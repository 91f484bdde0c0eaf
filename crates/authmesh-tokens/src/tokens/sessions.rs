//! Issues and exchanges the refresh tokens of sessions. [`crate::refresh`] has the rotation rules.

use authmesh_proto::crypto::SealKeyId;
use authmesh_proto::time::Unix;
use tokio::time::Instant;

use super::issue_time::MAX_CUTOFF_WAIT;
use super::{IssuedToken, Tokens};
use crate::access::{ACCESS_FIELD, Access};
use crate::error::{Error, Refusal};
use crate::new::{DAY, SESSION_IDLE_TIMEOUT, session_deadline};
use crate::record::{REPLACED_TOKENS_FIELD, Record, RowData, SESSION, Secret, recently_replaced, with_json_field};
use crate::refresh::{Chain, ReplacedTokens, Tags};
use crate::store::{MAX_SWAP_ATTEMPTS, Row};
use crate::uses::{MAC_KEYS_FIELD, MacKeys};
use crate::value::{Brand, TokenId, Value, ValueKind, random};

const MAC_PURPOSE: &str = "refresh token";
/// A refresh token holds the session ID, its parent's (predecessor's) tag, its own tag, and the first half of the MAC.
const REFRESH_TOKEN_BYTES: usize = 16 + 8 + 8 + 16;

impl Tokens {
    /// Builds a refresh token. Also returns the ID of the ring key that created its MAC.
    pub(super) fn build_refresh_token(&self, id: TokenId, tags: Tags) -> Result<(Value, SealKeyId), Error> {
        let ring = self.ring()?;
        let (mac, key_id) = ring.mac(MAC_PURPOSE, &[id.as_bytes(), &tags.parent, &tags.own])?;
        let bytes = zeroize::Zeroizing::new([&id.as_bytes()[..], &tags.parent, &tags.own, &mac[..16]].concat());
        Ok((self.0.table.brand.encode(ValueKind::Refresh, &bytes), key_id))
    }

    /// Verifies a refresh token. Returns its session, its tags, and the ID of the ring key that created its MAC.
    pub(super) fn read_refresh_token(&self, value: &str) -> Result<(TokenId, Tags, SealKeyId), Error> {
        let ring = self.ring()?;
        let refused = || Error::Refused(Refusal::Unknown);
        let value = value.trim();
        let bytes = Brand::from_value(value)
            .and_then(|brand| brand.decode::<REFRESH_TOKEN_BYTES>(ValueKind::Refresh, value))
            .ok_or_else(refused)?;

        let mut id = [0; 16];
        let mut parent = [0; 8];
        let mut own = [0; 8];
        id.copy_from_slice(&bytes[..16]);
        parent.copy_from_slice(&bytes[16..24]);
        own.copy_from_slice(&bytes[24..32]);

        let key_id = ring
            .verify_mac(MAC_PURPOSE, &[&id, &parent, &own], &bytes[32..])
            .ok_or_else(refused)?;
        Ok((TokenId::from_bytes(id), Tags { parent, own }, key_id))
    }

    /// Exchanges a refresh token for its successor. The old token stays valid for a minute by default
    /// ([`NewToken::retry_for`](crate::NewToken::retry_for)), so a client that got no response can retry. Presenting it
    /// later shows that it was copied, and revokes the session.
    ///
    /// Cancel safety: cancelling has the same effect as a lost response.
    ///
    /// # Errors
    /// [`Error::Refused`] means that the user must sign in again. After any other error, retry with the same token.
    pub async fn refresh(&self, value: &str) -> Result<IssuedToken, Error> {
        self.count_call("refresh", "session", self.exchange(value, None).await)
    }

    /// Like [`Tokens::refresh`], and updates the settings of the session's access tokens. For the server's token API.
    ///
    /// # Errors
    /// As [`Tokens::refresh`].
    #[doc(hidden)]
    pub async fn refresh_with(&self, value: &str, changes: Access) -> Result<IssuedToken, Error> {
        self.count_call("refresh", "session", self.exchange(value, Some(changes)).await)
    }

    /// Returns the session of a refresh token without exchanging the token, so that you can look up its user first.
    ///
    /// A reused token revokes the session here too, because a service does not refresh a token that this call rejects.
    ///
    /// # Errors
    /// As [`Tokens::refresh`].
    pub async fn peek_session(&self, value: &str) -> Result<Record, Error> {
        let (id, tags, _) = self.read_refresh_token(value)?;
        let now = self.now();
        let row = self.read_live_session(id, now).await?;
        self.advance_or_end(&row, tags, now).await?;
        Ok(row.into())
    }

    async fn read_live_session(&self, id: TokenId, now: Unix) -> Result<Row, Error> {
        let row = self
            .store()
            .get(id)
            .await?
            .filter(|row| row.kind == SESSION)
            .ok_or(Error::Refused(Refusal::Unknown))?;
        if row.ended_at.is_some() {
            return Err(Error::Refused(Refusal::Ended));
        }
        if now >= row.expires_at {
            return Err(Error::Refused(Refusal::Expired));
        }

        self.end_if_revoked(&row, RowData::from_row(&row).access.as_ref())
            .await?;
        Ok(row)
    }

    /// A revocation of the access tokens, such as a back-channel logout, ends the session too.
    async fn end_if_revoked(&self, row: &Row, access: Option<&Access>) -> Result<(), Error> {
        if self.session_revocation(row, access).is_some() {
            self.set_ended_at(row.clone()).await?;
            return Err(Error::Refused(Refusal::Ended));
        }
        Ok(())
    }

    /// Returns the session's state after an exchange, without storing it. Revokes the session if the token was reused.
    async fn advance_or_end(&self, row: &Row, tags: Tags, now: Unix) -> Result<(Chain, ReplacedTokens), Error> {
        if let Some(state) = recently_replaced(row).advance(read_chain(row)?, tags, now, random()?) {
            return Ok(state);
        }
        tracing::warn!(
            target: "authmesh::audit",
            session = %row.id,
            "a refresh token was reused after its successor, so someone has a copy: the session was revoked"
        );
        self.0.table.metrics.record_reuse();
        self.revoke_by_id(row.id).await?;
        Err(Error::Refused(Refusal::Copied))
    }

    /// Exchanges the refresh token `value`. `changes` overrides the stored settings of the session's access tokens.
    async fn exchange(&self, value: &str, changes: Option<Access>) -> Result<IssuedToken, Error> {
        let (id, tags, presented_mac_key) = self.read_refresh_token(value)?;
        let store = self.store();
        let deadline = Instant::now() + MAX_CUTOFF_WAIT;
        for _ in 0..MAX_SWAP_ATTEMPTS {
            // Take the time before reading the row, so that a later revocation covers the access token.
            let now = self.now();
            let row = self.read_live_session(id, now).await?;

            let old_access = RowData::from_row(&row).access;
            let access = match (changes.clone(), old_access.clone()) {
                // Settings that `changes` leaves out keep their old values.
                (Some(changes), Some(old_access)) => Some(changes.or(old_access)),
                // Without an audience the server signs no access token, so the changes would not describe any token.
                (changes, None) => changes.filter(|changes| changes.audience.is_some()),
                (None, old_access) => old_access,
            };
            if access != old_access {
                self.end_if_revoked(&row, access.as_ref()).await?;
            }

            let chain = read_chain(&row)?;
            let (new_chain, replaced) = self.advance_or_end(&row, tags, now).await?;
            if access != old_access {
                self.check_access(&row, access.as_ref())?;
            }
            let issued_at = self.record_time(&row, access.as_ref(), now, deadline).await;
            // The later time must not carry the token past a revocation of the session itself.
            if issued_at != Ok(now) {
                self.end_if_revoked(&row, access.as_ref()).await?;
            }
            let issued_at = issued_at?;

            let (value, next_mac_key) = self.build_refresh_token(id, new_chain.successor())?;
            // The row lists the ring keys that its tokens' MACs depend on. A retry that changes neither that list, the
            // chain nor the settings needs no write. If its time is later than the read, only a write shows that the
            // session was still live then.
            let is_unchanged = new_chain == chain && access == old_access && MacKeys::contains(&row, next_mac_key);
            let row = if is_unchanged && issued_at == now {
                row
            } else {
                let mac_keys = MacKeys::new(row.version + 1, &[presented_mac_key, next_mac_key]);
                let mut data = with_json_field(&row.data, REPLACED_TOKENS_FIELD, &replaced);
                if access != old_access {
                    data = with_json_field(&data, ACCESS_FIELD, &access);
                }
                let expires_soon = row.expires_at < session_deadline(&row).min(now + DAY.as_secs());
                let new_row = Row {
                    version: row.version + 1,
                    expires_at: session_deadline(&row).min(now + SESSION_IDLE_TIMEOUT.as_secs()),
                    used_at: now,
                    secret: Secret::Session(new_chain).to_bytes(),
                    data: with_json_field(&data, MAC_KEYS_FIELD, mac_keys),
                    ..row
                };
                // The compare-and-swap fails if a concurrent refresh won. The retry returns the winner's successor.
                if !store.swap(&new_row).await? {
                    continue;
                }
                // Otherwise a cached list would soon omit the session as expired.
                if expires_soon {
                    self.0.cache.invalidate_owner(&new_row.owner).await;
                }
                new_row
            };

            return Ok(IssuedToken {
                id,
                value,
                record: row.into(),
                access,
                issued_at,
            });
        }
        Err(Error::unavailable(
            "too many concurrent changes to the session; try again",
        ))
    }
}

fn read_chain(row: &Row) -> Result<Chain, Error> {
    match Secret::from_row(row) {
        Some(Secret::Session(chain)) => Ok(chain),
        _ => Err(Error::unavailable("the row of a session is damaged")),
    }
}
