//! Errors for invalid client settings.

use std::time::Duration;

use super::builder::{MAX_BODY_LIMIT, MAX_TIMEOUT};

/// An [`HttpClient`](crate::HttpClient) could not be built because a setting is invalid. Nothing was sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HttpClientError {
    /// A timeout is zero or over 60 s.
    #[error("{setting} is {given:?}: set it to more than 0 s and at most {MAX_TIMEOUT:?}")]
    Timeout {
        /// The name of the builder's method that sets the value.
        setting: &'static str,
        /// Its value.
        given: Duration,
    },
    /// A body limit is zero or over 16 MiB.
    #[error("{setting} is {given} bytes: set it to more than 0 and at most {MAX_BODY_LIMIT}")]
    Limit {
        /// The name of the builder's method that sets the value.
        setting: &'static str,
        /// Its value, in bytes.
        given: usize,
    },
    /// The user agent contains characters that are invalid in a header.
    #[error("user_agent contains characters that are invalid in an HTTP header: use visible ASCII")]
    UserAgent,
    /// A bundle of extra root certificates contains no certificate, or an invalid one.
    #[error("extra_roots_pem, bundle {bundle}: no valid certificate. It must contain BEGIN CERTIFICATE blocks in PEM")]
    RootCertificates {
        /// The bundle's position among the calls of
        /// [`extra_roots_pem`](crate::HttpClientBuilder::extra_roots_pem), counted from 1.
        bundle: usize,
    },
    /// System roots are off and there are no extra ones, so every connection would fail.
    #[error(
        "system_roots is false and extra_roots_pem is not set, so no certificate would be trusted: add a bundle, or \
         enable system_roots"
    )]
    NothingTrusted,
    /// TLS could not be set up, usually because the machine has no root certificates.
    #[error(
        "TLS could not be set up: {reason}. Install the system's root certificates (package ca-certificates), or set \
         system_roots to false and add extra_roots_pem"
    )]
    Tls {
        /// The reason from the TLS library.
        reason: String,
    },
}
