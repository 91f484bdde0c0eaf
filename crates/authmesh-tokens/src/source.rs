//! Lets a node's verifier use the table like a provider: API keys are introspected, and signing keys form a JWKS.

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{
    ActiveToken, BoxFuture, Clock as _, FetchedBody, FetchedJwks, KeyFetch, KeySource, TokenSource, TokenState,
    UpstreamError, UpstreamFault,
};
use authmesh_proto::time::Unix;
use serde_json::{Value as Json, json};

use crate::clock::TableClock;
use crate::key_queries::KeyQueries;
use crate::new::{DAY, HOUR};
use crate::record::{API_KEY, RowData, Secret};
use crate::signing::SigningKeys;
use crate::store::{Row, StoreError};
use crate::tokens::TokensHandle;
use crate::value::{Brand, TokenId, ValueKind, api_key_id, constant_time_eq, digest};

/// The time of an API key's last use is written at most once per interval.
const TOUCH_INTERVAL: Duration = HOUR;

/// Answers introspection requests for API keys from the table.
#[derive(Debug)]
pub(crate) struct ApiKeys {
    pub(crate) queries: KeyQueries,
    pub(crate) clock: Arc<TableClock>,
    /// The prefix with which this table's API keys and other tokens begin.
    pub(crate) brand: Brand,
    /// Whether to accept API keys that were imported from another system, and so may have any format.
    pub(crate) accepts_imported: bool,
    /// This node's audiences. Every API key of the table is valid for them.
    pub(crate) audiences: Vec<String>,
    /// For checking revocations. Empty until the node has started.
    pub(crate) tokens_handle: Arc<TokensHandle>,
}

/// Derives the ID of an imported API key from the digest of its value.
pub(crate) fn imported_id(digest: &[u8; 32]) -> TokenId {
    TokenId::derived(&[b"imported", digest])
}

/// The claims of an API key, without its times.
pub(crate) fn key_claims(row: &Row, row_data: &RowData, audiences: &[String]) -> Json {
    let mut claims = json!({ "active": true, "sub": row.owner, "aud": audiences, "jti": row.id });
    if !row_data.scopes.is_empty() {
        claims["scope"] = row_data.scopes.join(" ").into();
    }
    if let Some(label) = &row_data.label {
        claims["label"] = label.as_str().into();
    }
    if !row_data.data.is_null() {
        claims["data"] = row_data.data.clone();
    }
    claims
}

impl ApiKeys {
    /// Finds the row of a token. Skips the database if the token has no known format.
    async fn find_row(&self, token: &str, digest: &[u8; 32]) -> Result<Option<Row>, StoreError> {
        let row = match api_key_id(token) {
            Some(id) => self.queries.read(id).await?,
            None => None,
        };
        // A key that was imported from another authmesh table also parses, but its row's ID derives from its digest.
        // Only a key with this table's own prefix needs no second lookup.
        let has_own_prefix = token.starts_with(&self.brand.prefix(ValueKind::Key));
        match row {
            None if self.accepts_imported && !has_own_prefix => self.queries.read(imported_id(digest)).await,
            row => Ok(row),
        }
    }

    async fn introspect(&self, token: &str) -> Result<TokenState, StoreError> {
        let digest = digest(token);
        // Take the times before reading the row, so that a revocation after the row's end covers the response.
        let now = self.clock.now().wall;
        let issued_at = self.clock.node_time().wall;
        let Some(row) = self.find_row(token, &digest).await? else {
            return Ok(TokenState::Inactive);
        };
        let is_genuine =
            matches!(Secret::from_row(&row), Some(Secret::Digest(hash)) if constant_time_eq(&hash, &digest));
        if row.kind != API_KEY || !is_genuine || !row.is_live(now) {
            return Ok(TokenState::Inactive);
        }
        // Check revocations here. The response has the current time as `iat`, so the verifier would treat the key as
        // newer than any revocation.
        if let Some(tokens) = self.tokens_handle.get() {
            if tokens.covering_revocation(&row).is_some() {
                return Ok(TokenState::Inactive);
            }
            // The key now passes without the database, so its owner must be able to revoke it without the database.
            tokio::spawn(tokens.remember_key_owner(row.id, row.owner.clone()));
        }
        if now.saturating_sub(row.used_at) >= TOUCH_INTERVAL.as_secs() {
            self.queries.touch(row.id, now);
        }
        Ok(TokenState::Active(Box::new(self.to_active_token(row, now, issued_at))))
    }

    /// Builds the introspection response. An API key may live for years, but the response expires within a day.
    /// `iat` and `exp` use the node's time, as the verifier does. The row's times and `corrected_now` use the
    /// table's clock, which is corrected for this node's clock skew.
    fn to_active_token(&self, row: Row, corrected_now: Unix, issued_at: Unix) -> ActiveToken {
        let row_data = RowData::from_row(&row);
        let remaining = row.expires_at.saturating_sub(corrected_now).min(DAY.as_secs());
        let expires_at = issued_at + remaining;
        let mut claims = key_claims(&row, &row_data, &self.audiences);
        claims["iat"] = issued_at.into();
        claims["exp"] = expires_at.into();
        ActiveToken {
            subject: Some(row.owner),
            audiences: Some(self.audiences.clone()),
            jwt_id: Some(row.id.to_string()),
            scopes: row_data.scopes,
            issued_at: Some(issued_at),
            expires_at: Some(expires_at),
            claims: claims.to_string().into_bytes(),
            ..ActiveToken::default()
        }
    }
}

impl TokenSource for ApiKeys {
    fn ask<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenState, UpstreamError>> {
        Box::pin(async move {
            self.introspect(token)
                .await
                .map_err(|error| UpstreamError::new(upstream_fault(&error), error.to_string()))
        })
    }

    fn identity(&self) -> String {
        format!(
            "authmesh tokens {} for {:?}",
            self.brand.prefix(ValueKind::Key),
            self.audiences
        )
    }

    fn time(&self) -> Option<Unix> {
        Some(self.clock.now().wall)
    }
}

const fn upstream_fault(error: &StoreError) -> UpstreamFault {
    match error {
        StoreError::Unavailable(_) => UpstreamFault::Unreachable,
        StoreError::Refused(_) | StoreError::Table(_) => UpstreamFault::Configuration,
    }
}

impl KeySource for SigningKeys {
    fn fetch(&self, _: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        Box::pin(async move {
            let (document, _) = self
                .load()
                .await
                .map_err(|error| UpstreamError::new(UpstreamFault::Unreachable, error.to_string()))?;
            Ok(FetchedJwks {
                body: FetchedBody::Document(document.as_bytes().to_vec()),
                etag: None,
                max_age: None,
                date: None,
            })
        })
    }
}
