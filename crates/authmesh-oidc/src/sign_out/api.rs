//! Sends one request to a provider's management API, and interprets the response.

use std::time::{Duration, SystemTime};

use authmesh_core::jose::json;
use authmesh_core::ports::{UpstreamError, UpstreamFault};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use reqwest::{Method, Response, StatusCode, Url};
use serde_json::Value;

use super::access::Access;
use super::request::Request;
use crate::client::HttpClient;
use crate::exchange::{MAX_ERROR_BYTES, read_at_most};
use crate::failure::root_cause;
use crate::headers;

/// If the provider asks for a longer wait, the request fails at once, because a caller is waiting for the result.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The wait after a 429 that does not say when to try again.
const DEFAULT_RATE_LIMIT_DELAY: Duration = Duration::from_secs(1);

/// A provider's management API. `access` supplies the credentials.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) http: HttpClient,
    pub(super) access: Access,
}

/// A request whose placeholders are filled in.
pub(super) struct Call<'a> {
    /// Shown in errors instead of `url`, which contains the user's or session's ID.
    pub(super) template: &'a Request,
    pub(super) url: Url,
    /// The ID of the user or session.
    pub(super) id: &'a str,
    pub(super) body: Option<&'a Value>,
    /// Set if the API has just responded at this address, so that a 404 does not come from a proxy.
    pub(super) trusts_any_404: bool,
}

struct FailedAttempt {
    error: UpstreamError,
    recovery: Recovery,
}

/// Whether and how to repeat a failed request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recovery {
    None,
    Retry,
    RetryWithNewToken,
}

impl Api {
    /// Returns the successful response, or `None` if the provider does not know the ID. Retries once.
    pub(super) async fn send(&self, call: &Call<'_>) -> Result<Option<Response>, UpstreamError> {
        let FailedAttempt { error, recovery } = match self.attempt(call, false).await {
            Ok(response) => return Ok(response),
            Err(failure) => failure,
        };

        let delay = error.retry_after.unwrap_or_default();
        if recovery == Recovery::None || delay > MAX_RETRY_DELAY {
            return Err(error);
        }

        tokio::time::sleep(delay).await;
        self.attempt(call, recovery == Recovery::RetryWithNewToken)
            .await
            .map_err(|failure| failure.error)
    }

    async fn attempt(&self, call: &Call<'_>, renew_token: bool) -> Result<Option<Response>, FailedAttempt> {
        // If no access token could be obtained, retries only if the token endpoint said when to.
        let authorization = self.access.header(&self.http, renew_token).await.map_err(|error| {
            let recovery = error.retry_after.map_or(Recovery::None, |_| Recovery::Retry);
            FailedAttempt { error, recovery }
        })?;

        let http = &self.http.inner;
        let template = call.template;
        let mut request = http
            .client()
            .request(template.method.clone(), call.url.clone())
            .header(ACCEPT, "application/json");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request = match call.body {
            Some(body) => request.header(CONTENT_TYPE, "application/json").body(body.to_string()),
            None if matches!(template.method, Method::GET | Method::DELETE) => request,
            // RFC 9110 section 8.6 recommends the header, and Microsoft Graph responds with 411 without it.
            None => request.header(CONTENT_LENGTH, 0),
        };

        let mut response = async { http.execute_repeatable(request.build()?).await }
            .await
            .map_err(|error| {
                let proxy = http.describe_proxy(&call.url).unwrap_or_default();
                transport_failure(&error, &format!("{template}{proxy}"))
            })?;

        if response.status().is_success() {
            return Ok(Some(response));
        }
        if response.status() == StatusCode::NOT_FOUND
            && let Ok(Some(body)) = read_at_most(&mut response, MAX_ERROR_BYTES).await
            && (call.trusts_any_404 || reports_unknown_id(&body, call.id))
        {
            return Ok(None);
        }
        Err(status_failure(&response, template))
    }
}

fn transport_failure(error: &reqwest::Error, target: &str) -> FailedAttempt {
    let (message, recovery) = if error.is_timeout() {
        (format!("no response in time from {target}"), Recovery::Retry)
    } else if error.is_connect() {
        let cause = root_cause(error);
        (format!("no connection to {target}: {cause}"), Recovery::Retry)
    } else {
        // The HTTP client (`execute_repeatable`) has already retried on a new connection.
        (format!("the connection broke during {target}"), Recovery::None)
    };
    let error = UpstreamError::new(UpstreamFault::Unreachable, message);
    FailedAttempt { error, recovery }
}

fn status_failure(response: &Response, template: &Request) -> FailedAttempt {
    use UpstreamFault::{Configuration, InvalidResponse};

    let status = response.status();
    let retry_after = headers::retry_delay(status, response.headers(), SystemTime::now())
        .or((status == StatusCode::TOO_MANY_REQUESTS).then_some(DEFAULT_RATE_LIMIT_DELAY));
    let (hint, fault, recovery) = match status {
        StatusCode::UNAUTHORIZED => (
            ", the credentials were rejected",
            Configuration,
            Recovery::RetryWithNewToken,
        ),
        StatusCode::FORBIDDEN => (", the credentials lack a permission", Configuration, Recovery::None),
        StatusCode::NOT_FOUND => (
            ", but the response does not say that the user or session is unknown. A proxy may hide the provider's \
             admin API: check its address, such as preset.admin",
            Configuration,
            Recovery::None,
        ),
        StatusCode::METHOD_NOT_ALLOWED => (
            ": check the address, such as preset.admin",
            Configuration,
            Recovery::None,
        ),
        StatusCode::TOO_MANY_REQUESTS => (
            ", the provider's rate limit is reached",
            InvalidResponse,
            Recovery::Retry,
        ),
        _ if status.is_redirection() => (
            ", a redirect: configure the final address",
            InvalidResponse,
            Recovery::None,
        ),
        _ if status.is_server_error() => ("", InvalidResponse, Recovery::Retry),
        _ => ("", InvalidResponse, Recovery::None),
    };

    let advice = retry_after
        .filter(|delay| *delay > MAX_RETRY_DELAY)
        .map(|delay| format!(". Try again in {} s", delay.as_secs()));
    let message = format!("{}{hint} ({template}){}", status.as_u16(), advice.unwrap_or_default());
    let mut error = UpstreamError::new(fault, message);
    error.retry_after = retry_after;
    FailedAttempt { error, recovery }
}

/// Whether the body of a 404 is a JSON error about the user or the session.
///
/// A proxy also returns 404 for a path that it does not route, and a provider does so for a wrong realm or port. Some
/// of these responses are JSON too, but they mention the user only by repeating the path.
fn reports_unknown_id(body: &[u8], id: &str) -> bool {
    fn mentions_id(value: &Value, id: &str) -> bool {
        match value {
            Value::String(text) => text
                .split([' ', '\'', '"'])
                .any(|word| word == id || names_user_or_session(word)),
            Value::Array(values) => values.iter().any(|value| mentions_id(value, id)),
            Value::Object(members) => members.values().any(|value| mentions_id(value, id)),
            _ => false,
        }
    }
    json::parse(&json::to_utf8(body)).is_ok_and(|error| error.is_object() && mentions_id(&error, id))
}

/// Matches words such as `User`, `(User)` and `session_not_found`, but no path.
fn names_user_or_session(word: &str) -> bool {
    // Keycloak writes "Sesssion not found".
    const NOUNS: [&str; 5] = ["user", "subject", "account", "session", "sesssion"];
    let mut parts = word.split(|c: char| !c.is_ascii_alphabetic());
    !word.contains('/') && parts.any(|part| NOUNS.iter().any(|noun| part.eq_ignore_ascii_case(noun)))
}
