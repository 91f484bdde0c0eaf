//! A certificate authority for tests.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use tempfile::TempDir;

/// A certificate and its private key, both as PEM files.
#[derive(Debug, Clone)]
pub struct CertifiedKey {
    /// The certificate.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// A certificate authority in a temporary folder.
#[derive(Debug)]
pub struct Authority {
    folder: TempDir,
    root: CertifiedKey,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates an authority with a new key.
    pub fn new() -> Self {
        let folder = TempDir::new().expect("a fresh folder for certificates");
        let mut parameters = certificate_params("authority", &[]);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = generate_key();
        let certificate = parameters.self_signed(&key).expect("a self-signed certificate");
        let root = write(folder.path(), "authority", &certificate.pem(), &key);
        Self {
            folder,
            root,
            issuer: Issuer::new(parameters, key),
        }
    }

    /// The certificate of the authority.
    pub fn certificate(&self) -> &Path {
        &self.root.certificate
    }

    /// Signs a certificate for 127.0.0.1 and `localhost`, for servers and clients.
    pub fn sign(&self, name: &str) -> CertifiedKey {
        self.sign_for(name, &["127.0.0.1", "localhost"])
    }

    /// Signs a certificate for these names and addresses.
    pub fn sign_for(&self, name: &str, hosts: &[&str]) -> CertifiedKey {
        let key = generate_key();
        let parameters = certificate_params(name, hosts);
        let certificate = parameters.signed_by(&key, &self.issuer).expect("a signed certificate");
        write(self.folder.path(), name, &certificate.pem(), &key)
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

/// With rcgen's default curve, P-384, handshakes take so much CPU time that they time out on a busy machine.
fn generate_key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("a key")
}

fn certificate_params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut parameters = CertificateParams::new(hosts).expect("names of hosts");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

fn write(folder: &Path, name: &str, certificate: &str, key: &KeyPair) -> CertifiedKey {
    let signed = CertifiedKey {
        certificate: folder.join(format!("{name}.pem")),
        key: folder.join(format!("{name}.key")),
    };
    std::fs::write(&signed.certificate, certificate).expect("the certificate is written");
    std::fs::write(&signed.key, key.serialize_pem()).expect("the key is written");
    signed
}
