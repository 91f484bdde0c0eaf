//! Computes the hash of a request's client certificate, for certificate-bound tokens (RFC 8705).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hex::FromHex as _;
use percent_encoding::percent_decode_str;
use sha2::{Digest as _, Sha256};

const MAX_HEADER_BYTES: usize = 16 * 1024;

/// SHA-256 of a certificate in DER, as in `x5t#S256` (RFC 8705 section 3.1).
#[must_use]
pub fn certificate_sha256(der: &[u8]) -> [u8; 32] {
    Sha256::digest(der).into()
}

/// Like [`certificate_sha256`], for a header in which a proxy sends the verified certificate. Accepts base64 between
/// colons (`Client-Cert`, RFC 9440 section 2.2), PEM with percent-encoding (nginx's `$ssl_client_escaped_cert`), or
/// Envoy's `X-Forwarded-Client-Cert`. `None`: the value is invalid.
#[must_use]
pub fn certificate_sha256_of_header(value: &[u8]) -> Option<[u8; 32]> {
    if value.len() > MAX_HEADER_BYTES {
        return None;
    }
    let value = str::from_utf8(value).ok()?.trim_matches([' ', '\t']);
    let text = match value.strip_prefix(':') {
        Some(rest) => rest.strip_suffix(':')?.to_owned(),
        None => match pem_body(&percent_decode_str(value).decode_utf8_lossy()) {
            Some(body) => body,
            None => return forwarded_sha256(value),
        },
    };
    let der = STANDARD.decode(text).ok()?;
    // A certificate is a SEQUENCE (RFC 5280 section 4.1), and longer than its signature.
    (der.first() == Some(&0x30) && der.len() >= 64).then(|| certificate_sha256(&der))
}

/// Reads the hash from `X-Forwarded-Client-Cert`, which has one comma-separated element per proxy. Each element has
/// semicolon-separated pairs such as `Hash=HEX`. Only the last element counts, because clients can forge earlier ones.
fn forwarded_sha256(value: &str) -> Option<[u8; 32]> {
    let element = split_outside_quotes(value, ',')?.pop()?;
    let pairs = split_outside_quotes(element, ';')?;
    let mut hashes = pairs.into_iter().filter_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        key.trim().eq_ignore_ascii_case("hash").then(|| value.trim())
    });
    let (Some(hash), None) = (hashes.next(), hashes.next()) else {
        return None;
    };
    <[u8; 32]>::from_hex(hash).ok()
}

/// Splits at separators outside of quotes. Returns `None` for an unterminated quote.
fn split_outside_quotes(text: &str, separator: char) -> Option<Vec<&str>> {
    let mut in_quotes = false;
    let mut is_escaped = false;
    let parts = text
        .split(|c: char| {
            let is_literal = is_escaped;
            is_escaped = in_quotes && !is_literal && c == '\\';
            in_quotes ^= c == '"' && !is_literal;
            c == separator && !in_quotes
        })
        .collect();
    (!in_quotes).then_some(parts)
}

/// The base64 of exactly one certificate.
fn pem_body(pem: &str) -> Option<String> {
    let body = pem
        .trim()
        .strip_prefix("-----BEGIN CERTIFICATE-----")?
        .strip_suffix("-----END CERTIFICATE-----")?;
    (!body.contains('-')).then(|| body.chars().filter(|c| !c.is_ascii_whitespace()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The certificate of RFC 9440 section A.
    const RFC: &str = ":MIIBqDCCAU6gAwIBAgIBBzAKBggqhkjOPQQDAjA6MRswGQYDVQQKDBJMZXQncyBBdXRoZW50aWNhdGUxGzAZBgNVBAMMEkxBIEludGVybWVkaWF0ZSBDQTAeFw0yMDAxMTQyMjU1MzNaFw0yMTAxMjMyMjU1MzNaMA0xCzAJBgNVBAMMAkJDMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE8YnXXfaUgmnMtOXU/IncWalRhebrXmckC8vdgJ1p5Be5F/3YC8OthxM4+k1M6aEAEFcGzkJiNy6J84y7uzo9M6NyMHAwCQYDVR0TBAIwADAfBgNVHSMEGDAWgBRm3WjLa38lbEYCuiCPct0ZaSED2DAOBgNVHQ8BAf8EBAMCBsAwEwYDVR0lBAwwCgYIKwYBBQUHAwIwHQYDVR0RAQH/BBMwEYEPYmRjQGV4YW1wbGUuY29tMAoGCCqGSM49BAMCA0gAMEUCIBHda/r1vaL6G3VliL4/Di6YK0Q6bMjeSkC3dFCOOB8TAiEAx/kHSB4urmiZ0NX5r5XarmPk0wmuydBVoU4hBVZ1yhk=:";

    fn pem(body: &str) -> String {
        format!("-----BEGIN%20CERTIFICATE-----%0A{body}%0A-----END%20CERTIFICATE-----%0A")
    }

    #[test]
    fn headers_of_rfc_9440_and_of_nginx_are_read() {
        let sha256 = certificate_sha256_of_header(RFC.as_bytes()).unwrap();
        let base64 = RFC.trim_matches(':');
        assert_eq!(sha256, certificate_sha256(&STANDARD.decode(base64).unwrap()));
        let lines = base64.as_bytes().chunks(64).map(|line| str::from_utf8(line).unwrap());
        let body = lines.collect::<Vec<_>>().join("%0A");
        let pem = pem(&body.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D"));
        assert_eq!(certificate_sha256_of_header(pem.as_bytes()), Some(sha256));
    }

    #[test]
    fn the_hash_of_the_nearest_envoy_is_read() {
        let own = "0aFf".repeat(16);
        let other = "11".repeat(32);
        let expected = Some(std::array::from_fn(|at| if at % 2 == 0 { 0x0a } else { 0xff }));
        for header in [
            format!("Hash={own}"),
            format!("By=spiffe://a/b;Hash={own};URI=spiffe://c/d"),
            format!("By=http://a;Hash={other};URI=http://b,By=http://c;Hash={own}"),
            format!(r#"Hash={own};Subject="CN=\"a,b;Hash={other}\",O=c""#),
            format!("hash={own};Cert=\"-----BEGIN%20CERTIFICATE-----%0AMII%0A\";DNS=a;DNS=b"),
        ] {
            assert_eq!(certificate_sha256_of_header(header.as_bytes()), expected, "{header}");
        }
        for odd in [
            format!("Hash={own},By=http://c"),
            format!("Hash={own};Hash={other}"),
            format!("Hash={own}0"),
            format!("Hash=+{}", &own[1..]),
            format!(r#"Subject="a;Hash={own}"#),
            format!("By=Hash={own}"),
        ] {
            assert_eq!(certificate_sha256_of_header(odd.as_bytes()), None, "{odd}");
        }
    }

    #[test]
    fn other_values_are_not_certificates() {
        let base64 = RFC.trim_matches(':');
        let two = pem(base64) + &pem(base64);
        let altered = RFC.replacen("MII", "QII", 1);
        for odd in [
            "",
            ":",
            "::",
            base64,
            &RFC[1..],
            &RFC[..RFC.len() - 1],
            &format!("{RFC}, {RFC}"),
            &RFC.replacen('M', "-", 1),
            &RFC.replace('=', ""),
            &altered,
            ":MAA=:",
            &two,
            &pem("%zz"),
            &pem(base64).replace("CERTIFICATE", "PRIVATE%20KEY"),
            &format!(":{}:", "A".repeat(MAX_HEADER_BYTES)),
            "\u{fc}",
        ] {
            assert_eq!(certificate_sha256_of_header(odd.as_bytes()), None, "{odd}");
        }
    }
}
