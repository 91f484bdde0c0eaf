//! All outbound HTTP of authmesh: OpenID Connect Discovery 1.0, RFC 8414 metadata, JWK sets (RFC 7517 section 5), token
//! introspection (RFC 7662, RFC 9701), userinfo, and presets for common providers.
//!
//! | to | use |
//! | --- | --- |
//! | configure a known provider | [`presets`] |
//! | add an issuer to a builder in one line | [`WithOidc`] |
//! | get the keys of any issuer | [`HttpKeySource`] |
//! | introspect each token at the issuer | [`Introspection`], with [`ClientAuth`] |
//! | get the user of a token from a provider | [`UserInfo`] |
//! | end a user's sessions at the provider | [`SignOut`] |
//! | set timeouts, limits and allowed addresses | [`HttpClient`]; build one and share it between all issuers |
//!
//! [`HttpKeySource`] is the [`KeySource`](authmesh_core::ports::KeySource) for real identity providers. It finds the
//! JWKS by discovery or uses a given URL. [`Introspection`] and [`UserInfo`] are
//! [`TokenSource`](authmesh_core::ports::TokenSource)s.
//!
//! ```
//! use authmesh_oidc::{ClientAuth, HttpClient, HttpKeySource, Introspection, presets};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let http = HttpClient::builder().user_agent("orders/1.4").build()?;
//! let login = HttpKeySource::discover("https://login.example.com", &http)?;
//! let legacy = HttpKeySource::jwks_url("https://keys.example.com/legacy.json", &http)?;
//!
//! let staff = presets::okta("acme.okta.com", "default")?.audience("api://orders").build()?;
//! let staff_keys = staff.key_source(&http)?;
//!
//! # let secret = "from a file".to_owned();
//! let auth = ClientAuth::client_secret_basic("orders", secret)?;
//! let partners = Introspection::discover("https://partners.example.com", auth, &http)?;
//! # Ok(())
//! # }
//! ```
//!
//! # What the client rejects
//!
//! - `http:` URLs, unless [`HttpClientBuilder::danger_allow_http`] is set. Anyone who can change a JWKS in transit
//!   can forge tokens.
//! - User names, passwords and fragments in URLs. An issuer also must not have a query (OpenID Connect Discovery 1.0
//!   section 3).
//! - Redirects. An attacker who can cause one could choose the keys, or receive the credentials.
//! - A discovery document of another issuer (section 4.3; RFC 9207 calls this a mix-up attack), and one with repeated
//!   members.
//! - Bodies over the limit, compression other than gzip, and HTML pages.
//! - Addresses outside the public internet, if [`HttpClientBuilder::public_addresses_only`] is set, and always for
//!   issuers from a multi-tenant [template](presets::IssuerTemplate).
//!
//! # Traces
//!
//! Each request creates a [`tracing`] span with the target `authmesh::trace`. If the application has set a propagator
//! (`opentelemetry::global::set_text_map_propagator`), the request includes `traceparent` and `tracestate` (W3C Trace
//! Context), but never baggage. See [`HttpClientBuilder::propagate_trace`].
//!
//! # Limits
//!
//! | limit | default | setting |
//! | --- | --- | --- |
//! | connect | 2 s | [`HttpClientBuilder::connect_timeout`] |
//! | one request, body included | 5 s | [`HttpClientBuilder::request_timeout`] |
//! | JWKS body | 512 KiB | [`HttpClientBuilder::key_set_limit`] |
//! | discovery body | 256 KiB | [`HttpClientBuilder::discovery_limit`] |
//! | introspection or userinfo response | 64 KiB | [`HttpClientBuilder::token_response_limit`] |
//! | error response; its error code | 4 KiB; 64 bytes | fixed |
//! | requests for one JWKS or token | 4 | fixed: the endpoint, two discovery addresses, the new endpoint |
//! | repetitions of a request whose connection closes | 1 | fixed |
//! | one listing of a user's sessions | 50 requests of 4 MiB | fixed |
//! | listings for one sign-out | 4 | fixed |
//! | simultaneous discoveries | 1 per source | fixed: waiting callers share the result |
//! | idle connections per host | 16, for 90 s | fixed |
//! | use of a discovered endpoint | 1 h | [`HttpKeySource::rediscover_after`] and the same method of the other sources |
//! | use of a discovered endpoint while discovery fails | 24 h, with an attempt every minute | fixed |
//! | `Retry-After` | at most 1 h | fixed |
//! | lifetime of a client assertion | 60 s | fixed |
//! | age of a signed introspection response | 60 s | fixed |
//! | JWKS for signed responses | refreshed after 1 h, trusted for 24 h, fetched at most every 10 s | fixed |
//! | entity tag | 256 bytes | fixed: longer ones are ignored |
//! | URL | 2,048 bytes | fixed |
#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod address;
mod builder;
mod client;
mod credentials;
mod discovery;
mod endpoint;
mod exchange;
mod failure;
mod form;
mod headers;
mod introspection;
mod members;
pub mod presets;
mod sign_out;
mod source;
mod trace;
mod userinfo;

pub use builder::WithOidc;
pub use client::{HttpClient, HttpClientBuilder, HttpClientError};
pub use credentials::{AssertionAudience, ClientAuth, CredentialError, PrivateKeyJwt, SigningKey};
pub use introspection::{Introspection, SignedResponses};
pub use sign_out::{SignOut, SignOutOutcome};
pub use source::HttpKeySource;
pub use userinfo::UserInfo;

/// Items that only authmesh's own crates share. The SDK does not export them, and any release may change them.
#[doc(hidden)]
pub mod internal {
    pub use crate::failure::FailureCause;
}
