//! Failed requests to a provider, with advice for the operator.

use std::error::Error;

use authmesh_core::ports::{UpstreamError, UpstreamFault};
use reqwest::StatusCode;
use tokio_rustls::rustls;

use crate::address::NonPublicAddress;
use crate::client::ClientState;
use crate::discovery::EndpointKind;
use crate::endpoint::Endpoint;

const MAX_QUOTED_CHARS: usize = 160;

/// A cause of a failed request that a setting can fix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureCause {
    /// The provider's certificate was rejected.
    Certificate,
    /// The provider has refused the request's credential, or the credential cannot be read.
    Credential,
}

/// A request that got no usable response. `status` is `None` if the failure has no HTTP status.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) error: UpstreamError,
    pub(crate) status: Option<StatusCode>,
    /// The error code of a `Bearer` challenge (RFC 6750 section 3), else of the body (RFC 6749 section 5.2).
    pub(crate) code: Option<String>,
    /// Whether the connection was established, but the response timed out.
    pub(crate) is_response_timeout: bool,
    /// Whether the response is an HTML page, as firewalls send.
    pub(crate) is_page: bool,
    pub(crate) cause: Option<FailureCause>,
}

impl Failure {
    pub(crate) fn bad_response(status: StatusCode, message: String) -> Self {
        Self {
            status: Some(status),
            cause: matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
                .then_some(FailureCause::Credential),
            ..response_error(message).into()
        }
    }

    /// Whether the status suggests that the endpoint is not at this URL.
    pub(crate) fn is_wrong_address(&self, kind: EndpointKind) -> bool {
        self.status.is_some_and(|status| match kind {
            // 429 means only that requests are too frequent.
            EndpointKind::JwksUri => status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS,
            // Other errors may concern credentials or the token.
            EndpointKind::Introspection | EndpointKind::UserInfo | EndpointKind::Token => matches!(
                status,
                StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED | StatusCode::GONE
            ),
        })
    }

    pub(crate) fn has_code(&self, codes: &[&str]) -> bool {
        self.code.as_deref().is_some_and(|code| codes.contains(&code))
    }

    /// Describes a transport error: the response is missing or incomplete.
    pub(crate) fn transport(error: &reqwest::Error, endpoint: &Endpoint, http: &ClientState) -> Self {
        // The error of `PublicOnlyResolver`, if it rejected the address.
        let non_public: Option<&NonPublicAddress> = causes(error).find_map(|cause| cause.downcast_ref());
        let proxy = http.describe_proxy(&endpoint.url);
        let target = format!("{endpoint}{}", proxy.as_deref().unwrap_or_default());

        let (fault, message) = if let Some(non_public) = non_public {
            let message = format!("no request was sent to {endpoint}: {non_public}");
            (UpstreamFault::Configuration, message)
        } else if error.is_timeout() && error.is_connect() {
            let timeout = http.settings.connect_timeout;
            let message = format!("no connection to {target} within {timeout:?}");
            (UpstreamFault::Timeout, message)
        } else if error.is_timeout() {
            let timeout = http.settings.request_timeout;
            let message = format!("{target} sent no complete response within the request timeout of {timeout:?}");
            (UpstreamFault::Timeout, message)
        } else if error.is_builder() {
            let message = format!("cannot build a request to {endpoint}: {}", root_cause(error));
            (UpstreamFault::Configuration, message)
        } else if error.is_connect() {
            let advice = match proxy {
                Some(_) => "Check the proxy, or bypass it with NO_PROXY. Also check",
                None => "Check the address and the network, and",
            };
            let message = format!(
                "no connection to {target}: {}. {advice} that a known authority signed the provider's certificate",
                root_cause(error)
            );
            (UpstreamFault::Unreachable, message)
        } else {
            let message = format!(
                "the connection to {target} broke before the response was complete: {}",
                root_cause(error)
            );
            (UpstreamFault::Unreachable, message)
        };

        Self {
            is_response_timeout: error.is_timeout() && !error.is_connect(),
            cause: causes(error)
                .any(is_certificate_error)
                .then_some(FailureCause::Certificate),
            ..UpstreamError::new(fault, message).into()
        }
    }
}

impl From<UpstreamError> for Failure {
    fn from(error: UpstreamError) -> Self {
        Self {
            error,
            status: None,
            code: None,
            is_response_timeout: false,
            is_page: false,
            cause: None,
        }
    }
}

impl From<Failure> for UpstreamError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}

/// An error that only a change of the configuration can fix.
pub(crate) fn config_error(message: String) -> UpstreamError {
    UpstreamError::new(UpstreamFault::Configuration, message)
}

/// An error for a response that cannot be used.
pub(crate) fn response_error(message: String) -> UpstreamError {
    UpstreamError::new(UpstreamFault::InvalidResponse, message)
}

fn causes(error: &reqwest::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

fn is_certificate_error(error: &(dyn Error + 'static)) -> bool {
    // The `source` of an I/O error skips the error that it wraps.
    match error.downcast_ref().and_then(std::io::Error::get_ref) {
        Some(inner) => is_certificate_error(inner),
        None => matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))),
    }
}

/// The innermost cause. The outer errors add nothing but the whole URL, which may contain a credential.
pub(crate) fn root_cause(error: &reqwest::Error) -> String {
    match causes(error).last() {
        Some(inner) if !inner.is::<reqwest::Error>() => {
            authmesh_core::internal::text::tls_in_words(&one_line(&inner.to_string()))
        }
        _ => "no further cause is known".to_owned(),
    }
}

fn one_line(text: &str) -> String {
    let prefix: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    prefix.replace(char::is_control, " ")
}

/// Quotes, escapes and truncates untrusted text.
pub(crate) fn quoted(text: &str) -> String {
    let prefix: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let suffix = if prefix.len() < text.len() { " (cut)" } else { "" };
    format!("{prefix:?}{suffix}")
}

/// Quotes an untrusted URL, or returns a placeholder if it may contain a credential.
pub(crate) fn quoted_url(text: &str) -> String {
    if text.contains(['@', '?', '#']) {
        return "another value (hidden, because it contains @, ? or #)".to_owned();
    }
    quoted(text)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn untrusted_text_is_quoted_on_one_bounded_line() {
        assert_eq!(quoted("a\nb"), "\"a\\nb\"");
        assert!(quoted(&"x".repeat(10_000)).len() < MAX_QUOTED_CHARS + 20);
        assert_eq!(one_line("a\r\nb"), "a  b");
        assert!(one_line(&"x".repeat(10_000)).len() <= MAX_QUOTED_CHARS);
        assert!(!quoted_url("https://user:secret@x").contains("secret"));
        assert!(!quoted_url("https://x?secret").contains("secret"));
    }

    #[test]
    fn only_a_wrong_address_causes_rediscovery() {
        for (codes, keys, userinfo) in [
            (&[404, 405, 410][..], true, true),
            // For an endpoint that needs credentials, these may concern the credentials.
            (&[400, 401, 403], true, false),
            (&[200, 302, 429, 500, 503], false, false),
        ] {
            for code in codes {
                let failure = Failure::bad_response(StatusCode::from_u16(*code).unwrap(), String::new());
                assert_eq!(failure.is_wrong_address(EndpointKind::JwksUri), keys, "{code}");
                assert_eq!(failure.is_wrong_address(EndpointKind::UserInfo), userinfo, "{code}");
            }
        }
    }
}
