//! The rules of RFC 7519 for claims, one at a time. The claims are parsed, and not signed.

use std::time::Duration;

use authmesh_proto::crypto::ScopeKind;
use serde_json::{Value, json};

use crate::base::error::VerifyError;
use crate::verify::claims::{self, Claims};
use crate::verify::policy::{OwnRules, Rules};

const NOW: u64 = 1_800_000_000;
const LEEWAY: u64 = 30;

fn rules() -> Rules {
    Rules::for_audiences(["api", "api-2"])
}

/// Valid claims, with these changes; `null` removes one.
fn valid_claims(more: Value) -> Value {
    let mut claims = json!({"iss": "https://issuer.test", "aud": "api", "sub": "alice", "iat": NOW, "exp": NOW + 600});
    for (name, value) in more.as_object().unwrap() {
        if value.is_null() {
            claims.as_object_mut().unwrap().remove(name);
        } else {
            claims[name] = value.clone();
        }
    }
    claims
}

fn check_with(rules: &Rules, typ: Option<&str>, claims: Value) -> Result<Claims, VerifyError> {
    claims::check(rules, typ, NOW, claims.as_object().unwrap())
}

/// Checks valid claims with these changes, in a token without `typ`.
fn check_by(rules: &Rules, more: Value) -> Result<Claims, VerifyError> {
    check_with(rules, None, valid_claims(more))
}

fn check(more: Value) -> Result<Claims, VerifyError> {
    check_with(&rules(), Some("JWT"), valid_claims(more))
}

fn missing(claim: &str) -> VerifyError {
    VerifyError::MissingClaim(claim.into())
}

/// The elements of a JSON list.
fn elements(list: Value) -> Vec<Value> {
    serde_json::from_value(list).unwrap()
}

fn texts(list: &[Box<str>]) -> Vec<&str> {
    list.iter().map(|text| &**text).collect()
}

#[test]
fn valid_claims_are_accepted_and_read() {
    let claims =
        check(json!({"sid": "s1", "jti": "j1", "azp": "app", "scope": "read  write", "nbf": NOW - 5})).unwrap();
    assert_eq!(claims.subject.as_deref(), Some("alice"));
    assert_eq!(
        (claims.session.as_deref(), claims.jwt_id.as_deref()),
        (Some("s1"), Some("j1"))
    );
    assert_eq!(claims.client.as_deref(), Some("app"));
    assert_eq!(texts(&claims.scopes), ["read", "write"]);
    assert_eq!((claims.issued_at, claims.expires_at), (Some(NOW), NOW + 600));
    assert_eq!(
        (claims.valid_from, claims.valid_until),
        (NOW - 5 - LEEWAY, NOW + 600 + LEEWAY)
    );
    let both = check(json!({"azp": "app", "client_id": "first"})).unwrap();
    assert_eq!(both.client.as_deref(), Some("first"));
    let listed = check(json!({"scp": ["read it", "write"]})).unwrap();
    assert_eq!(texts(&listed.scopes), ["read it", "write"]);
}

#[test]
fn a_token_expires_at_exp_and_the_leeway() {
    assert_eq!(check(json!({"exp": null})).unwrap_err(), missing("exp"));
    let exp = |exp: u64| check(json!({"iat": NOW - 100, "exp": exp}));
    exp(NOW - LEEWAY + 1).unwrap();
    for ago in [LEEWAY, LEEWAY + 1, 3600] {
        assert_eq!(exp(NOW - ago).unwrap_err(), VerifyError::expired(NOW, NOW - ago));
    }
    // Rounded down.
    assert!(check(json!({"iat": NOW - 100, "exp": (NOW - LEEWAY) as f64 + 0.9})).is_err());
}

#[test]
fn nbf_and_iat_may_be_ahead_by_the_leeway() {
    for claim in ["nbf", "iat"] {
        check(json!({claim: NOW + LEEWAY})).unwrap();
        let refused = VerifyError::NotYetValid {
            claim,
            ahead: Duration::from_secs(LEEWAY + 1),
        };
        assert_eq!(check(json!({claim: NOW + LEEWAY + 1})).unwrap_err(), refused);
    }
    // `nbf` is rounded up, and `iat`, which revocations compare, down.
    assert!(check(json!({"nbf": (NOW + LEEWAY) as f64 + 0.1})).is_err());
    assert_eq!(check(json!({"iat": NOW as f64 + 0.9})).unwrap().issued_at, Some(NOW));
}

/// A time of another type is not ignored, or `nbf` would have no effect.
#[test]
fn times_are_numbers_in_a_valid_range() {
    for claim in ["exp", "nbf", "iat"] {
        for value in elements(json!(["1800000300", -1, -0.5, 1e300, 253_402_300_800_u64, [NOW], {"at": NOW}, true])) {
            let refused = check(json!({claim: value})).unwrap_err();
            assert_eq!(refused, VerifyError::InvalidClaim(claim), "{claim}: {value}");
        }
    }
    // RFC 7519 section 2 allows a fraction.
    check(json!({"iat": NOW as f64 - 0.5, "exp": NOW as f64 + 60.5, "nbf": NOW as f64 - 1.5})).unwrap();
}

#[test]
fn the_lifetime_is_limited() {
    let limit = Duration::from_secs(86_400);
    let refused = VerifyError::LifetimeTooLong { limit };
    check(json!({"exp": NOW + 86_400})).unwrap();
    assert_eq!(check(json!({"exp": NOW + 86_401})).unwrap_err(), refused);
    // It begins at `iat`, not now.
    let old = json!({"iat": NOW - 3600, "exp": NOW + 86_400});
    assert_eq!(check(old).unwrap_err(), refused);
    assert_eq!(check(json!({"exp": 253_402_300_799_u64})).unwrap_err(), refused);
}

#[test]
fn iat_may_be_missing_only_if_the_rules_say_so() {
    assert_eq!(check(json!({"iat": null})).unwrap_err(), missing("iat"));
    let danger = rules().danger_without_issued_at();
    let without = |exp: u64| check_by(&danger, json!({"iat": null, "exp": exp}));
    assert_eq!(without(NOW + 600).unwrap().issued_at, None);
    assert_eq!(without(NOW + 86_401).unwrap_err().code(), "lifetime_too_long");
    // An invalid one is still rejected.
    assert!(check_by(&danger, json!({"iat": "now"})).is_err());
}

#[test]
fn the_audience_is_a_string_or_a_list_and_names_one_of_ours() {
    for aud in elements(json!(["api", "api-2", ["api"], ["other", "api-2"]])) {
        check(json!({"aud": aud})).unwrap();
    }
    let refused = |aud: &Value| check(json!({"aud": aud})).unwrap_err();
    for aud in elements(json!(["other", "API", "api ", "", [], ["other", "apis"]])) {
        assert_eq!(refused(&aud), VerifyError::WrongAudience, "{aud}");
    }
    for aud in elements(json!([1, {"api": true}, ["api", 1], [["api"]]])) {
        assert_eq!(refused(&aud), VerifyError::InvalidClaim("aud"), "{aud}");
    }
    assert_eq!(check(json!({"aud": null})).unwrap_err(), missing("aud"));

    let unnamed = rules().danger_without_audience();
    check_by(&unnamed, json!({"aud": null})).unwrap();
    for aud in elements(json!(["other", [], ""])) {
        let refused = check_by(&unnamed, json!({"aud": aud})).unwrap_err();
        assert_eq!(refused, VerifyError::WrongAudience, "{aud}");
    }

    let any = Rules::danger_any_audience();
    check_by(&any, json!({"aud": null})).unwrap();
    check_by(&any, json!({"aud": "other"})).unwrap();
    assert!(check_by(&any, json!({"aud": 1})).is_err());
}

#[test]
fn every_id_is_short_enough_to_be_revoked() {
    let named = rules()
        .named_claim("subject", "/uid")
        .named_claim("session", "/login")
        .named_claim("client", "/cid")
        .also_subject("/oid");
    let mut own = named.clone();
    own.set_own(OwnRules::default());
    let longest = "\u{e9}".repeat(512);
    for (claim, kind) in [
        ("uid", ScopeKind::Subject),
        ("oid", ScopeKind::Subject),
        ("sid", ScopeKind::Session),
        ("login", ScopeKind::Session),
        ("client_id", ScopeKind::Client),
        ("azp", ScopeKind::Client),
        ("cid", ScopeKind::Client),
        ("jti", ScopeKind::JwtId),
    ] {
        for rules in [&named, &own] {
            let check_id = |id: &str| check_by(rules, json!({"uid": "u", claim: id})).map(drop);
            assert_eq!(check_id(&longest), Ok(()), "{claim}");
            assert_eq!(
                check_id(&format!("{longest}x")),
                Err(VerifyError::IdTooLong(kind)),
                "{claim}"
            );
        }
    }

    // A revocation also matches the `sub` that a named claim replaces.
    for rules in [&rules(), &named] {
        let refused = check_by(rules, json!({"uid": "u", "sub": format!("{longest}x")})).unwrap_err();
        assert_eq!(refused, VerifyError::IdTooLong(ScopeKind::Subject));
    }
}

#[test]
fn the_issuer_is_a_string() {
    let issuer = |more| claims::issuer(valid_claims(more).as_object().unwrap()).map(str::to_owned);
    assert_eq!(issuer(json!({})).unwrap(), "https://issuer.test");
    assert_eq!(issuer(json!({"iss": null})).unwrap_err(), missing("iss"));
    for iss in elements(json!([["https://issuer.test"], 1, {}, false])) {
        let refused = issuer(json!({"iss": iss})).unwrap_err();
        assert_eq!(refused, VerifyError::InvalidClaim("iss"), "{iss}");
    }
}

#[test]
fn names_are_strings() {
    let refused = |claim: &'static str, value: Value| {
        let refused = check(json!({claim: value})).unwrap_err();
        assert_eq!(refused, VerifyError::InvalidClaim(claim), "{claim}: {value}");
    };
    for claim in ["sub", "sid", "jti", "azp", "client_id"] {
        for value in elements(json!([1, ["alice"], {}, true])) {
            refused(claim, value);
        }
    }
    for claim in ["scope", "scp"] {
        for value in elements(json!([1, ["a", 1], {}])) {
            refused(claim, value);
        }
    }
    check(json!({"sub": null})).unwrap();
}

/// Some issuers write `null` in place of absent claims.
#[test]
fn a_claim_that_is_null_counts_as_absent() {
    let null = |rules: &Rules, names: &[&str]| {
        let mut claims = valid_claims(json!({"scp": ["read"]}));
        claims["email"] = Value::Null;
        for name in names {
            claims[*name] = Value::Null;
        }
        claims::issuer(claims.as_object().unwrap())?;
        check_with(rules, None, claims)
    };
    let names = ["sub", "azp", "client_id", "sid", "jti", "scope", "nbf", "cnf", "events"];
    let claims = null(&rules(), &names).unwrap();
    assert_eq!(texts(&claims.scopes), ["read"]);
    assert_eq!((claims.subject, claims.client, claims.binding), (None, None, None));
    assert!(null(&rules(), &["scope", "scp"]).unwrap().scopes.is_empty());
    for name in ["iss", "exp", "iat", "aud"] {
        assert_eq!(null(&rules(), &[name]).unwrap_err(), missing(name));
    }
    let exact = rules().claim_equals("token_use", "access");
    assert_eq!(null(&exact, &["token_use"]).unwrap_err(), missing("token_use"));
    let unbound = null(&rules().require_bound(), &["cnf"]);
    assert_eq!(unbound.unwrap_err(), VerifyError::NotBound);
}

#[test]
fn required_claims_must_not_be_absent_or_null() {
    let mut rules = rules();
    rules.required_claims = vec!["sub".into(), "tenant".into()];
    let with = |more| check_by(&rules, more);
    assert_eq!(with(json!({})).unwrap_err(), missing("tenant"));
    with(json!({"tenant": "t1"})).unwrap();
    with(json!({"tenant": false})).unwrap();
    assert_eq!(with(json!({"tenant": "t1", "sub": null})).unwrap_err(), missing("sub"));
    let mut null = valid_claims(json!({}));
    null["tenant"] = Value::Null;
    assert_eq!(check_with(&rules, None, null).unwrap_err(), missing("tenant"));
}

/// Only one leading `application/` may be there.
#[test]
fn typ_compares_as_a_media_type() {
    let mut rules = rules();
    rules.types = vec!["at+jwt".into()];
    let with = |typ| check_with(&rules, typ, valid_claims(json!({})));
    for typ in ["at+jwt", "AT+JWT", "application/at+jwt", "Application/AT+jwt"] {
        with(Some(typ)).unwrap();
    }
    for typ in [
        None,
        Some("JWT"),
        Some("logout+jwt"),
        Some(""),
        Some("text/at+jwt"),
        Some("application/application/at+jwt"),
    ] {
        assert_eq!(with(typ).unwrap_err(), VerifyError::WrongType, "{typ:?}");
    }
}

/// A token with another purpose is not an access token, whatever its claims.
#[test]
fn a_typ_of_another_kind_of_token_is_refused_by_default() {
    let with = |typ| check_with(&rules(), typ, valid_claims(json!({})));
    for typ in [
        None,
        Some("JWT"),
        Some("jwt"),
        Some("at+jwt"),
        Some("application/at+jwt"),
    ] {
        with(typ).unwrap();
    }
    for typ in ["logout+jwt", "secevent+jwt", "dpop+jwt", "token-introspection+jwt", ""] {
        assert_eq!(with(Some(typ)).unwrap_err(), VerifyError::WrongType, "{typ}");
    }
}

/// Cognito signs access tokens and ID tokens by the same keys: only `token_use` tells them apart.
#[test]
fn a_claim_must_equal_the_string_in_the_rules() {
    let rules = rules().claim_equals("token_use", "access");
    let with = |more| check_by(&rules, more);
    with(json!({"token_use": "access"})).unwrap();
    assert_eq!(with(json!({})).unwrap_err(), missing("token_use"));
    for value in elements(json!(["id", "Access", "access ", "", ["access"], {"access": true}, true])) {
        let refused = with(json!({"token_use": value})).unwrap_err();
        assert_eq!(refused, VerifyError::WrongClaim("token_use".into()), "{value}");
    }
    let either = rules.claim_one_of("type", ["userToken", "tenantToken"]);
    let with = |kind: &str| check_by(&either, json!({"token_use": "access", "type": kind}));
    with("userToken").unwrap();
    with("tenantToken").unwrap();
    assert_eq!(with("other").unwrap_err(), VerifyError::WrongClaim("type".into()));
}

#[test]
fn a_token_with_an_unsupported_binding_is_refused() {
    let jkt = json!({"jkt": "0ZcOCORZNYy-DWpqq30jZyJGHTN0d2HglBV3uiguA4I"});
    let with = |rules: &Rules, cnf: Value| check_by(rules, json!({ "cnf": cnf }));
    assert!(with(&rules(), jkt.clone()).unwrap().binding.unwrap().jkt().is_some());
    let certificate = json!({"x5t#S256": jkt["jkt"]});
    assert!(with(&rules(), certificate).unwrap().binding.is_some());
    for odd in elements(json!([{}, "of another type", {"kid": "k"}])) {
        assert_eq!(with(&rules(), odd.clone()).unwrap_err().code(), "unsupported_binding");
        let elsewhere = with(&rules().danger_bound_as_bearer(), odd).unwrap();
        assert_eq!(elsewhere.binding, None);
    }
    assert!(check_by(&rules(), json!({})).unwrap().binding.is_none());
    let bound = rules().require_bound();
    with(&bound, jkt).unwrap();
    for unbound in [valid_claims(json!({})), valid_claims(json!({"cnf": null}))] {
        assert_eq!(check_with(&bound, None, unbound).unwrap_err(), VerifyError::NotBound);
    }
}

#[test]
fn another_claim_can_replace_the_audience() {
    let rules = rules().audience_claim("client_id");
    let with = |more| check_by(&rules, more);
    let claims = with(json!({"aud": null, "client_id": "api"})).unwrap();
    assert_eq!(texts(&claims.audiences), ["api"]);
    // `aud` is ignored.
    let other = with(json!({"client_id": "other"})).unwrap_err();
    assert_eq!(other, VerifyError::WrongAudience);
    assert_eq!(with(json!({})).unwrap_err(), missing("client_id"));
    let refused = check_by(&rules, json!({"client_id": 7})).unwrap_err();
    assert_eq!(refused, VerifyError::WrongClaim("client_id".into()));
}

#[test]
fn a_second_subject_claim_counts_for_revocations_only() {
    let rules = rules().also_subject("/oid");
    let read = |more: Value| check_by(&rules, more).unwrap();
    let both = read(json!({"oid": "8eaef023"}));
    assert_eq!(both.subject.as_deref(), Some("alice"));
    assert_eq!(both.other_ids, [(ScopeKind::Subject, "8eaef023".into())]);
    for other in [
        json!({}),
        json!({"oid": "alice"}),
        json!({"oid": null}),
        json!({"oid": 7}),
    ] {
        assert_eq!(read(other).other_ids, []);
    }
}

#[test]
fn claim_rules_add_to_all_other_rules() {
    let rules = rules()
        .claim_one_of("a", ["x", "y", "z"])
        .claim_rule("/a!=x")
        .claim_rule("/a!=y");
    let accepted = ["w", "x", "y", "z"].map(|value| check_by(&rules, json!({"a": value})).is_ok());
    assert_eq!(accepted, [false, false, false, true]);
    check_by(&rules.claim_rule("invalid"), json!({"a": "z"})).unwrap_err();
}

#[test]
fn a_token_for_another_api_is_rejected_once_an_api_is_named() {
    let accepted = |rules: &Rules| {
        [None, Some("web"), Some("https://a"), Some("app://b"), Some("https://c")]
            .map(|aud| check_by(rules, json!({"client_id": "web", "aud": aud})).is_ok())
    };
    let rules = Rules::for_audiences(["web", "https://a", "app://b"]);
    let mut rules = rules.audience_claim("client_id").check_resource();
    assert_eq!(accepted(&rules), [true, true, true, true, false]);
    assert_eq!(accepted(&rules.with_audiences(["web"])), accepted(&rules));
    assert_eq!(
        accepted(&rules.with_audiences(["web", "https://a"])),
        [true, true, true, false, false]
    );
    rules.set_audiences(vec!["web".into()]);
    assert_eq!(accepted(&rules), [true; 5]);
}

/// The columns are the verdict's subject or the error, the user into whose revocation those of single tokens may
/// collapse, and the user whom a service signs out with these claims. "-" is no user.
#[test]
fn each_purpose_finds_the_user_by_its_own_rule() {
    let standard = &rules();
    let named = &rules().named_claim("subject", "/uid");
    let preset = &rules().named_by_preset("subject", "/uid");
    let [own, own_named, own_nested] =
        &[rules(), named.clone(), rules().named_claim("subject", "/sub/id")].map(|mut rules| {
            rules.set_own(OwnRules::default());
            rules
        });

    #[rustfmt::skip]
    let cases = [
        (standard,   json!({}),                 ["alice",         "alice", "alice"]),
        (standard,   json!({"sub": null}),      ["-",             "-",     "-"]),
        (standard,   json!({"sub": ""}),        ["",              "-",     "-"]),
        (standard,   json!({"sub": 7}),         ["invalid_claim", "-",     "7"]),
        (named,      json!({"uid": "u"}),       ["u",             "u",     "u"]),
        (named,      json!({}),                 ["alice",         "-",     "alice"]),
        (named,      json!({"uid": ""}),        ["",              "-",     "alice"]),
        (named,      json!({"uid": 7}),         ["wrong_claim",   "7",     "7"]),
        (named,      json!({"uid": 7.5}),       ["wrong_claim",   "-",     "alice"]),
        (preset,     json!({}),                 ["alice",         "alice", "alice"]),
        (preset,     json!({"uid": ""}),        ["",              "-",     "alice"]),
        (own,        json!({"sub": 7}),         ["7",             "7",     "7"]),
        (own,        json!({"sub": ""}),        ["missing_claim", "-",     "-"]),
        (own_named,  json!({"uid": 7}),         ["7",             "7",     "7"]),
        (own_named,  json!({}),                 ["missing_claim", "-",     "-"]),
        (own_named,  json!({"uid": 7.5}),       ["wrong_claim",   "-",     "-"]),
        (own_nested, json!({"sub": {"id": 7}}), ["7",             "7",     "7"]),
        (own_nested, json!({"sub": "7"}),       ["missing_claim", "7",     "7"]),
        // JavaScript has rounded the named claim.
        (own_named,  json!({"uid": 1e19, "sub": "10000000000000000001"}), ["wrong_claim", "-", "10000000000000000001"]),
    ];
    for (rules, changes, expected) in cases {
        let token = valid_claims(changes);
        let original = token.as_object().unwrap();
        let completed = claims::complete(rules, original).ok().flatten();
        let completed = completed.as_ref().unwrap_or(original);

        let verified = claims::check(rules, None, NOW, original);
        let collapsed = claims::user(&rules.claims, completed, completed.get("sub").and_then(Value::as_str));
        let signed_out = claims::CallerIds::read(rules, original).user.pop();

        let verified = match &verified {
            Ok(claims) => claims.subject.as_deref(),
            Err(error) => Some(error.code()),
        };
        let found = [verified, collapsed.as_deref(), signed_out.as_deref()];
        assert_eq!(
            found.map(|user| user.unwrap_or("-")),
            expected,
            "{token} {:?}",
            rules.claims
        );
    }
}
