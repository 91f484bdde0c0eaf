//! Signing keys: when an issuer's JWKS is fetched, which node fetches it, and how long it is trusted.
//!
//! | part | what it decides |
//! | --- | --- |
//! | [`KeyPolicy`] | the settings, their defaults, and which of them contradict each other |
//! | [`KeyMachine`] | one per issuer and node: **when** a newer JWKS is needed ([`RefreshRequest`]), what token verifications do until then ([`CallerAction`]), and how long the current JWKS is trusted |
//! | [`KeyRefresh`] | one per refresh: **how** the node gets the newer JWKS, so that only one node of the cluster calls the issuer |
//! | [`KnownGenerations`] | which version a fetched JWKS gets |
//! | [`JwksRecord`], [`FetchRecord`] | the JWKS and the outcome of its last fetch, as nodes share them in encrypted form |
//!
//! None of them does I/O: time and random numbers are arguments, and `authmesh-core` executes the actions they return.
//!
//! - A JWKS is refreshed before its normal lifetime ends, so a verification never waits while the JWKS is usable.
//! - An unknown `kid` causes a refresh, within a rate limit, the *budget*. If the limit is reached, the verification
//!   immediately gets "unavailable", and never "unknown key".
//! - A failed signature causes a background refresh, within the same budget, because the issuer may have replaced a key
//!   and kept its `kid`. The verification fails immediately.
//! - A `kid` that is missing from a fresh JWKS is negatively cached for a short time.
//! - A JWKS is trusted up to a hard maximum age, even if the issuer is down or nodes restart.
//! - A JWKS has a cluster-wide version, its *JWKS generation*. The newest one is announced to all nodes, so an older
//!   JWKS cannot return.
//! - The *fetch record* in L2 tells the other nodes how the last fetch ended.
//! - Without L2, an issuer's *owners* fetch for the cluster. They are chosen by hashing.

mod generation;
mod machine;
mod messages;
mod policy;
mod refresh;
#[cfg(test)]
mod tests;
pub(crate) mod wait;

pub use generation::{AssignedGeneration, KnownGenerations};
pub use machine::{CallerAction, KeyMachine, RefreshOutcome, RefreshReason, RefreshRequest};
pub use messages::{FetchRecord, JwksRecord, JwksRequest, JwksResponse, MAX_DOCUMENT_BYTES, MAX_ETAG_BYTES};
pub use policy::{KeyPolicy, PolicyConflict};
pub use refresh::{
    Action, FetchOutcome, FetchState, Input, KeyRefresh, LockOutcome, NoJwks, RefreshConfig, SharedJwks, Source,
};

/// The longest `kid` that is looked up, in bytes. A longer one counts as an unknown key.
pub const MAX_KID_BYTES: usize = 256;

/// The `kid` that a refresh wants after a failed signature. No `kid` identifies a replaced key, so any JWKS that was
/// fetched later than the current one satisfies the refresh. In a [`JwksRequest`], it makes the member charge its fetch
/// to the rate limit for unknown `kid`s.
pub const REPLACED_KID: &str = "\0";
