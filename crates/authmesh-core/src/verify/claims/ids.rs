//! Finds the IDs of a token's user, session and client. An ID is in the claim that the issuer's rules name, or else in
//! its standard claim. The purposes differ in what they do if a token lacks the named claim:
//!
//! | purpose | the standard claim counts | reason |
//! | --- | --- | --- |
//! | [`IdClaim::for_completion`] | never | an application's `sub` may be another user's ID |
//! | [`IdClaim::for_verdict`] | always | a revocation must be able to match the token |
//! | [`IdClaim::for_sign_out`] | if the node would accept the token | the sign-out must match the verdict |
//! | [`user`] | if it is known to identify a user | a `sub` that all tokens share would sign everyone out |

use std::borrow::Cow;

use authmesh_proto::crypto::ScopeKind;
use serde_json::{Map, Value};

use super::named;
use crate::base::error::VerifyError;
use crate::verify::policy::{ClaimNames, Rules};

/// Where tokens have one kind of ID.
#[derive(Clone, Copy)]
pub(super) struct IdClaim {
    /// The name among the issuer's named claims.
    name: &'static str,
    standard_pointer: &'static str,
    kind: ScopeKind,
}

pub(super) const USER: IdClaim = IdClaim {
    name: "subject",
    standard_pointer: "/sub",
    kind: ScopeKind::Subject,
};
pub(super) const SESSION: IdClaim = IdClaim {
    name: "session",
    standard_pointer: "/sid",
    kind: ScopeKind::Session,
};
pub(super) const CLIENT: IdClaim = IdClaim {
    name: "client",
    standard_pointer: "/client_id",
    kind: ScopeKind::Client,
};

impl IdClaim {
    fn named<'a>(self, names: &ClaimNames, claims: &'a Map<String, Value>) -> Option<&'a Value> {
        named::at(claims, names.pointer(self.name)?)
    }

    /// The ID in the original claims of an application's own token. The user's ID is required.
    pub(super) fn for_completion<'a>(
        self,
        names: &ClaimNames,
        claims: &'a Map<String, Value>,
    ) -> Result<Option<Cow<'a, str>>, VerifyError> {
        let pointer = names.pointer(self.name).unwrap_or(self.standard_pointer);
        let id = id_at(claims, pointer)?;
        if self.kind == ScopeKind::Subject && id.as_deref().is_none_or(str::is_empty) {
            return Err(VerifyError::MissingClaim(claim_name(pointer)));
        }
        Ok(id)
    }

    /// `standard` is the value of the standard claim. If the named claim differs, it is added to `other_ids`.
    pub(super) fn for_verdict(
        self,
        rules: &Rules,
        claims: &Map<String, Value>,
        standard: Option<Box<str>>,
        other_ids: &mut Vec<(ScopeKind, Box<str>)>,
    ) -> Result<Option<Box<str>>, VerifyError> {
        let Some(value) = self.named(&rules.claims, claims) else {
            return Ok(standard);
        };
        let id = id_text(value)
            .filter(|_| value.is_string() || rules.own.is_some())
            .ok_or_else(|| VerifyError::WrongClaim(self.name.to_owned()))?;

        let overridden = standard.filter(|standard| **standard != *id);
        other_ids.extend(overridden.map(|id| (self.kind, id)));
        Ok(Some(id.into()))
    }

    /// The ID in claims that a service has verified, which may or may not be completed.
    pub(super) fn for_sign_out(self, rules: &Rules, claims: &Map<String, Value>) -> Option<String> {
        let named = self.named(&rules.claims, claims);
        let standard = named::at(claims, self.standard_pointer).and_then(revocable_id);
        let is_own = rules.own.is_some();

        // JavaScript rounds large integers. The node has put the exact digits into the standard claim.
        if is_own
            && let Some(number) = named.and_then(Value::as_f64)
            && standard.as_ref().and_then(|id| id.parse().ok()) == Some(number)
        {
            return standard;
        }

        let requires_named = is_own && self.kind == ScopeKind::Subject && !rules.claims.is_sub_a_user();
        named.and_then(revocable_id).or(standard.filter(|_| !requires_named))
    }
}

/// The ID of the token's user. `sub` is the standard claim, or what the provider has reported in its place.
pub(crate) fn user<'a>(
    names: &ClaimNames,
    claims: &'a Map<String, Value>,
    sub: Option<&'a str>,
) -> Option<Cow<'a, str>> {
    USER.named(names, claims)
        .and_then(id_text)
        .or(sub.filter(|_| names.is_sub_a_user()).map(Cow::Borrowed))
        .filter(|id| !id.is_empty())
}

/// Fails if the claim is present, but is no ID.
pub(super) fn id_at<'a>(claims: &'a Map<String, Value>, pointer: &str) -> Result<Option<Cow<'a, str>>, VerifyError> {
    named::at(claims, pointer)
        .map(|value| id_text(value).ok_or_else(|| VerifyError::WrongClaim(claim_name(pointer))))
        .transpose()
}

/// Integers count at any issuer, because a service that verifies tokens itself checks them in their decimal form.
pub(super) fn revocable_id(value: &Value) -> Option<String> {
    id_text(value).filter(|id| !id.is_empty()).map(Cow::into_owned)
}

/// A string, or an integer in decimal. A fraction has several spellings, of which a revocation would match only one.
fn id_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(id) => Some(id.into()),
        Value::Number(id) if !id.is_f64() => Some(id.to_string().into()),
        _ => None,
    }
}

fn claim_name(pointer: &str) -> String {
    pointer.trim_start_matches('/').to_owned()
}
