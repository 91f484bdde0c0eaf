//! Strict, unambiguous JSON (RFC 8259, I-JSON of RFC 7493).
//!
//! If two parsers disagree about a repeated member, an attacker can pass a check: one parser checks the first `alg`,
//! and the other uses the last. RFC 7515 section 4 and RFC 7519 section 4 allow a parser to reject such documents; this
//! one always does.

use std::borrow::Cow;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The maximum nesting depth of objects and arrays. The outermost one counts as 1.
pub const MAX_DEPTH: usize = 32;

const RESERVED_PREFIX: &str = "$serde_json::private::";

/// A document that is not strict JSON. Holds no text of the document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonError {
    /// The bytes are not UTF-8 (RFC 8259 section 8.1).
    #[error("not UTF-8 at byte {at}")]
    NotUtf8 {
        /// Offset of the first bad byte.
        at: usize,
    },
    /// Not JSON, more than one JSON text, or a number that no IEEE 754 double can hold.
    #[error("not JSON at line {line}, column {column}")]
    Syntax {
        /// The line of the error, counted from 1.
        line: usize,
        /// The column of the error in bytes, counted from 1. It is 0 if the error is the line break itself.
        column: usize,
    },
    /// Nested deeper than [`MAX_DEPTH`].
    #[error("nested deeper than {MAX_DEPTH} levels at byte {at}")]
    TooDeep {
        /// Offset of the bracket that went too deep.
        at: usize,
    },
    /// A number that no IEEE 754 double can hold. Only if a crate of the build enables `arbitrary_precision` of
    /// serde_json; otherwise such a number is [`Syntax`](Self::Syntax).
    #[error("a number is too large for a double")]
    NumberTooLarge,
    /// An object, at any depth, has a duplicate member.
    #[error("an object has a duplicate member; use each member name once")]
    RepeatedMember,
    /// JSON, but not an object where one is needed.
    #[error("not a JSON object")]
    NotAnObject,
    /// The name of a member begins with `$serde_json::private::`.
    #[error("a member name begins with {RESERVED_PREFIX}, which is reserved")]
    ReservedName,
}

/// Converts a document for [`parse`] to UTF-8 without a byte-order mark, which some servers and editors write.
///
/// RFC 8259 section 8.1 allows a parser to ignore the mark. Do not use it for the parts of a token: signed bytes are
/// read unchanged.
#[must_use]
pub fn to_utf8(bytes: &[u8]) -> Cow<'_, [u8]> {
    match encoding_rs::UTF_8.decode(bytes) {
        (Cow::Borrowed(text), _, false) => Cow::Borrowed(text.as_bytes()),
        (Cow::Owned(text), _, false) => Cow::Owned(text.into_bytes()),
        // The parser reports the invalid bytes.
        (.., true) => Cow::Borrowed(bytes),
    }
}

/// Parses one JSON text.
///
/// The caller must limit the length, because many tiny objects need about 100 times their length in memory.
///
/// # Errors
/// [`JsonError`], except [`JsonError::NotAnObject`].
pub fn parse(document: &[u8]) -> Result<Value, JsonError> {
    let text = std::str::from_utf8(document).map_err(|error| JsonError::NotUtf8 {
        at: error.valid_up_to(),
    })?;
    let member_count = scan_structure(text.as_bytes())?;
    reject_reserved_names(document)?;
    let value: Value = serde_json::from_str(text).map_err(|error| JsonError::Syntax {
        line: error.line(),
        column: error.column(),
    })?;
    // If a name is repeated, serde_json keeps the last member and drops the first with all its content. So the tree has
    // as many members as the text if, and only if, no name was repeated. Unlike a visitor that collects names, this
    // check does not depend on how serde_json represents numbers, which any crate in the build can change with a
    // feature.
    if count_members(&value)? != member_count {
        return Err(JsonError::RepeatedMember);
    }
    Ok(value)
}

/// Parses one JSON object.
///
/// # Errors
/// [`JsonError`].
pub fn parse_object(document: &[u8]) -> Result<Map<String, Value>, JsonError> {
    match parse(document)? {
        Value::Object(object) => Ok(object),
        _ => Err(JsonError::NotAnObject),
    }
}

/// Why [`deserialize`] has failed.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum DeserializeError {
    /// See [`JsonError::ReservedName`].
    #[error("{}", JsonError::ReservedName)]
    ReservedName,
    /// The message of this error can quote the document.
    #[error(transparent)]
    Invalid(serde_json::Error),
}

/// Deserializes untrusted text that need not be strict JSON. Use it instead of the functions of serde_json.
///
/// # Errors
/// The text has a reserved name, or is not a `T`.
#[doc(hidden)]
pub fn deserialize<T: DeserializeOwned>(document: &[u8]) -> Result<T, DeserializeError> {
    reject_reserved_names(document).map_err(|_| DeserializeError::ReservedName)?;
    serde_json::from_slice(document).map_err(DeserializeError::Invalid)
}

/// With its feature `raw_value`, serde_json parses the string in a member with a reserved name as another document. That
/// document escapes the check for duplicates and every limit on depth, so it can overflow the stack.
fn reject_reserved_names(document: &[u8]) -> Result<(), JsonError> {
    if !may_have_dollar(document) {
        return Ok(());
    }

    let mut name_start = 0;
    for (at, byte) in outside_strings(document).filter(|(_, byte)| !byte.is_ascii_whitespace()) {
        if byte == b':' && is_reserved(&document[name_start..at]) {
            return Err(JsonError::ReservedName);
        }
        name_start = at + 1;
    }
    Ok(())
}

/// Whether JSON text has a `$`, or an escape that could stand for one.
fn may_have_dollar(text: &[u8]) -> bool {
    text.contains(&b'$') || text.contains(&b'\\')
}

/// `name` is a JSON string, with its quotes and escapes.
fn is_reserved(name: &[u8]) -> bool {
    may_have_dollar(name) && serde_json::from_slice(name).is_ok_and(|name: String| name.starts_with(RESERVED_PREFIX))
}

/// Replaces each array entry that has a duplicate member with `replacement`. Looks only at the arrays in which a JWKS
/// has its keys: the document itself, or a member of the top-level object.
pub(crate) fn replace_ambiguous_entries(document: &[u8], replacement: &[u8]) -> Vec<u8> {
    let mut output = Vec::with_capacity(document.len());
    let mut copied_to = 0;
    let mut brackets = Vec::new();
    let mut entry_start = 0;
    for (at, byte) in outside_strings(document) {
        match byte {
            b'{' | b'[' => {
                if matches!(brackets[..], [b'['] | [b'{', b'[']) {
                    entry_start = at;
                }
                brackets.push(byte);
            }
            b'}' | b']' => {
                brackets.pop();
                let is_entry = matches!(brackets[..], [b'['] | [b'{', b'[']);
                if is_entry && parse(&document[entry_start..=at]) == Err(JsonError::RepeatedMember) {
                    output.extend_from_slice(&document[copied_to..entry_start]);
                    output.extend_from_slice(replacement);
                    copied_to = at + 1;
                }
            }
            _ => {}
        }
    }
    output.extend_from_slice(&document[copied_to..]);
    output
}

/// The bytes that are not part of a JSON string, with their offsets.
fn outside_strings(text: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let mut in_string = false;
    let mut is_escaped = false;
    text.iter().copied().enumerate().filter(move |(_, byte)| {
        if !in_string {
            in_string = *byte == b'"';
            return !in_string;
        }
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = false,
            _ => {}
        }
        false
    })
}

/// Limits the depth, and counts the members of all objects: in JSON, a colon outside a string always follows a member
/// name. For text that is not JSON the count is meaningless, but then the parser rejects it afterwards.
fn scan_structure(text: &[u8]) -> Result<usize, JsonError> {
    let mut member_count = 0;
    let mut depth = 0_usize;
    for (at, byte) in outside_strings(text) {
        match byte {
            b':' => member_count += 1,
            b'{' | b'[' => {
                depth += 1;
                if depth > MAX_DEPTH {
                    return Err(JsonError::TooDeep { at });
                }
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(member_count)
}

/// Counts the members of all objects. Recursion is bounded by [`MAX_DEPTH`], which [`scan_structure`] has checked.
fn count_members(value: &Value) -> Result<usize, JsonError> {
    match value {
        Value::Object(object) => object
            .values()
            .try_fold(object.len(), |sum, value| Ok(sum + count_members(value)?)),
        Value::Array(array) => array.iter().try_fold(0, |sum, value| Ok(sum + count_members(value)?)),
        Value::Number(number) if !number.as_f64().is_some_and(f64::is_finite) => Err(JsonError::NumberTooLarge),
        _ => Ok(0),
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn valid_documents_are_parsed_unchanged() {
        let text = br#" {"a":[1,-2.5e3,{"b":"x:\"y\\"}],"c":{"a":null,"\u0062":true}} "#;
        let object = parse_object(text).unwrap();
        assert_eq!(Value::Object(object), serde_json::from_slice::<Value>(text).unwrap());
        assert_eq!(parse(b"[]").unwrap(), Value::Array(Vec::new()));
    }

    #[test]
    fn a_document_may_begin_with_a_byte_order_mark() {
        let text = r#"{"a":"\u{e9}"}"#;
        let wide = |unit: fn(u16) -> [u8; 2]| "\u{feff}{\"a\":1}".encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        assert_eq!(*to_utf8(text.as_bytes()), *text.as_bytes());
        assert_eq!(*to_utf8(format!("\u{feff}{text}").as_bytes()), *text.as_bytes());
        assert_eq!(*to_utf8(&wide(u16::to_le_bytes)), *b"{\"a\":1}");
        assert_eq!(*to_utf8(&wide(u16::to_be_bytes)), *b"{\"a\":1}");
        // Half a character at the end, and half a pair: left as it is, for the parser to reject.
        for broken in [&b"\xff\xfe{\0}"[..], b"\xff\xfe\0\xd8"] {
            assert_eq!(*to_utf8(broken), *broken);
            assert_eq!(parse(&to_utf8(broken)), Err(JsonError::NotUtf8 { at: 0 }));
        }
    }

    #[test]
    fn duplicate_member_is_rejected_at_any_depth() {
        for text in [
            r#"{"a":1,"a":1}"#,
            r#"{"a":1,"b":2,"a":3}"#,
            r#"{"a":1,"\u0061":2}"#,
            r#"{"":1,"":2}"#,
            r#"{"x":{"a":1,"a":2}}"#,
            r#"[[{"x":[{"a":{},"a":{}}]}]]"#,
            r#"{"a":{"b":1,"c":2},"a":{"b":1}}"#,
            // Fewer members below the first than below the second.
            r#"{"a":{},"a":{"b":{"c":1}}}"#,
        ] {
            assert_eq!(parse(text.as_bytes()), Err(JsonError::RepeatedMember), "{text}");
        }
    }

    #[test]
    fn a_string_is_never_parsed_as_another_document() {
        for text in [
            r#"{"$serde_json::private::RawValue":"{\"a\":1,\"a\":2}"}"#,
            r#"{"a":1,"a":2,"b":{ "\u0024serde_json::private::RawValue" :"{\"c\":1,\"d\":2}"}}"#,
            // This name would come first after the object is written with sorted members.
            r#"[{"a":1,"$serde_json::private::Number":"1"}]"#,
        ] {
            assert_eq!(parse(text.as_bytes()), Err(JsonError::ReservedName), "{text}");
        }
        assert!(parse(br#"{"$ref":"$serde_json::private::RawValue"}"#).is_ok());
    }

    #[test]
    fn same_name_in_two_objects_is_not_a_duplicate() {
        for text in [
            r#"[{"a":1},{"a":1}]"#,
            r#"{"a":{"a":{"a":1}}}"#,
            r#"{"a":"a:a","A":":"}"#,
        ] {
            assert!(parse(text.as_bytes()).is_ok(), "{text}");
        }
    }

    #[test]
    fn trailing_bytes_and_non_json_are_refused() {
        for text in [
            "",
            " ",
            "{",
            "}",
            "{}{}",
            "{} x",
            "{}\0",
            "\u{feff}{}",
            "{a:1}",
            "{'a':1}",
            r#"{"a":1,}"#,
            "[1,]",
            "nul",
            "NaN",
            "01",
            "+1",
            r#""\ud800""#,
            "\"\t\"",
            "{}//",
            r#"{"a"}"#,
            r#"{"a"::1}"#,
            r#"{"a":1"b":2}"#,
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(matches!(error, JsonError::Syntax { .. }), "{text:?}");
        }
    }

    #[test]
    fn numbers_that_no_double_can_hold_are_refused() {
        // The error depends on the features of serde_json.
        for text in ["1e400", "-1e400", r#"{"exp":[1e999]}"#] {
            let error = parse(text.as_bytes()).unwrap_err();
            let refused = matches!(error, JsonError::Syntax { .. } | JsonError::NumberTooLarge);
            assert!(refused, "{text}");
        }
        assert!(parse(b"[1e308,-1e308,18446744073709551616]").is_ok());
    }

    #[test]
    fn invalid_utf8_is_rejected_with_its_position() {
        assert_eq!(parse(b"{\"a\":\"\xff\"}"), Err(JsonError::NotUtf8 { at: 6 }));
        // An overlong slash, and a surrogate in UTF-8.
        assert!(matches!(parse(b"\"\xc0\xaf\""), Err(JsonError::NotUtf8 { .. })));
        assert!(matches!(parse(b"\"\xed\xa0\x80\""), Err(JsonError::NotUtf8 { .. })));
    }

    #[test]
    fn depth_is_bounded_at_32() {
        let nested = |depth: usize| [vec![b'['; depth], vec![b']'; depth]].concat();
        assert!(parse(&nested(MAX_DEPTH)).is_ok());
        assert_eq!(parse(&nested(MAX_DEPTH + 1)), Err(JsonError::TooDeep { at: MAX_DEPTH }));
        assert_eq!(parse(&vec![b'['; 1 << 20]), Err(JsonError::TooDeep { at: MAX_DEPTH }));
        let objects = parse("{\"a\":".repeat(1 << 16).as_bytes());
        assert_eq!(objects, Err(JsonError::TooDeep { at: 5 * MAX_DEPTH }));
        // Brackets inside a string nest nothing.
        assert!(parse(format!("\"{}\"", "[{\\\"".repeat(100)).as_bytes()).is_ok());
    }

    #[test]
    fn object_parser_rejects_other_json_values() {
        for text in ["[]", "null", "1", "\"{}\"", "true"] {
            assert_eq!(parse_object(text.as_bytes()), Err(JsonError::NotAnObject), "{text}");
        }
    }

    /// Any JSON value of a few levels, members drawn from few names.
    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            "[a-c:{}\\[\\]\"\\\\]{0,6}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::btree_map("[a-c:\"\\\\]{0,3}", inner, 0..4)
                    .prop_map(|members| Value::Object(members.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn what_serde_json_writes_is_read_back(value in value()) {
            prop_assert_eq!(parse(value.to_string().as_bytes()), Ok(value));
        }

        #[test]
        fn duplicate_member_is_always_detected(value in value(), name in "[a-c:\"\\\\]{0,3}", twin in value()) {
            let name = Value::from(name).to_string();
            let text = format!("[{{{name}:{value},{name}:{twin}}}]");
            prop_assert_eq!(parse(text.as_bytes()), Err(JsonError::RepeatedMember));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse(&bytes);
        }

        /// Every accepted document is also accepted by serde_json, with the same meaning.
        #[test]
        fn never_laxer_than_serde_json(text in "[\\[\\]{}:,\"\\\\a1 ]{0,24}") {
            if let Ok(value) = parse(text.as_bytes()) {
                prop_assert_eq!(serde_json::from_str::<Value>(&text).ok(), Some(value));
            }
        }
    }
}
