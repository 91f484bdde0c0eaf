//! Cleans up text that people have saved or pasted.
//!
//! All files, variables, bodies and standard input that authmesh reads go through this module. It removes what does not
//! belong to a value, such as byte-order marks, quotation marks, line breaks and `Bearer`, and explains obvious
//! mistakes, such as placeholders, invisible characters or two tokens.

pub mod id;
mod pem;
mod tls;
mod token;

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::Value;

pub(crate) use pem::public_keys;
pub use pem::{certificates, private_key};
pub use tls::tls_in_words;
pub use token::{token, tokens};

/// The input is not text. The message is worded to follow a file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct NotText {
    /// The line of the first invalid byte, from 1.
    pub line: usize,
    reason: &'static str,
}

/// Decodes a file or a body in UTF-8, or in UTF-16 with a byte-order mark, as PowerShell writes it. Removes the mark.
///
/// # Errors
/// [`NotText`].
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    let nul = text.find('\0');
    let malformed = || is_malformed.then(|| text.find(char::REPLACEMENT_CHARACTER))?;
    if let Some(position) = nul.or_else(malformed) {
        return Err(NotText {
            line: 1 + text[..position].matches('\n').count(),
            reason: match nul {
                Some(_) => "has NUL bytes, as in UTF-16 without a byte-order mark",
                None => "is not text in UTF-8 or UTF-16",
            },
        });
    }
    // A program that does not know the mark keeps it, and may write a second one.
    Ok(match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.trim_start_matches(BYTE_ORDER_MARK)),
        Cow::Owned(text) if text.starts_with(BYTE_ORDER_MARK) => {
            Cow::Owned(text.trim_start_matches(BYTE_ORDER_MARK).to_owned())
        }
        owned => owned,
    })
}

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The password in a file: its only line that is not blank, with its spaces and quotation marks. `None`: there is no
/// such line, or more than one.
#[must_use]
pub fn line(text: &str) -> Option<&str> {
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    lines.next().filter(|_| lines.next().is_none())
}

/// Strips surrounding white space, invisible characters and quotation marks from a value.
#[must_use]
pub fn unquote(text: &str) -> &str {
    let mut rest = text.trim_matches(is_blank);
    while let Some(inside) = inside_quotes(rest) {
        rest = inside.trim_matches(is_blank);
    }
    rest
}

pub use unquote as bare;

/// The text between quotation marks. `None` for `"a", "b"`, which has two pairs.
fn inside_quotes(text: &str) -> Option<&str> {
    const PAIRS: [(char, char); 6] = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’'), ('„', '“')];
    PAIRS.into_iter().find_map(|(open, close)| {
        let inside = text.strip_prefix(open)?.strip_suffix(close)?;
        (!inside.contains([open, close])).then_some(inside)
    })
}

/// The entries of a list in an environment variable: separated by commas, or in brackets as in TOML, JSON and YAML.
#[must_use]
pub fn list(text: &str) -> Vec<String> {
    #[derive(Deserialize)]
    struct Document {
        list: Vec<String>,
    }

    match in_brackets(text) {
        None => split_at_commas(text),
        Some(inside) => match toml::from_str::<Document>(&format!("list = [{inside}]")) {
            Ok(document) => document.list.iter().map(|entry| unquote(entry).to_owned()).collect(),
            Err(_) => split_at_commas(inside),
        },
    }
}

/// The text between the brackets of a list.
#[must_use]
pub fn in_brackets(text: &str) -> Option<&str> {
    unquote(text).strip_prefix('[')?.strip_suffix(']')
}

/// Describes an obvious mistake in a value, if there is one. The message is worded to follow the name of a setting, and
/// does not contain the value.
#[must_use]
pub fn unfit(text: &str) -> Option<String> {
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Some("has bytes that are not UTF-8".to_owned());
    }
    if let Some((at, character)) = text.chars().enumerate().find(|(_, c)| is_hard_to_see(*c)) {
        return Some(format!(
            "has an invisible character ({}) as its {}: type it again instead of pasting it",
            describe_char(character),
            describe_position(at + 1)
        ));
    }
    if let Some((.., placeholder)) = find_placeholder(text) {
        return Some(format!("still has a placeholder ({placeholder}): fill it in"));
    }
    (text.len() > 1 && inside_quotes(text).is_some())
        .then(|| "has quotation marks inside of its quotes: remove the inner ones".to_owned())
}

/// Whether the whole value is a placeholder, such as `${TOKEN}`. Use it for secrets, in which a part can look like a
/// placeholder by chance.
#[must_use]
pub fn is_placeholder(text: &str) -> bool {
    find_placeholder(text).is_some_and(|(from, to, _)| (from, to) == (0, text.len()))
}

/// The byte offsets at which the first placeholder begins and ends, and how messages show its syntax.
fn find_placeholder(text: &str) -> Option<(usize, usize, &'static str)> {
    const SYNTAXES: [(&str, &str, &str); 4] = [
        ("${", "}", "${...}"),
        ("$(", ")", "$(...)"),
        ("{{", "}}", "{{...}}"),
        ("<", ">", "<...>"),
    ];

    for (open, close, display) in SYNTAXES {
        if let Some(start) = text.find(open)
            && let Some(length) = text[start + open.len()..].find(close)
        {
            let inside = start + open.len()..start + open.len() + length;
            // `<` and `>` only count with words between them.
            let words = &text[inside.clone()];
            let is_word = |c: char| c.is_alphanumeric() || " ._-".contains(c);
            if open != "<" || (!words.is_empty() && words.trim() == words && words.chars().all(is_word)) {
                return Some((start, inside.end + close.len(), display));
            }
        }
    }

    let variable = text.strip_prefix('$')?;
    let is_name = variable
        .bytes()
        .all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
    let has_capital = variable.starts_with(|c: char| c.is_ascii_uppercase());
    (variable.len() > 2 && has_capital && is_name).then_some((0, text.len(), "$..."))
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() || c.is_control() || is_invisible(c)
}

/// Characters that look like a space or are invisible, except for normal white space.
fn is_hard_to_see(c: char) -> bool {
    is_invisible(c) || (c.is_whitespace() && !c.is_ascii() && !c.is_control())
}

/// Characters without a width, and those that control the direction of writing.
#[must_use]
pub fn is_invisible(c: char) -> bool {
    matches!(
        c,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}' | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{fff9}'..='\u{fffc}'
    )
}

fn describe_char(c: char) -> String {
    let name = match c {
        '\u{a0}' | '\u{202f}' => ", a no-break space",
        '\u{ad}' => ", a soft hyphen",
        '\u{200b}'..='\u{200d}' | '\u{2060}' => ", a zero-width character",
        BYTE_ORDER_MARK => ", a byte-order mark",
        _ => "",
    };
    format!("U+{:04X}{name}", u32::from(c))
}

fn describe_position(number: usize) -> String {
    let suffix = match (number % 10, number % 100) {
        (1, rest) if rest != 11 => "st",
        (2, rest) if rest != 12 => "nd",
        (3, rest) if rest != 13 => "rd",
        _ => "th",
    };
    format!("{number}{suffix} character")
}

/// Whether a text is a JSON pointer (RFC 6901 section 3), but not the empty one, which selects everything.
#[must_use]
pub fn is_pointer(text: &str) -> bool {
    let valid_escapes = text.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
    text.starts_with('/') && valid_escapes
}

/// A claim, or an element of a list, as a string. Numbers and booleans are written as in JSON. `None` for null, an
/// array or an object. Route rules, identity headers and revocations all use this function, so that they agree.
#[must_use]
pub fn claim_text(value: &Value) -> Option<Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string().into()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The values of a claim as text: a single value, the elements of a list, or the keys of an object. Skips list elements
/// without a [`claim_text`], and keys that are switched off with `null` or `false`.
pub fn claim_values(claim: &Value) -> impl Iterator<Item = Cow<'_, str>> {
    let elements = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
    let keys = claim
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| is_key_on(value))
        .map(|(key, _)| Cow::Borrowed(key.as_str()));
    elements.iter().filter_map(claim_text).chain(keys)
}

/// Whether an object's key with this value counts as a value of the claim. `{"admin": false}` must not grant a role.
pub(crate) const fn is_key_on(value: &Value) -> bool {
    !matches!(value, Value::Null | Value::Bool(false))
}

fn split_at_commas(text: &str) -> Vec<String> {
    match unquote(text) {
        "" => Vec::new(),
        text => text.split(',').map(|entry| unquote(entry).to_owned()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, mark: bool, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        let text = format!("{}{text}", if mark { "\u{feff}" } else { "" });
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_decoded_from_all_usual_encodings() {
        let text = "naïve = \"𝄞\"\r\nb = 1\n";
        for bytes in [
            text.as_bytes().to_vec(),
            format!("\u{feff}{text}").into_bytes(),
            utf16(text, true, u16::to_le_bytes),
            utf16(text, true, u16::to_be_bytes),
            utf16(&format!("\u{feff}{text}"), true, u16::to_le_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:x?}");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn the_error_names_the_line_and_the_cause() {
        for (bytes, line, cause) in [
            (&b"a\ncaf\xe9"[..], 2, "is not text"),
            // Half a code unit, and half a surrogate pair.
            (b"\xff\xfea\0\n\0b", 2, "is not text"),
            (b"\xff\xfe\0\xd8a\0", 1, "is not text"),
            (&utf16("é\n", false, u16::to_le_bytes), 1, "NUL bytes"),
            (&utf16("a\n", false, u16::to_be_bytes), 1, "NUL bytes"),
            // PowerShell's `>>` appends UTF-16 to a file in UTF-8.
            (b"a\nb\0\n\0", 2, "NUL bytes"),
        ] {
            let error = decode(bytes).unwrap_err();
            assert_eq!(error.line, line, "{bytes:x?}");
            assert!(error.to_string().contains(cause), "{bytes:x?}: {error}");
        }
    }

    #[test]
    fn a_password_is_one_line_and_keeps_its_spaces_and_quotes() {
        for text in ["s3 cret ", "s3 cret \n", "s3 cret \r\n", "\ns3 cret \n  \n"] {
            assert_eq!(line(text), Some("s3 cret "), "{text:?}");
        }
        assert_eq!(line("\"s3cret\"\n"), Some("\"s3cret\""));
        for text in ["", "\r\n", "one\ntwo", "one\rtwo"] {
            assert_eq!(line(text), None, "{text:?}");
        }
    }

    #[test]
    fn quotes_and_white_space_around_a_value_are_removed() {
        for text in [
            "orders-api",
            " orders-api\r\n",
            "\"orders-api\"",
            "'orders-api'\r",
            "“orders-api”",
            "\"'orders-api'\"",
            "\u{feff}orders-api\u{200b}",
            "\u{a0}\"orders-api\" ",
        ] {
            assert_eq!(unquote(text), "orders-api", "{text:?}");
        }
        for text in ["", " ", "\"\"", "''", "\u{200b}", "\" \""] {
            assert_eq!(unquote(text), "", "{text:?}");
        }
        for text in ["\"a\", \"b\"", "orders \"api\"", "it's", "\"", "\"a"] {
            assert_eq!(unquote(text), text);
        }
    }

    #[test]
    fn lists_are_read_in_all_usual_formats() {
        for text in [
            "a b,c",
            "\"a b\", \"c\"",
            "[\"a b\", \"c\"]",
            "['a b', 'c',]",
            "[a b, c]",
            "\"a b, c\"",
            "'[\"a b\",\"c\"]'",
            "[ \"a b\" , c ]",
        ] {
            assert_eq!(list(text), ["a b", "c"], "{text:?}");
        }
        assert_eq!(list("[\"a,b\"]"), ["a,b"]);
        assert_eq!(list("[::1]:7946, [::2]:7946"), ["[::1]:7946", "[::2]:7946"]);
        assert_eq!(list("a,,b"), ["a", "", "b"]);
        for text in ["", " ", "[]", "[ ]", "\"[]\""] {
            assert_eq!(list(text), Vec::<String>::new(), "{text:?}");
        }
    }

    #[test]
    fn obvious_mistakes_are_explained_without_the_value() {
        for (text, part) in [
            (
                "orders\u{200b}api",
                "U+200B, a zero-width character) as its 7th character",
            ),
            ("\u{a0}orders", "U+00A0, a no-break space) as its 1st character"),
            ("orders\u{fffd}", "not UTF-8"),
            ("${AUDIENCE}", "${...}"),
            ("https://${TENANT:-x}.example.com", "${...}"),
            ("$(POD_IP):7946", "$(...)"),
            ("{{ .Values.audience }}", "{{...}}"),
            ("https://login.example.com/<your-tenant>/v2.0", "<...>"),
            ("$AUDIENCE", "$..."),
            ("\"orders\"", "remove the inner ones"),
        ] {
            let found = unfit(text).expect(text);
            assert!(found.contains(part), "{text:?}: {found}");
            assert!(!found.contains("orders"), "{text:?}: {found}");
        }
        for text in [
            "",
            "orders-api",
            "Orders API",
            "a<b",
            "a<>b",
            "a < b > /c",
            "$5",
            "{id}",
            "étude",
            "a \"b\"",
            "$ecret",
        ] {
            assert_eq!(unfit(text), None, "{text:?}");
        }
    }

    #[test]
    fn a_secret_is_a_placeholder_only_as_a_whole() {
        for text in ["${TOKEN}", "{{ token }}", "<your-token>", "$REDIS_PASSWORD"] {
            assert!(is_placeholder(text), "{text}");
        }
        for text in ["x${a}", "k<Kd9>!", "s3cret", "", "$ecret"] {
            assert!(!is_placeholder(text), "{text}");
        }
    }
}
