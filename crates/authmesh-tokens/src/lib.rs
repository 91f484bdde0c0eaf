//! A *token record* is a row in one table of your database, for a token that authmesh issues: an API key, a single-use
//! link (such as for a password reset), a one-time code or a session with refresh tokens. The table also stores signing
//! keys.
//!
//! ```no_run
//! # #[cfg(feature = "sql")] mod doc {
//! # use authmesh_core as authmesh;
//! use authmesh::AuthMesh;
//! use authmesh_tokens::{NewToken, Table, WithTokens as _};
//!
//! # async fn doc() -> Result<(), Box<dyn std::error::Error>> {
//! let table = Table::open("postgres://auth@db.internal/auth", "/etc/auth/tokens-ring.toml").await?;
//! let mesh = AuthMesh::builder().tokens(&table, "https://auth.example.com", "orders-api").start().await?;
//! let tokens = table.tokens(&mesh).await?;
//!
//! let key = tokens.create(NewToken::api_key("alice").scopes(["read"])).await?;
//! mesh.verifier().verify(&key.value).await?; // verified and cached like any other token
//! tokens.revoke(key.id).await?; // revokes the key on every node
//! # Ok(()) }}
//! ```
//!
//! | kind | created by | used by |
//! | --- | --- | --- |
//! | API key | [`NewToken::api_key`] | the verifier, and every layer, extractor and proxy |
//! | link | [`NewToken::link`] | [`Tokens::peek`], [`Tokens::consume`], `Tokens::consume_in` |
//! | code of six digits | [`NewToken::code`] | [`Tokens::consume_code`] |
//! | session with refresh tokens | [`NewToken::session`] | [`Tokens::refresh`] |
//! | access token (JWT) | [`Tokens::sign`] | the verifier, and everyone who reads [`Tokens::jwks`] |
//!
//! If a node crashes in the middle of an operation, it leaves one of these states:
//!
//! | operation | state after a crash |
//! | --- | --- |
//! | create | nothing, or a record whose value was never returned |
//! | consume | the link still works, or it is used up and its side effect ([`NewToken::also_revokes`] revokes tokens) is done |
//! | refresh | the refresh token can be exchanged again |
//! | revoke | every node rejects the token, and another node marks the token's record as revoked |
//! | replace a compromised signing key | all nodes can still sign and verify; repeat the call |
//!
//! Nothing that is stored in the table or in Redis can be used as a token. Revocations go to all nodes first, then to
//! the database. See `docs/token-records.md`.
//!
//! Statements run at `READ COMMITTED`, whatever the database's default. Only `consume_in` uses the level of your
//! transaction. Behind a pooler, each statement takes four round trips instead of one.
//!
//! A sign-out waits up to 2 s for the database, and a list gets that time for each 64 sign-outs. If the cutoff's second
//! has passed by then, the node revokes the sessions' target again, and each API key by its ID. It paces these
//! revocations for up to 8 s, and waits for them with a deadline of their own. In a bulk sign-out, they count toward
//! its rate.
#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod access;
mod cache;
mod clock;
mod elsewhere;
mod error;
mod failures;
mod key_queries;
mod metrics;
mod new;
mod record;
mod refresh;
mod ring;
mod signing;
mod source;
mod store;
mod table;
mod tokens;
mod uses;
mod value;

pub use error::{Error, PartialEffect, Refusal};
pub use new::NewToken;
pub use record::Record;
pub use signing::{Claims, SigningAlgorithm};
#[cfg(feature = "sql")]
pub use store::{Connection, SqlStore};
pub use store::{MemoryStore, NEVER, Row, Store, StoreError, Sweep, conformance};
pub use table::{Audiences, Table, WithTokens};
pub use tokens::{
    EarlierRevocation, ImportedKey, IssuedToken, RestoreOutcome, RevocationTarget, RevokeOutcome, RotationOutcome,
    Tokens, UnusedPage,
};
pub use uses::{KeyUse, KeyUses};
pub use value::{ParseTokenIdError, TokenId, Value};

/// Items that only authmesh's own crates share. The SDK does not export them, and any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::access::Access;
    pub use crate::elsewhere::Elsewhere;
    pub use crate::record::SERVICE_SCOPE_PREFIX;
    pub use crate::store::PostgresUrl;
    pub use crate::tokens::{Consumption, ImportOutcome, RemoteRecords, ScanReport, import_keys, revoke_keys_again};
    pub use crate::value::{MAX_PREFIX_BYTES, is_valid_prefix};
}
