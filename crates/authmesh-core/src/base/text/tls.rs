//! Rewrites the errors of rustls, whose messages contain the `Debug` output of its types.
//!
//! This works on the message, because the HTTP and database clients do not expose the error's type.

/// How a rustls message begins, and what replaces that beginning. The rest of such a message is `Debug` output.
const PREFIXES: [(&str, &str); 7] = [
    ("invalid peer certificate: ", "the certificate is invalid: "),
    ("received fatal alert: ", "the server sent the alert: "),
    ("received corrupt message of type ", "the response is not TLS: "),
    ("received unexpected message: ", "unexpected TLS message: "),
    ("received unexpected handshake message: ", "unexpected TLS message: "),
    ("peer is incompatible: ", "the server's TLS is incompatible: "),
    ("peer misbehaved: ", "the server violated the TLS protocol: "),
];

/// The names of certificate errors that are not self-explanatory, each with its explanation.
const CERTIFICATE_PROBLEMS: [(&str, &str); 4] = [
    ("UnknownIssuer", "the certificate is signed by an unknown authority"),
    (
        "CaUsedAsEndEntity",
        "the certificate is marked as an authority (CA:TRUE), so a server cannot use it. Create it again with \
         `-addext basicConstraints=critical,CA:FALSE`, or use it to sign a certificate for the server",
    ),
    (
        "UnsupportedCertVersion",
        "the certificate has X.509 version 1, which cannot name a host. Create it again with a subjectAltName",
    ),
    (
        "BadSignature",
        "the certificate's signature is wrong, as when a different authority with the same name has signed it",
    ),
];

/// Rewrites a TLS error at the end of `message` in plain words. Returns any other message unchanged.
#[must_use]
pub fn tls_in_words(message: &str) -> String {
    for (prefix, words) in PREFIXES {
        let Some((context, details)) = message.split_once(prefix) else {
            continue;
        };
        if let Some((_, problem)) = CERTIFICATE_PROBLEMS.iter().find(|(name, _)| details.contains(name)) {
            return format!("{context}{problem}");
        }

        // These are sentences already, but they list the certificate's names as `DnsName("a")` and `IpAddress(::1)`.
        if details.starts_with("certificate ") {
            let details = if details.contains("is only valid for") {
                details
                    .replace("DnsName(", "")
                    .replace("IpAddress(", "")
                    .replace(')', "")
            } else {
                details.to_owned()
            };
            return format!("{context}{details}");
        }

        let details = details.trim_start_matches("Other(OtherError(");
        let name = details.split(['(', ')', '{']).next().unwrap_or_default();
        return format!("{context}{words}{}", split_camel_case(name.trim_end()));
    }
    message.to_owned()
}

/// Turns `UnknownCA` into `unknown ca`.
fn split_camel_case(name: &str) -> String {
    let mut words = String::new();
    let mut previous = ' ';
    for c in name.chars() {
        if c.is_ascii_uppercase() && (previous.is_ascii_lowercase() || previous.is_ascii_digit()) {
            words.push(' ');
        }
        words.push(c.to_ascii_lowercase());
        previous = c;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The inputs follow `Display` in `error.rs` of rustls 0.23.
    #[test]
    fn tls_errors_are_rewritten_as_plain_text() {
        for (message, expected) in [
            ("connection refused (os error 111)", "connection refused (os error 111)"),
            (
                "connect: invalid peer certificate: UnknownIssuer",
                "connect: the certificate is signed by an unknown authority",
            ),
            (
                "invalid peer certificate: Other(OtherError(UnsupportedCriticalExtension))",
                "the certificate is invalid: unsupported critical extension",
            ),
            (
                "invalid peer certificate: UnsupportedSignatureAlgorithmContext { signature_algorithm_id: [6] }",
                "the certificate is invalid: unsupported signature algorithm context",
            ),
            (
                r#"invalid peer certificate: certificate not valid for name "b"; certificate is only valid for DnsName("a") or IpAddress(::1)"#,
                r#"certificate not valid for name "b"; certificate is only valid for "a" or ::1"#,
            ),
            (
                "received fatal alert: UnknownCA",
                "the server sent the alert: unknown ca",
            ),
            (
                "received corrupt message of type InvalidContentType",
                "the response is not TLS: invalid content type",
            ),
        ] {
            assert_eq!(tls_in_words(message), expected);
        }
    }
}
