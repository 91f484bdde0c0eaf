//! The JWKS that an issuer publishes.

use std::fmt;
use std::time::Duration;

use authmesh_core::ports::{BoxFuture, FetchedBody, FetchedJwks, KeyFetch, KeySource, UpstreamError};
use authmesh_core::proto::time::Unix;
use parking_lot::Mutex;

/// A mock JWKS endpoint: a document and its HTTP headers. Returns "not modified" to a fetch with the current `ETag`.
pub struct JwksEndpoint(Mutex<PublishedState>);

// Users may pass it to `catch_unwind`, and `parking_lot` does not implement this marker.
impl std::panic::RefUnwindSafe for JwksEndpoint {}

struct PublishedState {
    document: Vec<u8>,
    /// Increases with each new document. The entity tag is made from it.
    version: u64,
    has_etags: bool,
    max_age: Option<Duration>,
    date: Option<Unix>,
    last_fetch_bypassed_caches: bool,
}

impl JwksEndpoint {
    /// A source with this document, without metadata.
    #[must_use]
    pub fn new(document: impl Into<Vec<u8>>) -> Self {
        Self(Mutex::new(PublishedState {
            document: document.into(),
            version: 1,
            has_etags: false,
            max_age: None,
            date: None,
            last_fetch_bypassed_caches: false,
        }))
    }

    /// Replaces the document. Nodes get it with their next fetch.
    pub fn set(&self, document: impl Into<Vec<u8>>) {
        let mut state = self.0.lock();
        state.document = document.into();
        state.version += 1;
    }

    /// Sets whether documents have entity tags (`ETag`). Default: no.
    pub fn etags(&self, enabled: bool) {
        self.0.lock().has_etags = enabled;
    }

    /// Sets `max-age` of `Cache-Control`. Default: none.
    pub fn max_age(&self, max_age: Option<Duration>) {
        self.0.lock().max_age = max_age;
    }

    /// Sets the issuer's own time (`Date`), in seconds since the Unix epoch. Default: none.
    pub fn date(&self, date: Option<Unix>) {
        self.0.lock().date = date;
    }

    /// Whether the last fetch asked to bypass HTTP caches (`Cache-Control: no-cache`).
    #[must_use]
    pub fn bypassed_caches(&self) -> bool {
        self.0.lock().last_fetch_bypassed_caches
    }
}

impl fmt::Debug for JwksEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JwksEndpoint(..)")
    }
}

impl KeySource for JwksEndpoint {
    fn fetch(&self, request: KeyFetch) -> BoxFuture<'_, Result<FetchedJwks, UpstreamError>> {
        let mut state = self.0.lock();
        state.last_fetch_bypassed_caches = request.no_cache;
        let etag = state.has_etags.then(|| format!("\"v{}\"", state.version));
        let body = if etag.is_some() && etag == request.etag {
            FetchedBody::NotModified
        } else {
            FetchedBody::Document(state.document.clone())
        };
        let fetched = FetchedJwks {
            body,
            etag,
            max_age: state.max_age,
            date: state.date,
        };
        Box::pin(std::future::ready(Ok(fetched)))
    }
}
