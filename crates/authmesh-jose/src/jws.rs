//! The compact serialization of a JWS (RFC 7515 sections 3.1 and 7.1).

use std::fmt;

use sha2::{Digest as _, Sha256};

use super::{Header, JwsError, base64url, json};

/// A token in compact serialization, decoded and not yet verified.
///
/// Borrows the token; holds the decoded payload and signature. `Debug` shows lengths only.
#[derive(Clone)]
pub struct CompactJws<'a> {
    signing_input: &'a [u8],
    pub(crate) header: Header,
    pub(crate) payload: Vec<u8>,
    pub(crate) signature: Vec<u8>,
}

impl<'a> CompactJws<'a> {
    /// The maximum length of a token: 256 KiB.
    ///
    /// It protects callers that set no limit of their own. A token in an HTTP header is far shorter.
    pub const MAX_BYTES: usize = 256 * 1024;

    /// Decodes a token: three parts of canonical base64url, of which the first is a strict JSON object with a supported
    /// `alg`. The payload may be empty and is not parsed.
    ///
    /// # Errors
    /// [`JwsError::Unsupported`] for `none`, HMAC, an unknown `alg`, any `crit`, and `b64` that is `false`;
    /// [`JwsError::Malformed`] for everything else that is not such a token.
    pub fn parse<T: AsRef<[u8]> + ?Sized>(token: &'a T) -> Result<Self, JwsError> {
        Self::parse_with(token.as_ref(), Header::parse)
    }

    /// Like [`CompactJws::parse`], for a verifier that has a shared secret: it also accepts an HMAC as `alg`.
    ///
    /// # Errors
    /// As [`CompactJws::parse`].
    pub fn parse_with_hmac<T: AsRef<[u8]> + ?Sized>(token: &'a T) -> Result<Self, JwsError> {
        Self::parse_with(token.as_ref(), Header::parse_with_hmac)
    }

    fn parse_with(token: &'a [u8], parse_header: fn(&[u8]) -> Result<Header, JwsError>) -> Result<Self, JwsError> {
        if token.len() > Self::MAX_BYTES {
            return Err(JwsError::Malformed("the token is longer than 256 KiB"));
        }

        let [dot1, dot2] = find_dots(token)?;
        let decode = |part, message| base64url::decode(part).ok_or(JwsError::Malformed(message));
        let header = decode(&token[..dot1], "the header is not base64url without padding")?;
        Ok(Self {
            signing_input: &token[..dot2],
            header: parse_header(&header)?,
            payload: decode(&token[dot1 + 1..dot2], "the payload is not base64url without padding")?,
            signature: decode(&token[dot2 + 1..], "the signature is not base64url without padding")?,
        })
    }

    /// The unverified header.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The bytes that are signed: header and payload as they were sent, with the dot between.
    #[must_use]
    pub fn signing_input(&self) -> &'a [u8] {
        self.signing_input
    }

    /// SHA-256 of [`signing_input`](Self::signing_input).
    ///
    /// This identifies the token. A hash of the whole token would not, because an ECDSA signature has two valid forms.
    #[must_use]
    pub fn signing_input_sha256(&self) -> [u8; 32] {
        Sha256::digest(self.signing_input).into()
    }

    /// The decoded, unverified payload.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// The decoded signature.
    #[must_use]
    pub fn signature(&self) -> &[u8] {
        &self.signature
    }
}

impl fmt::Debug for CompactJws<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CompactJws")
            .field("header", &self.header)
            .field("payload_bytes", &self.payload.len())
            .field("signature_bytes", &self.signature.len())
            .finish()
    }
}

/// Longer JWE headers are not decoded. Real ones have a few hundred bytes.
const MAX_JWE_HEADER_BYTES: usize = 4096;

/// The offsets of the token's two dots. Only a JWE's header is decoded here, so a token full of dots is cheap to
/// reject.
fn find_dots(token: &[u8]) -> Result<[usize; 2], JwsError> {
    let mut dots = (0..token.len()).filter(|at| token[*at] == b'.');
    match (dots.next(), dots.next(), dots.next()) {
        (Some(first), Some(second), None) => Ok([first, second]),
        (Some(first), Some(_), Some(third)) if is_jwe(&token[..first], &token[third + 1..]) => {
            Err(JwsError::Unsupported(
                "it is encrypted (JWE), so only its recipient can read it; request a token with the audience of this API",
            ))
        }
        _ => Err(JwsError::Malformed("it does not have three dot-separated parts")),
    }
}

/// Whether a token is encrypted (a JWE, RFC 7516 section 7.1). `rest` follows the third dot.
fn is_jwe(encoded_header: &[u8], rest: &[u8]) -> bool {
    encoded_header.len() <= MAX_JWE_HEADER_BYTES
        && rest.iter().filter(|byte| **byte == b'.').count() == 1
        && base64url::decode(encoded_header)
            .and_then(|header| json::parse_object(&header).ok())
            .is_some_and(|header| header.contains_key("enc"))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::Algorithm;

    fn malformed(token: &(impl AsRef<[u8]> + ?Sized)) -> &'static str {
        match CompactJws::parse(token) {
            Err(JwsError::Malformed(rule)) => rule,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn jwe_is_reported_as_encrypted() {
        let header = base64url::encode(br#"{"alg":"dir","enc":"A256GCM"}"#);
        for token in [format!("{header}..a.b.c"), format!("{header}.x.a.b.c")] {
            let Err(JwsError::Unsupported(why)) = CompactJws::parse(&token) else {
                panic!("{token}")
            };
            assert!(why.contains("encrypted"), "{why}");
        }
        let signed = base64url::encode(br#"{"alg":"ES256"}"#);
        for token in [
            format!("{signed}..a.b.c"),
            format!("{header}.a.b.c"),
            format!("{header}.a.b.c.d.e"),
        ] {
            assert!(malformed(&token).contains("three dot-separated parts"), "{token}");
        }
    }

    #[test]
    fn token_is_split_and_decoded() {
        let header = base64url::encode(br#"{"alg":"ES256"}"#);
        let token = format!("{header}.Zm9v.AAEC");
        let jws = CompactJws::parse(&token).unwrap();
        assert_eq!(jws.header().algorithm(), Algorithm::ES256);
        assert_eq!(jws.signing_input(), format!("{header}.Zm9v").as_bytes());
        assert_eq!(jws.payload(), b"foo");
        assert_eq!(jws.signature(), [0, 1, 2]);
        let expected: [u8; 32] = Sha256::digest(format!("{header}.Zm9v")).into();
        assert_eq!(jws.signing_input_sha256(), expected);
        // Empty payload and empty signature are well-formed; no key accepts the latter.
        assert_eq!(CompactJws::parse(&format!("{header}..")).unwrap().payload(), b"");
    }

    #[test]
    fn token_must_have_exactly_three_parts() {
        let header = base64url::encode(br#"{"alg":"ES256"}"#);
        for token in [
            String::new(),
            header.clone(),
            format!("{header}.Zm9v"),
            format!("{header}.Zm9v.AA."),
            format!("{header}.Zm9v.AA.AA"),
            format!(".{header}.Zm9v.AA"),
            format!("{header}.Zm9v.AA.AA.AA"),
            "...".to_owned(),
            "....".to_owned(),
        ] {
            assert!(malformed(&token).contains("three dot-separated parts"), "{token}");
        }
        assert!(malformed("..").contains("header"));
        assert!(malformed(".").contains("three dot-separated parts"));
    }

    #[test]
    fn splitting_stops_at_the_third_dot() {
        let dots = vec![b'.'; 1_000_000];
        assert!(super::find_dots(&dots).is_err());
        assert!(malformed(&dots[..CompactJws::MAX_BYTES]).contains("three dot-separated parts"));
        assert!(malformed(&dots).contains("256 KiB"));
    }

    #[test]
    fn length_is_bounded() {
        let header = base64url::encode(br#"{"alg":"ES256"}"#);
        let token = format!("{header}.{}.AA", "A".repeat(CompactJws::MAX_BYTES - header.len() - 4));
        assert_eq!(token.len(), CompactJws::MAX_BYTES);
        assert!(CompactJws::parse(&token).is_ok());
        assert!(malformed(&vec![b'A'; CompactJws::MAX_BYTES + 1]).contains("256 KiB"));
        assert!(malformed(&vec![b'A'; 1 << 20]).contains("256 KiB"));
    }

    #[test]
    fn each_part_must_be_canonical_base64url() {
        let header = base64url::encode(br#"{"alg":"ES256"}"#);
        for bad in ["Zh", "Zg==", "Zm9v\n", "Zm 9v", "Z\u{f6}v", "+/8", "Zm9v?", "Z"] {
            assert!(malformed(&format!("{header}.{bad}.AA")).contains("payload"), "{bad:?}");
            let error = malformed(&format!("{header}.AA.{bad}"));
            assert!(error.contains("signature"), "{bad:?}");
            assert!(malformed(&format!("{header}{bad}.AA.AA")).contains("header"), "{bad:?}");
        }
        assert!(malformed(&format!(" {header}.AA.AA")).contains("header"));
        assert!(malformed(b"\xff\xfe.\xff.\xff".as_slice()).contains("header"));
    }

    #[test]
    fn debug_shows_lengths_only() {
        let header = base64url::encode(br#"{"alg":"ES256","kid":"secret"}"#);
        let token = format!("{header}.c2VjcmV0.c2VjcmV0");
        let shown = format!("{:?}", CompactJws::parse(&token).unwrap());
        for secret in ["secret", "c2Vj", "115"] {
            assert!(!shown.contains(secret), "{shown}");
        }
        for length in ["payload_bytes: 6", "signature_bytes: 6"] {
            assert!(shown.contains(length), "{shown}");
        }
    }
}
