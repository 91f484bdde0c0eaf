//! The [`Verdict`], and the [`Verification`] that says how a caller obtained it.

mod ended;
mod text;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_proto::revocations::TokenScopes;
use authmesh_proto::time::Unix;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::text::{ListClaim, PackedClaims, StringClaim};
use crate::base::error::VerifyError;
use crate::cluster::l1::{ARC_BYTES, allocated};
use crate::cluster::node::{Revocable, WhenBlind};
use crate::jose::KeyIdentity;
use crate::verify::claims::{Binding, Claims, NamedClaims, read_at};
use crate::verify::introspection::Provider;
use crate::verify::issuer::{Issuer, Signer};
use crate::verify::policy::ClaimNames;

pub use ended::EndReason;

/// The result of verifying a token under a policy. Immutable.
///
/// `Debug` shows the issuer, the key and the times, but no claims about the holder.
pub struct Verdict {
    pub(crate) basis: Basis,
    /// The claims as JSON, with fast access to the standard ones.
    packed: PackedClaims,
    pub(crate) expires_at: Unix,
    /// When the verdict expires: `exp` plus the policy's leeway, or just `exp` if a provider has validated the token.
    pub(crate) valid_until: Unix,
    /// What revocations match: the token's `iat`, and the scopes of its subject, session, client and so on.
    pub(crate) revocable_by: TokenScopes,
    /// Boxed, because few tokens are bound to a DPoP key or a certificate.
    pub(crate) binding: Option<Box<Binding>>,
}

/// What vouches for a verdict: a signing key of the issuer, or a provider's response.
pub(crate) enum Basis {
    Key { issuer: Arc<Issuer>, signer: Arc<Signer> },
    Provider(Arc<Provider>),
}

/// What a verdict is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum VerifiedBy<'a> {
    /// A signature, verified here.
    Key {
        /// The key that signed the token.
        key: &'a KeyIdentity,
        /// The generation (cluster-wide version number) of the JWKS in which the key was found.
        generation: u64,
    },
    /// The provider's response about the token ([`Builder::upstream`](crate::Builder::upstream)).
    Provider,
}

impl Verdict {
    /// `claims` have passed the policy. `json` holds the original claims.
    pub(crate) fn new(
        basis: Basis,
        claims: &Claims,
        revocable_by: TokenScopes,
        json: &[u8],
    ) -> Result<Self, VerifyError> {
        let [subject, client, session, jwt_id] =
            [&claims.subject, &claims.client, &claims.session, &claims.jwt_id].map(Option::as_deref);
        let email = read_at(json, "/email");
        let strings = [subject, client, session, jwt_id, email.as_ref().and_then(Value::as_str)];
        let lists = [&*claims.audiences, &*claims.scopes];
        let packed = PackedClaims::pack(json, strings, lists)
            .ok_or(VerifyError::Malformed("the claims are not a JSON object"))?;
        Ok(Self {
            basis,
            packed,
            expires_at: claims.expires_at,
            valid_until: claims.valid_until,
            revocable_by,
            binding: claims.binding.map(Box::new),
        })
    }

    /// `iss` (RFC 7519 section 4.1.1); for an opaque token, the issuer whose provider validated it.
    #[must_use]
    pub fn issuer(&self) -> &str {
        match &self.basis {
            Basis::Key { issuer, .. } => &issuer.url,
            Basis::Provider(provider) => &provider.issuer,
        }
    }

    /// `sub` (RFC 7519 section 4.1.2).
    #[must_use]
    pub fn subject(&self) -> Option<&str> {
        self.packed.string(StringClaim::Subject)
    }

    /// `aud` (RFC 7519 section 4.1.3); a single string is a list of one.
    pub fn audiences(&self) -> impl ExactSizeIterator<Item = &str> {
        self.packed.list(ListClaim::Audiences)
    }

    /// `client_id` (RFC 8693 section 4.3), else `azp`.
    #[must_use]
    pub fn client(&self) -> Option<&str> {
        self.packed.string(StringClaim::Client)
    }

    /// `sid`: the session at the issuer.
    #[must_use]
    pub fn session(&self) -> Option<&str> {
        self.packed.string(StringClaim::Session)
    }

    /// `jti` (RFC 7519 section 4.1.7).
    #[must_use]
    pub fn jwt_id(&self) -> Option<&str> {
        self.packed.string(StringClaim::JwtId)
    }

    /// `email`, if it is a string (OpenID Connect Core 1.0 section 5.1). It may be unverified or reassigned.
    #[must_use]
    pub fn email(&self) -> Option<&str> {
        self.packed.string(StringClaim::Email)
    }

    /// `scope` (RFC 8693 section 4.2) split at its spaces, else `scp`.
    pub fn scopes(&self) -> impl ExactSizeIterator<Item = &str> {
        self.packed.list(ListClaim::Scopes)
    }

    /// Whether a scope is among [`Verdict::scopes`].
    #[must_use]
    pub fn has_scope(&self, scope: &str) -> bool {
        self.scopes().any(|granted| granted == scope)
    }

    /// `iat`, in seconds since the Unix epoch.
    #[must_use]
    pub const fn issued_at(&self) -> Option<Unix> {
        self.revocable_by.issued_at()
    }

    /// `exp`, in seconds since the Unix epoch. If a provider omits `exp`, this is `iat` plus
    /// [`Rules::max_token_lifetime`](crate::Rules::max_token_lifetime).
    #[must_use]
    pub const fn expires_at(&self) -> Unix {
        self.expires_at
    }

    /// What the token is bound to (`cnf`, RFC 7800). The sender has proven possession of it. `None`: a bearer token, or
    /// an unsupported binding with [`Rules::danger_bound_as_bearer`](crate::Rules::danger_bound_as_bearer).
    #[must_use]
    pub fn binding(&self) -> Option<&Binding> {
        self.binding.as_deref()
    }

    /// Deserializes all claims into your own type. Each call parses the claims.
    ///
    /// # Errors
    /// When the claims do not fit the type. [`missing_claim`](Self::missing_claim) says whether one is missing.
    pub fn claims<T: DeserializeOwned>(&self) -> Result<T, ClaimsError> {
        // Keep only the position, because serde_json's message can contain a claim's value.
        serde_json::from_slice(self.packed.claims()).map_err(|error| ClaimsError {
            line: error.line(),
            column: error.column(),
        })
    }

    /// The field that `T` requires and the claims lack, if that is the first deserialization error. The name comes from
    /// the type, not from the token. Parses the claims.
    #[must_use]
    pub fn missing_claim<T: DeserializeOwned>(&self) -> Option<String> {
        let error = serde_json::from_slice::<T>(self.packed.claims()).err()?.to_string();
        let (name, _) = error.strip_prefix("missing field `")?.split_once('`')?;
        Some(name.to_owned())
    }

    /// The original claims as JSON. If a provider has validated the token, they are its response, merged into the
    /// token's own claims if it is a JWS.
    #[must_use]
    pub fn claims_json(&self) -> &[u8] {
        self.packed.claims()
    }

    /// The claims by the names that the issuer's rules give them ([`Rules::named_claim`](crate::Rules::named_claim)).
    /// Each call parses the claims.
    ///
    /// ```
    /// # use authmesh_core as authmesh;
    /// # fn doc(verdict: &authmesh::Verdict) {
    /// let claims = verdict.named_claims();
    /// let tenant = claims.get("tenant").and_then(|tenant| tenant.as_str());
    /// let is_admin = claims.get("roles").is_some_and(|roles| authmesh::claim_has(roles, "admin"));
    /// # let _ = (tenant, is_admin); }
    /// ```
    #[must_use]
    pub fn named_claims(&self) -> NamedClaims {
        // The claims are known to be valid JSON.
        let claims = serde_json::from_slice(self.packed.claims()).unwrap_or_default();
        NamedClaims::new(self.claim_names().clone(), claims)
    }

    /// One of [`Verdict::named_claims`]. Parses no other claim.
    #[must_use]
    pub fn named_claim(&self, name: &str) -> Option<Value> {
        self.claim_names()
            .pointers(name)
            .find_map(|pointer| self.claim_at(pointer))
    }

    /// The JSON pointers that [`Verdict::named_claim`] tries, in order. For authmesh's own crates.
    #[doc(hidden)]
    pub fn claim_pointers(&self, name: &str) -> impl Iterator<Item = &str> {
        self.claim_names().pointers(name)
    }

    /// The claim at a JSON pointer (RFC 6901), unless it is `null`. Parses no other claim.
    #[must_use]
    pub fn claim_at(&self, pointer: &str) -> Option<Value> {
        read_at(self.packed.claims(), pointer)
    }

    fn claim_names(&self) -> &ClaimNames {
        match &self.basis {
            Basis::Key { issuer, .. } => &issuer.claims,
            Basis::Provider(provider) => &provider.claims,
        }
    }

    /// The data that revocations are checked against.
    pub(crate) fn revocable(&self) -> Revocable<'_> {
        Revocable {
            scopes: &self.revocable_by,
            issuer: self.issuer(),
            claims: self.packed.claims(),
        }
    }

    /// What the verdict is based on.
    #[must_use]
    pub fn verified_by(&self) -> VerifiedBy<'_> {
        match &self.basis {
            Basis::Key { signer, .. } => VerifiedBy::Key {
                key: &signer.key,
                generation: signer.generation,
            },
            Basis::Provider(_) => VerifiedBy::Provider,
        }
    }

    /// The key that signed the token, if it was verified by its signature.
    #[must_use]
    pub fn key(&self) -> Option<&KeyIdentity> {
        match self.verified_by() {
            VerifiedBy::Key { key, .. } => Some(key),
            VerifiedBy::Provider => None,
        }
    }

    /// The generation of the issuer's JWKS in which the key was found, if it was verified by its signature.
    #[must_use]
    pub fn key_generation(&self) -> Option<u64> {
        match self.verified_by() {
            VerifiedBy::Key { generation, .. } => Some(generation),
            VerifiedBy::Provider => None,
        }
    }

    /// The verdict's size in memory, without the issuer and the key, which verdicts share.
    pub(crate) fn bytes(&self) -> usize {
        // `allocated` adds the allocator's overhead to the size of one allocation.
        allocated(ARC_BYTES + size_of::<Self>())
            + allocated(self.packed.bytes())
            + allocated(self.revocable_by.bytes())
            + self.binding.as_ref().map_or(0, |_| allocated(size_of::<Binding>()))
    }
}

impl fmt::Debug for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verdict")
            .field("issuer", &self.issuer())
            .field("issued_at", &self.issued_at())
            .field("expires_at", &self.expires_at)
            .field("verified_by", &self.verified_by())
            .finish_non_exhaustive()
    }
}

/// The claims do not fit the requested type. Contains the position, but not the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the claims do not match the type (line {line}, column {column} of the claims set)")]
pub struct ClaimsError {
    /// Line in the claims set, from 1.
    pub line: usize,
    /// Column in the line, from 1.
    pub column: usize,
}

/// How a result was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Outcome {
    /// This call verified the signature or called the provider.
    Verified,
    /// From this node's L1.
    Hit,
    /// From Redis, where another node has stored it.
    L2,
    /// An expired response from L1, served because the provider was slow or unavailable.
    Stale,
    /// The node is blind: it cannot prove that it knows every revocation. Its `when_blind` setting lets it serve.
    Blind,
}

impl Outcome {
    /// The label for metrics and headers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Verified => "verified",
            Self::Hit => "hit",
            Self::L2 => "l2",
            Self::Stale => "stale",
            Self::Blind => "blind",
        }
    }

    pub(crate) const fn is_stale_or_blind(self) -> bool {
        matches!(self, Self::Stale | Self::Blind)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A verdict, and how it was reached.
#[derive(Debug, Clone)]
pub struct Verification {
    /// The verdict.
    pub verdict: Arc<Verdict>,
    /// How the verdict was obtained.
    pub outcome: Outcome,
    /// The cache level that the verdict came from.
    pub level: Level,
    /// How long ago the signature was verified, or the provider was asked.
    pub age: Duration,
    /// How long the node has been blind; `None` if it is coherent.
    pub blind_for: Option<Duration>,
    /// Whether, and for how long, the verifier that produced this result may serve while the node is blind.
    pub(crate) when_blind: WhenBlind,
    /// Whether the caller has ruled out a cached verdict, in a rollout or with a maximum age of zero.
    pub(crate) bypassed_cache: bool,
}

impl Verification {
    /// Whether L1 lacked a verdict that the caller would have used.
    pub(crate) fn is_miss(&self) -> bool {
        self.level != Level::L1 && !self.bypassed_cache
    }
}

/// The cache level that a result came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Level {
    /// The in-process cache.
    L1,
    /// The shared cache in Redis.
    L2,
    /// No cache: this call verified the signature or called the provider.
    Source,
}

impl Level {
    /// The label for metrics and headers.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::L1 => "l1",
            Self::L2 => "l2",
            Self::Source => "source",
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
