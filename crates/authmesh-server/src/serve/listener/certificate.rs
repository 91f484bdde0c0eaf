//! The certificate that the listeners present. It is reloaded when its files change, and its expiry is a problem.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use authmesh_core::AuthMesh;
use authmesh_core::internal::text::tls_in_words;
use authmesh_core::setup::certificates::DateCheck;
use authmesh_core::setup::file::read_private_key;
use authmesh_core::setup::validity::{Validity, read_chain};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

use crate::config::Tls;
use crate::serve::base::problems::keep_checking;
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
    validity: Validity,
}

impl ServerCertificate {
    /// Accepts an expired certificate, so that the node can start and report it.
    pub(crate) fn load(settings: &Tls) -> Result<Self, String> {
        let version =
            Version::read(&settings.cert_file, &settings.key_file).map_err(|error| format!("tls.cert_file {error}"))?;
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
        let error = self.current.load().validity.error(now)?;
        Some(format!("the certificate in tls.cert_file {error}"))
    }

    /// States when the certificate expires, if it is valid at the time `now` but not after `tls.expiry_warning`.
    pub(crate) fn expiry_warning(&self, now: u64) -> Option<String> {
        let warning = self
            .current
            .load()
            .validity
            .warning(now, self.settings.expiry_warning)?;
        Some(format!("the certificate in tls.cert_file {warning}"))
    }

    /// Reloads the files and checks the dates, for as long as `files` are watched. Open connections are not affected.
    pub(crate) fn watch(self: &Arc<Self>, files: &WatchedFiles, mesh: &AuthMesh) {
        let key_file = self.settings.key_file.clone();
        let content = Version::clone(&self.current.load());
        let file = WatchedFile::new(
            "tls.cert_file",
            &self.settings.cert_file,
            "certificate",
            content,
            move |cert_file: &Path| Version::read(cert_file, &key_file),
        );
        let this = Arc::clone(self);
        let verifier = mesh.verifier();
        files.watch(file.with_companion(self.settings.key_file.clone()), move |version| {
            if let Some(error) = version.obstacle_to_replacing(&this.current.load(), verifier.unix_time()) {
                return Err(format!("names a certificate that {error}"));
            }
            this.current.store(Arc::new(version.clone()));
            Ok(())
        });

        let this = Arc::clone(self);
        let mesh = mesh.clone();
        let files = files.clone();
        keep_checking(files.stop_token(), move || {
            let now = mesh.verifier().unix_time();
            let check = DateCheck {
                error: this.date_error(now),
                warning: this.expiry_warning(now),
            };
            check.report(&files, None);
        });
    }
}

impl Version {
    /// The error continues a sentence that begins with `tls.cert_file`.
    fn read(cert_file: &Path, key_file: &Path) -> Result<Self, String> {
        let key_error = |error: &str| format!("cannot be used, because tls.key_file {error}");
        let chain = read_chain(cert_file)?;
        let key = read_private_key(key_file).map_err(|error| key_error(&error))?;
        if key.contains("ENCRYPTED PRIVATE KEY") || key.contains("Proc-Type:") {
            return Err(key_error("names an encrypted key: decrypt it with `openssl pkey`"));
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| key_error("names a file that is not valid PEM"))?;

        let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(describe_error)?
            .with_no_client_auth()
            .with_single_cert(chain.clone(), key)
            .map_err(describe_error)?;

        let validity =
            Validity::new(&chain).map_err(|error| format!("names a certificate with invalid dates ({error})"))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Self {
            chain,
            config: Arc::new(config),
            validity,
        })
    }

    /// Continues a sentence about the certificate. Some clients work around a faulty chain, so a fault that `current`
    /// has too must not keep the certificate from being renewed.
    fn obstacle_to_replacing(&self, current: &Self, now: u64) -> Option<String> {
        let is_worse = !self.validity.is_leaf_valid(now) || current.handshake_error(now).is_none();
        self.handshake_error(now).filter(|_| is_worse)
    }

    /// Verifies the chain as a client does in a handshake. The clients' roots are unknown, so this trusts the
    /// certificates in the file.
    fn handshake_error(&self, now: u64) -> Option<String> {
        if let Some(error) = self.validity.error(now) {
            return Some(error);
        }
        let leaf = ParsedCertificate::try_from(self.chain.first()?).ok()?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.chain.iter().cloned());
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now));
        let algorithms = self.config.crypto_provider().signature_verification_algorithms.all;
        let result = verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], time, algorithms);
        let Err(Error::InvalidCertificate(error)) = result else {
            return None;
        };
        match error {
            CertificateError::UnknownIssuer | CertificateError::BadSignature if self.chain.len() > 1 => {
                Some("is not signed by any of the intermediate certificates in the file".to_owned())
            }
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
                Some("lacks the extended key usage serverAuth".to_owned())
            }
            // Other TLS libraries accept more than rustls does, such as a self-signed authority.
            _ => None,
        }
    }
}

/// The key need not be compared, because it matches the certificate.
impl PartialEq for Version {
    fn eq(&self, other: &Self) -> bool {
        self.chain == other.chain
    }
}

impl FileContent for Version {}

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
