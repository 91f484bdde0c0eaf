//! The certificate that the listeners present. It is reloaded when its files change, and its expiry is a problem.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use authmesh_core::AuthMesh;
use authmesh_core::text::tls_in_words;
use time::OffsetDateTime;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

use crate::config::{Tls, read_certificate_chain, read_private_key};
use crate::serve::base::problems::{CERTIFICATE_EXPIRING, CERTIFICATE_INVALID, keep_checking};
use crate::serve::base::reload::{FileContent, WatchedFile, WatchedFiles};

/// The certificate in `[tls]`.
#[derive(Debug)]
pub(crate) struct ServerCertificate {
    pub(crate) settings: Tls,
    current: ArcSwap<Version>,
}

/// The content of the two files at one time.
#[derive(Debug, Clone)]
struct Version {
    chain: Vec<CertificateDer<'static>>,
    config: Arc<ServerConfig>,
    /// In seconds since the Unix epoch, like `not_after`.
    not_before: u64,
    not_after: u64,
}

impl ServerCertificate {
    /// Accepts an expired certificate, so that the node can start and report it.
    pub(crate) fn load(settings: &Tls) -> Result<Self, String> {
        let version = Version::read(&settings.cert_file, &settings.key_file);
        let version = version.map_err(|error| format!("tls.cert_file {error}"))?;
        Ok(Self {
            settings: settings.clone(),
            current: ArcSwap::from_pointee(version),
        })
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.current.load().config).into()
    }

    /// Why clients reject the certificate at the time `now`.
    pub(crate) fn date_error(&self, now: u64) -> Option<String> {
        let error = self.current.load().date_error(now)?;
        Some(format!("the certificate in tls.cert_file {error}"))
    }

    /// States when the certificate expires, if it is valid at the time `now` but not after `tls.expiry_warning`.
    pub(crate) fn expiry_warning(&self, now: u64) -> Option<String> {
        let current = self.current.load();
        let is_expiring = current.not_after < now.saturating_add(self.settings.expiry_warning.as_secs());
        (is_expiring && current.date_error(now).is_none()).then(|| {
            format!(
                "the certificate in tls.cert_file expires at {}",
                format_time(current.not_after)
            )
        })
    }

    /// Reloads the files and checks the dates, for as long as `files` are watched. Open connections are not affected.
    pub(crate) fn watch(self: &Arc<Self>, files: &WatchedFiles, mesh: &AuthMesh) {
        let (key_file, content) = (self.settings.key_file.clone(), Version::clone(&self.current.load()));
        let read = move |cert_file: &Path| Version::read(cert_file, &key_file);
        let file = WatchedFile::new("tls.cert_file", &self.settings.cert_file, "certificate", content, read);
        let (this, verifier) = (Arc::clone(self), mesh.verifier());
        files.watch(file.with_companion(self.settings.key_file.clone()), move |version| {
            if let Some(error) = version.date_error(verifier.unix_time()) {
                return Err(format!("names a certificate that {error}"));
            }
            this.current.store(Arc::new(version.clone()));
            Ok(())
        });
        let (this, mesh) = (Arc::clone(self), mesh.clone());
        keep_checking(files.stop_token(), move || {
            let now = mesh.verifier().unix_time();
            mesh.set_problem(CERTIFICATE_INVALID, None, this.date_error(now).as_deref());
            mesh.set_problem(CERTIFICATE_EXPIRING, None, this.expiry_warning(now).as_deref());
        });
    }
}

impl Version {
    /// The error continues a sentence that begins with `tls.cert_file`.
    fn read(cert_file: &Path, key_file: &Path) -> Result<Self, String> {
        let key_error = |error: &str| format!("cannot be used, because tls.key_file {error}");
        let pem = read_certificate_chain(cert_file)?;
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let chain = chain.map_err(|_| "names a file that is not valid PEM")?;
        let key = read_private_key(key_file).map_err(|error| key_error(&error))?;
        if key.contains("ENCRYPTED PRIVATE KEY") || key.contains("Proc-Type:") {
            return Err(key_error("names an encrypted key: decrypt it with `openssl pkey`"));
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
        let key = key.map_err(|_| key_error("names a file that is not valid PEM"))?;
        let leaf = chain.first().ok_or("names a file without a certificate")?;
        let (not_before, not_after) = read_validity(leaf).map_err(describe_error)?;
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let builder = builder.with_safe_default_protocol_versions().map_err(describe_error)?;
        let config = builder.with_no_client_auth().with_single_cert(chain.clone(), key);
        let mut config = config.map_err(describe_error)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self {
            chain,
            config: Arc::new(config),
            not_before,
            not_after,
        })
    }

    /// Continues a sentence about the certificate.
    fn date_error(&self, now: u64) -> Option<String> {
        if now < self.not_before {
            return Some(format!("is not valid before {}", format_time(self.not_before)));
        }
        (now > self.not_after).then(|| format!("expired at {}", format_time(self.not_after)))
    }
}

/// The key need not be compared, because it matches the certificate.
impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.chain == other.chain
    }
}

impl FileContent for Version {}

/// Returns `notBefore` and `notAfter`. rustls has no accessor for them, but checks them before anything else and puts
/// them into its error. That saves a second X.509 parser.
fn read_validity(certificate: &CertificateDer<'_>) -> Result<(u64, u64), Error> {
    let parsed = ParsedCertificate::try_from(certificate)?;
    let verify_at = |seconds| {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], time, &[])
    };
    let not_before = match verify_at(0) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. })) => not_before.as_secs(),
        _ => 0,
    };
    match verify_at(u64::MAX) {
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Ok((not_before, not_after.as_secs()))
        }
        other => Err(other.err().unwrap_or(CertificateError::BadEncoding.into())),
    }
}

fn describe_error(error: Error) -> String {
    match error {
        Error::InconsistentKeys(_) => {
            "does not begin with the certificate for the key in tls.key_file. The node's own certificate must come \
             before any intermediate certificates"
                .to_owned()
        }
        Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string().contains("Version") => {
            "names an X.509 version 1 certificate, which TLS libraries reject: create it again with a subjectAltName"
                .to_owned()
        }
        Error::General(message) if message.contains("private key") => {
            "cannot be used, because tls.key_file names a key that is damaged or not supported: use RSA with at least \
             2048 bits, ECDSA with P-256, P-384 or P-521, or Ed25519"
                .to_owned()
        }
        error => format!("cannot be used with tls.key_file: {}", tls_in_words(&error.to_string())),
    }
}

fn format_time(unix: u64) -> String {
    let time = i64::try_from(unix)
        .ok()
        .and_then(|unix| OffsetDateTime::from_unix_timestamp(unix).ok());
    time.map_or_else(
        || unix.to_string(),
        |time| format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute()),
    )
}
