//! Explains why a TLS handshake failed, and what to change.

use std::error::Error;
use std::io;
use std::sync::Arc;

use authmesh_core::internal::text::tls_in_words;
use authmesh_core::ports::PortError;
use redis::RedisError;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError};

/// The error of type `E` that caused this one.
pub(crate) fn cause<E: Error + 'static>(error: &RedisError) -> Option<&E> {
    // The library wraps the cause in an `Arc`.
    let source = error.source()?;
    let inner: &(dyn Error + 'static) = match source.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        Some(shared) => &**shared,
        None => source,
    };
    match inner.downcast_ref::<io::Error>() {
        Some(io) => io.get_ref()?.downcast_ref(),
        None => inner.downcast_ref(),
    }
}

/// Whether the server's certificate names another host.
pub(crate) fn is_for_another_name(error: &RedisError) -> bool {
    matches!(
        cause(error),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
        ))
    )
}

/// The error of a failed handshake. `None`: the cause is not TLS.
pub(super) fn failure(peer: &str, error: &RedisError) -> Option<PortError> {
    let cause: &rustls::Error = cause(error)?;
    let message = format!(
        "{peer} cannot be used: TLS failed ({})",
        tls_in_words(&cause.to_string())
    );

    let advice = match cause {
        rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if presented.is_empty() =>
        {
            "a common name (CN) is not enough, so create the certificate again with a subjectAltName"
        }
        _ if is_for_another_name(error) => "use the host name of the certificate in redis.url",
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "set redis.ca_file to the certificate of the authority that signed it"
        }
        rustls::Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        ) => "renew the server's certificate, or correct this machine's clock",
        rustls::Error::InvalidMessage(_) => {
            "the port does not use TLS: write redis:// in redis.url, or use the TLS port"
        }
        rustls::Error::AlertReceived(AlertDescription::CertificateRequired | AlertDescription::HandshakeFailure) => {
            "the server requires a client certificate: set redis.client_certificate"
        }
        rustls::Error::AlertReceived(
            AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::DecryptError,
        ) => "the server does not accept this client's certificate: check redis.client_certificate",
        // A server or a proxy that is shutting down sends these.
        rustls::Error::AlertReceived(
            AlertDescription::CloseNotify | AlertDescription::InternalError | AlertDescription::UserCanceled,
        ) => return Some(PortError::Unavailable(message)),
        _ => return Some(PortError::Refused(message)),
    };
    Some(PortError::Refused(format!("{message}: {advice}")))
}
