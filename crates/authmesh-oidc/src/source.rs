//! Fetches an issuer's JWKS over HTTP.

use std::fmt;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, FetchedBody, FetchedJwks, KeyFetch, KeySource, UpstreamError};
use parking_lot::Mutex;
use reqwest::Url;

use crate::client::HttpClient;
use crate::discovery::{EndpointKind, Location};
use crate::endpoint::Endpoint;
use crate::exchange::{self, Document};
use crate::failure::Failure;
use crate::headers;

/// Fetches the JWKS of one issuer over HTTP.
///
/// It checks the format of the response, but does not cache keys or repeat requests. Build one per issuer, all with the
/// same [`HttpClient`].
///
/// # Responses
///
/// 200 returns the document, and 304 means that it has not changed. Everything else is an [`UpstreamError`]:
///
/// | fault | when |
/// | --- | --- |
/// | `Unreachable` | no connection, a TLS error, a connection that broke before the last byte, or a response that is not HTTP |
/// | `Timeout` | the connect timeout or the request timeout expired |
/// | `Answer` | any other status, a redirect, a body that is too long or not JSON, another issuer, or an invalid `jwks_uri` |
/// | `Configuration` | the [`HttpClient`] does not allow the URL |
///
/// `retry_after` is set if a response with 429 or 503 has `Retry-After` (RFC 9110 section 10.2.3), at most one hour.
pub struct HttpKeySource {
    location: Location,
    /// The URL of the last valid response, to which the caller's `ETag` belongs.
    last_url: Mutex<Option<Url>>,
}

impl HttpKeySource {
    /// Finds the JWKS by discovery: OpenID Connect Discovery 1.0 section 4 or, if that URL returns 404, RFC 8414
    /// section 3.
    ///
    /// The source sends nothing before the first fetch, so a service can start while the provider is down. It uses the
    /// discovered URL for [`rediscover_after`](Self::rediscover_after). If that URL returns a 4xx other than 429,
    /// discovery runs again at once, and the fetch continues at the new URL, if there is one. Discovery also runs again
    /// for a fetch that bypasses caches, because the old URL may still serve old keys.
    ///
    /// The document's `issuer` must equal `issuer`, except for a trailing slash. `issuer` must be spelled exactly as
    /// `iss` in its tokens, including that slash.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`](authmesh_core::ports::UpstreamFault::Configuration) when `http` does not allow
    /// the URL `issuer`, or when it has a query.
    pub fn discover(issuer: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        Location::discover(EndpointKind::JwksUri, issuer, None, http).map(Self::new)
    }

    /// Like [`discover`](Self::discover), for an issuer whose discovery document has a non-standard URL. The document
    /// must still belong to `issuer`.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`](authmesh_core::ports::UpstreamFault::Configuration) when `http` does not allow
    /// `metadata_url`.
    pub fn discover_at(issuer: &str, metadata_url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        Location::discover(EndpointKind::JwksUri, issuer, Some(metadata_url), http).map(Self::new)
    }

    /// Uses this JWKS URL, without discovery.
    ///
    /// Make sure that the URL belongs to the issuer, because a JWKS does not identify its issuer. Nothing is sent
    /// before the first fetch.
    ///
    /// # Errors
    /// [`UpstreamFault::Configuration`](authmesh_core::ports::UpstreamFault::Configuration) when `http` does not allow
    /// `url`.
    pub fn jwks_url(url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        Location::at(EndpointKind::JwksUri, url, http).map(Self::new)
    }

    /// How long to use the discovered address before discovery runs again. Zero runs discovery before every fetch. If
    /// discovery then times out or cannot connect, the old address remains in use for up to 24 h after it was found. No
    /// effect with [`jwks_url`](Self::jwks_url).
    ///
    /// Default: 1 h.
    #[must_use]
    pub fn rediscover_after(mut self, age: Duration) -> Self {
        self.location.set_rediscover_after(age);
        self
    }

    fn new(location: Location) -> Self {
        Self {
            location,
            last_url: Mutex::default(),
        }
    }

    /// Fetches the JWKS. Omits the entity tag if it belongs to another URL.
    async fn fetch_from(&self, endpoint: &Endpoint, request: &KeyFetch) -> Result<(FetchedJwks, Duration), Failure> {
        let has_moved = matches!(&*self.last_url.lock(), Some(url) if *url != endpoint.url);
        let sent_etag = request.etag.as_deref().filter(|_| !has_moved);
        let http = &self.location.http.inner;
        let response = exchange::get(http, endpoint, Document::KeySet, request.no_cache, sent_etag).await?;
        *self.last_url.lock() = Some(endpoint.url.clone());
        let etag = headers::etag(&response.headers);
        let (body, etag) = match response.body {
            Some(document) => (FetchedBody::Document(document), etag),
            // A 304 should repeat the tag (RFC 9110 section 15.4.5). If it does not, the sent one is still valid.
            None => (FetchedBody::NotModified, etag.or_else(|| sent_etag.map(str::to_owned))),
        };
        let fetched = FetchedJwks {
            body,
            etag,
            max_age: headers::max_age(&response.headers),
            date: headers::date(&response.headers),
        };
        Ok((fetched, headers::age(&response.headers)))
    }
}

impl KeySource for HttpKeySource {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        Box::pin(async move {
            let (mut fetched, age) = self.fetch_with_age(request).await?;
            // Without its age, the date of a cached response would look like a slow clock.
            fetched.date.take_if(|_| !age.is_zero());
            Ok(fetched)
        })
    }

    fn fetch_with_age(&self, request: KeyFetch) -> BoxFuture<'_, Result<(FetchedJwks, Duration), UpstreamError>> {
        Box::pin(async move {
            let target = self.location.find(request.no_cache).await?;
            match self.fetch_from(&target.endpoint, &request).await {
                Ok(fetched) => Ok(fetched),
                Err(failure) => {
                    let new_target = self.location.relocate(&target, failure).await?;
                    Ok(self.fetch_from(&new_target.endpoint, &request).await?)
                }
            }
        })
    }

    fn other_issuer_name(&self) -> Option<String> {
        self.location.other_issuer_name()
    }
}

impl fmt::Debug for HttpKeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.location.issuer().map_or("jwks_url", |_| "issuer");
        f.debug_struct("HttpKeySource")
            .field(name, &self.location)
            .finish_non_exhaustive()
    }
}
