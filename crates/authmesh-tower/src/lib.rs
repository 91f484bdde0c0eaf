//! authmesh middleware: a tower layer, extractors for axum, support for tonic, and components for other frameworks.
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! # #[cfg(feature = "axum")]
//! # fn doc(mesh: authmesh::AuthMesh) {
//! use authmesh_tower::Protect as _;
//! use authmesh_tower::axum::Auth;
//! use axum::{Router, routing::get};
//!
//! async fn hello(auth: Auth) -> String {
//!     format!("hello, {}", auth.subject().unwrap_or("unknown"))
//! }
//!
//! let app: Router = Router::new().route("/", get(hello)).layer(mesh.layer());
//! # let _ = app; }
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | [`layer`] | the layer: all requests to the service behind it need a valid token (feature `layer`, on by default) |
//! | `axum` | extractors: `Auth`, `OptionalAuth`, `RequireScope`, `Fresh`, `Guarded`, `Watch` (feature `axum`) |
//! | [`ext`] | reads the authenticated caller, for tonic and other frameworks without extractors |
//! | [`policy`] | what a route requires: scopes, roles, freshness |
//! | [`possession`] | DPoP proofs and client certificates, for tokens that are bound to a key |
//! | [`bearer`] | finds the token of a request |
//! | [`scope`](mod@scope) | shares one verification within a request |
//! | [`guard`] | admits or rejects requests, for any framework |
//! | [`proxied`] | forward auth: admits or rejects requests on behalf of a proxy |
//! | [`rejection`] | rejections (RFC 6750, RFC 9457) |
//! | [`respond`] | turns rejections into HTTP and gRPC responses; replaceable |
//! | [`rollout`] | introduces the cache gradually |
//! | [`identity`] | headers that describe the caller to a service behind a proxy |
//! | [`explain`] | diagnostic headers that show how a token was verified |
//! | [`scopes`] | OAuth scopes as types |
//! | [`watch`] | ends a stream or a socket when its token becomes invalid |
//! | [`trace`] | continues the caller's trace |
//!
//! All HTTP interfaces of authmesh use this crate, so they behave alike. With `default-features = false`, it depends on
//! neither a framework nor tower.
//!
//! # Differences from the client libraries
//!
//! axum and actix-web pass the behavior tests of the client libraries, with these intended differences:
//!
//! | topic | a client library | the SDK |
//! | --- | --- | --- |
//! | event streams | The middleware ends them. | The handler passes them through a `Watch`. |
//! | shutdown | Streamed responses get their grace period. | `begin_shutdown` starts the grace period, and `shutdown` ends it. |
//! | a cleared cache | It ends the responses that are in their grace period. | It ends no stream. |
//! | a malformed header | 401 | 400 |
//! | the challenge for a missing token | `Bearer` | `Bearer realm="authmesh"` |
//! | a new token at an isolated service | 503 | The service verifies it, and applies `when_blind`. |
//! | signing the caller out | The call takes claims. | The call takes the verified `Auth`. |
//! | revoking by an ID | The issuer is optional if the node has only one. | The issuer is required. |
//! | revoking an expired token | The call succeeds. | `revoke` returns `RevokeError::Token`. |
//! | bound tokens | They are rejected. | They pass with their proof. |
//! | access to the cluster | The service has its own secret. | The service holds the key ring. |
#![forbid(unsafe_code)]
#![deny(missing_docs)]

#[cfg(feature = "axum")]
pub mod axum;
pub mod bearer;
mod caller;
mod claims;
mod credentials;
pub mod explain;
pub mod ext;
pub mod guard;
pub mod head;
pub mod identity;
#[cfg(feature = "layer")]
pub mod layer;
pub mod policy;
pub mod possession;
pub mod proxied;
mod refusal;
pub mod rejection;
pub mod respond;
pub mod rollout;
pub mod scope;
pub mod scopes;
pub mod trace;
pub mod watch;

pub use bearer::TokenSource;
pub use caller::Auth;
pub use claims::NoClaims;
pub use ext::AuthExt;
pub use guard::Guard;
pub use head::RequestHead;
#[cfg(feature = "layer")]
pub use layer::{AuthLayer, Protect};
pub use policy::{PolicyError, RoutePolicy};
pub use possession::CertificateThumbprint;
pub use rejection::Rejection;
pub use respond::MapRejection;
pub use rollout::RolloutStats;
pub use scope::{RequestScope, RequestStats};
pub use watch::Watch;
