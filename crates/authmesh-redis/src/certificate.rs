//! Validates a client certificate without connecting.

use authmesh_core::internal::text::tls_in_words;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{CertificateError, Error};

/// Checks a client certificate and its key, both as PEM. Redis itself may accept a certificate that fails here.
///
/// # Errors
/// The problem, as a phrase to append to the certificate's name, such as "is not PEM".
pub fn check_client_certificate(certificate: &str, key: &str) -> Result<(), String> {
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| "is not PEM".to_owned())?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| "has a key that is not PEM".to_owned())?;
    match CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()) {
        Ok(_) => Ok(()),
        Err(Error::InconsistentKeys(_)) => {
            Err("does not match the private key: use the key that the certificate was created with".into())
        }
        Err(Error::InvalidCertificate(CertificateError::Other(other))) if other.to_string().contains("Version") => Err(
            "is an X.509 version 1 certificate, which TLS libraries reject: create it again with an extension, as \
             with `openssl x509 -req -extfile <(echo extendedKeyUsage=clientAuth)`"
                .into(),
        ),
        Err(error) => Err(format!("cannot be used: {}", tls_in_words(&error.to_string()))),
    }
}
