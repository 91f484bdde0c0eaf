//! Strict JOSE: parse a compact JWS, pick the key, check the signature.
//!
//! This crate does no I/O, reads no clock and has no global state. It does not check claims: the caller does that.
//!
//! It rejects tokens that two parsers could read differently, and optional features that are risky:
//!
//! - JSON with a repeated member, at any depth ([`json`], RFC 7515 section 4, RFC 7519 section 4);
//! - base64url with padding, white space, other characters, or unused bits that are not zero (RFC 7515 section 2);
//! - every `crit`, and `b64` unless it is `true` (RFC 7515 section 4.1.11, RFC 7797);
//! - `none`, and every algorithm outside [`Algorithm`] (RFC 8725 sections 3.1 and 3.2);
//! - every HMAC, except in [`CompactJws::parse_with_hmac`];
//! - a key whose `kty`, `crv`, `use`, `key_ops` and `alg` do not agree with each other and with the header (RFC 7517).
//!
//! `jsonwebtoken` only holds the keys. Its parser accepts repeated claims, and its time checks read the system clock.
//!
//! Key sets are read leniently: a JWK may have padding, plain base64, leading zeros in numbers, or empty members.
//!
//! Verification keys come only from a [`KeySet`]: `jwk`, `jku`, `x5u` and `x5c` in a token header are ignored. Only a
//! DPoP proof supplies its own `jwk`, because the access token is bound to that key (`authmesh::possession`).
//!
//! ```
//! # mod authmesh { pub use authmesh_jose as jose; }
//! use authmesh::jose::{AlgorithmSet, JwsError, KeySet, KeySetLimits, verify_jws};
//!
//! // The key of RFC 8037 appendix A.
//! let set = KeySet::parse(
//!     br#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#,
//!     &KeySetLimits::default(),
//! )?;
//! let token = "eyJhbGciOiJFZERTQSJ9.RXhhbXBsZSBvZiBFZDI1NTE5IHNpZ25pbmc\
//!     .hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";
//!
//! let verified = verify_jws(token, &set, AlgorithmSet::ALL)?;
//! assert_eq!(verified.payload(), b"Example of Ed25519 signing");
//! assert!(set.contains(verified.key_identity()));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![forbid(unsafe_code)]
#![deny(missing_docs)]

mod algorithm;
#[doc(hidden)]
pub mod base64url;
mod embedded;
mod error;
mod header;
mod jwk;
mod jws;
mod key;
#[doc(hidden)]
pub mod pair;
mod set;
mod signature;
mod spki;
mod verify;

pub mod json;

#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use embedded::embedded_key;

pub use algorithm::{Algorithm, AlgorithmSet, ED25519, UnsupportedAlgorithm};
pub use error::{JwsError, KeySetError, SkipReason, SkippedKey};
pub use header::Header;
pub use jws::CompactJws;
pub use key::{KeyIdentity, KeyOps, KeyType, VerificationKey};
pub use set::{Candidates, KeySet, KeySetLimits, MAX_UNNAMED_CANDIDATES};
pub use spki::jwk_from_der;
pub use verify::{VerifiedJws, verify_jws};

/// The maximum length of a `kid` in bytes, in both token headers and JWKs.
///
/// RFC 7515 sets no limit. Key ARNs and URLs, the longest in common use, are far shorter.
pub const MAX_KID_BYTES: usize = 1024;
