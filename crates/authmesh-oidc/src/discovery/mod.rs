//! Discovery: finds an issuer's endpoints and caches them.

mod location;
mod metadata;
mod well_known;

use std::sync::Arc;
use std::time::Duration;

use authmesh_core::ports::{UpstreamError, UpstreamFault};
use parking_lot::Mutex;
use reqwest::StatusCode;
use tokio::time::Instant;

pub(crate) use location::{Location, ResolvedEndpoint};
pub(crate) use metadata::{EndpointKind, Metadata};
use well_known::WellKnownUrls;

use crate::client::HttpClient;
use crate::exchange::{self, Document};
use crate::failure::{config_error, response_error};

/// How long to use known endpoints while the discovery document is unavailable.
const MAX_STALE_AGE: Duration = Duration::from_secs(86_400);

/// The maximum age of the cached discovery document for a request that must bypass caches.
const NO_CACHE_MAX_AGE: Duration = Duration::from_secs(10);

/// After a failed discovery, the cached endpoints are used for this long before the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Fetches and caches the discovery document of one issuer.
struct Discovery {
    issuer: String,
    well_known: WellKnownUrls,
    rediscover_after: Duration,
    cache: Mutex<Cache>,
    /// Locked during a discovery, so that waiting callers share its result.
    discovery_lock: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Cache {
    cached: Option<CachedMetadata>,
    /// The number of finished discoveries. It tells a caller whether another discovery finished while it waited.
    attempts: u64,
    /// Why the last discovery failed, if it did.
    error: Option<UpstreamError>,
}

#[derive(Clone)]
struct CachedMetadata {
    metadata: Arc<Metadata>,
    fetched_at: Instant,
    refresh_at: Instant,
}

impl Discovery {
    /// Finds the metadata of `issuer` at its standard addresses, or only at `url`.
    fn new(issuer: &str, url: Option<&str>, http: &HttpClient) -> Result<Self, UpstreamError> {
        let policy = http.inner.settings.url_policy;
        let (label, well_known) = match url {
            None => ("the issuer", WellKnownUrls::for_issuer(issuer, policy)),
            Some(url) => (
                "the address of the discovery document",
                WellKnownUrls::from_url(url, policy),
            ),
        };
        Ok(Self {
            issuer: issuer.to_owned(),
            well_known: well_known.map_err(|url_error| config_error(format!("{label} {url_error}")))?,
            rediscover_after: Duration::from_secs(3_600),
            cache: Mutex::default(),
            discovery_lock: tokio::sync::Mutex::default(),
        })
    }

    /// Returns an endpoint. With `no_cache`, runs discovery again unless the cached document is very recent.
    async fn locate(
        &self,
        http: &HttpClient,
        kind: EndpointKind,
        no_cache: bool,
    ) -> Result<ResolvedEndpoint, UpstreamError> {
        let (cached, attempts) = {
            let cache = self.cache.lock();
            (cache.cached.clone(), cache.attempts)
        };
        if let Some(cached) = cached.filter(|cached| Instant::now() < cached.refresh_at) {
            // With `no_cache`, rediscover: the endpoint may have moved even though the old one still responds.
            let is_recent = cached.fetched_at.elapsed() < NO_CACHE_MAX_AGE;
            if !no_cache || is_recent {
                return cached_endpoint(cached.metadata, kind);
            }
            return match self.discover(http, no_cache, attempts).await {
                Ok(metadata) => fresh_endpoint(metadata, kind),
                Err(_) => {
                    // The failure may have cleared the cache. The metadata has not expired, so put it back.
                    self.cache.lock().cached.get_or_insert_with(|| cached.clone());
                    cached_endpoint(cached.metadata, kind)
                }
            };
        }
        let metadata = self.discover(http, no_cache, attempts).await?;
        fresh_endpoint(metadata, kind)
    }

    /// Runs discovery again after a response suggested that the endpoint `old` has moved. Returns `None` if it has not.
    async fn relocate(
        &self,
        http: &HttpClient,
        kind: EndpointKind,
        old: &ResolvedEndpoint,
    ) -> Result<Option<ResolvedEndpoint>, UpstreamError> {
        let attempts = {
            let mut cache = self.cache.lock();
            cache.cached = None;
            cache.attempts
        };
        if old.is_fresh {
            // Discovery already ran for this request, and would return the same endpoint again.
            return Ok(None);
        }

        let no_cache = true;
        let new = fresh_endpoint(self.discover(http, no_cache, attempts).await?, kind)?;
        if new.endpoint == old.endpoint {
            return Ok(None);
        }
        tracing::info!(issuer = %self.issuer, from = %old.endpoint, to = %new.endpoint, "an endpoint of the issuer has moved");
        Ok(Some(new))
    }

    /// Runs discovery (single-flight). If another discovery has finished since the caller read `attempts`,
    /// returns the result of that discovery instead.
    async fn discover(&self, http: &HttpClient, no_cache: bool, attempts: u64) -> Result<Arc<Metadata>, UpstreamError> {
        let _guard = self.discovery_lock.lock().await;
        let old = {
            let cache = self.cache.lock();
            // Another caller made an attempt while this one waited for the lock.
            if cache.attempts > attempts {
                match (&cache.error, &cache.cached) {
                    (None, Some(cached)) => return Ok(Arc::clone(&cached.metadata)),
                    (Some(error), None) => return Err(error.clone()),
                    _ => {}
                }
            }
            cache.cached.clone()
        };

        let result = self.fetch_metadata(http, no_cache).await;
        let now = Instant::now();

        let mut cache = self.cache.lock();
        cache.attempts += 1;
        match result {
            Ok(metadata) => {
                let metadata = Arc::new(metadata);
                cache.error = None;
                cache.cached = Some(CachedMetadata {
                    metadata: Arc::clone(&metadata),
                    fetched_at: now,
                    refresh_at: now + self.rediscover_after,
                });
                Ok(metadata)
            }
            Err(error) => {
                let is_unreachable = matches!(error.fault, UpstreamFault::Unreachable | UpstreamFault::Timeout);
                // An invalid response clears the known endpoints. An unreachable provider does not.
                let fallback = old.filter(|cached| {
                    is_unreachable && now.saturating_duration_since(cached.fetched_at) < MAX_STALE_AGE
                });
                let Some(cached) = fallback else {
                    cache.cached = None;
                    cache.error = Some(error.clone());
                    return Err(error);
                };
                tracing::warn!(issuer = %self.issuer, %error, "discovery failed; using the known endpoints");
                cache.error = None;
                let metadata = Arc::clone(&cached.metadata);
                cache.cached = Some(CachedMetadata {
                    refresh_at: now + RETRY_DELAY,
                    ..cached
                });
                Ok(metadata)
            }
        }
    }

    async fn fetch_metadata(&self, http: &HttpClient, no_cache: bool) -> Result<Metadata, UpstreamError> {
        let mut url = &self.well_known.openid;
        let mut response = exchange::get(&http.inner, url, Document::Discovery, no_cache, None).await;
        let is_not_found = matches!(&response, Err(failure) if failure.status == Some(StatusCode::NOT_FOUND));
        if let Some(oauth) = self.well_known.oauth.as_ref().filter(|_| is_not_found) {
            url = oauth;
            response = exchange::get(&http.inner, url, Document::Discovery, no_cache, None).await;
        }
        let response = response.map_err(|failure| match (failure.status, &self.well_known.oauth) {
            (Some(StatusCode::NOT_FOUND), Some(oauth)) => response_error(format!(
                "the issuer has no discovery document: {} and {oauth} returned 404. Check the issuer, or \
                 configure its endpoints directly",
                self.well_known.openid
            )),
            _ => failure.error,
        })?;
        let body = response.body.unwrap_or_default();
        Metadata::parse(&body, &self.issuer, url, http.inner.settings.url_policy)
    }
}

/// The endpoint from a discovery that ran for this request.
fn fresh_endpoint(metadata: Arc<Metadata>, kind: EndpointKind) -> Result<ResolvedEndpoint, UpstreamError> {
    Ok(ResolvedEndpoint {
        is_fresh: true,
        ..cached_endpoint(metadata, kind)?
    })
}

fn cached_endpoint(metadata: Arc<Metadata>, kind: EndpointKind) -> Result<ResolvedEndpoint, UpstreamError> {
    Ok(ResolvedEndpoint {
        endpoint: metadata.endpoint(kind)?,
        metadata: Some(metadata),
        is_fresh: false,
    })
}
