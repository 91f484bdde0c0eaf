//! The claims of a logout token (OpenID Connect Back-Channel Logout 1.0 sections 2.4 and 2.6).

use authmesh_proto::clocks::MAX_CUTOFF_MOVE_SECS;
use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::time::Unix;
use serde_json::{Map, Value};

use super::LogoutError;
use super::rules::{DEFAULT_LIFETIME, LogoutRules};
use crate::base::error::VerifyError;
use crate::base::limits;
use crate::verify::claims::{self, LOGOUT_TYPE};
use crate::verify::policy::Rules;

/// The member of `events` that makes a token a logout token.
const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

/// The revocation that a logout token asks for.
#[derive(Debug)]
pub(super) struct Logout {
    /// Whether `value` is the ID of a session or of a subject.
    pub(super) kind: ScopeKind,
    pub(super) value: Box<str>,
    pub(super) issued_at: Unix,
    /// Whether the token has a `sub` claim, even if only its session is revoked.
    pub(super) has_subject: bool,
    /// Whether the rules ask to revoke the whole subject ([`LogoutRules::whole_subject`]).
    pub(super) wants_subject: bool,
}

/// Checks the claims of a logout token whose signature is valid.
pub(super) fn check(
    logout_rules: &LogoutRules,
    access_rules: &Rules,
    typ: Option<&str>,
    now: Unix,
    claims: &Map<String, Value>,
) -> Result<Logout, LogoutError> {
    let has_logout_type = typ.is_some_and(|typ| claims::same_type(typ, LOGOUT_TYPE));
    let has_generic_type = typ.is_none_or(|typ| claims::same_type(typ, "JWT"));
    if !has_logout_type && (logout_rules.require_type || !has_generic_type) {
        return Err(VerifyError::WrongType.into());
    }

    let event = claims.get("events").and_then(|events| events.get(LOGOUT_EVENT));
    if !event.is_some_and(Value::is_object) {
        return Err(LogoutError::NoLogoutEvent);
    }
    if claims.contains_key("nonce") {
        return Err(LogoutError::HasNonce);
    }

    let audiences = claims::strings(claims, "aud")?.ok_or_else(|| VerifyError::MissingClaim("aud".into()))?;
    if !claims::has_accepted_audience(&audiences, &logout_rules.client_ids) {
        return Err(VerifyError::WrongAudience.into());
    }
    let issued_at = check_times(logout_rules, access_rules, now, claims)?;

    // The specification requires `jti`. The node does not remember it, because replaying a logout changes nothing.
    let jti = claims::text(claims, "jti")?.ok_or_else(|| VerifyError::MissingClaim("jti".into()))?;
    if jti.is_empty() {
        return Err(VerifyError::InvalidClaim("jti").into());
    }

    let session = read_id(claims, "sid")?;
    let subject = read_id(claims, "sub")?;
    let has_subject = subject.is_some();
    // A token with both claims revokes only the session, unless `whole_subject` is set.
    let (kind, value) = match (session, subject) {
        (_, Some(subject)) if logout_rules.whole_subject => (ScopeKind::Subject, subject),
        (Some(session), _) => (ScopeKind::Session, session),
        (None, Some(subject)) => (ScopeKind::Subject, subject),
        (None, None) => return Err(LogoutError::NobodyNamed),
    };

    Ok(Logout {
        kind,
        value,
        issued_at,
        has_subject,
        wants_subject: logout_rules.whole_subject,
    })
}

/// Checks the times, and returns `iat`.
fn check_times(
    logout_rules: &LogoutRules,
    access_rules: &Rules,
    now: Unix,
    claims: &Map<String, Value>,
) -> Result<Unix, VerifyError> {
    let leeway = access_rules.leeway.as_secs();
    let issued_at = claims::time(claims, "iat")?.ok_or_else(|| VerifyError::MissingClaim("iat".into()))?;
    let expires_at = match claims::time(claims, "exp")? {
        Some(expires_at) => expires_at,
        None if logout_rules.require_expiry => return Err(VerifyError::MissingClaim("exp".into())),
        None => issued_at.saturating_add(DEFAULT_LIFETIME.as_secs()),
    };
    if now >= expires_at.saturating_add(leeway) {
        return Err(VerifyError::expired(now, expires_at));
    }
    // `iat` becomes the cutoff, so it may be as far ahead as any cutoff. A slow node would otherwise lose the logout.
    claims::check_not_before(now, MAX_CUTOFF_MOVE_SECS, claims::time(claims, "nbf")?, Some(issued_at))?;
    // Revocations last at least until `iat` plus this limit. A logout token must not outlive its revocation.
    let limit = access_rules.max_token_lifetime;
    if expires_at.saturating_sub(issued_at) > limit.as_secs() {
        return Err(VerifyError::LifetimeTooLong { limit });
    }
    Ok(issued_at)
}

fn read_id(claims: &Map<String, Value>, name: &'static str) -> Result<Option<Box<str>>, VerifyError> {
    match claims::text(claims, name)? {
        Some(text) if text.is_empty() || text.len() > limits::MAX_REVOKED_VALUE_BYTES => {
            Err(VerifyError::InvalidClaim(name))
        }
        text => Ok(text),
    }
}
