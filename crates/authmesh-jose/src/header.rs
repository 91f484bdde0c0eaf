//! The protected header of a JWS.

use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value};

use super::{Algorithm, JwsError, MAX_KID_BYTES, json};

/// Limit on the decoded header. It has room for a certificate chain, the longest member in common use.
///
/// A header is parsed before the token is verified, so this limits how much memory an attacker can make this node use.
const MAX_HEADER_BYTES: usize = 16 * 1024;

/// The members of a JOSE header that verification needs (RFC 7515 section 4).
///
/// A header is unverified unless it comes from [`verify_jws`](super::verify_jws). `jwk`, `jku`, `x5u` and `x5c` are
/// ignored, because a key that comes with the token proves nothing.
#[derive(Clone, PartialEq, Eq)]
pub struct Header {
    algorithm: Algorithm,
    kid: Option<Arc<str>>,
    typ: Option<Box<str>>,
    cty: Option<Box<str>>,
}

impl Header {
    pub(crate) fn parse(document: &[u8]) -> Result<Self, JwsError> {
        Self::parse_with(document, |name| name.parse().ok())
    }

    pub(crate) fn parse_with_hmac(document: &[u8]) -> Result<Self, JwsError> {
        Self::parse_with(document, |name| {
            name.parse().ok().or_else(|| Algorithm::hmac_named(name))
        })
    }

    fn parse_with(document: &[u8], find_algorithm: fn(&str) -> Option<Algorithm>) -> Result<Self, JwsError> {
        if document.len() > MAX_HEADER_BYTES {
            return Err(JwsError::Malformed("the header is longer than 16 KiB"));
        }
        let members = json::parse_object(document).map_err(|error| {
            JwsError::Malformed(match error {
                json::JsonError::RepeatedMember => "the header has a duplicate member",
                json::JsonError::ReservedName => "the header has a member with a reserved name",
                json::JsonError::TooDeep { .. } => "the header is nested deeper than 32 levels",
                json::JsonError::NotAnObject => "the header is not a JSON object",
                json::JsonError::NotUtf8 { .. } => "the header is not UTF-8",
                json::JsonError::Syntax { .. } | json::JsonError::NumberTooLarge => "the header is not JSON",
            })
        })?;

        // The members that crit lists must be understood, or the token rejected (RFC 7515 section 4.1.11). This
        // verifier supports no extension, and an empty crit is invalid.
        if members.contains_key("crit") {
            return Err(JwsError::Unsupported(
                "the header has crit, and no extension is supported",
            ));
        }
        match members.get("b64") {
            None | Some(Value::Bool(true)) => {}
            Some(Value::Bool(false)) => {
                return Err(JwsError::Unsupported(
                    "the payload is not base64url (b64 is false, RFC 7797)",
                ));
            }
            Some(_) => return Err(JwsError::Malformed("b64 in the header is not a boolean")),
        }

        let name = optional_string(&members, "alg", "alg in the header is not a string")?;
        let algorithm = find_algorithm(name.ok_or(JwsError::Malformed("the header has no alg"))?)
            .ok_or(JwsError::Unsupported("alg is none, symmetric, or not supported"))?;
        // An empty kid counts as absent, here and in a JWK.
        let kid = optional_string(&members, "kid", "kid in the header is not a string")?.filter(|kid| !kid.is_empty());
        if kid.is_some_and(|kid| kid.len() > MAX_KID_BYTES) {
            return Err(JwsError::Malformed("kid in the header is longer than 1024 bytes"));
        }

        Ok(Self {
            algorithm,
            kid: kid.map(Arc::from),
            typ: optional_string(&members, "typ", "typ in the header is not a string")?.map(Box::from),
            cty: optional_string(&members, "cty", "cty in the header is not a string")?.map(Box::from),
        })
    }

    /// The signature algorithm (`alg`).
    #[must_use]
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// The key ID (`kid`), at most [`MAX_KID_BYTES`] long. `None` if it is absent or empty.
    #[must_use]
    pub fn kid(&self) -> Option<&Arc<str>> {
        self.kid.as_ref()
    }

    /// The token's media type (`typ`), as it was sent. To compare it, use [`typ_is`](Self::typ_is).
    #[must_use]
    pub fn typ(&self) -> Option<&str> {
        self.typ.as_deref()
    }

    /// The payload's media type (`cty`), as it was sent.
    #[must_use]
    pub fn cty(&self) -> Option<&str> {
        self.cty.as_deref()
    }

    /// Whether `typ` is the media type `expected`, such as `at+jwt` (RFC 9068). `false` if there is no `typ`.
    ///
    /// Ignores case, and a leading `application/` on either side (RFC 7515 section 4.1.9). Media type parameters are
    /// not parsed: `at+jwt;x=y` equals only itself.
    #[must_use]
    pub fn typ_is(&self, expected: &str) -> bool {
        self.typ()
            .is_some_and(|typ| short_media_type(typ).eq_ignore_ascii_case(short_media_type(expected)))
    }
}

/// Reads the member `name`. Fails with `message` if it is not a string.
fn optional_string<'a>(
    members: &'a Map<String, Value>,
    name: &str,
    message: &'static str,
) -> Result<Option<&'a str>, JwsError> {
    match members.get(name) {
        // Some servers write `null` for a member that they do not have.
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text.as_str())),
        Some(_) => Err(JwsError::Malformed(message)),
    }
}

/// Removes the prefix `application/` if no other slash follows (RFC 7515 section 4.1.9).
fn short_media_type(media_type: &str) -> &str {
    match media_type.split_once('/') {
        Some((prefix, subtype)) if prefix.eq_ignore_ascii_case("application") && !subtype.contains('/') => subtype,
        _ => media_type,
    }
}

impl fmt::Debug for Header {
    /// Shows the lengths of unverified strings, but not their content.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Header")
            .field("algorithm", &self.algorithm)
            .field("kid_bytes", &self.kid.as_ref().map(|kid| kid.len()))
            .field("typ_bytes", &self.typ.as_ref().map(|typ| typ.len()))
            .field("cty_bytes", &self.cty.as_ref().map(|cty| cty.len()))
            .finish()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn malformed(document: &str) -> &'static str {
        match Header::parse(document.as_bytes()) {
            Err(JwsError::Malformed(rule)) => rule,
            other => panic!("{document}: {other:?}"),
        }
    }

    fn unsupported(document: &str) -> &'static str {
        match Header::parse(document.as_bytes()) {
            Err(JwsError::Unsupported(what)) => what,
            other => panic!("{document}: {other:?}"),
        }
    }

    #[test]
    fn supported_header_parameters_are_parsed() {
        let header = Header::parse(br#"{"alg":"ES256","kid":"k","typ":"at+jwt","cty":"x"}"#).unwrap();
        assert_eq!(header.algorithm(), Algorithm::ES256);
        assert_eq!(header.kid().map(|kid| &**kid), Some("k"));
        assert_eq!((header.typ(), header.cty()), (Some("at+jwt"), Some("x")));
        let minimal = Header::parse(br#"{"alg":"ES256"}"#).unwrap();
        assert_eq!((minimal.kid(), minimal.typ(), minimal.cty()), (None, None, None));
    }

    #[test]
    fn members_of_the_wrong_type_are_malformed() {
        assert!(malformed("{}").contains("no alg"));
        assert!(malformed(r#"{"alg":null}"#).contains("no alg"));
        for wrong in ["1", "[\"ES256\"]", "{}", "true"] {
            assert!(malformed(&format!(r#"{{"alg":{wrong}}}"#)).contains("alg"));
            for member in ["kid", "typ", "cty"] {
                assert!(malformed(&format!(r#"{{"alg":"ES256","{member}":{wrong}}}"#)).contains(member));
            }
        }
    }

    #[test]
    fn null_is_absent_and_so_is_an_empty_kid() {
        let minimal = Header::parse(br#"{"alg":"ES256"}"#);
        for same in [
            r#"{"alg":"ES256","kid":null,"typ":null,"cty":null}"#,
            r#"{"alg":"ES256","kid":""}"#,
        ] {
            assert_eq!(Header::parse(same.as_bytes()), minimal, "{same}");
        }
    }

    #[test]
    fn none_and_symmetric_and_unknown_algorithms_are_unsupported() {
        for name in [
            "none", "None", "", "HS256", "HS384", "HS512", "ES512", "ES256K", "Ed448", "es256",
        ] {
            assert!(unsupported(&format!(r#"{{"alg":"{name}"}}"#)).contains("alg"));
        }
    }

    /// No extension is implemented, so every `crit` is rejected (RFC 7515 section 4.1.11).
    #[test]
    fn any_crit_is_unsupported() {
        for crit in ["[]", "[\"exp\"]", "[\"b64\"]", "null", "\"b64\"", "{}", "false"] {
            assert!(unsupported(&format!(r#"{{"alg":"ES256","crit":{crit}}}"#)).contains("crit"));
        }
        assert!(unsupported(r#"{"alg":"HS256","crit":["b64"],"b64":false}"#).contains("crit"));
    }

    #[test]
    fn b64_must_be_true_if_present() {
        assert!(unsupported(r#"{"alg":"ES256","b64":false}"#).contains("b64"));
        assert!(malformed(r#"{"alg":"ES256","b64":"true"}"#).contains("b64"));
        assert!(malformed(r#"{"alg":"ES256","b64":null}"#).contains("b64"));
        assert!(Header::parse(br#"{"alg":"ES256","b64":true}"#).is_ok());
    }

    #[test]
    fn key_parameters_in_the_header_are_ignored() {
        let header = br#"{"alg":"ES256","jwk":{"kty":"oct","k":"AA"},"jku":"https://a","x5u":1,"x5c":["AA"]}"#;
        assert_eq!(Header::parse(header), Header::parse(br#"{"alg":"ES256"}"#));
    }

    #[test]
    fn ambiguous_json_is_malformed() {
        assert!(malformed(r#"{"alg":"none","alg":"ES256"}"#).contains("duplicate"));
        assert!(malformed(r#"{"alg":"ES256","jwk":{"x":1,"x":2}}"#).contains("duplicate"));
        assert!(malformed(r#"{"alg":"ES256"}{}"#).contains("JSON"));
        assert!(malformed(r#"["alg"]"#).contains("object"));
        let deep = format!(r#"{{"alg":"ES256","x":{}{}}}"#, "[".repeat(40), "]".repeat(40));
        assert!(malformed(&deep).contains("32"));
        assert!(matches!(
            Header::parse(b"{\"alg\":\"ES256\",\"kid\":\"\xff\"}"),
            Err(JwsError::Malformed(_))
        ));
    }

    #[test]
    fn lengths_are_bounded() {
        let with_kid = |bytes: usize| format!(r#"{{"alg":"ES256","kid":"{}"}}"#, "k".repeat(bytes));
        assert!(Header::parse(with_kid(MAX_KID_BYTES).as_bytes()).is_ok());
        assert!(malformed(&with_kid(MAX_KID_BYTES + 1)).contains("1024"));
        let with_filler = |bytes: usize| format!(r#"{{"alg":"ES256","x":"{}"}}"#, "x".repeat(bytes));
        let frame = with_filler(0).len();
        assert!(Header::parse(with_filler(MAX_HEADER_BYTES - frame).as_bytes()).is_ok());
        assert!(malformed(&with_filler(MAX_HEADER_BYTES - frame + 1)).contains("16 KiB"));
    }

    #[test]
    fn typ_is_compared_as_a_media_type() {
        let header = |typ: &str| Header::parse(format!(r#"{{"alg":"ES256","typ":"{typ}"}}"#).as_bytes()).unwrap();
        for same in ["at+jwt", "AT+JWT", "application/at+jwt", "Application/At+Jwt"] {
            for expected in ["at+jwt", "application/at+jwt"] {
                assert!(header(same).typ_is(expected), "{same}");
            }
        }
        for other in [
            "jwt",
            "",
            "at+jwt ",
            "text/at+jwt",
            "application/application/at+jwt",
            "at+jwt;x=y",
        ] {
            assert!(!header(other).typ_is("at+jwt"), "{other}");
        }
        // A name with a second slash is not an abbreviation.
        assert!(!header("application/a/b").typ_is("a/b"));
        assert!(header("a/b").typ_is("A/B"));
        assert!(!Header::parse(br#"{"alg":"ES256"}"#).unwrap().typ_is(""));
    }

    #[test]
    fn debug_shows_lengths_only() {
        let header = Header::parse(br#"{"alg":"ES256","kid":"topsecret","typ":"topsecret"}"#).unwrap();
        let shown = format!("{header:?}");
        assert!(!shown.contains("topsecret"), "{shown}");
        assert!(shown.contains("ES256"), "{shown}");
        assert!(shown.contains('9'), "{shown}");
    }
}
