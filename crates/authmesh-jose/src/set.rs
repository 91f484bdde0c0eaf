//! A set of public keys (RFC 7517 section 5).

use std::fmt;
use std::slice;
use std::sync::Arc;

use serde_json::Value;

use super::json::JsonError;
use super::key::{KeyIdentity, VerificationKey};
use super::{Header, JwsError, KeySetError, SkipReason, SkippedKey, json, jwk};

/// The maximum number of keys to try for a token that has no `kid`, or a `kid` that several keys share.
///
/// Each try costs a signature check. Even during a rotation, an issuer has fewer keys than this for one algorithm.
pub const MAX_UNNAMED_CANDIDATES: usize = 4;

/// Limits for a JWKS document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeySetLimits {
    /// The maximum length of the document in bytes. A longer one is not parsed. Default: 524,288 (512 KiB).
    pub max_document_bytes: usize,
    /// The maximum number of keys, including unusable ones. A document with more is rejected. Default: 128.
    pub max_keys: usize,
}

impl Default for KeySetLimits {
    fn default() -> Self {
        Self {
            max_document_bytes: 512 * 1024,
            max_keys: 128,
        }
    }
}

/// The usable public keys of one issuer, and a list of those that were skipped.
///
/// Immutable and sorted, so the order in the document does not matter. Two sets are equal if their usable keys are.
#[derive(Clone)]
pub struct KeySet {
    /// Sorted by `kid` ([`VerificationKey::total_cmp`]). No key appears twice with the same `kid` and algorithm.
    keys: Vec<Arc<VerificationKey>>,
    skipped: Vec<SkippedKey>,
    has_unnamed_fallback: bool,
}

impl KeySet {
    /// Reads a JWK set. Keys that are not usable are skipped, each with the reason; unknown members, of the set or of a
    /// key, are ignored.
    ///
    /// A key that is listed several times counts once, whatever its encoding. Different keys with the same `kid` are
    /// all kept, and each is tried ([`candidates`](Self::candidates)).
    ///
    /// # Errors
    /// [`KeySetError`]: too long, not strict JSON, no keys, too many keys, or no usable key.
    pub fn parse(document: &[u8], limits: &KeySetLimits) -> Result<Self, KeySetError> {
        Self::parse_for_tenant(document, limits, None)
    }

    /// Like [`KeySet::parse`], but also skips the keys of other tenants.
    ///
    /// At Microsoft Entra ID, the path of an issuer's URL begins with the tenant's UUID. A key's member `issuer` has
    /// the one tenant that the key may sign for in the same place, or `{tenantid}` for all. The rest of the URL is not
    /// compared, because a tenant has several issuers that share their keys.
    ///
    /// # Errors
    /// As [`KeySet::parse`].
    pub fn parse_for_issuer(document: &[u8], limits: &KeySetLimits, issuer: &str) -> Result<Self, KeySetError> {
        let tenant = first_path_segment(issuer).filter(|segment| segment.split('-').map(str::len).eq([8, 4, 4, 4, 12]));
        Self::parse_for_tenant(document, limits, tenant)
    }

    fn parse_for_tenant(document: &[u8], limits: &KeySetLimits, tenant: Option<&str>) -> Result<Self, KeySetError> {
        if document.len() > limits.max_document_bytes {
            return Err(KeySetError::DocumentTooLong {
                bytes: document.len(),
                limit: limits.max_document_bytes,
            });
        }
        let document = json::to_utf8(document);
        let document = match json::parse(&document) {
            // A duplicate JSON member invalidates only its JWK (RFC 7517 section 4), which is replaced by a marker.
            Err(JsonError::RepeatedMember) => {
                let marker = Value::from(jwk::AMBIGUOUS_KEY_MARKER).to_string();
                json::parse(&json::replace_ambiguous_entries(&document, marker.as_bytes()))?
            }
            document => document?,
        };
        let entries = key_entries(&document)?;
        if entries.len() > limits.max_keys {
            return Err(KeySetError::TooManyKeys {
                keys: entries.len(),
                limit: limits.max_keys,
            });
        }

        let mut usable = Vec::with_capacity(entries.len());
        let mut skipped = Vec::new();
        for (index, entry) in entries.iter().enumerate() {
            match jwk::parse(entry).and_then(|key| check_tenant(entry, tenant).map(|()| key)) {
                Ok(key) => usable.push(Arc::new(key)),
                Err(reason) => skipped.push(SkippedKey {
                    index,
                    kid: jwk::readable_kid(entry),
                    reason,
                }),
            }
        }
        if usable.is_empty() {
            return Err(KeySetError::NoUsableKey { skipped });
        }
        Ok(Self::from_usable(usable, skipped))
    }

    /// A set of configured keys, which are tried whatever a token's `kid`. It may be empty.
    #[must_use]
    pub fn ignoring_kids(keys: impl IntoIterator<Item = VerificationKey>) -> Self {
        let keys = keys
            .into_iter()
            .map(|key| Arc::new(VerificationKey { kid: None, ..key }));
        Self::from_usable(keys.collect(), Vec::new()).with_unnamed_fallback()
    }

    fn from_usable(mut usable: Vec<Arc<VerificationKey>>, skipped: Vec<SkippedKey>) -> Self {
        usable.sort_by(|a, b| a.total_cmp(b));
        let mut keys: Vec<Arc<VerificationKey>> = Vec::with_capacity(usable.len());
        for key in usable {
            // An entry without `alg` sorts first and allows all algorithms, so later entries of that key are redundant.
            if !keys.iter().any(|other_key| other_key.covers(&key)) {
                keys.push(key);
            }
        }
        Self {
            keys,
            skipped,
            has_unnamed_fallback: false,
        }
    }

    /// Lets the keys without a `kid` verify tokens whose `kid` no key has. Use it only for configured keys. At a
    /// provider, an unknown `kid` is the sign of a rotation.
    #[must_use]
    pub fn with_unnamed_fallback(mut self) -> Self {
        self.has_unnamed_fallback = true;
        self
    }

    /// The keys that may have signed a token with this header: at least one, at most [`MAX_UNNAMED_CANDIDATES`]. For a
    /// header with a `kid`, only keys with the same `kid`. That is one key, unless the issuer uses a `kid` for several.
    /// [`with_unnamed_fallback`](Self::with_unnamed_fallback) makes an exception.
    ///
    /// # Errors
    /// [`JwsError::UnknownKey`], [`JwsError::KeyMismatch`] or [`JwsError::AmbiguousKey`].
    pub fn candidates(&self, header: &Header) -> Result<Candidates<'_>, JwsError> {
        let algorithm = header.algorithm();
        let (pool, no_match_error) = match header.kid() {
            Some(kid) => {
                let mut pool = self.by_kid(kid);
                if pool.is_empty() && self.has_unnamed_fallback {
                    pool = &self.keys[..self.keys.partition_point(|key| key.kid.is_none())];
                }
                if pool.is_empty() {
                    return Err(JwsError::UnknownKey);
                }
                (pool, JwsError::KeyMismatch)
            }
            None => (self.keys.as_slice(), JwsError::UnknownKey),
        };

        let mut keys = [None::<&Arc<VerificationKey>>; MAX_UNNAMED_CANDIDATES];
        let mut count = 0;
        for key in pool.iter().filter(|key| key.algorithms().contains(algorithm)) {
            // A key that is listed under two `kid`s is tried once.
            let is_duplicate = keys
                .iter()
                .flatten()
                .any(|other_key| other_key.thumbprint == key.thumbprint);
            if is_duplicate {
                continue;
            }
            *keys.get_mut(count).ok_or(JwsError::AmbiguousKey)? = Some(key);
            count += 1;
        }

        if count == 0 {
            return Err(no_match_error);
        }
        Ok(Candidates { keys, next: 0 })
    }

    /// Whether the key of `identity` is in the set, and may still be used in the same way. If not, the tokens that it
    /// signed are no longer valid.
    #[must_use]
    pub fn contains(&self, identity: &KeyIdentity) -> bool {
        let keys = identity.kid.as_deref().map_or(&self.keys[..], |kid| self.by_kid(kid));
        keys.iter().any(|key| key.has_identity(identity))
    }

    /// Whether a key has this `kid`.
    #[must_use]
    pub fn contains_kid(&self, kid: &str) -> bool {
        !self.by_kid(kid).is_empty()
    }

    /// The keys of this set that `other` does not have.
    pub fn difference<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Arc<VerificationKey>> {
        self.keys
            .iter()
            .filter(|key| !other.keys.iter().any(|other_key| other_key == *key))
    }

    /// Prevents an issuer from changing the key of a `kid`: wherever this set has a different key for a `kid` than
    /// `previous`, the previous key is kept. Returns the resulting set and the affected `kid`s.
    #[must_use]
    #[doc(hidden)]
    pub fn keeping(self, previous: &Self) -> (Self, Vec<Arc<str>>) {
        let mut conflicting = Vec::new();
        let mut keys = Vec::with_capacity(self.keys.len());
        for same_kid in self.keys.chunk_by(|a, b| a.kid.is_some() && a.kid == b.kid) {
            let kid = same_kid.first().and_then(|key| key.kid.as_ref());
            let old_keys = kid.map_or([].as_slice(), |kid| previous.by_kid(kid));
            let is_known = |key: &Arc<VerificationKey>| old_keys.iter().any(|old| old.thumbprint == key.thumbprint);
            match kid {
                Some(kid) if !old_keys.is_empty() && !same_kid.iter().all(is_known) => {
                    conflicting.push(Arc::clone(kid));
                    keys.extend_from_slice(old_keys);
                }
                _ => keys.extend_from_slice(same_kid),
            }
        }
        (Self { keys, ..self }, conflicting)
    }

    /// The number of usable keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there is no usable key. A parsed set always has one.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The usable keys, sorted by `kid`.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<VerificationKey>> {
        self.keys.iter()
    }

    /// The keys that were skipped, in the order of the document.
    #[must_use]
    pub fn skipped(&self) -> &[SkippedKey] {
        &self.skipped
    }

    /// The keys with this `kid`.
    #[must_use]
    pub fn by_kid(&self, kid: &str) -> &[Arc<VerificationKey>] {
        let start = self.keys.partition_point(|key| key.kid.as_deref() < Some(kid));
        let rest = &self.keys[start..];
        &rest[..rest.partition_point(|key| key.kid.as_deref() == Some(kid))]
    }
}

fn first_path_segment(url: &str) -> Option<&str> {
    url.split('/').nth(3)
}

fn check_tenant(jwk: &Value, tenant: Option<&str>) -> Result<(), SkipReason> {
    let key_issuer = jwk
        .get("issuer")
        .and_then(Value::as_str)
        .filter(|issuer| !issuer.trim().is_empty());
    let (Some(tenant), Some(key_issuer)) = (tenant, key_issuer) else {
        return Ok(());
    };

    let key_tenant = first_path_segment(key_issuer).unwrap_or_default();
    let may_sign = key_tenant.eq_ignore_ascii_case(tenant) || key_tenant.eq_ignore_ascii_case("{tenantid}");
    may_sign.then_some(()).ok_or(SkipReason::OtherTenant)
}

/// The keys of a document. Besides the set of RFC 7517 section 5.1, issuers serve a bare JWK (`/token_key` of Cloud
/// Foundry's UAA), a single JWK in place of the array, or a bare array (early versions of Micronaut).
fn key_entries(document: &Value) -> Result<&[Value], KeySetError> {
    let is_jwk = |value: &Value| value.get("kty").is_some();
    match document {
        Value::Array(keys) => Ok(keys),
        Value::Object(members) => match members.get("keys") {
            Some(Value::Array(keys)) => Ok(keys),
            Some(key) if is_jwk(key) => Ok(slice::from_ref(key)),
            None if is_jwk(document) => Ok(slice::from_ref(document)),
            _ => Err(KeySetError::NoKeysArray),
        },
        _ => Err(KeySetError::Json(JsonError::NotAnObject)),
    }
}

impl PartialEq for KeySet {
    fn eq(&self, other: &Self) -> bool {
        self.keys == other.keys
    }
}

impl Eq for KeySet {}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeySet")
            .field("keys", &self.keys)
            .field("skipped", &self.skipped)
            .finish()
    }
}

/// The keys that may have signed one token, from [`KeySet::candidates`]. Allocates nothing.
#[derive(Debug, Clone)]
pub struct Candidates<'a> {
    keys: [Option<&'a Arc<VerificationKey>>; MAX_UNNAMED_CANDIDATES],
    next: usize,
}

impl<'a> Iterator for Candidates<'a> {
    type Item = &'a Arc<VerificationKey>;

    fn next(&mut self) -> Option<Self::Item> {
        let key = (*self.keys.get(self.next)?)?;
        self.next += 1;
        Some(key)
    }
}
