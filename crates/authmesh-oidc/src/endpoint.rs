//! Checks URLs, and shows them without secrets.

use std::fmt;

use reqwest::Url;

use crate::address;

const MAX_URL_BYTES: usize = 2_048;

/// Which URLs the HTTP client may request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct UrlPolicy {
    pub(crate) allow_http: bool,
    /// IP addresses must be public. Host names are checked when they are resolved.
    pub(crate) public_only: bool,
}

/// A URL that passed a [`UrlPolicy`]. It is shown without its query, which may contain a credential.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) url: Url,
}

/// Why a URL is rejected. The caller puts a subject such as "the issuer" before the message. The message omits the URL,
/// which may contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UrlError {
    #[error("is not a URL; write it in full, such as https://login.example.com")]
    NotAUrl,
    #[error("is longer than {MAX_URL_BYTES} bytes")]
    TooLong,
    #[error("is neither an https nor an http URL")]
    Scheme,
    #[error(
        "uses http, so anyone on the network path could replace the keys. Use https; or, for tests on one machine, \
         set danger.allow_http in the server, or call oidc_through with a client from \
         oidc::HttpClient::builder().danger_allow_http(true)"
    )]
    Http,
    #[error("contains a user name or a password; remove the part before the @")]
    Userinfo,
    #[error("contains a fragment; remove the part after the #")]
    Fragment,
    #[error(
        "contains a query, which an issuer must not have (OpenID Connect Discovery 1.0 section 3); remove the part \
         after the ?"
    )]
    Query,
    #[error(
        "contains {0}, and public_addresses_only is set. Use a public host name, or configure the issuer itself with \
         a client that allows any address"
    )]
    NotPublic(address::AddressKind),
}

impl Endpoint {
    pub(crate) fn parse(text: &str, policy: UrlPolicy) -> Result<Self, UrlError> {
        if text.len() > MAX_URL_BYTES {
            return Err(UrlError::TooLong);
        }
        // The URL standard repairs backslashes, spaces and missing slashes, but such a URL is probably a mistake.
        if text.contains(|c: char| c.is_whitespace() || c.is_control() || c == '\\') {
            return Err(UrlError::NotAUrl);
        }
        let url = Url::parse(text).map_err(|_| UrlError::NotAUrl)?;
        if !matches!(url.scheme(), "https" | "http") {
            return Err(UrlError::Scheme);
        }
        let after_scheme = text.get(url.scheme().len()..).unwrap_or_default();
        if !after_scheme.starts_with("://") {
            return Err(UrlError::NotAUrl);
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(UrlError::Userinfo);
        }
        if url.fragment().is_some() {
            return Err(UrlError::Fragment);
        }
        if url.scheme() == "http" && !policy.allow_http {
            return Err(UrlError::Http);
        }
        // The parser has already normalized other notations of an address, such as 0x7f.1.
        let ip_address = url.host_str().and_then(address::parse_literal);
        let non_public_kind = ip_address.and_then(address::non_public_kind);
        if let Some(kind) = non_public_kind.filter(|_| policy.public_only) {
            return Err(UrlError::NotPublic(kind));
        }
        Ok(Self { url })
    }

    /// Accepts an issuer identifier: a URL without query and fragment.
    pub(crate) fn parse_issuer(text: &str, policy: UrlPolicy) -> Result<Self, UrlError> {
        let endpoint = Self::parse(text, policy)?;
        if endpoint.url.query().is_some() {
            return Err(UrlError::Query);
        }
        Ok(endpoint)
    }

    /// Resolves the `Location` header of a redirect, for an error message. The result is not checked against a policy.
    pub(crate) fn join(&self, location: &str) -> Option<Self> {
        let mut url = self.url.join(location).ok()?;
        // This fails only for URLs that cannot have a user name.
        let _ = url.set_username("");
        let _ = url.set_password(None);
        (url.as_str().len() <= MAX_URL_BYTES).then_some(Self { url })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.url.scheme(), self.url.host_str().unwrap_or_default())?;
        if let Some(port) = self.url.port() {
            write!(f, ":{port}")?;
        }
        f.write_str(self.url.path())
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Endpoint({self})")
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const HTTP: UrlPolicy = UrlPolicy {
        allow_http: true,
        public_only: false,
    };

    #[test]
    fn only_clean_https_urls_pass() {
        for (text, expected) in [
            ("", UrlError::NotAUrl),
            ("login.example.com", UrlError::NotAUrl),
            ("https:login.example.com", UrlError::NotAUrl),
            ("https:/login.example.com", UrlError::NotAUrl),
            ("https:\\\\login.example.com", UrlError::NotAUrl),
            (" https://login.example.com", UrlError::NotAUrl),
            ("https://login.example.com/a\nb", UrlError::NotAUrl),
            ("file:///etc/passwd", UrlError::Scheme),
            ("http://login.example.com", UrlError::Http),
            ("https://user@login.example.com", UrlError::Userinfo),
            ("https://:secret@login.example.com", UrlError::Userinfo),
            ("https://login.example.com/#x", UrlError::Fragment),
            ("https://login.example.com/#", UrlError::Fragment),
        ] {
            assert_eq!(Endpoint::parse(text, UrlPolicy::default()), Err(expected), "{text:?}");
        }
        let long = format!("https://login.example.com/{}", "a".repeat(MAX_URL_BYTES));
        assert_eq!(Endpoint::parse(&long, UrlPolicy::default()), Err(UrlError::TooLong));
        assert!(Endpoint::parse("https://login.example.com/jwks?v=1", UrlPolicy::default()).is_ok());
        assert!(Endpoint::parse("http://127.0.0.1:1/jwks", HTTP).is_ok());
    }

    #[test]
    fn an_issuer_has_no_query() {
        assert_eq!(
            Endpoint::parse_issuer("https://login.example.com?x", UrlPolicy::default()),
            Err(UrlError::Query)
        );
        assert!(Endpoint::parse_issuer("https://login.example.com/tenant", UrlPolicy::default()).is_ok());
    }

    #[test]
    fn a_query_is_never_shown() {
        let endpoint = Endpoint::parse("https://login.example.com:8443/jwks?key=secret", UrlPolicy::default()).unwrap();
        assert_eq!(endpoint.to_string(), "https://login.example.com:8443/jwks");
        assert!(!format!("{endpoint:?}").contains("secret"));
        let target = endpoint.join("https://user:secret@other.example.com/x?secret").unwrap();
        assert_eq!(target.to_string(), "https://other.example.com/x");
    }

    #[test]
    fn private_addresses_are_refused_in_every_notation() {
        let strict = UrlPolicy {
            allow_http: true,
            public_only: true,
        };
        for host in [
            "127.0.0.1",
            "127.1",
            "2130706433",
            "0x7f.1",
            "0177.0.0.1",
            "127.0.0.1.",
            "10.0.0.1:8443",
            "[::1]",
            "[::ffff:10.0.0.1]",
            "[::ffff:a00:1]",
            "[::127.0.0.1]",
            "[64:ff9b::a9fe:a9fe]",
            "[fd00:ec2::254]",
            "169.254.169.254",
            "100.100.100.200",
            "168.63.129.16",
        ] {
            let url = format!("https://{host}/jwks");
            let refused = Endpoint::parse(&url, strict);
            assert!(matches!(refused, Err(UrlError::NotPublic(_))), "{url}: {refused:?}");
            assert!(Endpoint::parse(&url, HTTP).is_ok(), "{url}");
        }
        for host in [
            "8.8.8.8",
            "[2606:4700::1111]",
            "[64:ff9b::808:808]",
            "login.example.com",
        ] {
            assert!(
                Endpoint::parse(&format!("https://{host}/jwks"), strict).is_ok(),
                "{host}"
            );
        }
    }
}
