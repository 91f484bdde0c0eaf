//! Proof of possession, for tokens that are bound to a key (DPoP, RFC 9449; mutual TLS, RFC 8705).
//!
//! A client sends a token that is bound to a DPoP key with the scheme `DPoP`, and a proof in the header `DPoP`. The
//! proof names the URI that the client requested. authmesh cannot find out this URI: a proxy may change it, and the
//! sender can forge the `Host` header. So configure the service's public URLs, its [origins](crate::Guard::origins).
//! Without them, all such tokens are rejected.
//!
//! ```no_run
//! # use authmesh_core as authmesh;
//! use authmesh_tower::Protect as _;
//! # fn doc(mesh: authmesh::AuthMesh) -> Result<(), authmesh_tower::PolicyError> {
//! let layer = mesh.layer().origins(["https://api.example.com"])?;
//! # let _ = layer; Ok(()) }
//! ```
//!
//! A token that is bound to a client certificate needs the certificate of the connection. If the service terminates TLS
//! itself, put a [`CertificateThumbprint`] into the request's extensions. If a proxy does, configure the
//! [header](crate::Guard::client_cert_header) in which it passes the certificate.

use authmesh_core::possession::{Presentation, RequestProof, RequestUri, Scheme, certificate_sha256};
use http::header::HOST;
use http::{HeaderName, HeaderValue};

use crate::bearer::Place;
use crate::head::RequestHead;
use crate::policy::PolicyError;
use crate::proxied::ClientRequest;

/// The header of a DPoP proof (RFC 9449 section 4.1).
pub(crate) const DPOP: HeaderName = HeaderName::from_static("dpop");

/// The header with the nonce for the client's next proofs (RFC 9449 section 8.1).
pub const DPOP_NONCE: HeaderName = HeaderName::from_static("dpop-nonce");

/// SHA-256 of the connection's client certificate.
///
/// Add it to the extensions of the connection's requests, but only after TLS has verified that the client has the
/// certificate's private key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct CertificateThumbprint(pub [u8; 32]);

impl CertificateThumbprint {
    /// The thumbprint of a DER-encoded certificate. Pass the leaf certificate, the first one in the client's chain.
    #[must_use]
    pub fn from_der(der: &[u8]) -> Self {
        Self(certificate_sha256(der))
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PossessionSettings {
    origins: Vec<Origin>,
    /// The header with the client's certificate.
    pub(crate) client_cert: Option<HeaderName>,
}

/// A public URL of the service, with the path prefix that a proxy or router removes.
#[derive(Debug, Clone)]
struct Origin {
    scheme: &'static str,
    authority: String,
    path_prefix: String,
}

impl Origin {
    fn parse(url: &str) -> Result<Self, PolicyError> {
        let invalid = || PolicyError::NotAnOrigin(url.to_owned());
        let uri: http::Uri = url.parse().map_err(|_| invalid())?;
        let scheme = match uri.scheme_str() {
            Some("https") => "https",
            Some("http") => "http",
            _ => return Err(invalid()),
        };
        let authority = uri.authority().ok_or_else(invalid)?.as_str();
        if uri.query().is_some() || authority.contains('@') || url.contains('#') {
            return Err(invalid());
        }
        Ok(Self {
            scheme,
            authority: authority.to_ascii_lowercase(),
            path_prefix: uri.path().to_owned(),
        })
    }
}

impl PossessionSettings {
    pub(crate) fn set_origins<S: AsRef<str>>(&mut self, urls: impl IntoIterator<Item = S>) -> Result<(), PolicyError> {
        self.origins = urls
            .into_iter()
            .map(|url| Origin::parse(url.as_ref()))
            .collect::<Result<_, _>>()?;
        if self.origins.is_empty() {
            return Err(PolicyError::NotAnOrigin(String::new()));
        }
        Ok(())
    }

    /// Collects the token, DPoP proof, method, URI and client certificate. Pass `original_request` if `head` comes from
    /// a proxy. `used_proof` remembers the request's DPoP proof, so that a second check is not a replay.
    pub(crate) fn presentation<'a>(
        &'a self,
        head: &RequestHead<'a>,
        token: &'a [u8],
        place: Place,
        original_request: Option<&'a dyn ClientRequest>,
        used_proof: &'a RequestProof,
    ) -> Presentation<'a> {
        let scheme = match place {
            Place::Dpop => Scheme::Dpop,
            // RFC 6750 defines the header and the query as Bearer. A WebSocket token follows the protocol `bearer`.
            Place::Header | Place::WebSocket | Place::Query => Scheme::Bearer,
            Place::Cookie | Place::OtherHeader => Scheme::Unnamed,
        };
        let mut presentation = Presentation::new(token, scheme).request_proof(used_proof);
        // With the scheme Bearer, a DPoP-bound token is rejected whatever the proof.
        if scheme != Scheme::Bearer {
            presentation = presentation.proofs(head.headers.get_all(DPOP));
            let target = match original_request {
                Some(request) => request.target(),
                None => self.origin(head).map(|origin| {
                    let uri = RequestUri::from_parts(origin.scheme, &origin.authority, head.uri.path());
                    (head.method.as_str(), uri.with_path_prefix(&origin.path_prefix))
                }),
            };
            if let Some((method, uri)) = target {
                presentation = presentation.request(method, uri);
            }
        }
        if let Some(certificate) = original_request.and_then(ClientRequest::certificate) {
            presentation = presentation.certificate_header([certificate]);
        } else if let Some(CertificateThumbprint(sha256)) = head.extensions.get() {
            presentation = presentation.certificate(*sha256);
        } else if let Some(name) = &self.client_cert {
            presentation = presentation.certificate_header(head.headers.get_all(name));
        }
        presentation
    }

    /// The origin that matches the request's host, else the first.
    fn origin(&self, head: &RequestHead<'_>) -> Option<&Origin> {
        let first = self.origins.first()?;
        let requested_host = head
            .uri
            .authority()
            .map(|authority| authority.as_str().as_bytes())
            .or_else(|| head.headers.get(HOST).map(HeaderValue::as_bytes));

        let requested = self
            .origins
            .iter()
            .find(|origin| requested_host.is_some_and(|host| host.eq_ignore_ascii_case(origin.authority.as_bytes())));
        Some(requested.unwrap_or(first))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_origin_is_a_scheme_and_a_host() {
        let mut settings = PossessionSettings::default();
        settings
            .set_origins(["https://API.example.com", "http://[::1]:8080/v1/"])
            .unwrap();
        assert_eq!(settings.origins[0].authority, "api.example.com");
        let prefix = |index: usize| settings.origins[index].path_prefix.clone();
        assert_eq!([prefix(0), prefix(1)], ["/", "/v1/"]);
        for invalid in [
            "",
            "api.example.com",
            "/v1",
            "ftp://h",
            "https://u@h",
            "https://h/?q",
            "https://h/#f",
            "https://",
        ] {
            let refused = settings.set_origins([invalid]).unwrap_err();
            assert_eq!(refused, PolicyError::NotAnOrigin(invalid.to_owned()));
        }
        assert!(settings.set_origins([] as [&str; 0]).is_err());
    }
}
