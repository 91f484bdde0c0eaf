//! base64url as JOSE uses it (RFC 7515 section 2, RFC 4648 section 5).

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

/// Accepts a last character whose unused bits are not zero.
const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// Decodes base64url: URL-safe alphabet, no padding, no white space, and zeros in the last character's unused bits, so
/// that each byte string has exactly one encoding. `None` for anything else.
pub fn decode(text: &[u8]) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// Decodes a member of a public key in any variant that issuers use: with padding, line breaks or the plain base64
/// alphabet. The padding may be commas, which some URL encoders write in place of `=`.
///
/// This is safe for keys, whose thumbprint depends only on the decoded bytes. The parts of a token need [`decode`].
pub(crate) fn decode_leniently(text: &str) -> Option<Vec<u8>> {
    let mut text = text.replace('+', "-").replace('/', "_");
    text.retain(|c| !c.is_ascii_whitespace());
    LENIENT.decode(text.trim_end_matches(['=', ','])).ok()
}

/// Encodes without padding.
pub fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_byte_string_has_one_encoding() {
        assert_eq!(decode(b"Zm9v").as_deref(), Some(b"foo".as_slice()));
        assert_eq!(decode(b"Zg").as_deref(), Some(b"f".as_slice()));
        assert_eq!(decode(b"").as_deref(), Some(b"".as_slice()));
        assert_eq!(decode(b"-_-_").as_deref(), Some([0xfb, 0xff, 0xbf].as_slice()));
        // Zh would be a second spelling of "f": its last four bits are not zero.
        for bad in [
            "Zh",
            "Zg==",
            "Zg=",
            "Zm9v\n",
            " Zm9v",
            "Zm 9v",
            "+/+/",
            "Zm9v?",
            "Z",
            "Zm9vZ",
            "Zm9\u{f6}",
            "Zm9v\0",
        ] {
            assert_eq!(decode(bad.as_bytes()), None, "{bad:?}");
        }
    }

    #[test]
    fn lenient_decoding_accepts_other_encodings() {
        for spelling in [
            "-_-_-w",
            "-_-_-w==",
            "+/+/+w==",
            "+_-/+w=",
            " -_-_\r\n-w\n",
            "-_-_-w,,",
            "-_-_-x",
        ] {
            let bytes = decode_leniently(spelling).unwrap();
            assert_eq!(bytes, [0xfb, 0xff, 0xbf, 0xfb], "{spelling:?}");
        }
        for bad in ["Z", "Zm9v?", "Zg==Zg==", "Zm9\u{f6}", "Zm9v\0", "Zm9v.Zm9v"] {
            assert_eq!(decode_leniently(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn encoding_round_trips() {
        for length in 0..70_u8 {
            let bytes: Vec<u8> = (0..length).map(|byte| byte.wrapping_mul(37)).collect();
            assert_eq!(decode(encode(&bytes).as_bytes()), Some(bytes));
        }
    }
}
