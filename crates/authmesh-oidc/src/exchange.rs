//! Sends one HTTP request to an identity provider, and checks the response.

use std::io::Read as _;
use std::time::{Instant, SystemTime};

use authmesh_core::internal::text;
use authmesh_core::jose::json;
use authmesh_core::ports::UpstreamFault;
use flate2::read::MultiGzDecoder;
use reqwest::header::{ACCEPT, CACHE_CONTROL, HeaderMap, IF_NONE_MATCH, LOCATION};
use reqwest::{RequestBuilder, Response, StatusCode};
use tracing::{Instrument as _, Span};

use crate::client::ClientState;
use crate::endpoint::Endpoint;
use crate::failure::{Failure, FailureCause, config_error};
use crate::headers::{self, Content};
use crate::trace;

/// Limit on the body of an error response. Only its error code matters.
pub(crate) const MAX_ERROR_BYTES: usize = 4 * 1024;

/// The kind of response that a request expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Document {
    KeySet,
    Discovery,
    Introspection,
    /// A signed introspection response (RFC 9701).
    SignedIntrospection,
    UserInfo,
    /// An access token with which this service calls the provider's API (RFC 6749 section 5.1).
    AccessToken,
}

impl Document {
    fn accept_header(self) -> &'static str {
        match self {
            Self::KeySet => "application/jwk-set+json, application/json",
            Self::Discovery | Self::Introspection | Self::UserInfo | Self::AccessToken => "application/json",
            Self::SignedIntrospection => headers::SIGNED_INTROSPECTION,
        }
    }

    /// The maximum size of the body, and the name of the setting that defines it.
    fn limit(self, http: &ClientState) -> (usize, &'static str) {
        match self {
            Self::KeySet => (http.settings.key_set_limit, "key_set_limit"),
            Self::Discovery => (http.settings.discovery_limit, "discovery_limit"),
            Self::Introspection | Self::SignedIntrospection | Self::UserInfo | Self::AccessToken => {
                (http.settings.token_response_limit, "token_response_limit")
            }
        }
    }

    fn has_oauth_errors(self) -> bool {
        !matches!(self, Self::KeySet | Self::Discovery)
    }

    fn is_about_a_token(self) -> bool {
        matches!(self, Self::Introspection | Self::SignedIntrospection | Self::UserInfo)
    }

    /// Tells the node's circuit breaker whom an error status concerns.
    fn fault_for(self, status: StatusCode) -> UpstreamFault {
        match status.as_u16() {
            400 if self.is_about_a_token() => UpstreamFault::TokenSpecific,
            429 | 502..=504 if self.is_about_a_token() => UpstreamFault::Unavailable,
            _ => UpstreamFault::InvalidResponse,
        }
    }

    fn trace_name(self) -> &'static str {
        match self {
            Self::KeySet => "key_set",
            Self::Discovery => "discovery",
            Self::Introspection | Self::SignedIntrospection => "introspection",
            Self::UserInfo => "userinfo",
            Self::AccessToken => "access_token",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::KeySet => "a JWKS in JSON",
            Self::Discovery => "a discovery document in JSON",
            Self::Introspection => "an introspection response in JSON (RFC 7662)",
            Self::SignedIntrospection => "a signed introspection response (RFC 9701)",
            Self::UserInfo => "a userinfo response in JSON",
            Self::AccessToken => "an access token in JSON (RFC 6749)",
        }
    }
}

pub(crate) struct ValidResponse {
    pub(crate) headers: HeaderMap,
    /// `None` for 304 Not Modified.
    pub(crate) body: Option<Vec<u8>>,
}

/// Sends a GET request. `no_cache` bypasses HTTP caches, and `etag` makes the request conditional.
pub(crate) async fn get(
    http: &ClientState,
    endpoint: &Endpoint,
    document: Document,
    no_cache: bool,
    etag: Option<&str>,
) -> Result<ValidResponse, Failure> {
    let mut request = http.client().get(endpoint.url.clone());
    if no_cache {
        request = request.header(CACHE_CONTROL, "no-cache");
    }
    if let Some(tag) = etag.and_then(headers::if_none_match) {
        request = request.header(IF_NONE_MATCH, tag);
    }
    let settings = &http.settings;
    let is_for_keys = matches!(document, Document::KeySet | Document::Discovery);
    // Some providers require a bearer token for these documents. `public_only` forbids private IP addresses. It is set
    // where the URL may be untrusted, and such a URL must not receive the token.
    let may_send_token = is_for_keys && !settings.url_policy.public_only;
    if let Some(path) = settings.key_token_file.as_deref().filter(|_| may_send_token) {
        let token = http.jwks_bearer_token.read(path, text::token).map_err(|problem| {
            *http.last_failure_cause.write() = Some(FailureCause::Credential);
            let path = path.display();
            config_error(format!(
                "the token for JWKS requests, {path}, cannot be used: {problem}"
            ))
        })?;
        request = request.bearer_auth(token.as_str());
    }
    send(http, request, endpoint, document).await
}

/// Adds the `Accept` header, sends the request, and reads the whole response. `endpoint` is its URL, for messages.
pub(crate) async fn send(
    http: &ClientState,
    request: RequestBuilder,
    endpoint: &Endpoint,
    document: Document,
) -> Result<ValidResponse, Failure> {
    let to_failure = |error: &reqwest::Error| Failure::transport(error, endpoint, http);
    let (client, request) = request.header(ACCEPT, document.accept_header()).build_split();
    let mut request = request.map_err(|error| to_failure(&error))?;
    let is_conditional = request.headers().contains_key(IF_NONE_MATCH);

    let span = trace::span(request.method(), &endpoint.url, document.trace_name());
    // With `public_only`, the URL may be untrusted, so send no trace context.
    if http.settings.propagate_trace && !http.settings.url_policy.public_only {
        span.in_scope(|| trace::inject(request.headers_mut()));
    }

    let exchange = async {
        let response = match document {
            // `execute_repeatable` may send a request twice, which would bypass the node's rate limit for JWKS fetches.
            Document::KeySet => client.execute(request).await,
            _ => http.execute_repeatable(request).await,
        };
        let response = response.map_err(|error| to_failure(&error))?;
        let status = response.status();
        Span::current().record("http.response.status_code", i64::from(status.as_u16()));
        tracing::debug!(%endpoint, status = status.as_u16(), "the identity provider responded");
        let headers = response.headers().clone();
        let body = match status {
            StatusCode::OK => Some(read_body(http, response, endpoint, document).await?),
            StatusCode::NOT_MODIFIED if is_conditional => None,
            _ => return Err(status_failure(response, endpoint, document).await),
        };
        Ok(ValidResponse { headers, body })
    };

    let started = Instant::now();
    let result = exchange.instrument(span.clone()).await;
    if let Err(failure) = &result {
        *http.last_failure_cause.write() = failure.cause;
        span.record("error.type", failure.error.fault.code());
        span.record("otel.status_code", "error");
        if failure.is_response_timeout {
            http.reset_connections(started).await;
        }
    }
    result
}

async fn status_failure(mut response: Response, endpoint: &Endpoint, document: Document) -> Failure {
    let status = response.status();
    if status == StatusCode::NOT_MODIFIED {
        let message = format!("{endpoint} returned 304 Not Modified to a request without an entity tag");
        return Failure::bad_response(status, message);
    }

    if status.is_redirection() {
        return redirect_failure(&response, endpoint, document);
    }

    let code = match headers::bearer_error(response.headers()) {
        None if document.has_oauth_errors() => error_code(&mut response).await,
        code => code,
    };
    let shown_code = code.as_ref().map(|code| format!(" ({code})")).unwrap_or_default();
    let message = format!(
        "{endpoint} returned {status}{shown_code} to a request for {}",
        document.description()
    );

    let mut failure = Failure::bad_response(status, message);
    failure.error.fault = document.fault_for(status);
    failure.code = code;
    failure.is_page = headers::content(response.headers()) == Content::Html;
    failure.error.retry_after = headers::retry_delay(status, response.headers(), SystemTime::now());
    failure
}

fn redirect_failure(response: &Response, endpoint: &Endpoint, document: Document) -> Failure {
    let status = response.status();
    let target = response
        .headers()
        .get(LOCATION)
        .and_then(|location| endpoint.join(location.to_str().ok()?))
        .map(|target| format!(" to {target}"))
        .unwrap_or_default();
    let fix = match document {
        Document::KeySet => "Configure the final address of the JWKS",
        Document::Discovery => {
            "Configure the issuer exactly as it appears in its tokens, or configure the address of its JWKS directly"
        }
        Document::Introspection | Document::SignedIntrospection | Document::UserInfo | Document::AccessToken => {
            "Configure the final address of the endpoint"
        }
    };
    let message = format!(
        "{endpoint} returned {} with a redirect{target}. Redirects are not followed, because they could lead to \
         another issuer's keys. {fix}",
        status.as_u16()
    );
    Failure::bad_response(status, message)
}

/// The `error` of an OAuth error response (RFC 6749 section 5.2), or else Supabase's `error_code`.
async fn error_code(response: &mut Response) -> Option<String> {
    let body = read_at_most(response, MAX_ERROR_BYTES).await.ok()??;
    let members = json::parse_object(&json::to_utf8(&body)).ok()?;
    let error = members.get("error").or(members.get("error_code"))?.as_str()?.to_owned();
    headers::is_error_code(&error).then_some(error)
}

/// Reads and decompresses a body. Returns `None` if it has more than `limit` bytes, or is a damaged gzip file.
pub(crate) async fn read_at_most(response: &mut Response, limit: usize) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        if body.len() + chunk.len() > limit {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(decompress(body, limit).ok().flatten())
}

async fn read_body(
    http: &ClientState,
    mut response: Response,
    endpoint: &Endpoint,
    document: Document,
) -> Result<Vec<u8>, Failure> {
    let status = response.status();
    let content_failure = |description: &str| wrong_content_failure(status, endpoint, document, description);
    let wrong_content = describe_wrong_content(headers::content(response.headers()), document);
    // Reject an unsigned response regardless of its body, so that an intermediary cannot strip the signature.
    if let (Document::SignedIntrospection, Some(description)) = (document, &wrong_content) {
        return Err(content_failure(description));
    }

    let (limit, setting) = document.limit(http);
    let size_failure = |content_length: Option<u64>| match &wrong_content {
        // For the wrong kind of content, the length is not the real problem.
        Some(description) => content_failure(description),
        None => {
            let mut failure = too_large_failure(status, endpoint, content_length, limit, setting);
            if document.is_about_a_token() {
                failure.error.fault = UpstreamFault::TokenSpecific;
            }
            failure
        }
    };
    let content_length = response.content_length();
    if content_length.is_some_and(|bytes| bytes > limit as u64) {
        return Err(size_failure(content_length));
    }

    // `Content-Length` is at most the limit here, so it fits into a `usize`.
    let mut body = Vec::with_capacity(content_length.map_or(0, |bytes| bytes as usize));
    while let Some(chunk) = response
        .chunk()
        .await
        .map_err(|error| Failure::transport(&error, endpoint, http))?
    {
        if chunk.len() > limit - body.len() {
            return Err(size_failure(None));
        }
        body.extend_from_slice(&chunk);
    }

    let body = decompress(body, limit)
        .map_err(|_| content_failure("a damaged gzip file"))?
        .ok_or_else(|| size_failure(None))?;
    // A wrong `Content-Type` is tolerated if the body looks like JSON.
    match wrong_content {
        Some(description) if !begins_as_json(&body) => Err(content_failure(&description)),
        _ => Ok(body),
    }
}

fn wrong_content_failure(status: StatusCode, endpoint: &Endpoint, document: Document, description: &str) -> Failure {
    let message = format!(
        "{endpoint} responded with {description} to a request for {}. Check the address, and any proxy in between",
        document.description()
    );
    Failure::bad_response(status, message)
}

fn too_large_failure(
    status: StatusCode,
    endpoint: &Endpoint,
    content_length: Option<u64>,
    limit: usize,
    setting: &str,
) -> Failure {
    let size = content_length.map_or_else(
        || "more bytes than allowed".to_owned(),
        |bytes| format!("{bytes} bytes"),
    );
    let message = format!(
        "{endpoint} responded with {size}, but the limit is {limit}. Check the address. The limit can be raised \
         only in the Rust SDK, with HttpClientBuilder::{setting}"
    );
    Failure::bad_response(status, message)
}

/// Describes the content type for an error message, if it is not the requested type.
fn describe_wrong_content(content: Content, document: Document) -> Option<String> {
    let expects_signed = document == Document::SignedIntrospection;
    Some(match content {
        Content::Json if !expects_signed => return None,
        Content::SignedIntrospection if expects_signed => return None,
        Content::Json => "unsigned JSON, which anyone in between could have forged".to_owned(),
        Content::SignedIntrospection => "a signed response, which was not requested".to_owned(),
        Content::Html => "an HTML page, such as a login form or an error page".to_owned(),
        Content::Encoded => "a compressed body, which was not requested".to_owned(),
        Content::Other(media_type) => format!("content of type {media_type}"),
    })
}

/// `json::to_utf8` removes a byte order mark, and converts UTF-16.
fn begins_as_json(body: &[u8]) -> bool {
    matches!(json::to_utf8(body).trim_ascii_start().first(), Some(b'{' | b'['))
}

/// Decompresses a gzip body, regardless of its headers. The client never requests compression, but some servers store
/// compressed files, and some proxies compress anyway. Returns `None` if the result exceeds `limit`.
fn decompress(body: Vec<u8>, limit: usize) -> std::io::Result<Option<Vec<u8>>> {
    if !body.starts_with(&[0x1f, 0x8b]) {
        return Ok(Some(body));
    }
    let mut decompressed = Vec::new();
    MultiGzDecoder::new(&*body)
        .take(limit as u64 + 1)
        .read_to_end(&mut decompressed)?;
    Ok((decompressed.len() <= limit).then_some(decompressed))
}
