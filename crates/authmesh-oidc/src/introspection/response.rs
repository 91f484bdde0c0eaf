//! Parses introspection responses (RFC 7662 section 2.2).

use authmesh_core::ports::{ActiveToken, TokenState};
use authmesh_core::proto::time::Unix;
use serde_json::{Map, Value};

use crate::members;

/// The end of the year 9999.
const MAX_TIMESTAMP: f64 = 253_402_300_799.0;

/// Converts the members of a response to a token state. An error names the invalid member, but never its value.
pub(super) fn parse(mut members: Map<String, Value>, now: Unix) -> Result<TokenState, String> {
    // Removes `null` members, and converts those that providers send with a non-standard type.
    members::normalize(&mut members);
    match members.get("active") {
        Some(Value::Bool(true)) => {}
        Some(Value::Bool(false)) => return Ok(TokenState::Inactive),
        // Do not guess: the string "false" would be easy to mistake for true.
        Some(_) => return Err("active is not a boolean".to_owned()),
        None => return Err("it has no member \"active\"".to_owned()),
    }
    let claims = serde_json::to_vec(&members).map_err(|error| error.to_string())?;
    // Checks all types even if the token has expired, so that a broken provider is noticed early.
    let token = active_token(&members, claims)?;
    if token.expires_at.is_some_and(|exp| exp <= now) {
        return Ok(TokenState::Inactive);
    }
    Ok(TokenState::Active(Box::new(token)))
}

/// `claims` is the whole response in JSON.
fn active_token(members: &Map<String, Value>, claims: Vec<u8>) -> Result<ActiveToken, String> {
    let expires_at = time_member(members, "exp")?.map(|exp| exp.floor() as Unix);
    let client = match string_member(members, "client_id")? {
        None => string_member(members, "azp")?,
        client => client,
    };
    Ok(ActiveToken {
        issuer: string_member(members, "iss")?,
        subject: string_member(members, "sub")?,
        audiences: audiences(members)?,
        client,
        session: string_member(members, "sid")?,
        jwt_id: string_member(members, "jti")?,
        scopes: string_member(members, "scope")?
            .iter()
            .flat_map(|scope| scope.split(' '))
            .filter(|scope| !scope.is_empty())
            .map(str::to_owned)
            .collect(),
        issued_at: time_member(members, "iat")?.map(|iat| iat.floor() as Unix),
        not_before: time_member(members, "nbf")?.map(|nbf| nbf.ceil() as Unix),
        expires_at,
        max_age: None,
        claims,
    })
}

fn string_member(members: &Map<String, Value>, name: &str) -> Result<Option<String>, String> {
    match members.get(name) {
        None => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.clone())),
        Some(_) => Err(format!("{name} is not a string")),
    }
}

fn audiences(members: &Map<String, Value>) -> Result<Option<Vec<String>>, String> {
    match members.get("aud") {
        None => Ok(None),
        Some(Value::String(audience)) => Ok(Some(vec![audience.clone()])),
        Some(Value::Array(list)) => list
            .iter()
            .map(|item| item.as_str().map(str::to_owned))
            .collect::<Option<_>>()
            .map(Some)
            .ok_or_else(|| "aud is a list with something other than strings".to_owned()),
        Some(_) => Err("aud is neither a string nor a list of strings".to_owned()),
    }
}

/// Reads a `NumericDate` (RFC 7519 section 2): seconds since the Unix epoch.
fn time_member(members: &Map<String, Value>, name: &str) -> Result<Option<f64>, String> {
    match members.get(name) {
        None => Ok(None),
        Some(value) => value
            .as_f64()
            .filter(|seconds| (0.0..=MAX_TIMESTAMP).contains(seconds))
            .map(Some)
            .ok_or_else(|| format!("{name} is not a time in seconds")),
    }
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    const NOW: Unix = 1_800_000_000;

    fn read(answer: Value) -> Result<TokenState, String> {
        super::parse(answer.as_object().unwrap().clone(), NOW)
    }

    fn active(answer: Value) -> ActiveToken {
        match read(answer).unwrap() {
            TokenState::Active(token) => *token,
            TokenState::Inactive => panic!("inactive"),
        }
    }

    fn is_inactive(answer: Value) -> bool {
        read(answer).unwrap() == TokenState::Inactive
    }

    #[test]
    fn all_standard_members_are_read() {
        let token = active(json!({
            "active": true, "iss": "https://a.example", "sub": "alice", "aud": ["api", "other"], "client_id": "app",
            "sid": "s1", "jti": "j1", "scope": "read  write", "iat": NOW - 10, "nbf": NOW as f64 - 9.5, "exp": NOW as f64 + 60.9,
            "username": "al", "token_type": "Bearer",
        }));
        assert_eq!(token.issuer.as_deref(), Some("https://a.example"));
        assert_eq!(token.subject.as_deref(), Some("alice"));
        assert_eq!(token.client.as_deref(), Some("app"));
        assert_eq!(token.session.as_deref(), Some("s1"));
        assert_eq!(token.jwt_id.as_deref(), Some("j1"));
        assert_eq!(token.audiences.unwrap(), ["api", "other"]);
        assert_eq!(token.scopes, ["read", "write"]);
        assert_eq!((token.issued_at, token.not_before), (Some(NOW - 10), Some(NOW - 9)));
        assert_eq!(token.expires_at, Some(NOW + 60), "rounded down");
        let azp = active(json!({"active": true, "azp": "app", "aud": "api"}));
        assert_eq!(azp.client.as_deref(), Some("app"));
        assert_eq!(azp.audiences.unwrap(), ["api"]);
    }

    #[test]
    fn absent_members_stay_absent() {
        let expected = ActiveToken {
            claims: br#"{"active":true}"#.to_vec(),
            ..ActiveToken::default()
        };
        assert_eq!(active(json!({"active": true})), expected);
    }

    #[test]
    fn other_types_for_the_same_value_are_accepted() {
        let plain = json!({"active": true, "sub": "7", "scope": "read write", "iat": NOW - 10, "exp": NOW + 60});
        let odd = json!({
            "active": true, "sub": 7, "scope": ["read", "write"], "iat": (NOW - 10).to_string(), "exp": (NOW + 60).to_string(),
            "aud": null,
        });
        assert_eq!(active(odd), active(plain));
        // An expired time as text.
        let over = json!({"active": true, "exp": NOW.to_string()});
        assert!(is_inactive(over));
    }

    #[test]
    fn active_must_be_a_boolean() {
        for (answer, word) in [
            (json!({}), "no member \"active\""),
            (json!({"sub": "alice"}), "no member \"active\""),
            (json!({"active": "true"}), "boolean"),
            (json!({"active": 1}), "boolean"),
            (json!({"active": [true]}), "boolean"),
        ] {
            assert!(read(answer.clone()).unwrap_err().contains(word), "{answer}");
        }
        // For an inactive token, section 2.2 allows no other members, so their types do not matter.
        assert!(is_inactive(json!({"active": false, "exp": "x"})));
    }

    #[test]
    fn an_expired_token_is_inactive() {
        for exp in [0, NOW - 1, NOW] {
            assert!(is_inactive(json!({"active": true, "exp": exp})), "{exp}");
        }
        assert!(is_inactive(json!({"active": true, "exp": NOW as f64 + 0.9})));
        active(json!({"active": true, "exp": NOW + 1}));
    }

    #[test]
    fn an_invalid_member_is_named_but_not_shown() {
        for name in ["iss", "sub", "client_id", "azp", "sid", "jti", "scope", "aud"] {
            for value in [json!(7.5), json!({"secret": 1}), json!(true), json!(["secret", 1])] {
                let error = read(json!({"active": true, name: value})).unwrap_err();
                assert!(error.starts_with(name), "{name}: {error}");
                assert!(!error.contains("secret"), "{name}: {error}");
            }
        }
        for name in ["exp", "iat", "nbf"] {
            for value in [
                json!("soon"),
                json!(""),
                json!("-1"),
                json!(-1),
                json!(1e300),
                json!(true),
                json!([1]),
            ] {
                let error = read(json!({"active": true, name: value})).unwrap_err();
                assert!(error.starts_with(name), "{name}: {error}");
            }
        }
    }
}
