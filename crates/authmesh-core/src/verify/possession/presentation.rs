//! A token as a request presents it, with the DPoP proof (RFC 9449) or the client certificate (RFC 8705) that a bound
//! token needs.

use std::fmt;
use std::sync::OnceLock;

use super::certificate::certificate_sha256_of_header;

/// A token as a request presents it, with everything that can prove that the sender may use it.
///
/// It only borrows the values, and parses them only for a bound token.
#[derive(Clone, Copy)]
pub struct Presentation<'a> {
    pub(super) token: &'a [u8],
    pub(super) scheme: Scheme,
    /// The `DPoP` header.
    pub(super) proofs: Header<'a>,
    /// The request's method and URI, if known.
    pub(super) request: Option<(&'a str, RequestUri<'a>)>,
    certificate: Certificate<'a>,
    /// See [`Presentation::request_proof`].
    pub(super) used_proof: Option<&'a RequestProof>,
}

/// The authorization scheme that a token came with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// `Bearer` (RFC 6750). A token that is bound to a key is rejected; one that is bound to a certificate is accepted.
    Bearer,
    /// `DPoP` (RFC 9449 section 7.1). A token that is not bound to a key is rejected.
    Dpop,
    /// No scheme, as in a cookie. The token's binding decides which proof is needed.
    Unnamed,
}

#[derive(Clone, Copy)]
enum Certificate<'a> {
    Sha256([u8; 32]),
    Header(Header<'a>),
}

/// The values of a header that should occur once.
#[derive(Clone, Copy)]
pub(super) enum Header<'a> {
    None,
    One(&'a [u8]),
    Several,
}

impl<'a> Header<'a> {
    fn from_values<T: AsRef<[u8]> + ?Sized + 'a>(values: impl IntoIterator<Item = &'a T>) -> Self {
        let mut values = values.into_iter();
        match (values.next(), values.next()) {
            (None, _) => Self::None,
            (Some(one), None) => Self::One(one.as_ref()),
            (Some(_), Some(_)) => Self::Several,
        }
    }
}

/// The URI that the client requested, before any proxy rewrote it. Query and fragment do not matter.
#[derive(Clone, Copy)]
pub struct RequestUri<'a>(pub(super) UriParts<'a>);

#[derive(Clone, Copy)]
pub(super) enum UriParts<'a> {
    Whole(&'a str),
    Split {
        scheme: &'a str,
        authority: &'a str,
        /// The start of the path, if a proxy or a router has removed it.
        prefix: &'a str,
        path: &'a str,
    },
}

impl<'a> RequestUri<'a> {
    /// From an absolute URI: `https://api.example.com/orders`.
    #[must_use]
    pub const fn absolute(uri: &'a str) -> Self {
        Self(UriParts::Whole(uri))
    }

    /// From its parts: the scheme, the value of the `Host` header, and the path, with or without the query.
    #[must_use]
    pub const fn from_parts(scheme: &'a str, authority: &'a str, path: &'a str) -> Self {
        Self(UriParts::Split {
            scheme,
            authority,
            prefix: "",
            path,
        })
    }

    /// Adds the prefix of the path that a proxy or a router has removed, such as `/v1` or `/v1/`. Does not change an
    /// absolute URI.
    #[must_use]
    pub const fn with_path_prefix(mut self, path: &'a str) -> Self {
        if let UriParts::Split { prefix, .. } = &mut self.0 {
            *prefix = path;
        }
        self
    }
}

impl fmt::Debug for RequestUri<'_> {
    // A path can contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestUri(..)")
    }
}

impl<'a> Presentation<'a> {
    /// A token that came with this scheme.
    #[must_use]
    pub fn new<T: AsRef<[u8]> + ?Sized>(token: &'a T, scheme: Scheme) -> Self {
        Self {
            token: token.as_ref(),
            scheme,
            proofs: Header::None,
            request: None,
            certificate: Certificate::Header(Header::None),
            used_proof: None,
        }
    }

    /// A bearer token, and nothing else.
    #[must_use]
    pub fn bearer<T: AsRef<[u8]> + ?Sized>(token: &'a T) -> Self {
        Self::new(token, Scheme::Bearer)
    }

    /// The values of the request's `DPoP` headers. If a proof is needed, there must be exactly one (RFC 9449 section
    /// 4.3). Default: none.
    #[must_use]
    pub fn proofs<T: AsRef<[u8]> + ?Sized + 'a>(mut self, values: impl IntoIterator<Item = &'a T>) -> Self {
        self.proofs = Header::from_values(values);
        self
    }

    /// The method and the URI of the request, which a proof must match. Default: not known, so every proof is rejected.
    #[must_use]
    pub const fn request(mut self, method: &'a str, uri: RequestUri<'a>) -> Self {
        self.request = Some((method, uri));
        self
    }

    /// SHA-256 of the client's certificate (DER), which TLS has verified. Default: none.
    #[must_use]
    pub const fn certificate(mut self, sha256: [u8; 32]) -> Self {
        self.certificate = Certificate::Sha256(sha256);
        self
    }

    /// The values of the header in which a proxy sends the client's certificate
    /// ([`certificate_sha256_of_header`](super::certificate_sha256_of_header)). There must be exactly one.
    ///
    /// Use it only behind a proxy that removes this header from requests of clients. Anyone who can send it can use
    /// every token that is bound to a certificate.
    #[must_use]
    pub fn certificate_header<T: AsRef<[u8]> + ?Sized + 'a>(mut self, values: impl IntoIterator<Item = &'a T>) -> Self {
        self.certificate = Certificate::Header(Header::from_values(values));
        self
    }

    /// The error says what is wrong with the request's certificate.
    pub(super) fn check_certificate(&self, expected: &[u8; 32]) -> Result<(), &'static str> {
        let sha256 = match self.certificate {
            Certificate::Sha256(sha256) => sha256,
            Certificate::Header(Header::None | Header::One([])) => return Err("the connection has none"),
            Certificate::Header(Header::Several) => return Err("the proxy sent more than one"),
            Certificate::Header(Header::One(value)) => {
                certificate_sha256_of_header(value).ok_or("the proxy sent an invalid one")?
            }
        };
        if sha256 == *expected {
            Ok(())
        } else {
            Err("the connection has a different one")
        }
    }

    /// Lets several components check the same proof within one request. Default: the proof is accepted only once.
    #[must_use]
    pub const fn request_proof(mut self, request: &'a RequestProof) -> Self {
        self.used_proof = Some(request);
        self
    }

    /// The token.
    #[must_use]
    pub const fn token(&self) -> &'a [u8] {
        self.token
    }

    /// The authorization scheme that the token came with.
    #[must_use]
    #[inline]
    pub const fn scheme(&self) -> Scheme {
        self.scheme
    }
}

impl fmt::Debug for Presentation<'_> {
    // Neither the token nor a proof may be logged.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let proofs = match self.proofs {
            Header::None => "none",
            Header::One(_) => "one",
            Header::Several => "several",
        };
        f.debug_struct("Presentation")
            .field("scheme", &self.scheme)
            .field("proofs", &proofs)
            .field("method", &self.request.map(|(method, _)| method))
            .field(
                "certificate",
                &!matches!(self.certificate, Certificate::Header(Header::None)),
            )
            .finish_non_exhaustive()
    }
}

/// Remembers the DPoP proof of one request, so that several middleware layers can check it without a replay error.
///
/// Create one per request, and pass it to each [`Presentation`] of the request ([`Presentation::request_proof`]).
/// Outside of this request, the proof is a replay.
#[derive(Default)]
pub struct RequestProof(OnceLock<[u8; 16]>);

impl RequestProof {
    /// A request without a checked proof.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn record(&self, proof_id: [u8; 16]) {
        // Only the first proof is recorded. Any other proof of the request can be checked only once.
        let _ = self.0.set(proof_id);
    }

    pub(super) fn has_recorded(&self, proof_id: &[u8; 16]) -> bool {
        self.0.get() == Some(proof_id)
    }
}

impl fmt::Debug for RequestProof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RequestProof").field(&self.0.get().is_some()).finish()
    }
}
