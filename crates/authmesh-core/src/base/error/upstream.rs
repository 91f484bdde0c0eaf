//! Distinguishes an issuer's outage from an invalid response, which has to be fixed at the issuer or in the settings.
//!
//! The distinction is encoded in a fixed prefix of the message, because the fields of
//! [`VerifyError::CouldNotAsk`](super::VerifyError::CouldNotAsk) are public and cannot be extended.

use crate::ports::{UpstreamError, UpstreamFault};

const ISSUER_UNAVAILABLE: &str = "the issuer could not be queried";
pub(crate) const INVALID_JWKS: &str = "the issuer responded with an invalid JWKS";
const NOT_A_JWKS: &str = "the issuer's response is not a JWKS";
const INVALID_TOKEN_RESPONSE: &str = "the issuer's response about the token is invalid";

pub(super) fn headline(message: &str) -> &'static str {
    let headlines = [INVALID_JWKS, NOT_A_JWKS, INVALID_TOKEN_RESPONSE];
    headlines
        .into_iter()
        .find(|headline| message.starts_with(headline))
        .unwrap_or(ISSUER_UNAVAILABLE)
}

pub(super) fn is_invalid_response(message: &str) -> bool {
    headline(message) != ISSUER_UNAVAILABLE
}

/// The message with a headline. A message that has none yet is about an outage.
pub(crate) fn full_message(message: &str) -> String {
    if is_invalid_response(message) {
        message.to_owned()
    } else {
        format!("{ISSUER_UNAVAILABLE}: {message}")
    }
}

pub(crate) fn describe_jwks_error(error: UpstreamError) -> UpstreamError {
    prepend_headline(error, NOT_A_JWKS)
}

pub(crate) fn describe_token_error(error: UpstreamError) -> UpstreamError {
    prepend_headline(error, INVALID_TOKEN_RESPONSE)
}

/// Only an invalid response ([`UpstreamFault::InvalidResponse`]) gets a headline, and only once.
fn prepend_headline(mut error: UpstreamError, headline: &str) -> UpstreamError {
    if matches!(
        error.fault,
        UpstreamFault::InvalidResponse
            | UpstreamFault::RepeatedDenial
            | UpstreamFault::TokenSpecific
            | UpstreamFault::Unavailable
    ) && !is_invalid_response(&error.what)
    {
        error.what = format!("{headline}: {}", error.what);
    }
    error
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::VerifyError;

    #[test]
    fn an_invalid_response_is_not_an_outage() {
        let error = |fault, what: &str| {
            let UpstreamError { what, .. } = describe_jwks_error(UpstreamError::new(fault, what));
            VerifyError::CouldNotAsk {
                what,
                retry_after: Duration::ZERO,
            }
        };
        for (fault, headline, is_known) in [
            (UpstreamFault::Unreachable, ISSUER_UNAVAILABLE, false),
            (UpstreamFault::InvalidResponse, NOT_A_JWKS, false),
            (UpstreamFault::InvalidResponse, INVALID_JWKS, true),
        ] {
            let message = format!("{headline}: no keys");
            let error = error(fault, if is_known { &message } else { "no keys" });
            assert_eq!((error.headline(), error.to_string()), (Some(headline), message));
        }
    }
}
