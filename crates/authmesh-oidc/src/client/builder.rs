//! The settings of an HTTP client, and their limits.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use authmesh_core::internal::text;
use hyper_util::client::proxy::matcher::Matcher;
use parking_lot::RwLock;
use reqwest::Certificate;
use reqwest::header::HeaderValue;
use reqwest::redirect::Policy;
use tokio::sync::Mutex;

use super::error::HttpClientError;
use super::{ClientState, HttpClient};
use crate::address::PublicOnlyResolver;
use crate::credentials::TokenFileCache;
use crate::endpoint::UrlPolicy;

/// The largest allowed timeout. It bounds how long a request can wait for a JWKS.
pub(super) const MAX_TIMEOUT: Duration = Duration::from_secs(60);
/// The largest allowed body limit, far above any real JWKS. Bounds the memory that a wrong setting can cost.
pub(super) const MAX_BODY_LIMIT: usize = 16 * 1024 * 1024;

/// Keep-alive connections per host. Introspection requests come in bursts, and each new connection costs a handshake.
pub(super) const MAX_IDLE_PER_HOST: usize = 16;
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Settings of an [`HttpClient`].
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until build() is called"]
pub struct HttpClientBuilder {
    // The setters below document these fields.
    pub(crate) connect_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) key_set_limit: usize,
    pub(crate) discovery_limit: usize,
    pub(crate) token_response_limit: usize,
    user_agent: String,
    pub(super) extra_roots: Vec<Vec<u8>>,
    system_roots: bool,
    environment_proxy: bool,
    pub(crate) url_policy: UrlPolicy,
    host_overrides: Vec<(String, SocketAddr)>,
    pub(crate) propagate_trace: bool,
    pub(crate) key_token_file: Option<PathBuf>,
}

impl Default for HttpClientBuilder {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            request_timeout: Duration::from_secs(5),
            key_set_limit: 512 * 1024,
            discovery_limit: 256 * 1024,
            token_response_limit: 64 * 1024,
            user_agent: concat!("authmesh/", env!("CARGO_PKG_VERSION")).to_owned(),
            extra_roots: Vec::new(),
            system_roots: true,
            environment_proxy: true,
            url_policy: UrlPolicy::default(),
            host_overrides: Vec::new(),
            propagate_trace: true,
            key_token_file: None,
        }
    }
}

impl HttpClientBuilder {
    /// Timeout for name resolution, the TCP connection and the TLS handshake together. More than 0 s, at most 60 s.
    ///
    /// Default: 2 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// Timeout for a whole request, from connecting to the last byte of the response. It also applies to a response
    /// that trickles in. More than 0 s, at most 60 s.
    ///
    /// Default: 5 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Maximum size of a JWKS, in bytes. The client rejects a larger response, based on its `Content-Length` or while
    /// reading it. More than 0, at most 16 MiB.
    ///
    /// Default: 512 KiB.
    pub fn key_set_limit(mut self, bytes: usize) -> Self {
        self.key_set_limit = bytes;
        self
    }

    /// Largest discovery document, in bytes, enforced like [`key_set_limit`](Self::key_set_limit). More than 0, at most
    /// 16 MiB.
    ///
    /// Default: 256 KiB.
    pub fn discovery_limit(mut self, bytes: usize) -> Self {
        self.discovery_limit = bytes;
        self
    }

    /// Maximum size of an introspection or userinfo response, in bytes, enforced like
    /// [`key_set_limit`](Self::key_set_limit). More than 0, at most 16 MiB.
    ///
    /// Default: 64 KiB.
    pub fn token_response_limit(mut self, bytes: usize) -> Self {
        self.token_response_limit = bytes;
        self
    }

    /// The `User-Agent` header.
    ///
    /// Default: `authmesh/` and the version.
    pub fn user_agent(mut self, name: impl Into<String>) -> Self {
        self.user_agent = name.into();
        self
    }

    /// Trusts the certificates of a PEM bundle in addition to the system's. May be called several times.
    /// [`HttpClient::set_extra_roots_pem`] replaces them later.
    ///
    /// Default: none.
    pub fn extra_roots_pem(mut self, pem: impl Into<Vec<u8>>) -> Self {
        self.extra_roots.push(pem.into());
        self
    }

    /// Whether to trust the certificate authorities of the operating system. Set it to `false` to trust only
    /// [`extra_roots_pem`](Self::extra_roots_pem).
    ///
    /// Default: `true`.
    pub fn system_roots(mut self, trust: bool) -> Self {
        self.system_roots = trust;
        self
    }

    /// Whether to use the proxy settings in `HTTPS_PROXY`, `HTTP_PROXY`, `ALL_PROXY` and `NO_PROXY`. The client reads
    /// them once, when it is built.
    ///
    /// Default: `true`.
    pub fn environment_proxy(mut self, enabled: bool) -> Self {
        self.environment_proxy = enabled;
        self
    }

    /// Connects only to addresses of the public internet. The client rejects loopback, private (RFC 1918), shared
    /// (100.64.0.0/10), link-local, unique-local, multicast, documentation and other reserved addresses, including
    /// those of cloud metadata services. This applies to addresses in URLs, in any notation, and to names. The client
    /// checks a name at each connection and connects to the checked address, so a name cannot change in between.
    ///
    /// The client then uses no proxy, whatever [`environment_proxy`](Self::environment_proxy) says, because a proxy
    /// would resolve names itself.
    ///
    /// Set it if others can choose the URLs. It is off by default because configured issuers are often in a private
    /// network. It is always on for issuers from a multi-tenant [template](crate::presets::IssuerTemplate).
    ///
    /// Default: `false`.
    pub fn public_addresses_only(mut self, only: bool) -> Self {
        self.url_policy.public_only = only;
        self
    }

    /// Resolves the host name `host` to `address`, for split DNS and tests. The port applies to URLs without one,
    /// unless it is 0. The TLS certificate must still be valid for `host`. May be called several times.
    ///
    /// [`public_addresses_only`](Self::public_addresses_only) does not apply to this address.
    ///
    /// Default: none.
    pub fn resolve(mut self, host: impl Into<String>, address: SocketAddr) -> Self {
        self.host_overrides.push((host.into(), address));
        self
    }

    /// Whether to send `traceparent` and `tracestate` (W3C Trace Context) of the current span, if the application has
    /// set OpenTelemetry's global propagator. The client never sends baggage. With
    /// [`public_addresses_only`](Self::public_addresses_only) it sends no trace context at all, because the URL may be
    /// untrusted.
    ///
    /// Default: `true`.
    pub fn propagate_trace(mut self, propagate: bool) -> Self {
        self.propagate_trace = propagate;
        self
    }

    /// A file with a bearer token for discovery and JWKS requests, which the Kubernetes API server requires. The file
    /// is read for each request. The token is not sent with [`public_addresses_only`](Self::public_addresses_only),
    /// because the URL may be untrusted.
    ///
    /// Default: none.
    pub fn key_token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key_token_file = Some(path.into());
        self
    }

    /// Allows `http:` URLs. Anyone on the network path can then replace the keys and forge tokens. Only for tests on
    /// one machine.
    ///
    /// Default: `false`.
    pub fn danger_allow_http(mut self, allow: bool) -> Self {
        self.url_policy.allow_http = allow;
        self
    }

    /// Builds the client. Reads the certificates of the operating system, and sends nothing.
    ///
    /// # Errors
    /// [`HttpClientError`] names the invalid setting.
    pub fn build(mut self) -> Result<HttpClient, HttpClientError> {
        let client = self.build_client(&self.extra_roots, MAX_IDLE_PER_HOST)?;
        Ok(HttpClient {
            inner: Arc::new(ClientState {
                client: RwLock::new(client),
                pool_created_at: Mutex::new(Instant::now()),
                unpooled_client: Mutex::default(),
                extra_roots: RwLock::new(std::mem::take(&mut self.extra_roots)),
                proxies: self.uses_proxies().then(Matcher::from_system),
                settings: self,
                last_failure_cause: RwLock::default(),
                jwks_bearer_token: TokenFileCache::default(),
                public_only_client: OnceLock::new(),
            }),
        })
    }

    const fn uses_proxies(&self) -> bool {
        self.environment_proxy && !self.url_policy.public_only
    }

    pub(super) fn build_client(
        &self,
        extra_roots: &[Vec<u8>],
        max_idle_per_host: usize,
    ) -> Result<reqwest::Client, HttpClientError> {
        check_timeout("connect_timeout", self.connect_timeout)?;
        check_timeout("request_timeout", self.request_timeout)?;
        check_limit("key_set_limit", self.key_set_limit)?;
        check_limit("discovery_limit", self.discovery_limit)?;
        check_limit("token_response_limit", self.token_response_limit)?;
        let user_agent = HeaderValue::from_bytes(self.user_agent.as_bytes()).map_err(|_| HttpClientError::UserAgent)?;

        let mut roots = Vec::new();
        for (index, pem) in extra_roots.iter().enumerate() {
            let bundle = index + 1;
            let bundle_error = || HttpClientError::RootCertificates { bundle };
            let pem = text::certificates(pem).map_err(|_| bundle_error())?;
            roots.extend(Certificate::from_pem_bundle(pem.as_bytes()).map_err(|_| bundle_error())?);
        }
        if !self.system_roots && roots.is_empty() && !self.url_policy.allow_http {
            return Err(HttpClientError::NothingTrusted);
        }

        let mut builder = reqwest::Client::builder()
            .user_agent(user_agent)
            .connect_timeout(self.connect_timeout)
            .timeout(self.request_timeout)
            .pool_max_idle_per_host(max_idle_per_host)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .redirect(Policy::none())
            .referer(false)
            // The node rate-limits requests to the provider, and cannot count retries that reqwest makes.
            .retry(reqwest::retry::never())
            // Another crate in the build may enable reqwest's decompression, which would change what the limits count.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .https_only(!self.url_policy.allow_http);
        builder = if self.system_roots {
            builder.tls_certs_merge(roots)
        } else {
            builder.tls_certs_only(roots)
        };
        if !self.uses_proxies() {
            builder = builder.no_proxy();
        }
        if self.url_policy.public_only {
            builder = builder.dns_resolver(Arc::new(PublicOnlyResolver::system()));
        }
        for (host, address) in &self.host_overrides {
            builder = builder.resolve(host, *address);
        }
        builder.build().map_err(|error| {
            let reason = std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string);
            HttpClientError::Tls { reason }
        })
    }
}

fn check_timeout(setting: &'static str, given: Duration) -> Result<(), HttpClientError> {
    if given.is_zero() || given > MAX_TIMEOUT {
        return Err(HttpClientError::Timeout { setting, given });
    }
    Ok(())
}

fn check_limit(setting: &'static str, given: usize) -> Result<(), HttpClientError> {
    if given == 0 || given > MAX_BODY_LIMIT {
        return Err(HttpClientError::Limit { setting, given });
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    fn error(builder: HttpClientBuilder) -> HttpClientError {
        builder.build().expect_err("the setting must be refused")
    }

    #[test]
    fn settings_out_of_range_are_named() {
        let new = HttpClient::builder;
        for (builder, setting) in [
            (new().connect_timeout(Duration::ZERO), "connect_timeout"),
            (new().request_timeout(Duration::from_secs(61)), "request_timeout"),
            (new().key_set_limit(0), "key_set_limit"),
            (new().discovery_limit(MAX_BODY_LIMIT + 1), "discovery_limit"),
            (new().token_response_limit(0), "token_response_limit"),
            (new().user_agent("a\nb"), "user_agent"),
            (new().system_roots(false), "system_roots"),
        ] {
            let text = error(builder).to_string();
            assert!(text.starts_with(setting), "{text}");
        }
    }

    #[test]
    fn a_bundle_without_certificates_is_refused() {
        assert_eq!(
            error(HttpClient::builder().extra_roots_pem("no certificate here")),
            HttpClientError::RootCertificates { bundle: 1 }
        );
    }

    #[test]
    fn a_client_for_plain_http_needs_no_roots() {
        let client = HttpClient::builder()
            .system_roots(false)
            .danger_allow_http(true)
            .build()
            .unwrap();
        assert!(format!("{client:?}").contains("danger_allow_http: true"));
    }

    #[test]
    fn the_strict_client_is_built_once_and_shared() {
        let client = HttpClient::new().unwrap();
        let strict = client.only_public_addresses().unwrap();
        assert!(format!("{strict:?}").contains("public_addresses_only: true"));
        assert!(format!("{client:?}").contains("public_addresses_only: false"));
        let again = client.clone().only_public_addresses().unwrap();
        assert!(Arc::ptr_eq(&strict.inner, &again.inner));
        assert!(Arc::ptr_eq(
            &strict.inner,
            &strict.only_public_addresses().unwrap().inner
        ));
    }
}
