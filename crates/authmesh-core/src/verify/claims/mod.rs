//! Checks of a token's claims, by RFC 7519 and the policy.

mod binding;
mod caller;
mod completion;
mod forms;
mod ids;
mod kind;
mod named;
mod rule;
mod subjects;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use crate::base::error::VerifyError;
use crate::base::limits;
use crate::jose::CompactJws;
use crate::jose::json::{JsonError, parse_object};
use crate::verify::policy::{AUDIENCE, Rules};

pub use binding::Binding;
pub(crate) use caller::CallerIds;
pub(crate) use completion::{complete, issued_at_from_exp};
pub(crate) use forms::IdFormats;
pub use forms::RevocationWarning;
pub(crate) use ids::user;
pub(crate) use kind::TokenKind;
pub(crate) use named::read_at;
pub use named::{NamedClaims, claim_has};

/// The `typ` of a logout token (OpenID Connect Back-Channel Logout 1.0 section 2.4).
pub(crate) const LOGOUT_TYPE: &str = "logout+jwt";

/// The end of the year 9999.
const MAX_TIMESTAMP: f64 = 253_402_300_799.0;

/// The standard claims of a token that [`check`] has accepted.
#[derive(Debug)]
pub(crate) struct Claims {
    pub(crate) subject: Option<Box<str>>,
    pub(crate) audiences: Box<[Box<str>]>,
    pub(crate) client: Option<Box<str>>,
    pub(crate) session: Option<Box<str>>,
    pub(crate) jwt_id: Option<Box<str>>,
    pub(crate) scopes: Box<[Box<str>]>,
    /// Further IDs by which a revocation can match the token, each with its kind (`ScopeKind`, not an OAuth scope).
    /// If the rules read an ID from a custom claim, the value of the standard claim (such as `sub`) is kept here. So is
    /// the user's second ID, from the claim that `Rules::also_subject` names.
    pub(crate) other_ids: Vec<(ScopeKind, Box<str>)>,
    pub(crate) issued_at: Option<Unix>,
    pub(crate) expires_at: Unix,
    /// Both bounds include the leeway.
    pub(crate) valid_from: Unix,
    pub(crate) valid_until: Unix,
    /// The key or certificate in `cnf`. Its proof of possession is not checked here, but on every request.
    pub(crate) binding: Option<Binding>,
    /// All claims, if they differ from the token's own. See [`complete`].
    pub(crate) completed: Option<Map<String, Value>>,
}

impl Claims {
    /// The IDs by which a revocation can match the token.
    pub(crate) fn ids(&self) -> impl Iterator<Item = (ScopeKind, &str)> {
        let standard_ids = [
            (ScopeKind::Subject, &self.subject),
            (ScopeKind::Client, &self.client),
            (ScopeKind::Session, &self.session),
            (ScopeKind::JwtId, &self.jwt_id),
        ];
        standard_ids
            .into_iter()
            .filter_map(|(kind, id)| Some((kind, id.as_deref()?)))
            .chain(self.other_ids.iter().map(|(kind, id)| (*kind, &**id)))
    }

    /// All claims as JSON. `payload` has the token's own.
    pub(crate) fn json<'a>(&self, payload: &'a [u8]) -> Cow<'a, [u8]> {
        // A map of JSON values always serializes.
        self.completed
            .as_ref()
            .and_then(|claims| serde_json::to_vec(claims).ok())
            .map_or(payload.into(), Cow::Owned)
    }
}

/// Returns a claim unless it is `null`, which some issuers write for absent claims. A value of a wrong type does not
/// count as absent, since that would skip a check (CVE-2026-25537: an `nbf` that is a string).
pub(crate) fn claim<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).filter(|value| !value.is_null())
}

pub(crate) fn parse(jws: &CompactJws<'_>) -> Result<Map<String, Value>, VerifyError> {
    parse_payload(jws.payload())
}

fn parse_payload(payload: &[u8]) -> Result<Map<String, Value>, VerifyError> {
    parse_object(payload).map_err(|error| {
        VerifyError::Malformed(match error {
            JsonError::RepeatedMember => "its payload has a duplicate member",
            JsonError::ReservedName => "its payload has a member with a reserved name",
            JsonError::TooDeep { .. } => "its payload is nested deeper than 32 levels",
            JsonError::NotUtf8 { .. } => "its payload is not UTF-8",
            JsonError::NotAnObject => "its payload is not a JSON object",
            _ => "its payload is not JSON",
        })
    })
}

/// `iss`. It selects the keys, so it is read before the signature is checked.
pub(crate) fn issuer(claims: &Map<String, Value>) -> Result<&str, VerifyError> {
    match claim(claims, "iss") {
        Some(Value::String(issuer)) => Ok(issuer),
        Some(_) => Err(VerifyError::InvalidClaim("iss")),
        None => Err(VerifyError::MissingClaim("iss".into())),
    }
}

/// The `exp` of a JWT. Does not verify the token.
pub(crate) fn unverified_expiry(token: &[u8]) -> Option<Unix> {
    time(&parse(&CompactJws::parse(token).ok()?).ok()?, "exp").ok()?
}

/// Checks the claims of an access token whose signature is valid.
pub(crate) fn check(
    rules: &Rules,
    typ: Option<&str>,
    now: Unix,
    claims: &Map<String, Value>,
) -> Result<Claims, VerifyError> {
    check_as(TokenKind::Access, rules, typ, now, claims)
}

/// Checks the payload of an access token before it is signed, by the default rules for any audience.
///
/// # Errors
/// Why a node would reject the token at the time `now`.
pub fn check_unsigned_payload(payload: &[u8], now: Unix) -> Result<(), VerifyError> {
    check(&Rules::danger_any_audience(), None, now, &parse_payload(payload)?).map(drop)
}

/// An operator's rules for claims see the `original` claims, and all other checks see the completed ones.
pub(crate) fn check_as(
    kind: TokenKind,
    rules: &Rules,
    typ: Option<&str>,
    now: Unix,
    original: &Map<String, Value>,
) -> Result<Claims, VerifyError> {
    let completed = complete(rules, original)?;
    let claims = completed.as_ref().unwrap_or(original);
    let is_type_accepted = match typ {
        Some(typ) if rules.types.is_empty() => ["JWT", "at+jwt"].iter().any(|accepted| same_type(typ, accepted)),
        Some(typ) => rules.types.iter().any(|accepted| same_type(typ, accepted)),
        None => rules.types.is_empty(),
    };
    // No policy can accept a logout token or another security event (RFC 8417 section 2.2).
    let is_event =
        typ.is_some_and(|typ| same_type(typ, LOGOUT_TYPE)) || claims.get("events").is_some_and(Value::is_object);
    if !is_type_accepted || is_event {
        return Err(VerifyError::WrongType);
    }
    let binding = match Binding::from_claims(claims) {
        // With `bound_as_bearer`, a component in front of the service checks the proof of possession. It may support
        // kinds of `cnf` that this code does not.
        Err(_) if rules.bound_as_bearer => None,
        binding => binding?,
    };
    if rules.require_bound && binding.is_none() {
        return Err(VerifyError::NotBound);
    }
    let leeway = rules.leeway.as_secs();
    let expires_at = time(claims, "exp")?.ok_or_else(|| VerifyError::MissingClaim("exp".into()))?;
    let not_before = time(claims, "nbf")?;
    let issued_at = time(claims, "iat")?;

    let until = expires_at.saturating_add(leeway);
    if now >= until {
        return Err(VerifyError::expired(now, expires_at));
    }
    check_not_before(now, leeway, not_before, issued_at)?;
    // A token must not outlive its revocation, so its lifetime is limited. Checking that limit needs `iat`.
    if issued_at.is_none() && !rules.without_issued_at {
        return Err(VerifyError::MissingClaim("iat".into()));
    }
    check_lifetime(rules, issued_at, expires_at, now)?;

    let audiences = audiences(rules, claims)?;
    match (&rules.audiences, &audiences) {
        (None, _) => {}
        (Some(_), None) if rules.without_audience => {}
        (Some(_), None) => return Err(VerifyError::MissingClaim(rules.audience_claim.clone())),
        (Some(accepted), Some(audiences)) if !has_accepted_audience(audiences, accepted) => {
            return Err(VerifyError::WrongAudience);
        }
        (Some(_), Some(_)) => {}
    }
    if let Some(resources) = rules.resources.as_ref().filter(|resources| !resources.is_empty())
        && let Some(bound_to) = strings(claims, AUDIENCE)?
        && !has_accepted_audience(&bound_to, resources)
        // Cognito's Lambda triggers can copy the client's ID into `aud`.
        && !has_accepted_audience(&bound_to, rules.audiences().unwrap_or_default())
    {
        return Err(VerifyError::WrongAudience);
    }
    if let Some(missing) = rules
        .required_claims
        .iter()
        .find(|name| claim(original, name).is_none())
    {
        return Err(VerifyError::MissingClaim(missing.clone()));
    }
    for (name, accepted) in &rules.exact_claims {
        match claim(original, name) {
            Some(Value::String(value)) if accepted.contains(value) => {}
            Some(_) => return Err(VerifyError::WrongClaim(name.clone())),
            None => return Err(VerifyError::MissingClaim(name.clone())),
        }
    }
    kind.check(rules, original)?;

    let client = match text(claims, "client_id")? {
        None => text(claims, "azp")?,
        client => client,
    };
    let mut other_ids = Vec::new();
    let subject = ids::USER.for_verdict(rules, claims, text(claims, "sub")?, &mut other_ids)?;
    let client = ids::CLIENT.for_verdict(rules, claims, client, &mut other_ids)?;
    let session = ids::SESSION.for_verdict(rules, claims, text(claims, "sid")?, &mut other_ids)?;
    if let Some(pointer) = &rules.also_subject
        && let Some(Value::String(second_id)) = named::at(claims, pointer)
        && subject.as_deref() != Some(second_id.as_str())
    {
        other_ids.push((ScopeKind::Subject, second_id.as_str().into()));
    }
    let checked = Claims {
        subject,
        audiences: audiences.unwrap_or_default(),
        client,
        session,
        jwt_id: text(claims, "jti")?,
        scopes: scopes(claims)?,
        other_ids,
        issued_at,
        expires_at,
        valid_from: not_before.unwrap_or(0).saturating_sub(leeway),
        valid_until: until,
        binding,
        completed,
    };
    if let Some((kind, _)) = checked.ids().find(|(_, id)| id.len() > limits::MAX_REVOKED_VALUE_BYTES) {
        return Err(VerifyError::IdTooLong(kind));
    }
    Ok(checked)
}

pub(crate) fn check_lifetime(
    rules: &Rules,
    issued_at: Option<Unix>,
    expires_at: Unix,
    now: Unix,
) -> Result<(), VerifyError> {
    let limit = rules.max_token_lifetime;
    if expires_at.saturating_sub(issued_at.unwrap_or(now)) > limit.as_secs() {
        return Err(VerifyError::LifetimeTooLong { limit });
    }
    Ok(())
}

/// Rejects a token that is not valid yet, or was issued in the future.
pub(crate) fn check_not_before(
    now: Unix,
    leeway: u64,
    not_before: Option<Unix>,
    issued_at: Option<Unix>,
) -> Result<(), VerifyError> {
    for (claim, at) in [("nbf", not_before), ("iat", issued_at)] {
        if let Some(at) = at.filter(|at| *at > now.saturating_add(leeway)) {
            let ahead = Duration::from_secs(at - now);
            return Err(VerifyError::NotYetValid { claim, ahead });
        }
    }
    Ok(())
}

pub(crate) fn has_accepted_audience(audiences: &[Box<str>], accepted: &[String]) -> bool {
    audiences
        .iter()
        .any(|audience| accepted.iter().any(|expected| **expected == **audience))
}

fn audiences(rules: &Rules, claims: &Map<String, Value>) -> Result<Option<Box<[Box<str>]>>, VerifyError> {
    if rules.audience_claim == AUDIENCE {
        return strings(claims, AUDIENCE);
    }
    string_list(claim(claims, &rules.audience_claim))
        .ok_or_else(|| VerifyError::WrongClaim(rules.audience_claim.clone()))
}

/// Compares two values of `typ`, ignoring case and the prefix `application/` (RFC 7515 section 4.1.9).
pub(crate) fn same_type(typ: &str, accepted: &str) -> bool {
    let normalize = |name: &str| {
        let name = name.to_ascii_lowercase();
        name.strip_prefix("application/").map_or(name.clone(), str::to_owned)
    };
    normalize(typ) == normalize(accepted)
}

/// A `NumericDate` (RFC 7519 section 2): a JSON number, never a string. Rounded to the strict side: `nbf` up, others
/// down.
pub(crate) fn time(claims: &Map<String, Value>, name: &'static str) -> Result<Option<Unix>, VerifyError> {
    let Some(value) = claim(claims, name) else {
        return Ok(None);
    };
    let seconds = value
        .as_f64()
        .filter(|seconds| (0.0..=MAX_TIMESTAMP).contains(seconds))
        .ok_or(VerifyError::InvalidClaim(name))?;
    let rounded = if name == "nbf" { seconds.ceil() } else { seconds.floor() };
    Ok(Some(rounded as Unix))
}

/// Reads a claim that is a string.
pub(crate) fn text(claims: &Map<String, Value>, name: &'static str) -> Result<Option<Box<str>>, VerifyError> {
    match claim(claims, name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.as_str().into())),
        Some(_) => Err(VerifyError::InvalidClaim(name)),
    }
}

/// Reads a claim that is a string or a list of strings.
pub(crate) fn strings(claims: &Map<String, Value>, name: &'static str) -> Result<Option<Box<[Box<str>]>>, VerifyError> {
    string_list(claim(claims, name)).ok_or(VerifyError::InvalidClaim(name))
}

/// Returns `Some(None)` if the value is absent, and `None` if it is neither a string nor a list of strings.
fn string_list(value: Option<&Value>) -> Option<Option<Box<[Box<str>]>>> {
    match value {
        None => Some(None),
        Some(Value::String(text)) => Some(Some(Box::new([text.as_str().into()]))),
        Some(Value::Array(list)) => list
            .iter()
            .map(|item| item.as_str().map(Into::into))
            .collect::<Option<_>>()
            .map(Some),
        Some(_) => None,
    }
}

fn scopes(claims: &Map<String, Value>) -> Result<Box<[Box<str>]>, VerifyError> {
    let name = claim(claims, "scope").map_or("scp", |_| "scope");
    let list = strings(claims, name)?.unwrap_or_default();
    Ok(match &*list {
        [text] => text
            .split(' ')
            .filter(|scope| !scope.is_empty())
            .map(Into::into)
            .collect(),
        _ => list,
    })
}
