//! The messages by which nodes share a JWKS: sealed values in L2, and direct requests between members.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use bincode::{Decode, Encode};

use super::MAX_KID_BYTES;
use crate::crypto::{Kind, NONCE_BYTES, Sealer};
use crate::ident::{EntryName, Epoch, Nonce, Origin, ScopeId};
use crate::record::{RecordError, Stored, open_as, seal_as};
use crate::time::Unix;
use crate::wire::{self, WireError};

/// The longest JWKS document, in bytes.
pub const MAX_DOCUMENT_BYTES: usize = 512 * 1024;
/// The longest `ETag` header, in bytes.
pub const MAX_ETAG_BYTES: usize = 256;

/// Follows the wire version byte, and identifies a JWKS message. Other requests between nodes have at most one 0xff
/// there, followed by a bincode integer. Such an integer never begins with 0xff, so the prefix is unambiguous.
const PREFIX: [u8; 2] = [0xff, 0xff];

/// An issuer's JWKS, as one node fetched it for all others.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct JwksRecord {
    /// The cluster-wide version of the JWKS. The first node that sees new content assigns the next one.
    pub generation: u64,
    /// When the JWKS was last fetched, by the wall clock of the fetching node. Every node measures
    /// [`KeyPolicy::max_trust_age`](super::KeyPolicy::max_trust_age) from then, even after a restart.
    pub requested_at: Unix,
    /// The `max-age` of the issuer's `Cache-Control` header, in seconds, if it sent one.
    pub max_age: Option<u32>,
    /// The `ETag` header of the document.
    pub etag: Option<String>,
    /// The ID of the node that fetched the JWKS.
    pub by: Origin,
    /// The JWK set (RFC 7517 section 5) as the issuer sent it. Each node parses it by its own rules.
    pub document: Vec<u8>,
}

impl JwksRecord {
    /// The age at `now`, by this node's wall clock. `None`: the fetch time is more than `max_skew` in the future.
    #[must_use]
    pub const fn age(&self, now: Unix, max_skew: Duration) -> Option<Duration> {
        if self.requested_at > now.saturating_add(max_skew.as_secs()) {
            return None;
        }
        Some(Duration::from_secs(now.saturating_sub(self.requested_at)))
    }

    /// How long the issuer allows the JWKS to be used.
    #[must_use]
    pub fn max_age(&self) -> Option<Duration> {
        self.max_age.map(|seconds| Duration::from_secs(seconds.into()))
    }

    /// Seals the JWKS for L2, bound to its entry name, to `place` and to `expires`.
    #[must_use]
    pub fn seal(
        &self,
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        nonce: [u8; NONCE_BYTES],
    ) -> Stored {
        seal_as(Kind::KeySet, self, sealer, name, place, expires, nonce)
    }

    /// Opens what [`JwksRecord::seal`] sealed. Pass the `place` that is stored with the JWKS, even if the log's place
    /// has changed since. That is safe, because an outdated JWKS is detected by its [`JwksRecord::generation`] instead.
    ///
    /// # Errors
    /// If the value was altered, was copied from another L2 key, is sealed with a key outside the ring, or is too long.
    pub fn open(
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        sealed: &[u8],
    ) -> Result<Self, RecordError> {
        let jwks: Self = open_as(Kind::KeySet, sealer, name, place, expires, sealed)?;
        jwks.check_limits().map_err(RecordError::Wire)
    }

    fn check_limits(self) -> Result<Self, WireError> {
        let etag_fits = self.etag.as_ref().is_none_or(|etag| etag.len() <= MAX_ETAG_BYTES);
        let fits = etag_fits && self.document.len() <= MAX_DOCUMENT_BYTES;
        if fits { Ok(self) } else { Err(WireError::Malformed) }
    }
}

/// A short-lived L2 record with the outcome of the last JWKS fetch, so that other nodes do not repeat that fetch.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct FetchRecord {
    /// The nonce of the single-flight lock under which the JWKS was fetched.
    pub lock: Nonce,
    /// `None`: the fetch succeeded. `Some`: it failed, and no node may fetch for this many milliseconds from when the
    /// fetch record was written.
    pub failed: Option<u32>,
}

impl FetchRecord {
    /// The backoff that is left at `now`, for a fetch record that expires at `expires`; `None` if the fetch succeeded.
    /// Since the clocks of nodes differ, the result is clamped to between an eighth of the original backoff and all of
    /// it.
    #[must_use]
    pub fn backoff_left(&self, expires: Unix, now: Unix) -> Option<Duration> {
        let backoff = Duration::from_millis(self.failed?.into());
        Some(Duration::from_secs(expires.saturating_sub(now)).clamp(backoff / 8, backoff))
    }

    /// Seals the fetch record like [`JwksRecord::seal`].
    #[must_use]
    pub fn seal(
        &self,
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        nonce: [u8; NONCE_BYTES],
    ) -> Stored {
        seal_as(Kind::KeySet, self, sealer, name, place, expires, nonce)
    }

    /// Opens what [`FetchRecord::seal`] sealed.
    ///
    /// # Errors
    /// As [`JwksRecord::open`].
    pub fn open(
        sealer: &Sealer,
        name: &EntryName,
        place: (Epoch, u64),
        expires: Unix,
        sealed: &[u8],
    ) -> Result<Self, RecordError> {
        open_as(Kind::KeySet, sealer, name, place, expires, sealed)
    }
}

/// A request to a member for an issuer's JWKS.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct JwksRequest {
    /// The keyed hash that identifies the issuer's JWKS.
    pub issuer: ScopeId,
    /// The generation and the fetch time of the requester's current JWKS; zeros if it has none.
    pub have: (u64, Unix),
    /// The lowest [`JwksRecord::generation`] that the requester accepts; 0: any.
    pub generation: u64,
    /// The key ID that the requester needs the JWKS to contain, if any.
    pub kid: Option<String>,
    /// Whether the member must fetch the JWKS again, rather than return one from before this request.
    pub afresh: bool,
}

/// The response to a [`JwksRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub enum JwksResponse {
    /// The member's current JWKS.
    Jwks {
        /// The JWKS.
        jwks: JwksRecord,
        /// Whether the JWKS was fetched after the request arrived, which proves that a missing kid does not exist.
        proof: bool,
    },
    /// The member is not allowed to call the issuer now, or could not reach it. Retry after this many milliseconds.
    RetryLater(u32),
    /// The member does not know the issuer, or has no JWKS.
    Nothing,
}

impl JwksRequest {
    /// A value for [`JwksRequest::have`] that means "send whatever JWKS you hold". The member immediately returns its
    /// cached JWKS, or [`JwksResponse::Nothing`].
    pub const HELD: (u64, Unix) = (u64::MAX, 0);

    /// Whether `request` is a JWKS request.
    #[must_use]
    pub fn matches(request: &[u8]) -> bool {
        matches!(request, [_, first, second, ..] if [*first, *second] == PREFIX)
    }

    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(&PREFIX, self)
    }

    /// Reads what [`JwksRequest::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let request: Self = wire::unframe(&PREFIX, bytes)?;
        match &request.kid {
            Some(kid) if kid.len() > MAX_KID_BYTES => Err(WireError::Malformed),
            _ => Ok(request),
        }
    }
}

impl JwksResponse {
    /// The bytes to send.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        wire::frame(&PREFIX, self)
    }

    /// Reads what [`JwksResponse::encode`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed or have another wire version.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        match wire::unframe(&PREFIX, bytes)? {
            Self::Jwks { jwks, proof } => Ok(Self::Jwks {
                jwks: jwks.check_limits()?,
                proof,
            }),
            other => Ok(other),
        }
    }
}
