//! authmesh is a distributed, cluster-aware auth cache. It verifies access tokens inside your service, caches the
//! results, and revokes tokens on every instance of the service (every *node*).
//!
//! - Each node has an in-process L1 cache, and the nodes share an L2 cache in Redis.
//! - Revocations reach the other nodes through Redis sharded pub/sub and SWIM gossip.
//! - JWKS fetches are single-flight: one node fetches the signing keys for the whole cluster.
//! - While the identity provider is unavailable, nodes keep using the cached signing keys (stale-serve).
//!
//! Add the dependency to a project next to your clone of `authmesh`:
//!
//! ```toml
//! [dependencies]
//! authmesh = { path = "../authmesh/crates/authmesh", features = ["axum", "oidc", "redis"] }
//! axum = "0.8"
//! tokio = { version = "1", features = ["macros", "net", "rt-multi-thread"] }
//! ```
//!
//! ```no_run
//! use authmesh::axum::Auth;
//! use authmesh::prelude::*;
//! use authmesh::{AuthMesh, Rules};
//! use axum::extract::State;
//! use axum::http::StatusCode;
//! use axum::routing::{get, post};
//! use axum::Router;
//!
//! const ISSUER: &str = "https://login.example.com";
//!
//! async fn hello(auth: Auth) -> String {
//!     format!("hello, {}", auth.subject().unwrap_or("somebody"))
//! }
//!
//! /// Every token of the caller is rejected from now on, by every instance.
//! async fn sign_out(State(mesh): State<AuthMesh>, auth: Auth) -> StatusCode {
//!     match mesh.sign_out_user(&auth).why("signed out").await {
//!         Ok(_) => StatusCode::NO_CONTENT,
//!         Err(_) => StatusCode::SERVICE_UNAVAILABLE,
//!     }
//! }
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let mesh = AuthMesh::builder()
//!         .oidc(ISSUER, Rules::for_audiences(["orders-api"]))
//!         .redis("rediss://redis.internal:6379")
//!         .key_ring_file("/etc/authmesh/ring.toml")
//!         .start()
//!         .await?;
//!     let app = Router::new()
//!         .route("/", get(hello))
//!         .route("/sign-out", post(sign_out))
//!         .layer(mesh.layer())
//!         .with_state(mesh.clone());
//!     axum::serve(tokio::net::TcpListener::bind("127.0.0.1:8080").await?, app).await?;
//!     mesh.leave().await;
//!     Ok(())
//! }
//! ```
//!
//! All nodes need the same *key ring*: a file with the secret keys that encrypt and authenticate what the nodes
//! exchange and store. Create it once, with [`RingFile`](keyring::RingFile) or `authmesh keyring generate`. A node
//! without Redis and without gossip has only its own revocations, and needs no key ring.
//!
//! # Where to start
//!
//! | item | purpose |
//! | --- | --- |
//! | [`AuthMesh::builder`], [`Builder`] | configure a node |
//! | [`WithEnvironment::join_from_env`] | join the cluster that the server's environment variables describe |
//! | [`Rules`] | define which tokens of an issuer are accepted |
//! | [`prelude`] | `use authmesh::prelude::*;` adds `.oidc(..)`, `.redis(..)` and `.layer()` |
//! | `axum::Auth`, `actix::Auth` | extract the authenticated caller in a handler |
//! | `tower::RoutePolicy` | require scopes, roles or freshness on a route, or make the route public |
//! | [`AuthMesh::revoke`] | revoke a [`Subject`], a [`Session`] or a [`Token`] |
//! | [`AuthMesh::verifier`] | verify a token yourself, and get a [`Verdict`] (the cached result, with the claims) |
//! | [`AuthMesh::cache`], [`Cache`] | cache your own data in L1 and L2, with cluster-wide invalidation |
//! | [`AuthMesh::is_ready`] | implement a readiness probe |
//! | [`AuthMesh::leave`] | leave the cluster after the last request |
//!
//! # Features
//!
//! | feature | adds | purpose |
//! | --- | --- | --- |
//! | `axum` | `authmesh::axum`, `authmesh::tower` | extractors and the layer for axum 0.8 |
//! | `actix` | `authmesh::actix`, `authmesh::tower` | middleware and extractors for actix-web 4 |
//! | `tonic` | `authmesh::tower` | the layer for gRPC and other `tower` services |
//! | `oidc` | `authmesh::oidc` | identity providers: discovery, JWKS, opaque tokens, presets |
//! | `redis` | `authmesh::redis` | clustering through Redis: revocation log, pub/sub and the L2 cache |
//! | `gossip` | `authmesh::gossip` | clustering through SWIM gossip between the nodes |
//! | `tokens` | `authmesh::tokens` | API keys, single-use links, sessions and signing keys in PostgreSQL or SQLite |
//! | `opentelemetry` | `Builder::meter` | metrics and distributed tracing; on by default |
//! | `testkit` | `authmesh::testkit` | in-memory nodes, a mock issuer, a controllable clock and fault injection for your tests |
//!
//! [`prelude`] has the traits that add methods to [`Builder`] and [`AuthMesh`].
#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod environment;
mod off; // Placeholders for the methods of disabled features, so that the compiler's error names the feature.

pub use environment::WithEnvironment;

// Every export is a promise, so this file lists them and has no globs.

#[doc(inline)]
pub use authmesh_core::{
    AgeLimit, AuthMesh, BatchError, BuildError, Builder, BulkProgress, BulkRevocation, Cache, CacheError, CacheMemory,
    CacheRead, CacheValue, ChangeResult, Claim, ClaimNames, ClaimRule, ClaimsError, CleanupCounts, Client, Coherence,
    CommitState, ComparisonCounts, Confirm, Confirmer, ConsistencyReport, Counts, Decision, EffectStatus, EndReason,
    ExplainedBinding, ExplainedIssuer, ExplainedKey, ExplainedProvider, ExplainedRecheck, ExplainedRevocation,
    ExplainedTime, Explanation, Fault, Findings, GossipConfig, GossipHealth, GossipStats, Health, Inconsistency,
    InconsistencyDetail, IssuerStatus, IssuerTemplate, JwtId, KeyPolicy, KeyRing, KeyRingError, Latency,
    LatencyHistogram, Level, LogReaderConfig, LogoutError, LogoutRules, Member, Metric, MetricAttribute, MetricKind,
    MissCause, MissReport, NamedClaims, Namespace, NamespaceStats, ObserveError, ObserveOptions, Outcome, OwnTokens,
    ParseRevocationIdError, PendingRevocation, PendingSignOut, Policy, Problem, ProviderResponse, ProviderSessions,
    Receipt, RecheckStatus, RedisHealth, RevocationBatch, RevocationId, RevocationInfo, RevocationPage,
    RevocationQuery, RevocationRequest, RevocationWarning, RevokeError, Rules, SecretEncoding, Session, Severity,
    SignOutEffect, SignOutError, SignOutProvider, SignOutReceipt, SigningKey, SigningKeys, Stats, Status, Subject,
    Target, Token, UpstreamRules, UpstreamStatus, Validations, Verdict, Verification, VerifiedBy, Verifier,
    VerifyError, WhenBlind, WholeIssuer, WriteError, WriteOptions, WriteOutcome, claim_has, clock, jose, keyring,
    memory, metrics, offline, ports, possession,
};

// These are modules and not crate aliases. With aliases, the compiler would tell a user who forgets the prelude to
// `use authmesh::authmesh_tower::Protect`, which does not exist.

/// Middleware and extractors for actix-web 4.
///
/// Overview: [`authmesh_actix`].
#[cfg(feature = "actix")]
pub mod actix {
    #[doc(inline)]
    pub use authmesh_actix::{
        Auth, AuthError, CertificateThumbprint, Fresh, FreshWithin, Guard, MapRejection, NoClaims, OptionalAuth,
        PolicyError, Protect, Protection, ProtectionService, Rejection, RequestHead, RequestScope, RequireScope,
        RoutePolicy, StreamError, TokenSource, Watch, WatchedStream, scope,
    };
}

/// Clustering through SWIM gossip between the nodes.
///
/// Overview: [`authmesh_gossip`].
#[cfg(feature = "gossip")]
pub mod gossip {
    #[doc(inline)]
    pub use authmesh_gossip::{ConfigError, GossipConfig, PacketFilter, SwimGossip, WithSwim};
}

/// Identity providers: discovery, JWKS, opaque tokens, presets.
///
/// Overview: [`authmesh_oidc`].
#[cfg(feature = "oidc")]
pub mod oidc {
    #[doc(inline)]
    pub use authmesh_oidc::{
        AssertionAudience, ClientAuth, CredentialError, HttpClient, HttpClientBuilder, HttpClientError, HttpKeySource,
        Introspection, PrivateKeyJwt, SignOut, SignOutOutcome, SignedResponses, SigningKey, UserInfo, WithOidc,
        presets,
    };
}

/// Clustering through Redis: revocation log, pub/sub and the L2 cache.
///
/// Overview: [`authmesh_redis`].
#[cfg(feature = "redis")]
pub mod redis {
    #[doc(no_inline)]
    pub use authmesh_redis::survey;
    #[doc(inline)]
    pub use authmesh_redis::{ConnectError, RedisAdapter, RedisConfig, Secret, WithRedis, check_client_certificate};
}

/// In-memory nodes, a mock issuer, a controllable clock and fault injection for your tests.
///
/// Overview: [`authmesh_testkit`].
#[cfg(feature = "testkit")]
pub mod testkit {
    #[doc(no_inline)]
    pub use authmesh_testkit::faults;
    #[doc(inline)]
    pub use authmesh_testkit::{
        AUDIENCE, Action, Call, DEADLINE, Failure, Fault, FaultBuilder, Faults, Faulty, ISSUER, IncomingEvent,
        IssuerBuilder, JwksEndpoint, MeshBuilder, Op, OpaqueTokens, Port, Reply, SignOutStep, TestClock, TestIssuer,
        TestMesh, TestNode, TokenBuilder, eventually, fast_log_reader, forge, key_ring, with_deadline,
    };
}

/// API keys, single-use links, sessions and signing keys in PostgreSQL or SQLite.
///
/// Overview: [`authmesh_tokens`].
#[cfg(feature = "tokens")]
pub mod tokens {
    #[doc(inline)]
    pub use authmesh_tokens::{
        Audiences, Claims, Connection, EarlierRevocation, Error, ImportedKey, IssuedToken, KeyUse, KeyUses,
        MemoryStore, NEVER, NewToken, ParseTokenIdError, PartialEffect, Record, Refusal, RestoreOutcome,
        RevocationTarget, RevokeOutcome, RotationOutcome, Row, SigningAlgorithm, SqlStore, Store, StoreError, Sweep,
        Table, TokenId, Tokens, UnusedPage, Value, WithTokens, conformance,
    };
}

/// The layer for axum, tonic and other `tower` services, and building blocks for adapters to other frameworks.
///
/// Overview: [`authmesh_tower`].
#[cfg(any(feature = "actix", feature = "axum", feature = "tonic"))]
pub mod tower {
    #[cfg(feature = "axum")]
    #[doc(inline)]
    pub use authmesh_tower::axum;
    #[doc(inline)]
    pub use authmesh_tower::{
        Auth, AuthExt, CertificateThumbprint, Guard, MapRejection, NoClaims, PolicyError, Rejection, RequestHead,
        RequestScope, RequestStats, RolloutStats, RoutePolicy, TokenSource, Watch, bearer, explain, ext, guard, head,
        identity, policy, possession, proxied, rejection, respond, rollout, scope, scopes, trace, watch,
    };
    #[cfg(any(feature = "axum", feature = "tonic"))]
    #[doc(inline)]
    pub use authmesh_tower::{AuthLayer, Protect, layer};
}

#[cfg(feature = "axum")]
#[doc(inline)]
pub use authmesh_tower::axum;

/// The traits that add methods to [`Builder`], [`AuthMesh`] and requests: `use authmesh::prelude::*;`.
///
/// | method | feature |
/// | --- | --- |
/// | `Builder::join_from_env` | `redis` and `gossip`, if the cluster uses them |
/// | `Builder::oidc`, `provider` and similar methods | `oidc` |
/// | `Builder::redis` | `redis` |
/// | `Builder::swim` | `gossip` |
/// | `Builder::tokens` | `tokens` |
/// | `AuthMesh::layer`, `Extensions::auth` | `axum`, `tonic` |
/// | `AuthMesh::protect`, `AuthMesh::guard` | `actix` |
pub mod prelude {
    #[cfg(feature = "actix")]
    pub use authmesh_actix::Protect as _;
    #[cfg(feature = "gossip")]
    pub use authmesh_gossip::WithSwim as _;
    #[cfg(feature = "oidc")]
    pub use authmesh_oidc::WithOidc as _;
    #[cfg(feature = "redis")]
    pub use authmesh_redis::WithRedis as _;
    #[cfg(feature = "tokens")]
    pub use authmesh_tokens::WithTokens as _;
    #[cfg(any(feature = "axum", feature = "tonic"))]
    pub use authmesh_tower::{AuthExt as _, Protect as _};

    pub use crate::environment::WithEnvironment as _;
    #[cfg(not(feature = "actix"))]
    #[doc(hidden)]
    pub use crate::off::Actix as _;
    #[cfg(not(feature = "gossip"))]
    #[doc(hidden)]
    pub use crate::off::Gossip as _;
    #[cfg(not(any(feature = "axum", feature = "tonic")))]
    #[doc(hidden)]
    pub use crate::off::Layer as _;
    #[cfg(not(feature = "opentelemetry"))]
    #[doc(hidden)]
    pub use crate::off::Meter as _;
    #[cfg(not(feature = "oidc"))]
    #[doc(hidden)]
    pub use crate::off::Oidc as _;
    #[cfg(not(feature = "redis"))]
    #[doc(hidden)]
    pub use crate::off::Redis as _;
    #[cfg(not(feature = "tokens"))]
    #[doc(hidden)]
    pub use crate::off::Tokens as _;
}

/// Compiles the examples in the guides.
#[cfg(doctest)]
mod guides {
    #[doc = include_str!("../../../README.md")]
    struct Readme;
    #[doc = include_str!("../../../docs/rust/sdk.md")]
    struct Rust;
}
