//! Gives a token the standard claims that its issuer omits or keeps elsewhere. Later steps see an ordinary token.

use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use super::{claim, ids, named};
use crate::base::error::VerifyError;
use crate::verify::policy::{AUDIENCE, OwnRules, Rules};

/// Returns `None` if the claims need no change.
pub(crate) fn complete(
    rules: &Rules,
    original: &Map<String, Value>,
) -> Result<Option<Map<String, Value>>, VerifyError> {
    let pointer = rules
        .issued_at_claim
        .as_deref()
        .filter(|_| claim(original, "iat").is_none());
    let issued_at = pointer.and_then(|pointer| named::at(original, pointer));
    if issued_at.is_none() && rules.own.is_none() {
        return Ok(None);
    }
    let mut claims = original.clone();
    claims.extend(issued_at.map(|time| ("iat".to_owned(), time.clone())));
    if let Some(own) = &rules.own {
        add_omitted(own, &mut claims)?;
        add_ids(rules, original, &mut claims)?;
    }
    Ok(Some(claims))
}

/// The time of issue that the rules derive from `exp`. `None` if they do not, or if a claim has that time.
pub(crate) fn issued_at_from_exp(rules: &Rules, claims: &Map<String, Value>, expires_at: Unix) -> Option<Unix> {
    let substitute = rules.issued_at_claim.as_deref();
    let stated = claim(claims, "iat").or_else(|| named::at(claims, substitute?));
    (rules.issued_at_from_exp && stated.is_none())
        .then(|| expires_at.saturating_sub(rules.max_token_lifetime.as_secs()))
}

/// A token that has such a claim is of another kind, or for another service.
fn add_omitted(own: &OwnRules, claims: &mut Map<String, Value>) -> Result<(), VerifyError> {
    if let Some(issuer) = &own.implied_issuer {
        if claim(claims, "iss").is_some() {
            return Err(VerifyError::WrongIssuer);
        }
        claims.insert("iss".to_owned(), issuer.as_str().into());
    }
    if let Some(audiences) = &own.implied_audiences {
        if claim(claims, AUDIENCE).is_some() {
            return Err(VerifyError::WrongAudience);
        }
        if !audiences.is_empty() {
            claims.insert(AUDIENCE.to_owned(), audiences.as_slice().into());
        }
    }
    Ok(())
}

/// Writes each ID as a string into its standard claim.
fn add_ids(rules: &Rules, original: &Map<String, Value>, claims: &mut Map<String, Value>) -> Result<(), VerifyError> {
    for (name, id) in [
        ("sub", ids::USER.for_completion(&rules.claims, original)?),
        ("sid", ids::SESSION.for_completion(&rules.claims, original)?),
        ("client_id", ids::id_at(original, "/client_id")?),
        ("jti", ids::id_at(original, "/jti")?),
    ] {
        claims.extend(id.map(|id| (name.to_owned(), id.into())));
    }
    Ok(())
}
