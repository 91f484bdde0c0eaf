//! Repairs PEM files that were damaged by pasting, and explains what is wrong with unusable ones.

use super::decode;

const CERTIFICATE: &str = "CERTIFICATE";

/// Normalizes a PEM file that has at least one certificate. In the input, blocks may be indented, be on one line, or
/// have a literal backslash and `n` in place of line breaks.
///
/// # Errors
/// A description of the problem, worded to follow the file name.
pub fn certificates(bytes: &[u8]) -> Result<String, String> {
    normalize_blocks(bytes, CERTIFICATE, "certificate", "x509")
}

/// Like [`certificates`], for a PEM file with a private key.
///
/// # Errors
/// As [`certificates`].
pub fn private_key(bytes: &[u8]) -> Result<String, String> {
    normalize_blocks(bytes, "PRIVATE KEY", "private key", "pkey")
}

/// Like [`certificates`], for a PEM file with a public key.
pub(crate) fn public_keys(bytes: &[u8]) -> Result<String, String> {
    normalize_blocks(bytes, "PUBLIC KEY", "public key", "pkey -pubin")
}

/// Requires a block with this `label`. `description` and `command`, a subcommand of `openssl`, are for error messages.
fn normalize_blocks(bytes: &[u8], label: &str, description: &str, command: &str) -> Result<String, String> {
    // The beginning of a certificate in DER: a sequence with a length of two bytes.
    if bytes.starts_with(&[0x30, 0x82]) {
        return Err(format!(
            "is binary (DER), and PEM is needed: convert it with `openssl {command} -inform der -in FILE -out FILE.pem`"
        ));
    }

    let text = match decode(bytes) {
        Ok(text) => text,
        // Only the blocks count. The text around them can have any encoding.
        Err(error) => match String::from_utf8_lossy(bytes) {
            text if text.contains("-----BEGIN ") => text,
            _ => return Err(error.to_string()),
        },
    };
    let text = text.replace("\\r", "").replace("\\n", "\n");

    let mut out = String::with_capacity(text.len());
    let mut rest = text.as_str();
    let mut labels = Vec::new();
    while let Some((_, after)) = rest.split_once("-----BEGIN ") {
        let Some((block_label, after)) = after.split_once("-----") else {
            break;
        };
        let end = format!("-----END {block_label}-----");
        let Some((body, after)) = after.split_once(&end) else {
            return Err(format!("is truncated: a block has no \"{end}\""));
        };
        rest = after;
        labels.push(block_label);

        out.push_str(&format!("-----BEGIN {block_label}-----\n"));
        push_body(&mut out, body);
        out.push_str(&end);
        out.push('\n');
    }

    // A key's label may have a prefix, such as "RSA". A "TRUSTED CERTIFICATE" does not count: only OpenSSL reads it.
    let is_key = label != CERTIFICATE;
    let has_wanted_block = labels
        .iter()
        .any(|block_label| *block_label == label || (is_key && block_label.ends_with(label)));
    if has_wanted_block {
        return Ok(out);
    }

    let hint = match labels.first() {
        Some(first_label) if first_label.len() <= 32 => format!(", but \"BEGIN {first_label}\""),
        _ => String::new(),
    };
    Err(format!(
        "contains no {description}{hint}: it must have a block that begins with \"-----BEGIN {label}-----\""
    ))
}

/// Appends the body of a block, in lines of 64 characters.
fn push_body(out: &mut String, body: &str) {
    if body.contains(':') {
        // A legacy encrypted key has headers such as `Proc-Type:`, whose line breaks must stay.
        let lines = body.lines().map(str::trim).filter(|line| !line.is_empty());
        out.extend(lines.map(|line| format!("{line}\n")));
    } else {
        for (index, c) in body.chars().filter(char::is_ascii_graphic).enumerate() {
            if index > 0 && index % 64 == 0 {
                out.push('\n');
            }
            out.push(c);
        }
        out.push('\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_can_have_any_line_breaks() {
        let body = "QUJD".repeat(20);
        let (first, second) = body.split_at(64);
        let clean = format!("-----BEGIN CERTIFICATE-----\n{first}\n{second}\n-----END CERTIFICATE-----\n");
        for text in [
            clean.clone(),
            format!("\u{feff}{}", clean.replace('\n', "\r\n")),
            format!("subject=CN = a\n\n{}", clean.replace('\n', "\n    ")),
            clean.replace('\n', "\\n"),
            format!("\"{}\"", clean.replace('\n', " ")),
        ] {
            assert_eq!(certificates(text.as_bytes()).unwrap(), clean, "{text}");
        }
        let utf16: Vec<u8> = format!("\u{feff}{clean}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(certificates(&utf16).unwrap(), clean);
        let mut latin = b"friendlyName: J\xf6rg M\xfcller\nsubject=O = Caf\xe9\n".to_vec();
        latin.extend(clean.as_bytes());
        latin.extend(b"\xa9 2026\n");
        assert_eq!(certificates(&latin).unwrap(), clean, "text in Latin-1 around the block");
        let key = clean.replace("CERTIFICATE", "EC PRIVATE KEY");
        assert_eq!(private_key(key.as_bytes()).unwrap(), key);
    }

    #[test]
    fn the_error_says_what_the_file_contains() {
        let key = "-----BEGIN PRIVATE KEY-----\nQUJD\n-----END PRIVATE KEY-----\n";
        for (bytes, part) in [
            (&b""[..], "contains no certificate: it must have"),
            (key.as_bytes(), "contains no certificate, but \"BEGIN PRIVATE KEY\""),
            (
                b"-----BEGIN TRUSTED CERTIFICATE-----\nQUJD\n-----END TRUSTED CERTIFICATE-----\n",
                "but \"BEGIN TRUSTED CERTIFICATE\"",
            ),
            (&[0x30, 0x82, 3, 1], "openssl x509"),
            (b"-----BEGIN CERTIFICATE-----\nQUJD\n", "truncated"),
            (b"caf\xe9", "not text"),
        ] {
            let refused = certificates(bytes).unwrap_err();
            assert!(refused.contains(part), "{refused}");
        }
    }
}
