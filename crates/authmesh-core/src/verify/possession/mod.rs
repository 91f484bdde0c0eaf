//! Proof of possession: tokens that only the owner of a key can use.
//!
//! The claim `cnf` (RFC 7800) binds a token to a key (DPoP, RFC 9449) or to a client certificate (RFC 8705). A bound
//! token is verified and cached like any other. **The proof is checked on every call**, wherever the verdict came from:
//!
//! ```text
//! token --> verdict (L1, L2, provider, signature) --> bound? --> certificate, proof, nonce, replay --> verification
//! ```
//!
//! A token that is bound to a key must be sent with the scheme `DPoP`, and any other token with `Bearer`.
//!
//! ```
//! # use authmesh_core as authmesh;
//! use authmesh::possession::{Presentation, RequestUri, Scheme};
//!
//! # async fn doc(verifier: authmesh::Verifier, token: &str, proof: &str) -> Result<(), authmesh::VerifyError> {
//! let presentation = Presentation::new(token, Scheme::Dpop)
//!     .proofs([proof])
//!     .request("POST", RequestUri::absolute("https://api.example.com/orders"));
//! let verification = verifier.verify_with_proof(&presentation).await?;
//! # Ok(()) }
//! ```
//!
//! Each node accepts a proof once, for at most [`DpopRules::window`]. Nodes do not share the used proofs, but with
//! [`DpopRules::require_nonce`] a replay on another node is limited to the lifetime of a nonce. See
//! `docs/proxies/forward-auth.md`.

mod certificate;
mod check;
mod nonce;
mod presentation;
mod proof;
mod replay;
#[cfg(test)]
mod tests;
mod uri;

pub use crate::base::error::ProofError;
pub use crate::verify::claims::Binding;
pub use crate::verify::policy::{DpopRules, ProofMemory};
pub use certificate::{certificate_sha256, certificate_sha256_of_header};
pub(crate) use check::next_nonce;
pub use presentation::{Presentation, RequestProof, RequestUri, Scheme};
pub(crate) use replay::ReplayCache;
