//! TLS connections.
//!
//! The `redis` crate uses the process-wide crypto provider of rustls, and panics if several are compiled in and none is
//! installed. Installing a provider would take that choice from the application, so this module passes its own.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use authmesh_core::internal::text;
use authmesh_core::ports::PortError;
use redis::io::tcp::TcpSettings;
use redis::io::tcp::socket2::SockRef;
use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::{Resumption, WantsClientCert};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, Error, RootCertStore};

use super::read_pem;
use crate::address::Address;
use crate::config::RedisConfig;

const UNUSABLE: &str = "the certificates of redis.ca_file and redis.client_certificate cannot be used: both must be PEM, and \
                        the key must match the certificate";

pub(super) fn settings(config: &RedisConfig) -> Result<Arc<ClientConfig>, PortError> {
    let unusable = || PortError::Refused(UNUSABLE.into());
    let mut roots = RootCertStore::empty();
    match &config.ca_file {
        Some(path) => {
            for certificate in certificates(&read_pem("ca_file", path, text::certificates)?)? {
                roots.add(certificate).map_err(|_| unusable())?;
            }
        }
        None => {
            let system = rustls_native_certs::load_native_certs();
            if let (true, Some(error)) = (system.certs.is_empty(), system.errors.first()) {
                return Err(PortError::Refused(format!(
                    "the certificates of this system cannot be read ({error}): set redis.ca_file"
                )));
            }
            roots.add_parsable_certificates(system.certs);
        }
    }
    let builder = builder_with_roots(roots).ok_or_else(unusable)?;
    let mut settings = match &config.client_certificate {
        Some((certificate, key)) => {
            let chain = certificates(&read_pem("client_certificate", certificate, text::certificates)?)?;
            let key = PrivateKeyDer::from_pem_slice(&read_pem("client_certificate", key, text::private_key)?)
                .map_err(|_| unusable())?;
            builder.with_client_auth_cert(chain, key).map_err(|_| unusable())?
        }
        None => builder.with_no_client_auth(),
    };
    // The connections of a sample share these settings. A load balancer may send a resumed session to the same server.
    settings.resumption = Resumption::disabled();
    Ok(Arc::new(settings))
}

fn builder_with_roots(roots: RootCertStore) -> Option<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .ok()?;
    Some(builder.with_root_certificates(roots))
}

/// Whether the server responds to a TLS handshake with a certificate. No root is trusted, so the handshake ends there.
pub(super) async fn is_offered_by(address: &Address) -> bool {
    let Some(tls) = builder_with_roots(RootCertStore::empty()) else {
        return false;
    };
    let tls = Arc::new(tls.with_no_client_auth());
    let error = connect(address, &address.host, &tls, &TcpSettings::default())
        .await
        .err();
    let cause = error.as_ref().and_then(|error| error.get_ref()?.downcast_ref());
    matches!(cause, Some(Error::InvalidCertificate(_)))
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PortError> {
    CertificateDer::pem_slice_iter(pem)
        .collect::<Result<_, _>>()
        .map_err(|_| PortError::Refused(UNUSABLE.into()))
}

/// Connects to the first IP address of the server that answers. `host` is the name in its certificate.
pub(super) async fn connect(
    address: &Address,
    host: &str,
    tls: &Arc<ClientConfig>,
    tcp: &TcpSettings,
) -> io::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let mut attempts = JoinSet::new();
    for server in lookup_host((address.host.as_str(), address.port)).await? {
        attempts.spawn(handshake(server, name.clone(), Arc::clone(tls), tcp.clone()));
    }
    let mut last_error = io::Error::from(io::ErrorKind::NotFound);
    while let Some(attempt) = attempts.join_next().await {
        match attempt.map_err(io::Error::other).flatten() {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn handshake(
    server: SocketAddr,
    name: ServerName<'static>,
    tls: Arc<ClientConfig>,
    tcp: TcpSettings,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(tcp.nodelay())?;
    if let Some(keepalive) = tcp.keepalive() {
        SockRef::from(&stream).set_tcp_keepalive(keepalive)?;
    }
    TlsConnector::from(tls).connect(name, stream).await
}
