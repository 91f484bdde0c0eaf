use authmesh_proto::crypto::ScopeKind;
use authmesh_proto::lifetimes;
use authmesh_proto::time::Unix;
use serde_json::{Value, json};

use super::token::{Logout, check};
use super::*;
use crate::Fault;
use crate::base::limits;
use crate::jose::{Algorithm, AlgorithmSet};
use crate::verify::policy::Rules;

const NOW: Unix = 1_800_000_000;
const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

fn rules() -> Rules {
    Rules::for_audiences(["orders-api"])
}

fn logout_rules() -> LogoutRules {
    LogoutRules::for_clients(["web", "app"])
}

/// The claims of a valid logout token, with these changes; `null` removes one.
fn claims(more: Value) -> Value {
    let mut claims = json!({
        "iss": "https://login.example.com", "aud": "web", "iat": NOW, "exp": NOW + 120, "jti": "j1",
        "sub": "alice", "sid": "s1", "events": { EVENT: {} },
    });
    for (name, value) in more.as_object().unwrap() {
        match value {
            Value::Null => claims.as_object_mut().unwrap().remove(name),
            value => claims.as_object_mut().unwrap().insert(name.clone(), value.clone()),
        };
    }
    claims
}

fn check_typed(typ: Option<&str>, more: Value) -> Result<Logout, LogoutError> {
    let claims = claims(more);
    check(&logout_rules(), &rules(), typ, NOW, claims.as_object().unwrap())
}

fn checked(more: Value) -> Result<Logout, LogoutError> {
    check_typed(Some("logout+jwt"), more)
}

fn refused(more: Value) -> LogoutError {
    let shown = more.to_string();
    let error = checked(more).expect_err(&shown);
    assert_eq!(error.fault(), Fault::Token, "{shown}");
    error
}

/// The elements of a JSON list.
fn elements(list: Value) -> Vec<Value> {
    serde_json::from_value(list).unwrap()
}

fn missing(name: &str) -> LogoutError {
    VerifyError::MissingClaim(name.into()).into()
}

fn invalid(name: &'static str) -> LogoutError {
    VerifyError::InvalidClaim(name).into()
}

#[test]
fn a_token_with_a_session_revokes_only_that_session() {
    for (more, kind, value) in [
        (json!({}), ScopeKind::Session, "s1"),
        (json!({ "sub": null }), ScopeKind::Session, "s1"),
        (json!({ "sid": null }), ScopeKind::Subject, "alice"),
    ] {
        let logout = checked(more).unwrap();
        assert_eq!((logout.kind, &*logout.value, logout.issued_at), (kind, value, NOW));
    }
}

/// Access tokens of Auth0 do not name their session.
#[test]
fn a_logout_can_cover_the_subject() {
    let subject_wide = LogoutRules {
        whole_subject: true,
        ..logout_rules()
    };
    for (more, kind) in [
        (json!({"sid": "s1", "sub": "alice"}), ScopeKind::Subject),
        (json!({"sid": "s1", "sub": null}), ScopeKind::Session),
    ] {
        let claims = claims(more);
        let logout = check(
            &subject_wide,
            &rules(),
            Some("logout+jwt"),
            NOW,
            claims.as_object().unwrap(),
        )
        .unwrap();
        assert_eq!(logout.kind, kind);
    }
}

#[test]
fn rs256_is_accepted_unless_algorithms_are_set() {
    let es256 = AlgorithmSet::from(Algorithm::ES256);
    let rs256 = AlgorithmSet::from(Algorithm::RS256);
    let mut logout = logout_rules();
    assert_eq!(
        logout.accepted_algorithms(es256),
        AlgorithmSet::of(&[Algorithm::RS256, Algorithm::ES256])
    );
    logout.algorithms = es256;
    assert_eq!(logout.accepted_algorithms(rs256), es256);
}

#[test]
fn a_token_must_name_a_session_or_a_subject() {
    assert_eq!(refused(json!({ "sid": null, "sub": null })), LogoutError::NobodyNamed);
    for name in ["sid", "sub"] {
        for value in elements(json!(["", 7, ["s1"], "x".repeat(limits::MAX_REVOKED_VALUE_BYTES + 1)])) {
            assert_eq!(refused(json!({ name: value })), invalid(name));
        }
        assert!(checked(json!({ name: "x".repeat(limits::MAX_REVOKED_VALUE_BYTES) })).is_ok());
    }
}

#[test]
fn the_event_must_be_there_and_be_an_object() {
    for events in elements(json!([
        null, {}, [EVENT], EVENT, { EVENT: true }, { EVENT: null }, { EVENT: [] },
        { "http://schemas.openid.net/event/backchannel-logout/": {} },
        { "https://schemas.openid.net/event/backchannel-logout": {} },
    ])) {
        assert_eq!(refused(json!({ "events": events })), LogoutError::NoLogoutEvent);
    }
    // Other events, and members of this one, are ignored.
    assert!(checked(json!({ "events": { EVENT: { "x": 1 }, "urn:other": 7 }, "trace_id": "t" })).is_ok());
}

/// An ID token may have a `nonce`, and must not pass for a logout token.
#[test]
fn a_nonce_of_any_kind_is_refused() {
    for nonce in elements(json!(["n", "", 0, {}])) {
        assert_eq!(refused(json!({ "nonce": nonce })), LogoutError::HasNonce);
    }
    // `null` is a nonce too.
    let mut with = claims(json!({}));
    with["nonce"] = Value::Null;
    let found = check(&logout_rules(), &rules(), None, NOW, with.as_object().unwrap());
    assert_eq!(found.unwrap_err(), LogoutError::HasNonce);
}

#[test]
fn the_audience_is_one_of_the_clients() {
    for audience in elements(json!(["web", "app", ["other", "app"]])) {
        assert!(checked(json!({ "aud": audience })).is_ok());
    }
    // The audience of access tokens is not a client.
    for audience in elements(json!(["orders-api", "Web", ["other"], [], ""])) {
        assert_eq!(refused(json!({ "aud": audience })), VerifyError::WrongAudience.into());
    }
    assert_eq!(refused(json!({ "aud": null })), missing("aud"));
    assert_eq!(refused(json!({ "aud": 7 })), invalid("aud"));
    assert_eq!(refused(json!({ "aud": ["web", 7] })), invalid("aud"));
}

#[test]
fn the_token_id_must_be_there() {
    assert_eq!(refused(json!({ "jti": null })), missing("jti"));
    for jti in elements(json!(["", 7])) {
        assert_eq!(refused(json!({ "jti": jti })), invalid("jti"));
    }
}

#[test]
fn times_are_checked_like_those_of_access_tokens() {
    assert_eq!(refused(json!({ "iat": null })), missing("iat"));
    assert_eq!(refused(json!({ "exp": null })), missing("exp"));
    for name in ["iat", "exp", "nbf"] {
        for value in elements(json!(["1800000000", -1, 1e15])) {
            assert_eq!(refused(json!({ name: value })), invalid(name));
        }
    }
    // 30 s of leeway.
    let ago = |seconds: u64| json!({ "iat": NOW - 200, "exp": NOW - seconds });
    assert!(checked(ago(29)).is_ok());
    assert_eq!(refused(ago(30)).code(), "expired");
    for name in ["iat", "nbf"] {
        assert!(checked(json!({ name: NOW + 300, "exp": NOW + 420 })).is_ok());
        let ahead = refused(json!({ name: NOW + 301, "exp": NOW + 420 }));
        assert_eq!(ahead.code(), "not_yet_valid");
    }
    let day = 86_400;
    assert!(checked(json!({ "exp": NOW + day })).is_ok());
    assert_eq!(refused(json!({ "exp": NOW + day + 1 })).code(), "lifetime_too_long");
    // Also counted from a past `iat`, or the revocation would be past.
    assert_eq!(refused(json!({ "iat": NOW - 2 * day })).code(), "lifetime_too_long");
}

#[test]
fn a_token_without_expiry_is_valid_for_two_minutes_if_allowed() {
    let mut lax = logout_rules();
    lax.require_expiry = false;
    let at = |iat: Unix| {
        let claims = claims(json!({ "exp": null, "iat": iat }));
        check(&lax, &rules(), None, NOW, claims.as_object().unwrap())
    };
    assert!(at(NOW).is_ok());
    assert!(at(NOW - 149).is_ok());
    assert_eq!(at(NOW - 150).unwrap_err().code(), "expired");
}

#[test]
fn the_type_must_not_be_that_of_another_token() {
    assert!(check_typed(None, json!({})).is_ok());
    for typ in ["logout+jwt", "application/LOGOUT+JWT", "JWT", "jwt"] {
        assert!(check_typed(Some(typ), json!({})).is_ok(), "{typ}");
    }
    for typ in ["at+jwt", "secevent+jwt", "", "logout", "logout+jwt;x=1"] {
        let error = check_typed(Some(typ), json!({})).unwrap_err();
        assert_eq!(error, VerifyError::WrongType.into(), "{typ}");
    }
    let mut strict = logout_rules();
    strict.require_type = true;
    let claims = claims(json!({}));
    let with = |typ| check(&strict, &rules(), typ, NOW, claims.as_object().unwrap());
    assert!(with(Some("logout+jwt")).is_ok());
    for typ in [Some("JWT"), None] {
        assert_eq!(with(typ).unwrap_err(), VerifyError::WrongType.into());
    }
}

#[test]
fn the_revocation_of_an_accepted_token_is_not_expired() {
    // The oldest `iat` that can be accepted, with the longest leeway.
    let mut rules = rules();
    rules.leeway = std::time::Duration::from_secs(300);
    let lifetime = rules.max_token_lifetime.as_secs();
    let iat = NOW - lifetime - 299;
    let claims = claims(json!({ "iat": iat, "exp": NOW - 299 }));
    let logout = check(&logout_rules(), &rules, None, NOW, claims.as_object().unwrap()).unwrap();
    let hours = lifetimes::to_hours(rules.max_token_lifetime);
    assert!(lifetimes::expires(logout.issued_at, hours) > NOW);
}

#[test]
fn an_invalid_list_of_clients_is_refused() {
    for clients in [&[] as &[&str], &["web", ""], &["x"; 65]] {
        let rules = LogoutRules::for_clients(clients.iter().copied());
        assert_eq!(rules.check("https://login.example.com").unwrap_err().setting, "logout");
    }
    assert!(logout_rules().check("").is_ok());
}
