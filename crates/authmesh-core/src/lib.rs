//! The engine of authmesh, a distributed, cluster-aware auth cache.
//!
//! Each instance of a service is a *node*. A node verifies a token once and keeps the result, the *verdict*, in its
//! in-process L1 cache. The nodes share an L2 cache, and one node fetches each issuer's JWKS for the whole cluster
//! (single-flight). A revocation takes effect on every node.
//!
//! Most services depend on the `authmesh` crate instead, which adds the adapters for identity providers, Redis, SWIM
//! gossip and web frameworks.
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! use std::sync::Arc;
//! use authmesh::{AuthMesh, Rules, Subject};
//! # async fn doc(keys: Arc<dyn authmesh::ports::KeySource>, token: &str) -> Result<(), Box<dyn std::error::Error>> {
//! let mesh = AuthMesh::builder()
//!     .issuer("https://login.example.com", keys, Rules::for_audiences(["orders-api"]))
//!     .start()
//!     .await?;
//!
//! let verdict = mesh.verifier().verify(token).await?;
//! println!("hello, {}", verdict.subject().unwrap_or("nobody"));
//!
//! mesh.revoke(Subject::new("https://login.example.com", "alice")).why("password changed").await?;
//! mesh.shutdown().await;
//! # Ok(()) }
//! ```
//!
//! `keys` comes from `authmesh-oidc` (`HttpKeySource::discover`). If you already have the JWKS, use
//! [`memory::FixedKeys`].
//!
//! # What a revocation covers
//!
//! Revoking a subject, a session, a client, a signing key or an issuer invalidates every matching token whose `iat` is
//! at or before the revocation's cutoff time, `not_before`.
//!
//! - Both times are whole seconds in the **issuer's** time. The cutoff is the node's time for that issuer. A later
//!   clock of Redis or of the issuer, or a later accepted `iat`, moves it by at most 5 minutes.
//! - A token issued **in the same second** is revoked too. Issue a replacement in a later second than
//!   [`Receipt::not_before`].
//! - A matching token without `iat` is revoked.
//! - The revocation of a single token or `jti` applies regardless of when the token was issued.
//! - A later revocation never restores a token that an earlier revocation covers.
//!
//! # Streams and sockets
//!
//! A stream or socket that outlives its request should wait for [`Verification::revoked`] alongside its work, and close
//! when that future completes. Call [`AuthMesh::begin_shutdown`] when the process has to stop. The call completes these
//! futures, so that the server does not have to wait for open streams.
//!
//! # What a cache hit checks
//!
//! The cache key is the whole token plus the policy. On each hit, the node checks:
//!
//! - the token's validity period
//! - the age of the verdict and the age of the JWKS
//! - that the entry was not invalidated, and the token not revoked
//! - that the issuer still publishes the signing key
//! - the lease, which shows that the node is *coherent*: it can prove that it has every revocation
//!
//! If nothing has changed, each check is one comparison. A node whose lease has expired is *blind*, and [`WhenBlind`]
//! decides what it does.
#![forbid(unsafe_code)]
#![deny(missing_docs)]
// Some counters are read only by the OpenTelemetry metrics.
#![cfg_attr(not(feature = "opentelemetry"), allow(dead_code))]

// The layers, from the top. A module imports only from the modules after it, which `cargo xtask lint` checks.
//   mesh:    meter, builder, handle, observer, review, cleanup
//   setup:   variables, redis_note, certificates, validity, key_files, reload, secrets, public_keys, file, host, values, units
//   revoke:  sign_out, logout, revoker, follow
//   verify:  verifier, possession, misses, verdict, recheck, introspection, issuer, offline, claims, policy
//   cluster: snapshot, cache, capacity, node, l2, pace, l1
//   base:    problems, reports, telemetry, keyring, text, error, thread, limits, atomic_file

/// The builder and handle of a node, with its metrics and consistency checks.
mod mesh {
    pub(crate) mod builder;
    pub(crate) mod cleanup;
    pub(crate) mod handle;
    #[cfg(feature = "opentelemetry")]
    pub(crate) mod meter;
    pub(crate) mod observer;
    pub(crate) mod review;
}

/// Reads a node's settings and files. For authmesh's own crates, so that the server and the SDK share this code.
#[doc(hidden)]
pub mod setup {
    #[cfg(feature = "certificates")]
    pub mod certificates;
    pub mod file;
    pub mod host;
    pub mod key_files;
    mod public_keys;
    pub mod redis_note;
    pub mod reload;
    pub mod secrets;
    pub mod units;
    #[cfg(feature = "certificates")]
    pub mod validity;
    pub mod values;
    pub mod variables;
}

/// Revokes tokens on every node. [`revoker`](revoke::revoker) submits revocations to the node.
mod revoke {
    pub(crate) mod follow;
    pub(crate) mod logout;
    pub(crate) mod revoker;
    pub mod sign_out;
}

/// Token verification. [`verifier`](verify::verifier) is the entry point.
mod verify {
    pub(crate) mod claims;
    pub(crate) mod introspection;
    pub(crate) mod issuer;
    pub(crate) mod misses;
    pub mod offline;
    pub(crate) mod policy;
    pub mod possession;
    pub(crate) mod recheck;
    pub(crate) mod verdict;
    pub(crate) mod verifier;
}

/// The L1 and L2 caches, and the node that keeps them coherent. Nothing here verifies a token.
mod cluster {
    pub(crate) mod cache;
    pub(crate) mod capacity;
    pub(crate) mod l1;
    pub(crate) mod l2;
    pub(crate) mod node;
    pub(crate) mod pace;
    pub(crate) mod snapshot;
}

/// Errors, telemetry and utilities that all other layers use.
mod base {
    pub(crate) mod atomic_file;
    pub(crate) mod error;
    pub mod keyring;
    pub(crate) mod limits;
    pub(crate) mod problems;
    pub(crate) mod reports;
    pub(crate) mod telemetry;
    pub mod text;
    pub(crate) mod thread;
}

/// Items that only authmesh's own crates share. The SDK does not export them, and any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::base::atomic_file::replace_file;
    pub use crate::base::problems::{PROBLEM_KINDS, ProblemKind, ProblemLine};
    pub use crate::base::reports::{Outage, Topic, client_address, without_tokens};
    pub use crate::base::telemetry::{RolloutCounters, RolloutResult};
    pub use crate::base::text::{self, claim_text};
    pub use crate::cluster::cache::{insert_with_outcome, invalidate_tags, remote};
    pub use crate::cluster::pace::{MAX_TURNS, Turn};
    pub use crate::mesh::builder::implicit_snapshot::{with_former_snapshot, with_implicit_snapshot};
    pub use crate::mesh::handle::{await_turn, try_take_turn};
    pub use crate::revoke::follow::{CacheTerms, Follower, FollowerCall, FollowerRules};
    pub use crate::revoke::revoker::API_KEYS_SUFFIX;
    pub use crate::revoke::sign_out;
    pub use crate::verify::claims::check_unsigned_payload;
    pub use crate::verify::verifier::RetainedVerification;
    pub use crate::verify::verifier::{Refusal, TokenWatch};
    pub use authmesh_proto::write::insert::InsertOutcome;
}

#[doc(hidden)]
pub use authmesh_proto as proto;

#[doc(inline)]
pub use authmesh_jose as jose;
#[doc(inline)]
pub use authmesh_ports::{clock, memory, ports};
pub use authmesh_proto::crypto::{KeyRing, KeyRingError};
pub use authmesh_proto::gossip::GossipConfig;
pub use authmesh_proto::keys::KeyPolicy;
pub use authmesh_proto::log_reader::LogReaderConfig;
pub use base::error::{BatchError, BuildError, CacheError, Fault, RevokeError, VerifyError, WriteError};
pub use base::keyring;
pub use base::problems::{Problem, Severity};
pub use base::telemetry::{
    Counts, Latency, LatencyHistogram, Metric, MetricAttribute, MetricKind, NamespaceStats, metrics,
};
pub use cluster::cache::{Cache, CacheRead, CacheValue, ChangeResult, Namespace, WriteOptions, WriteOutcome};
pub use cluster::capacity::CacheMemory;
pub use cluster::node::{Coherence, GossipHealth, GossipStats, Member, WhenBlind};
pub use mesh::builder::{Builder, OwnTokens};
pub use mesh::cleanup::CleanupCounts;
pub use mesh::handle::{AuthMesh, Health, RedisHealth, Stats, Status, Validations};
pub use mesh::observer::{
    ComparisonCounts, ConsistencyReport, Findings, Inconsistency, InconsistencyDetail, ObserveError, ObserveOptions,
};
pub use revoke::logout::{LogoutError, LogoutRules};
pub use revoke::revoker::{
    BulkProgress, BulkRevocation, Claim, Client, CommitState, Confirm, Confirmer, JwtId, ParseRevocationIdError,
    PendingRevocation, Receipt, RevocationBatch, RevocationId, RevocationInfo, RevocationPage, RevocationQuery,
    RevocationRequest, Session, SigningKey, Subject, Target, Token, WholeIssuer,
};
pub use revoke::sign_out::{
    Effect as SignOutEffect, EffectStatus, PendingSignOut, ProviderResponse, ProviderSessions, SignOutError,
    SignOutProvider, SignOutReceipt,
};
pub use setup::secrets::SecretEncoding;
pub use verify::claims::{NamedClaims, RevocationWarning, claim_has};
pub use verify::introspection::{UpstreamRules, UpstreamStatus};
pub use verify::issuer::{IssuerStatus, IssuerTemplate, SigningKeys};
pub use verify::misses::{MissCause, MissReport};
pub use verify::policy::{ClaimNames, ClaimRule, Policy, Rules};
pub use verify::recheck::RecheckStatus;
pub use verify::verdict::{ClaimsError, EndReason, Level, Outcome, Verdict, Verification, VerifiedBy};
pub use verify::verifier::{
    AgeLimit, Decision, ExplainedBinding, ExplainedIssuer, ExplainedKey, ExplainedProvider, ExplainedRecheck,
    ExplainedRevocation, ExplainedTime, Explanation, Verifier,
};
pub use verify::{offline, possession};
