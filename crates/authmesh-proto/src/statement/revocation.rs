//! Revocations and their encoding.
//!
//! A revocation applies to a *scope*: the tokens of one user or session, for example, or the cache entries with one
//! tag. This is unrelated to OAuth scopes. A *condition*, such as "except this session", may narrow it. The *cutoff*
//! (`not_before`) is the latest `iat` that the revocation covers.
//!
//! Wire version 2 encodes what version 1 cannot express: [`Condition::Only`], and revocations by an arbitrary claim.
//! All other revocations use version 1.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use crate::crypto::ScopeKind;
use crate::ident::ScopeId;
use crate::time::Unix;
use crate::wire::{self, EXTENDED, VERSION, WireError};

/// Maximum length of [`Note::by`] and [`Note::why`], in bytes. The revoking node rejects longer strings.
pub const MAX_NOTE_BYTES: usize = 256;
/// Maximum length of a claim's JSON pointer, in bytes.
pub const MAX_POINTER_BYTES: usize = 256;

/// A condition that a token must meet, besides being in the scope, for a revocation to apply.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Encode, Decode)]
pub enum Condition {
    /// No condition.
    #[default]
    None,
    /// The token is not in this scope (a session, a token): "sign out my other devices".
    Except(ScopeId),
    /// The token is also in this scope: "sign this user out of this app". Requires version 2.
    Only(ScopeId),
}

impl Condition {
    /// The scope that the condition names; `None` for [`Condition::None`].
    #[must_use]
    pub const fn scope(&self) -> Option<ScopeId> {
        match self {
            Self::None => None,
            Self::Except(scope) | Self::Only(scope) => Some(*scope),
        }
    }

    /// The variant's number and its scope (or zeros), as encoded in [`RevocationKey::field`] and in a revocation's
    /// digest.
    #[must_use]
    pub fn parts(&self) -> (u8, [u8; 16]) {
        match self {
            Self::None => (0, [0; 16]),
            Self::Except(scope) => (1, scope.0),
            Self::Only(scope) => (2, scope.0),
        }
    }
}

/// What a revocation applies to. Revocations with equal keys merge, and all others coexist.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub struct RevocationKey {
    /// The scope that is invalidated.
    pub scope: ScopeId,
    /// What else a token must meet.
    pub condition: Condition,
}

impl From<ScopeId> for RevocationKey {
    /// The key of a revocation that invalidates a whole scope.
    fn from(scope: ScopeId) -> Self {
        Self {
            scope,
            condition: Condition::None,
        }
    }
}

impl RevocationKey {
    /// The key as a field name of the revocation table in Redis: the scope, followed by [`Condition::parts`].
    #[must_use]
    pub fn field(&self) -> [u8; 33] {
        let mut field = [0; 33];
        let (number, scope) = self.condition.parts();
        field[..16].copy_from_slice(self.scope.as_bytes());
        field[16] = number;
        field[17..].copy_from_slice(&scope);
        field
    }

    /// The inverse of [`RevocationKey::field`]. `None`: the field is malformed.
    #[must_use]
    pub fn from_field(field: &[u8; 33]) -> Option<Self> {
        let (scope, rest) = field.split_first_chunk()?;
        let (number, condition) = rest.split_first()?;
        let condition_scope = ScopeId(condition.try_into().ok()?);
        let key = Self {
            scope: ScopeId(*scope),
            condition: match number {
                0 => Condition::None,
                1 => Condition::Except(condition_scope),
                2 => Condition::Only(condition_scope),
                _ => return None,
            },
        };
        // Rejects a field that has no condition, but non-zero bytes in the place of its scope.
        (key.field() == *field).then_some(key)
    }
}

/// The location of a claim in the tokens of an issuer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Encode, Decode)]
pub struct ClaimLocation {
    /// The scope that contains all tokens of the issuer.
    pub issuer: ScopeId,
    /// The JSON pointer (RFC 6901) into the claims. At most [`MAX_POINTER_BYTES`].
    pub pointer: String,
}

/// What version 2 adds to a revocation. It lets a node find the relevant claims without any configuration.
/// Extensions sort by the issuer of their claims, so that those of one issuer form a range in a map.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Extension {
    /// The claim that defines the revocation's scope, then the claim that defines its condition. Either may be absent.
    pub claims: Vec<ClaimLocation>,
    /// The kind of the scope in [`Condition::Only`]; `None` if the revocation has no such condition.
    pub condition: Option<ScopeKind>,
}

impl Extension {
    /// The location of the claim that defines the revocation's scope; `None` unless it is a revocation by a claim.
    #[must_use]
    pub fn of_scope(&self) -> Option<&ClaimLocation> {
        // If the condition is a claim, one of the entries in `claims` belongs to it.
        let condition_claims = usize::from(self.condition == Some(ScopeKind::Claim));
        self.claims.first().filter(|_| self.claims.len() > condition_claims)
    }
}

/// A revocation, an invalidated cache tag, or the announcement of a new JWKS generation. Until `expires`, everything in
/// the scope that meets the condition and was issued up to `not_before` is invalid.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Revocation {
    /// Scope and condition.
    pub key: RevocationKey,
    /// The kind of the scope.
    pub kind: ScopeKind,
    /// The latest revoked `iat`, in whole seconds of the issuer's clock. A token issued in that second is revoked too.
    /// Entries that revoke no tokens store another number here, of which the higher one wins too. Read it with
    /// [`Self::generation`], [`Self::guaranteed_since`] or [`Self::due_at`].
    pub not_before: Unix,
    /// When all covered tokens have expired. Always a full hour, because tables group revocations by expiry hour.
    pub expires: Unix,
    /// Who made the revocation, why and when.
    pub note: Note,
    /// Present only for revocations that version 1 cannot express.
    pub extension: Option<Arc<Extension>>,
}

/// Who made a revocation, and why. Only for people to read.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Encode, Decode)]
pub struct Note {
    /// When the revocation was made, by the wall clock of the node that made it.
    pub at: Unix,
    /// Who made it: a principal of the admin API, or the service that embeds the SDK. At most [`MAX_NOTE_BYTES`].
    pub by: String,
    /// The reason. At most [`MAX_NOTE_BYTES`].
    pub why: String,
}

/// Rounds an expiry up to a full hour, as [`Revocation::expires`] requires.
#[must_use]
pub const fn to_full_hour(at: Unix) -> Unix {
    at.div_ceil(3600).saturating_mul(3600)
}

impl Revocation {
    /// The latest revoked `iat`. `None` if the time of issue does not matter for this kind.
    #[must_use]
    pub const fn cutoff(&self) -> Option<Unix> {
        if self.kind.compares_time() {
            Some(self.not_before)
        } else {
            None
        }
    }

    /// For an announcement: the generation of the JWKS, or of an operator's setting for the caches.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.not_before
    }

    /// For a [lifetime guarantee](crate::lifetimes): when it starts.
    #[must_use]
    pub const fn guaranteed_since(&self) -> Unix {
        self.not_before
    }

    /// For a reminder to repeat a revocation: when to repeat it.
    #[must_use]
    pub const fn due_at(&self) -> Unix {
        self.not_before
    }

    /// The lowest wire version that can express this revocation.
    #[must_use]
    pub const fn version(&self) -> u8 {
        match self.extension {
            None => VERSION,
            Some(_) => EXTENDED,
        }
    }

    /// A scope that contains every token this revocation can match, and that can be checked without reading claims: the
    /// whole issuer for a revocation by a claim, and otherwise the revocation's own scope.
    #[must_use]
    pub fn covering_scope(&self) -> ScopeId {
        let claim = self.extension.as_ref().and_then(|extension| extension.of_scope());
        claim.map_or(self.key.scope, |claim| claim.issuer)
    }

    /// Encodes the revocation in the lowest version that can express it.
    #[must_use]
    pub fn pack(&self) -> Vec<u8> {
        match self.version() {
            VERSION => wire::encode(self),
            _ => wire::encode(&Version2(self)),
        }
    }

    /// Reads what [`Revocation::pack`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed, or `version` is not the lowest one that can express the revocation.
    pub fn unpack(version: u8, bytes: &[u8]) -> Result<Self, WireError> {
        let revocation = match version {
            VERSION => wire::decode(bytes)?,
            EXTENDED => wire::decode::<Version2<Self>>(bytes)?.0,
            other => return Err(WireError::Version(other)),
        };
        if revocation.version() == version {
            Ok(revocation)
        } else {
            Err(WireError::Malformed)
        }
    }

    fn from_parts(fields: CommonFields, extension: Extension) -> Result<Self, DecodeError> {
        let (key, kind, not_before, expires, note) = fields;
        let has_only_condition = matches!(key.condition, Condition::Only(_));
        let kinds = [Some(kind), extension.condition];
        let claim_count = kinds.iter().filter(|kind| **kind == Some(ScopeKind::Claim)).count();
        let needs_version_2 = has_only_condition || claim_count > 0;

        let is_about_tokens = kinds.into_iter().flatten().all(ScopeKind::is_about_tokens);
        let has_one_issuer = extension.claims.windows(2).all(|pair| pair[0].issuer == pair[1].issuer);
        let has_short_pointers = extension
            .claims
            .iter()
            .all(|claim| claim.pointer.len() <= MAX_POINTER_BYTES);
        if extension.condition.is_some() != has_only_condition
            || extension.claims.len() != claim_count
            || (needs_version_2 && !is_about_tokens)
            || !has_one_issuer
            || !has_short_pointers
        {
            return Err(DecodeError::Other("the parts of a revocation contradict each other"));
        }

        Ok(Self {
            key,
            kind,
            not_before,
            expires,
            note,
            extension: needs_version_2.then(|| Arc::new(extension)),
        })
    }
}

/// The leading fields of both versions: `key`, `kind`, `not_before`, `expires` and `note`.
type CommonFields = (RevocationKey, ScopeKind, Unix, Unix, Note);

/// Encodes a revocation in version 1, which omits its extension.
impl Encode for Revocation {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.key, self.kind, self.not_before, self.expires, &self.note).encode(encoder)
    }
}

impl<C> Decode<C> for Revocation {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Self::from_parts(Decode::decode(decoder)?, Extension::default())
    }
}
bincode::impl_borrow_decode!(Revocation);

/// Encodes a revocation in version 2, which can express every revocation.
pub(crate) struct Version2<M>(pub(crate) M);

impl Encode for Version2<&Revocation> {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.encode(encoder)?;
        let extension = self.0.extension.as_deref();
        extension.and_then(|extension| extension.condition).encode(encoder)?;
        extension.map_or(&[][..], |extension| &extension.claims).encode(encoder)
    }
}

impl<C> Decode<C> for Version2<Revocation> {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (fields, condition, claims) = Decode::decode(decoder)?;
        Revocation::from_parts(fields, Extension { claims, condition }).map(Self)
    }
}
bincode::impl_borrow_decode!(Version2<Revocation>);
