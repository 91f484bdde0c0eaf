//! The URL of a node's listener, and the HTTP client for it.

use std::error::Error as _;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Url};

use super::io::{Failure, Io};
use super::text::sanitize;
use crate::config::read_certificates;

const CA_FILE_VARIABLE: &str = "AUTHMESH_CA_FILE";

pub(super) const INVALID_URL_MESSAGE: &str = "the URL of the node is invalid. Use http://HOST:PORT or \
    https://HOST:PORT. A path is allowed, but a user name, query or fragment is not";

#[derive(Args)]
pub(crate) struct TlsArgs {
    /// PEM file with the certificate of a private CA, for an https:// URL [env: AUTHMESH_CA_FILE]
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl TlsArgs {
    pub(crate) const NONE: Self = Self { ca_file: None };

    /// The certificates to trust in addition to the system's.
    pub(crate) fn private_roots(&self, io: &Io<'_>) -> Result<Vec<Certificate>, Failure> {
        let (name, path) = match (&self.ca_file, io.var(CA_FILE_VARIABLE)) {
            (Some(path), _) => ("--ca-file", path.as_path()),
            (None, Some(path)) => (CA_FILE_VARIABLE, Path::new(path)),
            (None, None) => return Ok(Vec::new()),
        };
        let pem = read_certificates(path).map_err(|error| Failure::new(format!("{name} {error}")))?;
        Certificate::from_pem_bundle(pem.as_bytes()).map_err(client_failure)
    }
}

pub(crate) struct Endpoint {
    /// Ends with a slash, so that paths can be joined to it.
    pub(crate) url: Url,
    /// Whether the URL is the address on which the node listens, and not one that the user gave.
    pub(super) is_listen_address: bool,
}

impl Endpoint {
    /// Parses a URL that the user gave. The error does not repeat it, because it may contain a password.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let mut url = Url::parse(text).map_err(|_| Failure::new(INVALID_URL_MESSAGE))?;
        let is_valid = matches!(url.scheme(), "http" | "https")
            && url.has_host()
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none();
        if !is_valid {
            return Err(Failure::new(INVALID_URL_MESSAGE));
        }

        if !url.path().ends_with('/') {
            let path = format!("{}/", url.path());
            url.set_path(&path);
        }
        Ok(Self {
            url,
            is_listen_address: false,
        })
    }

    /// Parses the URL of a listener from a node's configuration or state directory.
    pub(crate) fn of_listener(url: &str) -> Result<Self, Failure> {
        Ok(Self {
            is_listen_address: true,
            ..Self::parse(url)?
        })
    }

    pub(crate) fn is_loopback(&self) -> bool {
        let host = self.url.host_str().unwrap_or_default();
        let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
        ip.map_or(host == "localhost", |ip| ip.to_canonical().is_loopback())
    }

    pub(crate) fn client(&self, tls: &TlsArgs, io: &Io<'_>) -> Result<Client, Failure> {
        let builder = client_builder(tls.private_roots(io)?);
        // A node's certificate is for its public name, and may have expired. The commands on its machine must work
        // anyway, and their connection crosses no network. `--ca-file` asks for every check except that of the name.
        // Pinning `tls.cert_file` would fail during a renewal, when that file differs from the node's certificate.
        let builder = match (self.is_listen_address && self.is_loopback(), &tls.ca_file) {
            (false, _) => builder,
            (true, None) => builder.tls_danger_accept_invalid_certs(true),
            (true, Some(_)) => builder.tls_certs_only([]).tls_danger_accept_invalid_hostnames(true),
        };
        builder.build().map_err(client_failure)
    }
}

/// A client that sends each request once, and to no other address than that of its URL.
pub(crate) fn client_builder(private_roots: Vec<Certificate>) -> ClientBuilder {
    Client::builder()
        .user_agent(concat!("authmesh/", env!("CARGO_PKG_VERSION")))
        // A proxy or a redirect target would receive the credential.
        .no_proxy()
        .redirect(Policy::none())
        .referer(false)
        // A repeated revocation would be harmless, but the receipt would describe only the second one.
        .retry(reqwest::retry::never())
        .tls_certs_merge(private_roots)
}

pub(crate) fn client_failure(error: reqwest::Error) -> Failure {
    Failure::new(format!("could not create the HTTP client: {}", root_cause(&error)))
}

/// Describes the innermost cause of an error. Unlike the error's own message, it omits the URL.
pub(crate) fn root_cause(error: &reqwest::Error) -> String {
    let mut cause = error.source();
    while let Some(next) = cause.and_then(|cause| cause.source()) {
        cause = Some(next);
    }
    let cause = cause.map_or_else(|| "unknown cause".to_owned(), ToString::to_string);
    let advice = if cause.contains("UnknownIssuer") {
        "; for a private CA, pass --ca-file"
    } else {
        ""
    };
    sanitize(&authmesh_core::internal::text::tls_in_words(&cause)) + advice
}
