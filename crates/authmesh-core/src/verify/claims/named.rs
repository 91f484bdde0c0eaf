//! Reads claims by JSON pointer (RFC 6901), or by a name, such as `roles`, that the configuration maps to pointers.

use std::borrow::Cow;

use serde_json::{Map, Value};

use crate::base::text::{claim_text, is_key_on};
use crate::verify::policy::ClaimNames;

/// A token's claims, accessible by the names configured for its issuer. See
/// [`Verdict::named_claims`](crate::Verdict::named_claims).
#[derive(Debug, Clone)]
pub struct NamedClaims {
    names: ClaimNames,
    claims: Map<String, Value>,
}

impl NamedClaims {
    pub(crate) const fn new(names: ClaimNames, claims: Map<String, Value>) -> Self {
        Self { names, claims }
    }

    /// The value of a named claim. `None`: the token does not have it, it is `null`, or the issuer has no such name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.names.pointers(name).find_map(|pointer| self.at(pointer))
    }

    /// The value at a JSON pointer (RFC 6901), unless it is `null`.
    #[must_use]
    pub fn at(&self, pointer: &str) -> Option<&Value> {
        at(&self.claims, pointer)
    }

    /// All claims, as the token has them.
    #[must_use]
    pub const fn all(&self) -> &Map<String, Value> {
        &self.claims
    }

    /// Like [`NamedClaims::all`], but gives up ownership.
    #[must_use]
    pub fn into_all(self) -> Map<String, Value> {
        self.claims
    }

    /// The claim names configured for the issuer.
    #[must_use]
    pub const fn names(&self) -> &ClaimNames {
        &self.names
    }
}

/// Whether a claim equals `text`, is a list that contains `text`, or is an object with the key `text`. A key whose
/// value is `null` or `false` does not count. Numbers and booleans are compared in their JSON form. Objects and lists
/// within a list never match. Their keys are field names, so `[{"name": "viewer", "admin": "no"}]` could grant a role
/// by accident.
#[must_use]
pub fn claim_has(claim: &Value, text: &str) -> bool {
    let is_match = |value: &Value| claim_text(value).is_some_and(|actual| actual == text);
    match claim {
        Value::Array(list) => list.iter().any(is_match),
        Value::Object(members) => members.get(text).is_some_and(is_key_on),
        value => is_match(value),
    }
}

/// The value at a JSON pointer, unless it is `null`.
pub(crate) fn at<'a>(claims: &'a Map<String, Value>, pointer: &str) -> Option<&'a Value> {
    let (name, rest) = split_pointer(pointer)?;
    let value = claims.get(&*name)?.pointer(rest)?;
    (!value.is_null()).then_some(value)
}

/// Like [`at`], for raw JSON that is known to be valid. Parses only the top-level claim that contains the value.
pub(crate) fn read_at(claims: &[u8], pointer: &str) -> Option<Value> {
    let (name, rest) = split_pointer(pointer)?;
    let mut value: Value = serde_json::from_slice(raw_member(claims, &name)?).ok()?;
    let value = value.pointer_mut(rest)?.take();
    (!value.is_null()).then_some(value)
}

/// Splits a JSON pointer into its first segment, unescaped, and the remaining pointer.
fn split_pointer(pointer: &str) -> Option<(Cow<'_, str>, &str)> {
    let path = pointer.strip_prefix('/')?;
    let (name, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    let name = if name.contains('~') {
        name.replace("~1", "/").replace("~0", "~").into()
    } else {
        name.into()
    };
    Some((name, rest))
}

/// The raw JSON of a member's value. The object must be valid, and have no duplicate members.
fn raw_member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let mut at = object.iter().position(|byte| *byte == b'{')? + 1;
    loop {
        let begin = at + object.get(at..)?.iter().position(|byte| matches!(byte, b'"' | b'}'))?;
        let end = end_of_string(object, begin)?;
        let is_match = match object.get(begin + 1..end - 1)? {
            escaped if escaped.contains(&b'\\') => {
                serde_json::from_slice::<String>(object.get(begin..end)?).is_ok_and(|key| key == name)
            }
            plain => plain == name.as_bytes(),
        };
        let value_start = end + object.get(end..)?.iter().position(|byte| *byte == b':')? + 1;
        at = end_of_value(object, value_start)?;
        if is_match {
            return object.get(value_start..at);
        }
    }
}

/// The offset just after the string that starts at `begin`. `None` if no string starts there.
fn end_of_string(json: &[u8], begin: usize) -> Option<usize> {
    let mut at = begin + 1;
    if json.get(begin) != Some(&b'"') {
        return None;
    }
    loop {
        if let Some(block) = json.get(at..)?.first_chunk() {
            let block = u64::from_le_bytes(*block);
            let match_bits = find_byte_in_block(block, b'"') | find_byte_in_block(block, b'\\');
            if match_bits == 0 {
                at += 8;
                continue;
            }
            at += match_bits.trailing_zeros() as usize / 8;
        }
        match json.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Searches eight bytes at once (SWAR). Returns 0 if no byte equals `value`. Otherwise the lowest set bit of the result
/// lies in the first matching byte.
const fn find_byte_in_block(block: u64, value: u8) -> u64 {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let difference = block ^ (ONES * value as u64);
    difference.wrapping_sub(ONES) & !difference & (ONES << 7)
}

/// The offset of the comma or closing bracket that ends the value starting at `at`.
fn end_of_value(json: &[u8], mut at: usize) -> Option<usize> {
    let mut depth = 0_usize;
    loop {
        match json.get(at)? {
            b'"' => at = end_of_string(json, at)? - 1,
            b'{' | b'[' => depth += 1,
            b'}' | b']' | b',' if depth == 0 => return Some(at),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    /// Generates a few short names, so that pointers often match, with characters that a scanner could mistake for the
    /// end of a value. Some names are longer than a block.
    fn any_name() -> impl Strategy<Value = String> {
        prop_oneof![
            "[ab/~]{0,2}",
            "[a\"\\\\{}\\[\\],: \n\u{e9}]{0,3}",
            "a{12,33}[a\"\\\\]{0,3}a{0,17}"
        ]
    }

    fn any_value() -> impl Strategy<Value = Value> {
        let plain = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i32>().prop_map(Value::from),
            any_name().prop_map(Value::from),
        ];
        plain.prop_recursive(3, 16, 4, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..4).prop_map(Value::from),
                btree_map(any_name(), inner, 0..4).prop_map(|members| members.into_iter().collect()),
            ]
        })
    }

    proptest! {
        #[test]
        fn a_claim_is_the_same_if_no_other_is_parsed(
            claims in btree_map(any_name(), any_value(), 0..6),
            path in vec(prop_oneof![any_name(), Just("1".to_owned())], 0..4),
            is_pretty: bool,
            is_escaped: bool,
        ) {
            let claims: Map<String, Value> = claims.into_iter().collect();
            let text = match is_pretty {
                true => serde_json::to_string_pretty(&claims),
                false => serde_json::to_string(&claims),
            };
            let mut text = text.unwrap();
            if is_escaped {
                text = text.replace('b', "\\u0062");
            }
            let escaped = |name: &String| format!("/{}", name.replace('~', "~0").replace('/', "~1"));
            let of_claims = claims.keys().map(escaped);
            for pointer in of_claims.chain([path.iter().map(escaped).collect()]) {
                let read = read_at(text.as_bytes(), &pointer);
                prop_assert_eq!(read.as_ref(), at(&claims, &pointer), "{} {}", text, pointer);
            }
        }
    }

    #[test]
    fn pointers_are_read_as_serde_json_reads_them() {
        let claims = json!({"a": {"b": [1, {"c": "x"}]}, "https://x.test/r": 1, "~1": 2, "": {"": 3}, "n": null});
        for pointer in [
            "/a",
            "/a/b",
            "/a/b/1/c",
            "/a/b/2",
            "/https:~1~1x.test~1r",
            "/~01",
            "/",
            "//",
            "/b",
            "",
            "a",
        ] {
            let expected = claims.pointer(pointer).filter(|_| pointer.starts_with('/'));
            assert_eq!(at(claims.as_object().unwrap(), pointer), expected, "{pointer}");
        }
        assert_eq!(at(claims.as_object().unwrap(), "/n"), None);
    }

    #[test]
    fn only_equal_text_counts() {
        for (claim, text, expected) in [
            (json!("admin"), "admin", true),
            (json!("admin,user"), "admin", false),
            (json!(["user", "admin"]), "admin", true),
            (json!([["admin"]]), "admin", false),
            (json!({"admin": true}), "admin", true),
            (json!({"admin": {}}), "admin", true),
            (json!({"admin": 0}), "admin", true),
            (json!({"admin": false}), "admin", false),
            (json!({"admin": null}), "admin", false),
            (json!({"role": "admin"}), "admin", false),
            (json!([{"admin": true}]), "admin", false),
            (json!(["a,b"]), "a", false),
            (json!(5), "5", true),
            (json!(true), "true", true),
            (json!(""), "", true),
            (json!([]), "", false),
        ] {
            assert_eq!(claim_has(&claim, text), expected, "{claim} {text}");
            let is_value = crate::base::text::claim_values(&claim).any(|value| value == text);
            assert_eq!(is_value, expected, "revocations must agree with routes: {claim} {text}");
        }
    }
}
