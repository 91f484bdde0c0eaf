//! Converts the JSON members of introspection and userinfo responses to their standard types.

use serde_json::{Map, Number, Value};

/// Members that must be strings. Some providers send numbers, such as a database ID.
const STRING_MEMBERS: [&str; 5] = ["sub", "client_id", "azp", "sid", "jti"];

/// Members that must be times. Some providers send strings.
const TIME_MEMBERS: [&str; 3] = ["exp", "iat", "nbf"];

/// Converts members to the types of RFC 7662 section 2.2 if that does not change their value, and removes those that
/// are `null`. Other invalid members stay, so that later checks reject them.
pub(crate) fn normalize(members: &mut Map<String, Value>) {
    members.retain(|_, value| !value.is_null());
    for name in STRING_MEMBERS {
        // Only integers, because the parser may have rounded other numbers.
        if let Some(value) = members.get_mut(name)
            && (value.is_i64() || value.is_u64())
        {
            *value = value.to_string().into();
        }
    }
    for name in TIME_MEMBERS {
        if let Some(value) = members.get_mut(name)
            && let Some(seconds) = value.as_str().and_then(|text| text.trim().parse::<Number>().ok())
        {
            *value = seconds.into();
        }
    }
    if let Some(value) = members.get_mut("scope")
        && let Some(list) = value.as_array()
        && let Some(scopes) = list.iter().map(Value::as_str).collect::<Option<Vec<_>>>()
    {
        *value = scopes.join(" ").into();
    }
}

#[cfg(test)]
mod tests {

    use serde_json::json;

    use super::*;

    fn normal(mut members: Value) -> Value {
        normalize(members.as_object_mut().unwrap());
        members
    }

    #[test]
    fn values_are_converted_to_the_standard_types() {
        let found = normal(json!({
            "sub": 7, "client_id": -1, "exp": "1800000300", "iat": " 1800000000.5 ", "scope": ["read", "write"], "email": null,
        }));
        let expected = json!({
            "sub": "7", "client_id": "-1", "exp": 1_800_000_300_u64, "iat": 1_800_000_000.5, "scope": "read write",
        });
        assert_eq!(found, expected);
        assert_eq!(normal(json!({"scope": []})), json!({"scope": ""}));
    }

    #[test]
    fn invalid_values_stay_unchanged() {
        let odd = json!({
            "sub": 1.5, "jti": 1e30, "azp": true, "sid": ["s"],
            "exp": "never", "iat": "", "nbf": "0x10", "scope": ["read", 1], "active": "true", "aud": 7,
        });
        assert_eq!(normal(odd.clone()), odd);
    }
}
