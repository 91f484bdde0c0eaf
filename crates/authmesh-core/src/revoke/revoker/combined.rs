//! Revocations by the value of any claim, and by two targets that must both match, such as a user and a client.

use authmesh_proto::crypto::{Namer, ScopeKind, claim_value};
use authmesh_proto::ident::ScopeId;
use authmesh_proto::statement::{ClaimLocation, MAX_POINTER_BYTES};

use super::Revoker;
use super::target::{Scope, Target, TargetKind};
use super::{Client, Session, Subject};
use crate::base::error::RevokeError;
use crate::base::limits;
use crate::base::text::is_pointer;
use crate::cluster::node::Revocable;
use crate::verify::claims::RevocationWarning;

/// The error for two targets that no token can match together, or that cannot be combined.
pub(super) const NOT_COMBINED: RevokeError = RevokeError::BadValue(
    "a revocation can combine only two claims, or two different kinds out of session, subject, claim and client",
);

/// Every token issued up to now whose claim has this value. If the claim is a list, any element can match. Numbers and
/// booleans are compared in their JSON form.
#[derive(Clone, PartialEq, Eq)]
pub struct Claim {
    issuer: String,
    claim: String,
    value: String,
}

impl Claim {
    /// `claim` is either a named claim of the issuer ([`Rules::named_claim`](crate::Rules::named_claim)), such as
    /// `tenant`, or a JSON pointer (RFC 6901), such as `/org_id`.
    #[must_use]
    pub fn new(issuer: impl Into<String>, claim: impl Into<String>, value: impl Into<String>) -> Self {
        Self {
            issuer: issuer.into(),
            claim: claim.into(),
            value: value.into(),
        }
    }

    pub(super) fn resolve(&self, revoker: &Revoker) -> Result<Scope, RevokeError> {
        if self.value.is_empty() || self.value.len() > limits::MAX_REVOKED_VALUE_BYTES {
            return Err(RevokeError::BadValue("the value of a claim must have 1 to 1,024 bytes"));
        }
        let pointer = self.pointer(revoker)?;
        let verifier = revoker.verifier.load();
        let rules = verifier.rules_by_issuer(&self.issuer);
        if rules.is_some_and(|rules| rules.is_lost_in_completion(pointer)) {
            return Err(RevokeError::BadValue(
                "no claim within sub or sid can be revoked for this issuer: revoke the subject or the session",
            ));
        }
        let hash_input = claim_value(pointer, &self.value);
        let audit_id = Some(format!("{}={}", self.claim, self.value));
        let scope = Scope::new(revoker, ScopeKind::Claim, self.issuer.clone(), &hash_input, audit_id)?;
        let location = ClaimLocation {
            issuer: revoker.node().codec.namer.scope(ScopeKind::Issuer, &self.issuer, b""),
            pointer: pointer.to_owned(),
        };
        Ok(Scope {
            claims: vec![location],
            ..scope
        })
    }

    /// A warning if the issuer's tokens probably never have this value.
    pub(super) fn id_warning(&self, revoker: &Revoker) -> Option<RevocationWarning> {
        // `id_formats` records the formats of claim values in the tokens that this node has verified.
        let formats = &revoker.shared.id_formats;
        let pointer = self.pointer(revoker).ok()?;
        formats.id_warning(&self.issuer, ScopeKind::Claim, Some(pointer), &self.value)
    }

    /// The JSON pointer of the claim. Fails for a named claim that the issuer's rules map to several pointers.
    fn pointer<'a>(&'a self, revoker: &'a Revoker) -> Result<&'a str, RevokeError> {
        if self.claim.starts_with('/') {
            let is_valid = is_pointer(&self.claim) && self.claim.len() <= MAX_POINTER_BYTES;
            return is_valid.then_some(&*self.claim).ok_or(RevokeError::BadValue(
                "the path of a claim must be a JSON pointer of at most 256 bytes, such as \"/org_id\"",
            ));
        }
        let names = revoker.shared.claim_names(&self.issuer);
        let mut pointers = names.ok_or(RevokeError::UnknownIssuer)?.pointers(&self.claim);
        let first = pointers.next();
        match (first, pointers.find(|other| Some(*other) != first)) {
            (Some(pointer), None) => Ok(pointer),
            (None, _) => Err(RevokeError::BadValue(
                "the issuer has no claim with this name: add it to the issuer's named claims, or use its JSON \
                 pointer, such as \"/org_id\"",
            )),
            (Some(_), Some(_)) => Err(RevokeError::BadValue(
                "this claim name has two possible paths: use the JSON pointer that matches your tokens, such as \
                 \"/realm_access/roles\"",
            )),
        }
    }
}

/// The claims that a batch of revocations is the first to use. The revocation table does not have them yet.
#[derive(Debug, Default)]
pub(super) struct NewClaims(Vec<ClaimLocation>);

impl NewClaims {
    /// Adds a claim, unless its issuer's revocations would then use more than [`limits::REVOKED_CLAIMS`] claims.
    pub(super) fn admit(&mut self, revoker: &Revoker, claim: &ClaimLocation) -> Result<(), RevokeError> {
        let revocations = revoker.node().revocations();
        let mut pointers = revocations.claims_of(claim.issuer);
        let of_issuer = self.0.iter().filter(|new| new.issuer == claim.issuer);
        pointers.extend(of_issuer.map(|new| new.pointer.as_str()));
        if pointers.contains(&claim.pointer.as_str()) {
            return Ok(());
        }
        if pointers.len() >= limits::REVOKED_CLAIMS {
            return Err(RevokeError::BadValue(
                "the active revocations already use 32 different claims of this issuer: use one of those claims, or \
                 wait until the revocations expire",
            ));
        }
        self.0.push(claim.clone());
        Ok(())
    }
}

impl std::fmt::Debug for Claim {
    // Omits the claim's value, which must not be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "claim {} of {}", self.claim, self.issuer)
    }
}

impl From<Claim> for Target {
    fn from(target: Claim) -> Self {
        Self(TargetKind::Claim(target))
    }
}

impl Target {
    /// Revokes only tokens that also match another target of the same issuer: "sign this user out of this app". Each
    /// target must be a [`Session`], [`Subject`], [`Claim`] or [`Client`].
    #[must_use]
    pub fn only(self, other: impl Into<Self>) -> Self {
        Self(TargetKind::Both(Box::new((self, other.into()))))
    }
}

macro_rules! only {
    ($($name:ident)*) => {
        $(
            impl $name {
                /// Revokes only tokens that also match `other`. See [`Target::only`].
                #[must_use]
                pub fn only(self, other: impl Into<Target>) -> Target {
                    Target::from(self).only(other)
                }
            }
        )*
    };
}

only!(Session Subject Claim Client);

impl Scope {
    /// The intersection of two scopes: the first, with the second as its `only` condition. They are sorted, so that
    /// "A and B" and "B and A" are the same revocation.
    pub(super) fn combine(one: Self, other: Self) -> Result<Self, RevokeError> {
        let order = [
            ScopeKind::Session,
            ScopeKind::Subject,
            ScopeKind::Claim,
            ScopeKind::Client,
        ];
        let sort_key = |scope: &Self| Some((order.iter().position(|kind| *kind == scope.kind)?, scope.id));
        let (first, second) = match (sort_key(&one), sort_key(&other)) {
            (Some(a), Some(b)) if a < b => (one, other),
            (Some(a), Some(b)) if a > b => (other, one),
            _ => return Err(NOT_COMBINED),
        };
        if first.issuer != second.issuer {
            return Err(RevokeError::BadValue("both values must belong to the same issuer"));
        }
        // A token has only one subject, session and client.
        if first.kind == second.kind && first.kind != ScopeKind::Claim {
            return Err(NOT_COMBINED);
        }
        let ids: Vec<_> = [first.audit_id, second.audit_id].into_iter().flatten().collect();
        Ok(Self {
            audit_id: Some(ids.join(", ")),
            only: Some((second.kind, second.id)),
            claims: [first.claims, second.claims].concat(),
            ..first
        })
    }

    /// Whether a token is in this scope. `token.scopes` has the keyed hashes of its standard IDs, such as the subject.
    /// `namer` computes those of its other claims.
    pub(super) fn covers(&self, namer: &Namer, token: &Revocable<'_>) -> bool {
        let pointers: Vec<&str> = self.claims.iter().map(|claim| &*claim.pointer).collect();
        let is_same_issuer = self.claims.iter().any(|claim| claim.issuer == token.scopes.issuer());
        let claim_scopes = if is_same_issuer {
            token.claim_scopes(namer, &pointers)
        } else {
            Vec::new()
        };
        let is_in_scope = |scope: ScopeId| token.scopes.contains(scope) || claim_scopes.contains(&scope);
        is_in_scope(self.id) && self.only.is_none_or(|(_, only)| is_in_scope(only))
    }
}
