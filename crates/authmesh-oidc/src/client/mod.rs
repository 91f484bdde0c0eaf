//! The HTTP client, which all issuers share: connection pool, timeouts and limits.

mod builder;
mod error;

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use hyper_util::client::proxy::matcher::Matcher;
use parking_lot::RwLock;
use reqwest::Url;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

pub use builder::HttpClientBuilder;
use builder::MAX_IDLE_PER_HOST;
pub use error::HttpClientError;

use crate::credentials::TokenFileCache;
use crate::failure::FailureCause;

/// An HTTP client for identity providers, with pooled connections, timeouts, body limits and restrictions on URLs.
///
/// Build one and share it between all issuers. Cloning is cheap and shares the pool.
///
/// If a connection closes before the response begins, the client repeats the request once on a new connection. It does
/// not repeat JWKS requests, which the node retries.
///
/// After a response times out, the client discards all pooled connections, because they may all lead to a dead server.
#[derive(Clone)]
pub struct HttpClient {
    pub(crate) inner: Arc<ClientState>,
}

pub(crate) struct ClientState {
    client: RwLock<reqwest::Client>,
    /// When the connection pool was created or last reset. Locked during a reset, so that only one runs at a time.
    pool_created_at: Mutex<Instant>,
    /// For retries, which need a new connection. Built on first use.
    unpooled_client: Mutex<Option<UnpooledClient>>,
    /// Additional root certificates in PEM. They are kept outside `settings`, because they can be replaced.
    extra_roots: RwLock<Vec<Vec<u8>>>,
    /// The matcher with which reqwest selects a proxy. Its errors do not say whether it used one.
    proxies: Option<Matcher>,
    pub(crate) settings: HttpClientBuilder,
    /// The bearer token for discovery and JWKS requests, from [`HttpClientBuilder::key_token_file`].
    pub(crate) jwks_bearer_token: TokenFileCache,
    pub(crate) last_failure_cause: RwLock<Option<FailureCause>>,
    /// Built by the first call of [`HttpClient::only_public_addresses`].
    public_only_client: OnceLock<HttpClient>,
}

/// A client that opens a new connection for each request.
struct UnpooledClient {
    client: reqwest::Client,
    /// The certificates with which `client` was built.
    extra_roots: Vec<Vec<u8>>,
}

impl HttpClient {
    /// A client with default settings.
    ///
    /// # Errors
    /// See [`HttpClientBuilder::build`].
    pub fn new() -> Result<Self, HttpClientError> {
        Self::builder().build()
    }

    /// A builder with default settings.
    pub fn builder() -> HttpClientBuilder {
        HttpClientBuilder::default()
    }

    /// Why the last failed request failed. For authmesh's own crates: `UpstreamError` cannot get a field for this,
    /// because programs build it from its fields.
    #[doc(hidden)]
    #[must_use]
    pub fn last_failure_cause(&self) -> Option<FailureCause> {
        *self.inner.last_failure_cause.read()
    }

    /// The same client, restricted to [public addresses](HttpClientBuilder::public_addresses_only). The addresses of
    /// [`HttpClientBuilder::resolve`] still apply.
    ///
    /// The restricted client has its own connection pool, because the pool of `self` may have connections to private
    /// addresses. All clones of `self` return the same restricted client.
    ///
    /// # Errors
    /// As [`HttpClientBuilder::build`].
    pub fn only_public_addresses(&self) -> Result<Self, HttpClientError> {
        if self.inner.settings.url_policy.public_only {
            return Ok(self.clone());
        }
        if let Some(public_only_client) = self.inner.public_only_client.get() {
            return Ok(public_only_client.clone());
        }
        let mut settings = self.inner.settings.clone().public_addresses_only(true);
        // Hold the lock, so that the roots are not replaced before the new client is stored.
        let extra_roots = self.inner.extra_roots.read();
        settings.extra_roots.clone_from(&extra_roots);
        let public_only_client = settings.build()?;
        Ok(self.inner.public_only_client.get_or_init(|| public_only_client).clone())
    }

    /// Replaces the certificates of [`HttpClientBuilder::extra_roots_pem`], for this client and all its clones. New
    /// requests use new connections. Reads the certificates of the operating system, too.
    ///
    /// # Errors
    /// As [`HttpClientBuilder::build`]. On error, the client is unchanged.
    pub fn set_extra_roots_pem(&self, pem: impl Into<Vec<u8>>) -> Result<(), HttpClientError> {
        let new_roots = vec![pem.into()];
        let mut extra_roots = self.inner.extra_roots.write();
        let client = self.inner.settings.build_client(&new_roots, MAX_IDLE_PER_HOST)?;
        if let Some(public_only_client) = self.inner.public_only_client.get() {
            public_only_client.set_extra_roots_pem(new_roots.concat())?;
        }
        *self.inner.client.write() = client;
        *extra_roots = new_roots;
        Ok(())
    }
}

impl ClientState {
    pub(crate) fn client(&self) -> reqwest::Client {
        self.client.read().clone()
    }

    /// Words to put after `url` in an error message. `None` if requests to it use no proxy.
    pub(crate) fn describe_proxy(&self, url: &Url) -> Option<String> {
        let proxy = self.proxies.as_ref()?.intercept(&url.as_str().parse().ok()?)?;
        // The matcher removes credentials only up to the first `@`, and a password may contain another.
        let address = proxy.uri().authority()?.as_str().rsplit('@').next()?;
        let scheme = url.scheme().to_ascii_uppercase();
        Some(format!(
            " through the proxy at {address} (set by {scheme}_PROXY or ALL_PROXY)"
        ))
    }

    /// Sends a request that is safe to send twice.
    ///
    /// A server may close an idle connection just as a request arrives on it. The other pooled connections may be as
    /// old, so the second attempt uses a new one. Both attempts share the request timeout.
    pub(crate) async fn execute_repeatable(&self, request: reqwest::Request) -> reqwest::Result<reqwest::Response> {
        let started = Instant::now();
        let copy = request.try_clone();
        let error = match self.client().execute(request).await {
            Err(error) if error.is_request() && !error.is_connect() && !error.is_timeout() => error,
            result => return result,
        };
        let (Some(mut request), Some(client)) = (copy, self.unpooled_client().await) else {
            return Err(error);
        };
        *request.timeout_mut() = Some(self.settings.request_timeout.saturating_sub(started.elapsed()));
        client.execute(request).await
    }

    async fn unpooled_client(&self) -> Option<reqwest::Client> {
        let mut cached = self.unpooled_client.lock().await;
        let extra_roots = self.extra_roots.read().clone();
        if cached.as_ref().is_none_or(|cached| cached.extra_roots != extra_roots) {
            let settings = self.settings.clone();
            // Building a client blocks, because it reads the certificates of the operating system.
            *cached = spawn_blocking(move || {
                let max_idle_connections = 0;
                let client = settings.build_client(&extra_roots, max_idle_connections).ok()?;
                Some(UnpooledClient { client, extra_roots })
            })
            .await
            .ok()?;
        }
        cached.as_ref().map(|cached| cached.client.clone())
    }

    /// Discards the connection pool after a timeout, unless the pool is newer than the request that timed out.
    pub(crate) async fn reset_connections(&self, request_start: Instant) {
        let mut pool_created_at = self.pool_created_at.lock().await;
        if *pool_created_at > request_start {
            return;
        }
        let settings = self.settings.clone();
        let roots = self.extra_roots.read().clone();
        let old_roots = roots.clone();
        // Building a client blocks, because it reads the certificates of the operating system.
        if let Ok(Ok(client)) = spawn_blocking(move || settings.build_client(&roots, MAX_IDLE_PER_HOST)).await {
            let current_roots = self.extra_roots.read();
            // If the roots were replaced in the meantime, that already created a new client.
            if *current_roots == old_roots {
                *self.client.write() = client;
            }
        }
        *pool_created_at = Instant::now();
    }
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.inner.settings;
        f.debug_struct("HttpClient")
            .field("connect_timeout", &settings.connect_timeout)
            .field("request_timeout", &settings.request_timeout)
            .field("key_set_limit", &settings.key_set_limit)
            .field("discovery_limit", &settings.discovery_limit)
            .field("token_response_limit", &settings.token_response_limit)
            .field("public_addresses_only", &settings.url_policy.public_only)
            .field("danger_allow_http", &settings.url_policy.allow_http)
            .finish_non_exhaustive()
    }
}
