//! The location of an endpoint: a configured URL, or one found by discovery.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::UpstreamError;
use aws_lc_rs::digest::{SHA256, digest};

use super::{Discovery, EndpointKind, Metadata};
use crate::client::HttpClient;
use crate::endpoint::Endpoint;
use crate::failure::{Failure, config_error};

/// The location of one endpoint, and the client for its requests.
pub(crate) struct Location {
    pub(crate) http: HttpClient,
    kind: EndpointKind,
    source: Source,
}

enum Source {
    Direct(Endpoint),
    Discovered(Box<Discovery>),
}

/// The URL to use for one request.
pub(crate) struct ResolvedEndpoint {
    pub(crate) endpoint: Endpoint,
    /// The discovery document, or `None` for a configured URL.
    pub(crate) metadata: Option<Arc<Metadata>>,
    /// Whether running discovery again is pointless, because it just ran for this request or the URL is configured.
    pub(super) is_fresh: bool,
}

impl Location {
    /// Uses `url`, without discovery.
    pub(crate) fn at(kind: EndpointKind, url: &str, http: &HttpClient) -> Result<Self, UpstreamError> {
        let endpoint = Endpoint::parse(url, http.inner.settings.url_policy)
            .map_err(|url_error| config_error(format!("the address of the {} {url_error}", kind.title())))?;
        Ok(Self {
            http: http.clone(),
            kind,
            source: Source::Direct(endpoint),
        })
    }

    /// Uses discovery, at the standard addresses or only at `metadata_url`.
    pub(crate) fn discover(
        kind: EndpointKind,
        issuer: &str,
        metadata_url: Option<&str>,
        http: &HttpClient,
    ) -> Result<Self, UpstreamError> {
        Ok(Self {
            http: http.clone(),
            kind,
            source: Source::Discovered(Box::new(Discovery::new(issuer, metadata_url, http)?)),
        })
    }

    /// How long to use the discovered endpoint. No effect without discovery.
    pub(crate) fn set_rediscover_after(&mut self, age: Duration) {
        if let Source::Discovered(discovery) = &mut self.source {
            discovery.rediscover_after = age;
        }
    }

    /// The issuer, or `None` for a configured URL.
    pub(crate) fn issuer(&self) -> Option<&str> {
        match &self.source {
            Source::Direct(_) => None,
            Source::Discovered(discovery) => Some(&discovery.issuer),
        }
    }

    /// The issuer in the cached discovery document, if it differs from the configured one.
    pub(crate) fn other_issuer_name(&self) -> Option<String> {
        let Source::Discovered(discovery) = &self.source else {
            return None;
        };
        let cache = discovery.cache.lock();
        cache.cached.as_ref()?.metadata.other_issuer_name.clone()
    }

    /// Returns the endpoint from the cache, or runs discovery. With `no_cache`, only a very recent result is reused.
    pub(crate) async fn find(&self, no_cache: bool) -> Result<ResolvedEndpoint, UpstreamError> {
        match &self.source {
            Source::Direct(endpoint) => Ok(ResolvedEndpoint {
                endpoint: endpoint.clone(),
                metadata: None,
                is_fresh: true,
            }),
            Source::Discovered(discovery) => discovery.locate(&self.http, self.kind, no_cache).await,
        }
    }

    /// After a request to `old` has failed, returns the endpoint's new URL, or `failure` if it has not moved.
    pub(crate) async fn relocate(
        &self,
        old: &ResolvedEndpoint,
        failure: Failure,
    ) -> Result<ResolvedEndpoint, UpstreamError> {
        match &self.source {
            Source::Discovered(discovery) if failure.is_wrong_address(self.kind) => {
                let new_endpoint = discovery.relocate(&self.http, self.kind, old).await?;
                new_endpoint.ok_or(failure.error)
            }
            _ => Err(failure.error),
        }
    }
}

/// For `TokenSource::identity`, the string that keeps the cached responses of different endpoints apart. The URL's
/// query distinguishes endpoints but may be secret, so only its digest is shown.
impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoint = match &self.source {
            Source::Direct(endpoint) => endpoint,
            Source::Discovered(discovery) => return write!(f, "of {}", discovery.issuer),
        };
        write!(f, "at {endpoint}")?;
        if let Some(query) = endpoint.url.query() {
            write!(f, "?{}", hex::encode(&digest(&SHA256, query.as_bytes()).as_ref()[..16]))?;
        }
        Ok(())
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Source::Direct(endpoint) => write!(f, "{endpoint}"),
            Source::Discovered(discovery) => write!(f, "{:?}", discovery.issuer),
        }
    }
}
