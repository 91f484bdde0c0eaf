//! [`Tokens`] lets services create, read and revoke the tokens of a [`Table`] in a database: API keys, sessions,
//! single-use links and one-time codes.

mod background;
mod candidates;
mod end;
mod import;
mod issue_time;
mod keys;
mod late_tokens;
mod links;
mod owners;
mod restored;
mod revoke;
mod revoked;
mod sessions;
mod sign_out;
mod unused;

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use authmesh_core::AuthMesh;
use authmesh_core::ports::Clock as _;
use authmesh_proto::crypto::SealKeyId;
use authmesh_proto::time::Unix;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::issue_time::MAX_CUTOFF_WAIT;
use crate::access::Access;
use crate::cache::{CachedRecord, MAX_ROWS, RecordCache};
use crate::error::Error;
use crate::new::{HOUR, NewToken, TokenType, reject_plural};
use crate::record::{Record, SESSION, SIGNING_KEY, Secret, with_json_field};
use crate::refresh::{Chain, Tags};
use crate::signing::{Claims, SigningKeys};
use crate::store::{Row, Store, StoreError, list_all};
use crate::table::{self, Table};
use crate::uses::{MAC_KEYS_FIELD, MacKeys};
use crate::value::{TokenId, Value, ValueKind, digest, random};

pub use import::{ImportOutcome, ImportedKey, import_keys};
pub use keys::RotationOutcome;
pub use links::Consumption;
pub use restored::{EarlierRevocation, RestoreOutcome, revoke_keys_again};
pub use revoke::RevokeOutcome;
pub use revoked::{RevocationTarget, ScanReport};
pub use sign_out::RemoteRecords;
pub use unused::UnusedPage;

/// Revoking a session also revokes its access tokens that are issued up to this many seconds later.
const REVOCATION_LEAD_SECS: Unix = 240;
/// The limit for that lead: a node rejects a revocation whose cutoff is 5 minutes or more ahead of its own clock.
const MAX_REVOCATION_LEAD_SECS: Unix = 299;
/// Limit on new single-use links and one-time codes for one owner (a user) and purpose (such as `reset`).
const MAX_LINKS_PER_HOUR: u32 = 5;
const DELETE_BATCH_ROWS: u32 = 5000;

/// Creates, verifies and revokes the tokens of a table on one node. Cheap to clone.
#[derive(Clone)]
pub struct Tokens(Arc<Inner>);

struct Inner {
    table: Table,
    signing: Arc<SigningKeys>,
    mesh: AuthMesh,
    /// The cache of records. Writes go through it, so that they invalidate it.
    cache: RecordCache,
    api_key_issuer: String,
    /// Notified when the current signing key was revoked as compromised, so that the next key is read at once.
    signing_key_revoked: Notify,
}

/// A reference to [`Tokens`] that is set later, because the code that verifies API keys has to be created first.
#[derive(Debug, Default)]
pub(crate) struct TokensHandle(RwLock<Weak<Inner>>);

impl TokensHandle {
    fn set(&self, tokens: &Tokens) {
        *self.0.write() = Arc::downgrade(&tokens.0);
    }

    pub(crate) fn get(&self) -> Option<Tokens> {
        let inner = self.0.read().upgrade();
        inner.map(Tokens)
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens")
            .field("table", &self.0.table)
            .finish_non_exhaustive()
    }
}

/// A token that was just issued.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The token's ID.
    pub id: TokenId,
    /// The secret that the holder presents. The table does not store it, so it is available only here.
    pub value: Value,
    /// The token's record.
    pub record: Record,
    /// The settings of a session's access tokens. For the server's token API.
    #[doc(hidden)]
    pub access: Option<Access>,
    /// The time of the creation or refresh, which becomes the `iat` of a session's access token.
    issued_at: Unix,
}

impl IssuedToken {
    /// Builds the claims of an access token for [`Tokens::sign`], from this token's owner, scopes and session.
    /// The access token expires no later than this token.
    pub fn claims(&self, audience: impl Into<String>) -> Claims {
        let claims = Claims::new(&self.record.owner, audience)
            .scopes(&self.record.scopes)
            .expiring_by(self.record.expires_at);
        if self.record.kind == SESSION {
            claims.for_session(self.id).dated(self.issued_at)
        } else {
            claims
        }
    }
}

impl Tokens {
    pub(crate) async fn start(table: Table, signing: Arc<SigningKeys>, mesh: AuthMesh) -> Result<Self, Error> {
        let cache = RecordCache::new(&mesh, Arc::clone(&table.store))?;
        let api_key_issuer = table::api_key_issuer(signing.issuer());
        if !mesh.issuers().any(|issuer| issuer == api_key_issuer) {
            return Err(Error::Invalid(
                "this node was built without the table: use Builder::tokens".into(),
            ));
        }
        table.clock.follow_node(mesh.clock_correction());
        let tokens = Self(Arc::new(Inner {
            table,
            signing,
            mesh,
            cache,
            api_key_issuer,
            signing_key_revoked: Notify::new(),
        }));
        tokens.0.table.tokens_handle.set(&tokens);
        tokens.join_sign_outs();
        tokens.start_background_tasks().await;
        Ok(tokens)
    }

    /// The `iss` of the tokens that are signed here.
    #[must_use]
    pub fn issuer(&self) -> &str {
        self.0.signing.issuer()
    }

    /// The issuer name under which API keys are verified. Their verdicts show it in place of an `iss`.
    #[must_use]
    pub fn issuer_of_api_keys(&self) -> &str {
        &self.0.api_key_issuer
    }

    /// The database's error, if a call has failed and the database still does not work. After a failure, this probes
    /// the database and waits up to 2 s for the result.
    pub async fn database_error(&self) -> Option<StoreError> {
        let table = &self.0.table;
        let error = table.failures.probe_if_failed(&table.store).await;
        self.0
            .mesh
            .set_database_error(error.as_ref().map(ToString::to_string).as_deref());
        error
    }

    fn store(&self) -> &Arc<dyn Store> {
        &self.0.table.store
    }

    async fn list_all(&self, owner: &str, kind: Option<&str>) -> Result<Vec<Row>, StoreError> {
        list_all(&**self.store(), owner, kind).await
    }

    /// The time, corrected for the skew of this node's clock against those of Redis and the database.
    fn now(&self) -> Unix {
        self.0.table.clock.now().wall
    }

    /// The issue time up to which a revocation covers tokens. It is in the future, so that a concurrent refresh cannot
    /// escape, but no more than [`MAX_REVOCATION_LEAD_SECS`] ahead of the node's time.
    fn revocation_cutoff(&self) -> Unix {
        (self.now() + REVOCATION_LEAD_SECS).min(self.0.table.clock.node_time().wall + MAX_REVOCATION_LEAD_SECS)
    }

    /// Fails if this node's clock is so far behind that a revocation could not cover all tokens issued so far.
    fn check_clock(&self) -> Result<(), Error> {
        let lag_secs = self.now().saturating_sub(self.0.table.clock.node_time().wall);
        if lag_secs + REVOCATION_LEAD_SECS > MAX_REVOCATION_LEAD_SECS {
            return Err(Error::unavailable(format!(
                "the clock of this node is {lag_secs} s behind, so newer tokens would stay valid: correct the clock, or \
                 use another node"
            )));
        }
        Ok(())
    }

    /// Creates a token. Its value is returned only once.
    ///
    /// A revocation of a user covers its whole second. Right after one, this call waits for up to 2 s, so that
    /// the new token is valid.
    ///
    /// Cancel safety: the token may exist, but its value is lost.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a limit is exceeded. [`Error::TooMany`] after 5 links or codes in an hour for one owner
    /// and purpose. [`Error::Unavailable`] if a revocation would still cover the token.
    pub async fn create(&self, new: NewToken) -> Result<IssuedToken, Error> {
        let kind = new.token_type.as_str();
        let result = match new.token_type {
            TokenType::ApiKey | TokenType::Session => self.create_inner(new).await,
            // These take further steps after their insertion.
            TokenType::Link | TokenType::Code => {
                self.run_to_end("creation of a link or code", None, |tokens| async move {
                    tokens.create_inner(new).await
                })
                .await
            }
        };
        self.count_call("create", kind, result)
    }

    /// Runs the steps of a change to their end, even if the caller gives up. See [`AuthMesh::run_to_end`].
    async fn run_to_end<T, F>(
        &self,
        change: &'static str,
        target: Option<&str>,
        steps: impl FnOnce(Self) -> F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let steps = Box::pin(steps(self.clone()));
        self.0.mesh.run_to_end(change, target, steps).await?
    }

    /// Counts a call in the metrics, and returns its result unchanged.
    fn count_call<T>(&self, operation: &'static str, kind: &'static str, result: Result<T, Error>) -> Result<T, Error> {
        self.0.table.metrics.record_call(operation, kind, &result);
        result
    }

    async fn create_inner(&self, new: NewToken) -> Result<IssuedToken, Error> {
        let store = self.store();
        let (mut row, mut value) = self.generate_row(&new, self.now())?;
        let access = new.row_data.access.as_ref();
        self.check_access(&row, access)?;
        let deadline = Instant::now() + MAX_CUTOFF_WAIT;
        let now = self.record_time(&row, access, row.created_at, deadline).await?;
        if now != row.created_at {
            (row, value) = self.generate_row(&new, now)?;
        }

        let is_rate_limited = matches!(new.token_type, TokenType::Link | TokenType::Code);
        let earlier_rows = if is_rate_limited {
            self.check_link_rate_limit(&row, now).await?
        } else {
            Vec::new()
        };

        let id = row.id;
        let record = Record::from(row.clone());
        let writer = Arc::clone(store);
        let new_row = row.clone();
        let insert = async move { writer.insert(&new_row).await };
        if !self.0.cache.write_and_invalidate(&row.owner, insert).await? {
            return Err(Error::unavailable(
                "the random ID of the token already exists; try again",
            ));
        }

        // Concurrent calls may have passed the first check too. If the limit is now exceeded, revoke the new token.
        if is_rate_limited && let Err(error) = self.check_link_rate_limit(&row, now).await {
            let revoked_row = Row {
                version: row.version + 1,
                ended_at: Some(now),
                ..row
            };
            store.swap(&revoked_row).await?;
            return Err(error);
        }

        // Creation times cannot order two codes of one second, so a code revokes those before it.
        if new.token_type == TokenType::Code {
            for earlier in earlier_rows {
                if earlier.is_live(now) && matches!(Secret::from_row(&earlier), Some(Secret::Code { .. })) {
                    self.set_ended_at(earlier).await?;
                }
            }
        }

        Ok(IssuedToken {
            id,
            value,
            record,
            access: new.row_data.access,
            issued_at: now,
        })
    }

    /// Returns the other links and codes of the last hour that have this owner and purpose.
    async fn check_link_rate_limit(&self, row: &Row, now: Unix) -> Result<Vec<Row>, Error> {
        let store = self.store();
        let hour = HOUR.as_secs();
        let mut rows = store.list(&row.owner, Some(&row.kind), MAX_LINKS_PER_HOUR + 1).await?;
        rows.retain(|other| other.id != row.id && now < other.created_at.saturating_add(hour));
        if rows.len() < MAX_LINKS_PER_HOUR as usize {
            return Ok(rows);
        }
        let oldest_at = rows.iter().map(|other| other.created_at).min().unwrap_or(now);
        let retry_after = Duration::from_secs((oldest_at + hour).saturating_sub(now));
        Err(Error::TooMany { retry_after })
    }

    fn generate_row(&self, new: &NewToken, now: Unix) -> Result<(Row, Value), Error> {
        let mut row = new.to_row(now, random()?)?;
        let (value, secret, key_id) = self.generate_secret(new, row.id)?;
        row.secret = secret.to_bytes();
        if let Some(key_id) = key_id {
            // Records which key of the key ring is needed to verify this token.
            row.data = with_json_field(&row.data, MAC_KEYS_FIELD, MacKeys::new(row.version, &[key_id]));
        }
        Ok((row, value))
    }

    /// Generates a token's value. Also returns what the table stores to verify the value (`Secret`). Codes and refresh
    /// tokens use a MAC, so the third element is the ID of the key-ring key that computed it.
    fn generate_secret(&self, new: &NewToken, id: TokenId) -> Result<(Value, Secret, Option<SealKeyId>), Error> {
        let value_format = &self.0.table.brand;
        let with_digest = |kind| {
            let value = value_format.encode_secret(kind, id, &random()?);
            let digest = digest(&value);
            Ok((value, Secret::Digest(digest), None))
        };

        match new.token_type {
            TokenType::ApiKey => with_digest(ValueKind::Key),
            TokenType::Link => with_digest(ValueKind::Link),
            TokenType::Code => {
                let (value, secret, key_id) = self.new_code(id)?;
                Ok((value, secret, Some(key_id)))
            }
            TokenType::Session => {
                // Each refresh token contains its own random tag and that of its predecessor. The first token has no
                // predecessor.
                let tags = Tags {
                    parent: [0; 8],
                    own: random()?,
                };
                // `retry_for` limits how long a refresh can be retried. It is stored as 0 for the default.
                let retry_for = new
                    .retry_for
                    .map_or(0, |time| u32::try_from(time.as_secs()).unwrap_or(u32::MAX).max(1));
                let (value, key_id) = self.build_refresh_token(id, tags)?;
                let chain = Chain::new(tags.own, retry_for);
                Ok((value, Secret::Session(chain), Some(key_id)))
            }
        }
    }

    /// Returns the record with this ID, from the cache if possible.
    ///
    /// # Errors
    /// When the record is not cached and the database is unavailable.
    pub async fn get(&self, id: TokenId) -> Result<Option<Record>, Error> {
        Ok(self.0.cache.by_id(id).await?.map(|cached| cached.record))
    }

    /// Returns a token's owner without the database, for example to check it before [`Tokens::revoke`] in an outage.
    /// The cache has the owners of the API keys that are in use, and of the records that [`Tokens::get`] has read.
    pub async fn cached_owner(&self, id: TokenId) -> Option<String> {
        self.0.cache.cached_owner(id, self.now()).await
    }

    pub(crate) async fn remember_key_owner(self, id: TokenId, owner: String) {
        self.0.cache.remember_key_owner(id, owner, self.now()).await;
    }

    /// Lists up to 1,000 API keys, sessions, links and codes of an owner, newest first, even if revoked or consumed.
    /// The list may come from the cache, so it may not show the uses and refreshes of the last hour.
    ///
    /// # Errors
    /// As [`Tokens::get`].
    pub async fn list(&self, owner: &str) -> Result<Vec<Record>, Error> {
        let cached_records = self.0.cache.by_owner(owner).await?;
        Ok(cached_records.iter().map(|cached| cached.record.clone()).collect())
    }

    /// Like [`Tokens::list`], for one kind: `api-key`, `session`, `link`, `code`, or a purpose such as `reset`.
    ///
    /// # Errors
    /// As [`Tokens::get`]. [`Error::Invalid`] for a plural, such as `sessions`.
    pub async fn list_kind(&self, owner: &str, kind: &str) -> Result<Vec<Record>, Error> {
        reject_plural(kind)?;
        self.list_matching(owner, |cached| cached.has_kind(kind)).await
    }

    /// Like [`Tokens::list_kind`] or, without a kind, [`Tokens::list`], but omits the tokens that are revoked, consumed
    /// or expired.
    ///
    /// # Errors
    /// As [`Tokens::list_kind`].
    pub async fn list_live(&self, owner: &str, kind: Option<&str>) -> Result<Vec<Record>, Error> {
        kind.map_or(Ok(()), reject_plural)?;
        let now = self.now();
        let matches =
            |cached: &CachedRecord| cached.record.is_live(now) && kind.is_none_or(|kind| cached.has_kind(kind));
        self.list_matching(owner, matches).await
    }

    async fn list_matching(&self, owner: &str, matches: impl Fn(&CachedRecord) -> bool) -> Result<Vec<Record>, Error> {
        let mut records = self.0.cache.by_owner(owner).await?;
        // The cache has only the newest records, so many sessions would hide an old API key.
        if records.len() >= MAX_ROWS {
            let rows = self.list_all(owner, None).await?.into_iter();
            records = Arc::new(
                rows.filter(|row| row.kind != SIGNING_KEY)
                    .map(CachedRecord::from)
                    .collect(),
            );
        }
        let matching = records.iter().filter(|cached| matches(cached)).take(MAX_ROWS);
        Ok(matching.map(|cached| cached.record.clone()).collect())
    }
}
