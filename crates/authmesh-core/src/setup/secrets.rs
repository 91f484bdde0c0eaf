//! Reads the secret with which an application signs its tokens. Messages continue a sentence about the secret or its
//! file, and never contain any part of the secret.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::values::PLACEHOLDER_ERROR;
use crate::base::text;
use crate::jose::jwk_from_der;

const MIN_BYTES: usize = 16;
/// The size of SHA-256's output, which RFC 7518 section 3.2 requires.
const RECOMMENDED_BYTES: usize = 32;
const MAX_BYTES: usize = 4096;
/// The columns at which Ruby, OpenSSL and `base64` wrap their output.
const BASE64_LINE_LENGTHS: [usize; 3] = [60, 64, 76];

/// Applications also decode strings that were not made by encoding bytes, so unused bits may have any value.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// How a file or a variable holds a secret.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SecretEncoding {
    /// The bytes are the secret, even if they look like base64.
    #[default]
    Text,
    /// The application decodes the secret before it signs. Either alphabet, with or without padding and line breaks.
    Base64,
}

/// Like [`parse_secret`], without the one line break that editors and `echo` add.
pub(super) fn parse_secret_file(bytes: &[u8], encoding: SecretEncoding) -> Result<Vec<u8>, String> {
    let line = bytes.strip_suffix(b"\r\n").or_else(|| bytes.strip_suffix(b"\n"));
    parse_secret(line.unwrap_or(bytes), encoding)
}

pub fn parse_secret(bytes: &[u8], encoding: SecretEncoding) -> Result<Vec<u8>, String> {
    if is_utf16_or_has_byte_order_mark(bytes) {
        return Err("is UTF-16, or begins with a byte-order mark: save it as plain UTF-8".to_owned());
    }
    if str::from_utf8(bytes).is_ok_and(|text| text::is_placeholder(text.trim())) {
        return Err(PLACEHOLDER_ERROR.to_owned());
    }
    let decoded = decode_base64(bytes);
    if is_key(bytes) || decoded.as_deref().is_some_and(is_key) {
        return Err(
            "holds a PEM, DER or JWK key instead of a secret. With a public key as the secret, anyone could sign \
             tokens: configure it as a public key"
                .to_owned(),
        );
    }
    let secret = match encoding {
        SecretEncoding::Text => bytes.to_vec(),
        SecretEncoding::Base64 => decoded.ok_or("is not base64, although that encoding is configured")?,
    };
    match secret.len() {
        ..MIN_BYTES => Err(format!(
            "has a secret of under {MIN_BYTES} bytes, which could be guessed from any token: give the application a \
             new one from `openssl rand -hex 32`"
        )),
        MIN_BYTES..=MAX_BYTES => Ok(secret),
        _ => Err(format!("has a secret of over {MAX_BYTES} bytes")),
    }
}

/// Warns of a file with a comment or a second secret, with which the node would reject every token.
pub(super) fn lines_warning(bytes: &[u8], encoding: SecretEncoding) -> Option<&'static str> {
    let (first_line, _) = str::from_utf8(bytes).ok()?.trim().split_once(['\r', '\n'])?;
    let is_wrapped = encoding == SecretEncoding::Base64 && BASE64_LINE_LENGTHS.contains(&first_line.len());
    (!is_wrapped).then_some(
        "has several lines, which together count as one secret: remove any comment, and give each secret its own file",
    )
}

/// What may be wrong with a secret that is usable.
pub fn secret_warning(secret: &[u8]) -> Option<&'static str> {
    let is_stray = |c: char| c.is_whitespace() || ['"', '\''].contains(&c);
    if str::from_utf8(secret).is_ok_and(|text| text.trim_matches(is_stray) != text) {
        return Some(
            "has a secret that begins or ends with white space or a quotation mark, which count as part of it: remove \
             them, unless the application signs with them too",
        );
    }
    (secret.len() < RECOMMENDED_BYTES).then_some(
        "has a secret of under 32 bytes, which is weak: give the application a new one from `openssl rand -hex 32`",
    )
}

/// A secret need not be text. Random bytes may begin like UTF-16, but half of their code units are hardly ever ASCII.
fn is_utf16_or_has_byte_order_mark(bytes: &[u8]) -> bool {
    // In UTF-16, one of the two bytes of an ASCII character is zero.
    let ascii_units = bytes
        .chunks_exact(2)
        .filter(|unit| matches!(unit, [0, 1..=127] | [1..=127, 0]));
    bytes.starts_with("\u{feff}".as_bytes()) || 4 * ascii_units.count() >= bytes.len().max(MIN_BYTES)
}

fn decode_base64(bytes: &[u8]) -> Option<Vec<u8>> {
    let standard = bytes
        .iter()
        .filter(|byte| !byte.is_ascii_whitespace())
        .map(|byte| match byte {
            b'-' => b'+',
            b'_' => b'/',
            byte => *byte,
        });
    BASE64.decode(standard.collect::<Vec<_>>()).ok()
}

fn is_key(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    text.contains("-----BEGIN ") || text.contains("\"kty\"") || jwk_from_der(bytes).is_some()
}

#[cfg(test)]
mod tests {
    use super::SecretEncoding::{Base64, Text};
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    #[test]
    fn only_one_final_line_break_is_removed() {
        for (ending, kept) in [("", ""), ("\n", ""), ("\r\n", ""), ("\n\n", "\n"), (" \n", " ")] {
            let secret = parse_secret_file(format!("{SECRET}{ending}").as_bytes(), Text).unwrap();
            assert_eq!(secret, format!("{SECRET}{kept}").as_bytes());
            assert_eq!(secret_warning(&secret).is_some(), !kept.is_empty(), "{ending:?}");
        }
    }

    #[test]
    fn base64_is_decoded_only_on_request() {
        for text in [
            "+/+/+/+/+/+/+/+/+/+/+w==",
            "-_-_-_-_-_-_-_-_-_-_-w",
            "+/+/+/+/\n+/+/+/+/+/+/+w==",
        ] {
            let expected = [&[0xfb, 0xff, 0xbf].repeat(5)[..], &[0xfb]].concat();
            assert_eq!(parse_secret(text.as_bytes(), Base64).unwrap(), expected);
            assert_eq!(parse_secret(text.as_bytes(), Text).unwrap(), text.as_bytes());
            assert!(secret_warning(&expected).unwrap().contains("under 32 bytes"));
        }
    }

    #[test]
    fn random_bytes_that_begin_like_utf16_are_a_secret() {
        for start in [[0xff, 0xfe], [b'a', 0]] {
            let secret = [&start, SECRET.as_bytes()].concat();
            assert_eq!(parse_secret(&secret, Text).unwrap(), secret);
        }
    }

    #[test]
    fn the_error_names_the_cause() {
        let utf16: Vec<u8> = format!("\u{feff}{SECRET}\u{e9}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let ed25519 = "MCowBQYDK2VwAyEA11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=";
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{ed25519}\n-----END PUBLIC KEY-----\n");
        for (bytes, encoding, cause) in [
            (&utf16[..], Text, "UTF-16"),
            (&utf16[2..], Text, "UTF-16"),
            ("\u{feff}секретный пароль".as_bytes(), Text, "byte-order mark"),
            (b"${THE_SECRET_OF_THE_JWTS}", Text, "placeholder"),
            (pem.as_bytes(), Text, "instead of a secret"),
            (BASE64.encode(&pem).as_bytes(), Base64, "instead of a secret"),
            (ed25519.as_bytes(), Text, "instead of a secret"),
            (
                br#"{"kty":"oct","k":"MDEyMzQ1Njc4OWFiY2RlZg"}"#,
                Text,
                "instead of a secret",
            ),
            (b"fifteen bytes!!\n", Text, "under 16"),
            (b"MDEyMzQ1Njc4OWFiY2Rl", Base64, "under 16"),
            (b"not base64, but long enough!", Base64, "not base64"),
            (&[b'!'; MAX_BYTES + 1], Text, "over 4096"),
        ] {
            let error = parse_secret_file(bytes, encoding).unwrap_err();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }
}
